//! Builds a provider's handshake requests, so that users can test the gateway's responses before they connect the
//! provider.

use hookgate_admin::sample::{SignedRequest, put, query, unsignable};
use hookgate_client::Failure;
use hookgate_providers::handshake::{Answer, Handshake, Member, Proof, When};
use hookgate_providers::{Headers, Locate, Provider, Secret, Unsigned, sign};
use serde_json::{Value, json};

/// The challenge to send. A string of 32 hex digits is a valid challenge for every provider.
const CHALLENGE: &str = "0123456789abcdef0123456789abcdef";

/// The parameters for building a provider's handshake requests.
pub(super) struct HandshakeOptions<'a> {
    pub(super) provider: &'a Provider,
    pub(super) url: &'a str,
    pub(super) secrets: &'a [Secret],
    /// The handshake's verification token. It is configured as a secret with the prefix `verify:`.
    pub(super) verify_token: Option<&'a str>,
    pub(super) now: i64,
}

/// Builds a request for each of the provider's handshakes.
pub(super) fn requests(wish: &HandshakeOptions<'_>) -> Result<Vec<SignedRequest>, Failure> {
    let handshakes = wish.provider.handshake;
    if handshakes.is_empty() {
        return Err(Failure::no(format!(
            "{} uses no handshake",
            wish.provider.title
        )));
    }
    handshakes
        .iter()
        .map(|handshake| request(handshake, wish))
        .collect()
}

fn request(handshake: &Handshake, wish: &HandshakeOptions<'_>) -> Result<SignedRequest, Failure> {
    let mut asked = DraftRequest::default();
    for place in asked_for(&handshake.answer) {
        asked.set_value(place, CHALLENGE);
    }
    for when in handshake.when {
        match *when {
            When::Method(method) => asked.method = Some(method),
            When::Is(place, value) => asked.set_value(place, value),
            When::Present(place) => asked.set_value(place, CHALLENGE),
            _ => {}
        }
    }
    if let Answer::Visit(..) = handshake.answer {
        return Err(Failure::no(format!(
            "{} asks hookgate in its handshake to fetch a URL",
            wish.provider.title
        ))
        .advise("subscribe at the provider: it sends one"));
    }
    if let Proof::Offered(_) = handshake.proof {
        return Err(Failure::no(format!(
            "{} offers its secret in its handshake",
            wish.provider.title
        ))
        .advise(
            "open the window with `hookgate sources pair NAME`, then subscribe at the provider",
        ));
    }
    if let Proof::Token(place) = handshake.proof {
        let token = wish.verify_token.ok_or_else(|| {
            Failure::no(format!(
                "{} proves its handshake with a token, and the source has none",
                wish.provider.title
            ))
            .advise("add it to the source's secrets, written verify:TOKEN")
        })?;
        asked.set_value(place, token);
    }
    if let Answer::AllowOrigin = handshake.answer {
        let allowed = wish
            .verify_token
            .and_then(|token| token.split(' ').next())
            .unwrap_or_default();
        asked.set_value(Locate::Header("webhook-request-origin"), allowed);
    }
    let mut signed = asked.finished(wish.provider);
    if handshake.proof == Proof::Signature {
        let url = format!("{}{}", wish.url, signed.query);
        let SignedRequest {
            method,
            headers,
            body,
            ..
        } = &signed;
        let unsigned = Unsigned {
            method,
            url: &url,
            headers,
            body,
            id: "handshake",
            now: wish.now,
        };
        let made = wish
            .secrets
            .iter()
            .map(|secret| sign(wish.provider, &unsigned, secret));
        let added = made
            .reduce(Result::or)
            .ok_or_else(|| Failure::no("the source has no secret"))?;
        signed.headers.extend(
            added
                .map_err(|error| unsignable::failure(wish.provider, error))?
                .iter(),
        );
    }
    Ok(signed)
}

/// The gateway builds its response to a handshake from values in the request, such as a challenge. Returns the
/// locations of these values in the request.
fn asked_for(answer: &Answer) -> Vec<Locate> {
    match *answer {
        Answer::Json(_, place)
        | Answer::Text(place)
        | Answer::NamedMac(place)
        | Answer::Hashed(_, place) => {
            vec![place]
        }
        Answer::Object(members) => {
            let place = |(_, member): &(&str, Member)| match *member {
                Member::Echo(place) | Member::Mac(_, _, place) => Some(place),
                _ => None,
            };
            members.iter().filter_map(place).collect()
        }
        Answer::Header(name) => vec![Locate::Header(name)],
        _ => Vec::new(),
    }
}

/// A request that is being built.
#[derive(Default)]
struct DraftRequest<'a> {
    method: Option<&'static str>,
    headers: Headers,
    query: Vec<(&'static str, &'a str)>,
    form: Vec<(&'static str, &'a str)>,
    json: Value,
}

impl<'a> DraftRequest<'a> {
    fn set_value(&mut self, place: Locate, text: &'a str) {
        let set = |pairs: &mut Vec<(&'static str, &'a str)>, name: &'static str| {
            pairs.retain(|(known, _)| *known != name);
            pairs.push((name, text));
        };
        match place {
            Locate::Header(name) => {
                let others = self.headers.iter().filter(|(known, _)| *known != name);
                self.headers = others.chain([(name, text.as_bytes())]).collect();
            }
            Locate::Query(name) => set(&mut self.query, name),
            Locate::Form(name) => set(&mut self.form, name),
            Locate::Json(pointer) | Locate::Root(pointer) => put(&mut self.json, pointer, text),
            _ => {}
        }
    }

    fn finished(mut self, provider: &Provider) -> SignedRequest {
        let method = self
            .method
            .or(provider.methods.first().copied())
            .unwrap_or("POST");
        // Send `{}` instead of an empty body. For some providers, the gateway refuses an empty POST before any other
        // check.
        if method == "POST" && self.form.is_empty() && self.json.is_null() {
            self.json = json!({});
        }
        let body = if !self.form.is_empty() {
            self.headers
                .push("content-type", "application/x-www-form-urlencoded");
            query(&self.form).into_bytes()
        } else if !self.json.is_null() {
            self.headers.push("content-type", "application/json");
            self.json.to_string().into_bytes()
        } else {
            Vec::new()
        };
        let query = if self.query.is_empty() {
            String::new()
        } else {
            format!("?{}", query(&self.query))
        };
        SignedRequest {
            method,
            query,
            headers: self.headers,
            body,
        }
    }
}

#[cfg(test)]
mod tests {
    use hookgate_providers::{ALL, Request, Verdict, verify};

    use super::*;

    const URL: &str = "https://hooks.example.com/in/x";
    const NOW: i64 = 1_764_530_000;

    /// Whether the test can build this provider's handshakes: `secret` must have the right format, and signing must not
    /// need a private key.
    fn is_made(provider: &Provider, secret: &Secret) -> bool {
        provider.check_secret(secret).is_ok() && unsignable::private_key(&provider.scheme).is_none()
    }

    #[test]
    fn generated_handshake_requests_verify_as_handshakes() {
        let texts = [
            "whsec_aG9va2dhdGUgdGVzdCBrZXksIDI0IGJ5dGVz",
            "name:aG9va2dhdGUgdGVzdCBrZXksIDI0IGJ5dGVz",
        ];
        let keys = texts.map(|text| Secret::new(text).expect("not blank"));
        let mut shaken = 0;
        for provider in ALL.iter().filter(|provider| !provider.handshake.is_empty()) {
            let Some(key) = keys.iter().find(|key| is_made(provider, key)) else {
                continue;
            };
            let secrets = [key.clone(), Secret::new("verify:told").expect("not blank")];
            let wish = HandshakeOptions {
                provider,
                url: URL,
                secrets: &secrets,
                verify_token: Some("told"),
                now: NOW,
            };
            let Ok(requests) = requests(&wish) else {
                continue;
            };
            for signed in requests {
                let url = format!("{URL}{}", signed.query);
                let request = Request {
                    method: signed.method,
                    url: &url,
                    headers: &signed.headers,
                    body: &signed.body,
                };
                let verdict = verify(provider, &request, &secrets, NOW);
                assert!(
                    matches!(verdict, Ok(Verdict::Handshake(_))),
                    "{}: {verdict:?}",
                    provider.name
                );
                shaken += 1;
            }
        }
        assert!(shaken > 20, "{shaken}");
    }
}
