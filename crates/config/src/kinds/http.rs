//! Validates the settings of a `[[forward]]` to an HTTP endpoint.

use http::header::AUTHORIZATION;
use reqwest::Url;

use crate::{Form, ForwardSettings, Method, Rules, Signing, http_url, with_key};

pub const RULES: Rules = Rules {
    name: "HTTP",
    noun: "an HTTP endpoint",
    example: "https://host/path",
    schemes: &["http", "https"],
    tls_schemes: &["https"],
    aliases: &[("https", &["htp", "htps", "htttps", "httpss"])],
    ports: &[("https", "443")],
    form: Form::Url,
    address: |prefix, text| http_url(&format!("{prefix}.to"), text),
    check,
};

fn check(prefix: &str, forward: &ForwardSettings) -> Result<(), String> {
    check_batch(prefix, forward)?;
    places_of_key(
        prefix,
        &forward.to,
        forward.repeats.method,
        forward.repeats.lookup.as_ref(),
    )?;
    one_kind_of_credentials(prefix, forward)
}

/// All of these options write the header `authorization`. Reading the forward has compared those that are fixed.
fn one_kind_of_credentials(prefix: &str, forward: &ForwardSettings) -> Result<(), String> {
    let is_of_provider = matches!(&forward.signing, Signing::Provider { provider, .. } if provider.vouches_in_header("authorization"));
    let options = [
        ("oauth2", forward.oauth2.is_some()),
        ("aws", forward.aws.is_written()),
        ("auth", forward.auth.is_some()),
        (
            "headers.authorization",
            forward
                .headers
                .iter()
                .any(|header| header.name == AUTHORIZATION),
        ),
        ("sign", is_of_provider),
    ];
    let mut set = options
        .into_iter()
        .filter(|(_, is_set)| *is_set)
        .map(|(option, _)| option);
    match (set.next(), set.next()) {
        (Some(first @ ("oauth2" | "aws")), Some(second)) => Err(format!(
            "`{prefix}.{first}` and `{prefix}.{second}` both set the credentials: remove one of the two"
        )),
        _ => Ok(()),
    }
}

/// Checks that `{key}` or a field of the request is in the URLs that need one, and `{key}` in no other.
fn places_of_key(
    prefix: &str,
    to: &Url,
    method: Method,
    lookup: Option<&Url>,
) -> Result<(), String> {
    let has_key = |url: &Url| with_key(url, "") != url.as_str();
    let has_field = |option: &str, url: &Url| {
        hookgate_base::fields::url::check(url)
            .map_err(|why| format!("in `{prefix}.{option}`, {why}"))
    };
    let field_in_to = has_field("to", to)?;
    let field_in_lookup = lookup
        .map(|lookup| has_field("lookup", lookup))
        .transpose()?
        == Some(true);
    match (method, has_key(to), lookup) {
        (Method::Put, false, _) if !field_in_to => Err(format!(
            "`{prefix}.method` is \"PUT\" and `{prefix}.to` has no {{key}}: write it where the new object's id belongs, as in \
             https://api.example.com/charges/{{key}}, or a field of the request, such as {{json:/order}}"
        )),
        (Method::Post, true, _) => Err(format!(
            "`{prefix}.to` has {{key}}, which is for `{prefix}.method` = \"PUT\": set that, or remove it"
        )),
        (.., Some(lookup)) if !has_key(lookup) && !field_in_lookup => Err(format!(
            "`{prefix}.lookup` has no {{key}}: write a URL that answers 404 until the request with this key has taken \
             effect, such as https://api.example.com/charges/{{key}}, or one with a field, such as {{json:/order}}"
        )),
        // Requests to `lookup` carry the credentials that are meant for `to`. Another host must not receive them.
        (.., Some(lookup)) if lookup.origin() != to.origin() => Err(format!(
            "`{prefix}.lookup` has a different host from `{prefix}.to`: use the same scheme, host and port"
        )),
        _ => Ok(()),
    }
}

const SENT_AGAIN: &str = "the events of a batch that fails are sent again to find the bad one";

/// Refuses the options that are about a request for one event.
fn check_batch(prefix: &str, forward: &ForwardSettings) -> Result<(), String> {
    let Some(batch) = &forward.batch else {
        return Ok(());
    };
    let hides_keys = !batch.envelope && forward.transform.is_none();
    let conflicts = [
        (
            forward.respond,
            "respond",
            "each sender waits for a response to its own request",
        ),
        (forward.policy.attempts == 1, "attempts", SENT_AGAIN),
        (
            forward.repeats.method == Method::Put,
            "method",
            "a PUT request is for a single event",
        ),
        (
            forward.repeats.lookup.is_some(),
            "lookup",
            "a lookup is for a single event",
        ),
        (
            hookgate_base::fields::url::check(&forward.to) == Ok(true),
            "to",
            "a field in the URL comes from a single event",
        ),
        (
            matches!(forward.signing, Signing::Provider { .. }),
            "sign",
            "the provider's format has no batches",
        ),
        (
            forward.repeats.idempotent && hides_keys,
            "idempotent",
            "without `envelope` the destination sees no event's key",
        ),
    ];
    match conflicts.into_iter().find(|(is_set, ..)| *is_set) {
        Some((_, option, why)) => Err(format!(
            "`{prefix}.batch` can't be combined with this `{prefix}.{option}`, because {why}: change one of the two"
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(to: &str, method: Method, lookup: Option<&str>) -> Result<(), String> {
        let lookup = lookup
            .map(|text| http_url("forward.pay.lookup", text))
            .transpose()?;
        places_of_key(
            "forward.pay",
            &Url::parse(to).unwrap(),
            method,
            lookup.as_ref(),
        )
    }

    #[test]
    fn invalid_method_or_lookup_url_is_rejected_with_a_fix() {
        assert!(checked("https://a.example/c/{key}", Method::Put, None).is_ok());
        assert!(
            checked(
                "https://a.example/c",
                Method::Post,
                Some("https://a.example/c?k={key}")
            )
            .is_ok()
        );
        for (to, method, lookup, part) in [
            ("https://a.example/c", Method::Put, None, "has no {key}"),
            ("https://a.example/c/{key}", Method::Post, None, "\"PUT\""),
            (
                "https://a.example/c",
                Method::Post,
                Some("https://a.example/c"),
                "lookup` has no {key}",
            ),
            (
                "https://a.example/c",
                Method::Post,
                Some("https://b.example/{key}"),
                "a different host",
            ),
            (
                "https://a.example/c",
                Method::Post,
                Some("ftp://a.example/{key}"),
                "lookup` has the scheme",
            ),
        ] {
            let refused = checked(to, method, lookup).unwrap_err();
            assert!(refused.contains(part), "{refused}");
        }
    }
}
