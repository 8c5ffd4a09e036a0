//! Builds the error message for a forward whose `to` has an unknown or missing URL scheme, and suggests
//! what the user probably meant.

use super::{Form, Rules};

/// What people write, or copy from other programs, with the scheme that they mean.
const SCHEME_ALIASES: [(&[&str], &str); 11] = [
    (&["rabbitmq", "rabbit", "pyamqp"], "amqp"),
    (
        &[
            "rabbitmqs",
            "amqp+ssl",
            "amqp+tls",
            "rabbitmq+ssl",
            "rabbitmq+tls",
        ],
        "amqps",
    ),
    (&["plaintext", "sasl_plaintext", "redpanda"], "kafka"),
    (
        &["kafkas", "kafka+ssl", "kafka+sasl_ssl", "ssl", "sasl_ssl"],
        "kafka+tls",
    ),
    (
        &[
            "valkey",
            "keydb",
            "dragonfly",
            "redis+stream",
            "redis-stream",
        ],
        "redis",
    ),
    (&["valkeys", "redis+ssl", "redis+tls"], "rediss"),
    (&["jetstream"], "nats"),
    (&["natss", "nats+ssl", "nats+tls"], "tls"),
    (
        &[
            "pg",
            "pgsql",
            "psql",
            "jdbc:postgresql",
            "postgresql+psycopg",
            "postgresql+psycopg2",
            "postgresql+asyncpg",
        ],
        "postgres",
    ),
    (&["aws-sqs", "awssqs", "sqs+https"], "sqs"),
    (&["htp", "htps", "htttps", "httpss"], "https"),
];

/// The usual ports of servers, for an address without a scheme.
const PORTS: [(&str, &str); 8] = [
    ("4222", "nats"),
    ("5432", "postgres"),
    ("5671", "amqps"),
    ("5672", "amqp"),
    ("6379", "redis"),
    ("9092", "kafka"),
    ("9093", "kafka+tls"),
    ("443", "https"),
];

/// Words for a program on this machine, which is no URL.
const PROGRAMS: [&str; 6] = ["command", "cmd", "exec", "shell", "script", "file"];

/// The error for such a `to`. It quotes the scheme at most, because the rest may hold credentials.
pub(super) fn unknown(prefix: &str, to: &str) -> String {
    if to.starts_with(['"', '\'']) {
        return format!("`{prefix}.to` is in quotes, which would be part of the URL: remove them");
    }
    let with_url = Rules::all().filter(|rules| !matches!(rules.form, Form::Implied(_)));
    let known: Vec<&str> = with_url.flat_map(|rules| rules.schemes).copied().collect();
    let is_scheme = |text: &&str| {
        text.len() < 24
            && text
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "+-_:".contains(c))
    };
    let scheme = to
        .split_once("://")
        .map(|(scheme, _)| scheme)
        .filter(is_scheme)
        .map(str::to_ascii_lowercase);
    let (fault, meant) = match &scheme {
        Some(scheme) => {
            let meant = SCHEME_ALIASES
                .iter()
                .find(|(written, _)| written.contains(&scheme.as_str()));
            (
                format!("has the unknown scheme `{scheme}`"),
                meant.map(|(_, meant)| *meant),
            )
        }
        None => ("is not a URL".to_owned(), by_shape(to)),
    };
    let is_program = scheme
        .as_deref()
        .map_or(to.starts_with("./") || to.ends_with(".sh"), |it| {
            PROGRAMS.contains(&it)
        });
    let advice = match meant.filter(|meant| known.contains(meant)) {
        _ if is_program => {
            "to run a program, write command = [\"./program\"] instead of `to`".to_owned()
        }
        Some(meant) => {
            let rules = Rules::for_scheme(meant);
            format!(
                "for {}, begin it with {meant}://, as in {}",
                rules.name,
                with_scheme(rules.example, meant)
            )
        }
        None => format!("write one such as {}", Rules::DEFAULT.example),
    };
    format!(
        "`{prefix}.to` {fault}: {advice}. The schemes are {}",
        known.join(", ")
    )
}

/// Guesses the scheme of an address that has none.
fn by_shape(to: &str) -> Option<&'static str> {
    if to.starts_with("sqs.") {
        return Some("sqs");
    }
    let (_, port) = to.split([',', '/']).next()?.rsplit_once(':')?;
    let known = PORTS
        .iter()
        .find(|(known, _)| *known == port)
        .map(|(_, scheme)| *scheme);
    known.or(port.parse::<u16>().ok().map(|_| "http"))
}

fn with_scheme(example: &str, scheme: &str) -> String {
    format!(
        "{scheme}://{}",
        example.split_once("://").map_or(example, |(_, rest)| rest)
    )
}
