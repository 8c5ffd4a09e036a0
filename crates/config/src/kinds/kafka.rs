//! Validates the settings of a `[[forward]]` that produces to a topic of Kafka.

use reqwest::Url;

use crate::{Form, ForwardSettings, Invalid, Login, Rules, Sasl};

pub const RULES: Rules = Rules {
    name: "Kafka",
    noun: "a Kafka cluster",
    example: "kafka://host:9092",
    schemes: &["kafka", TLS_SCHEME],
    tls_schemes: &[TLS_SCHEME],
    aliases: &[
        ("kafka", &["plaintext", "sasl_plaintext", "redpanda"]),
        (
            TLS_SCHEME,
            &["kafkas", "kafka+ssl", "kafka+sasl_ssl", "ssl", "sasl_ssl"],
        ),
    ],
    ports: &[("kafka", "9092"), (TLS_SCHEME, "9093")],
    form: Form::Servers,
    address: broker,
    check,
};

pub const TLS_SCHEME: &str = "kafka+tls";

/// The port of a broker whose URL has none.
pub const PORT: u16 = 9092;

fn broker(prefix: &str, text: &str) -> Result<Url, String> {
    let why = format!(
        "is not a list of brokers: write kafka://a:9092,b:9092, and the topic into `{prefix}.topic`"
    );
    super::bare_server(prefix, text, RULES.example, |_| PORT, &why)
}

fn check(prefix: &str, forward: &ForwardSettings) -> Result<(), String> {
    if forward.max_request.is_some_and(|size| size.0 < 4096) {
        return Err(format!(
            "`{prefix}.max_request` leaves no room for a record with its headers: write at least 4kB"
        ));
    }
    topic(prefix, forward.topic.as_deref()).and_then(|()| login(prefix, forward))
}

fn topic(prefix: &str, topic: Option<&str>) -> Result<(), String> {
    const ADVICE: &str = "write one such as \"webhooks\" or \"hooks.{source}\"";
    let topic = topic.ok_or_else(|| {
        format!("`{prefix}.topic` is missing, and `{prefix}.to` is a Kafka cluster: {ADVICE}")
    })?;
    check_name(&topic.replace("{event}", "a").replace("{source}", "a")).map_err(|why| {
        format!(
            "`{prefix}.topic` is \"{}\", which {why}: {ADVICE}",
            topic.escape_debug()
        )
    })
}

/// The rules of `Topic.java` in <https://github.com/apache/kafka>. The error continues a sentence about the name.
pub fn check_name(name: &str) -> Result<(), Invalid> {
    match name {
        "" | "." | ".." => Err("is not a valid topic name".into()),
        _ if !name.chars().all(is_legal) => {
            Err("has characters other than ASCII letters, digits, `.`, `_` and `-`".into())
        }
        _ if name.len() > 249 => Err("is longer than 249 characters".into()),
        _ => Ok(()),
    }
}

/// Whether a topic's name may have this character.
pub fn is_legal(c: char) -> bool {
    c.is_ascii_alphanumeric() || "._-".contains(c)
}

fn login(prefix: &str, forward: &ForwardSettings) -> Result<(), String> {
    for (option, is_set, sasl, name) in [
        (
            "oauth2",
            forward.oauth2.is_some(),
            Sasl::OAuthBearer,
            "oauthbearer",
        ),
        (
            "sasl_extensions",
            forward.sasl_extensions.is_some(),
            Sasl::OAuthBearer,
            "oauthbearer",
        ),
        ("aws", forward.aws.is_written(), Sasl::MskIam, "aws-msk-iam"),
    ] {
        if is_set && forward.sasl != Some(sasl) {
            return Err(format!(
                "`{prefix}.{option}` is for `{prefix}.sasl` = \"{name}\": set that, or remove it"
            ));
        }
    }
    // <https://www.rfc-editor.org/rfc/rfc7628#section-3.1>
    for (name, value) in forward
        .sasl_extensions
        .iter()
        .flat_map(|extensions| &extensions.0)
    {
        let is_name =
            !["", "auth"].contains(&name.as_str()) && name.chars().all(|c| c.is_ascii_alphabetic());
        if !is_name || value.is_empty() || !value.chars().all(|c| matches!(c, ' '..='~')) {
            return Err(format!(
                "`{prefix}.sasl_extensions` has {name:?}: use only letters in a name other than `auth`, and printable \
                 ASCII in a value"
            ));
        }
    }
    match (forward.sasl, forward.login()) {
        (None | Some(Sasl::MskIam), None) => Ok(()),
        (Some(Sasl::MskIam), Some(_)) => Err(format!(
            "`{prefix}` has a login, which IAM does not use: remove it, and put keys into `{prefix}.aws`"
        )),
        (Some(Sasl::OAuthBearer), None) if forward.oauth2.is_some() => Ok(()),
        (Some(Sasl::OAuthBearer), Some(Login::Token(_))) if forward.oauth2.is_none() => Ok(()),
        (Some(Sasl::OAuthBearer), _) | (None, Some(Login::Token(_))) => Err(format!(
            "`{prefix}` has incomplete token authentication: set `{prefix}.sasl` to \"oauthbearer\", and set either \
             `{prefix}.oauth2` or `{prefix}.auth.bearer`"
        )),
        (Some(_), Some(Login::Password { user, .. })) if !user.is_empty() => Ok(()),
        (None, Some(Login::Password { .. })) => Err(format!(
            "`{prefix}` has a login, but `{prefix}.sasl` is missing: write the mechanism that the brokers take, \
             \"plain\", \"scram-sha-256\" or \"scram-sha-512\""
        )),
        _ => Err(format!(
            "`{prefix}` needs a user and a password to log in to Kafka: write `{prefix}.auth` as \
             {{ basic = {{ user = \"…\", password = {{ env = \"VARIABLE\" }} }} }}, and set `{prefix}.sasl`"
        )),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use crate::{Mode, Settings};

    fn load(lines: &str) -> Result<Settings, String> {
        let text = format!("[[forward]]\nname = 'a'\nfrom = '@outbox'\n{lines}");
        Settings::from_toml(&text, &BTreeMap::new(), Mode::Dev).map_err(|error| error.to_string())
    }

    #[test]
    fn each_broker_gets_a_port() {
        let settings =
            load("to = 'kafka+tls://a,[::1]:9093'\ntopic = 'hooks.{source}-{event}'").unwrap();
        assert_eq!(
            settings.forwards[0].shown_servers(),
            "kafka+tls://a:9092,kafka+tls://[::1]:9093"
        );
    }

    #[test]
    fn invalid_kafka_options_are_rejected_with_a_fix() {
        let basic = "auth.basic = { user = 'me', password = { literal = 'hunter2' } }";
        for (lines, why) in [
            ("to = 'kafka://a/hooks'".to_owned(), "the topic into"),
            ("to = 'kafka://a'".to_owned(), "topic` is missing"),
            (
                "to = 'kafka://a'\ntopic = 'a.{type}'".to_owned(),
                "has characters other than",
            ),
            (
                "to = 'kafka://a'\ntopic = '..'".to_owned(),
                "is not a valid topic name",
            ),
            (
                format!("to = 'kafka://a'\ntopic = '{}'", "a".repeat(250)),
                "longer than 249",
            ),
            (
                format!("to = 'kafka://a'\ntopic = 'a'\n{basic}"),
                "sasl` is missing",
            ),
            (
                "to = 'kafka://a'\ntopic = 'a'\nsasl = 'PLAIN'".to_owned(),
                "needs a user and a password",
            ),
            (
                "to = 'kafka://a'\ntopic = 'a'\nsasl = 'oauthbearer'".to_owned(),
                "either `forward.a.oauth2`",
            ),
            (
                "to = 'kafka://a'\ntopic = 'a'\naws = {}".to_owned(),
                "aws-msk-iam",
            ),
            (
                format!("to = 'kafka://a'\ntopic = 'a'\nsasl = 'AWS_MSK_IAM'\n{basic}"),
                "IAM does not use",
            ),
            (
                "to = 'kafka://a'\ntopic = 'a'\nsasl = 'oauthbearer'\nsasl_extensions.a_b = 'c'"
                    .to_owned(),
                "only letters",
            ),
            (
                "to = 'kafka+tls://a'\ntopic = 'a'\ntls.server_name = 'a:1'".to_owned(),
                "is not a host's name",
            ),
            (
                "to = 'kafka://a'\ntopic = 'a'\n[outbound]\ntls.server_name = 'a'".to_owned(),
                "only for a forward",
            ),
            (
                "to = 'kafka://a'\ntopic = 'a'\nsasl = 'gssapi'".to_owned(),
                "scram-sha-512",
            ),
        ] {
            let refused = load(&lines).map(drop).unwrap_err();
            assert!(refused.contains(why), "{refused}");
        }
    }
}
