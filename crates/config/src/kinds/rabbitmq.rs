//! Validates the settings of a `[[forward]]` that publishes to RabbitMQ.

use percent_encoding::percent_decode_str;
use reqwest::Url;

use crate::{Form, ForwardSettings, Rules};

pub const RULES: Rules = Rules {
    name: "RabbitMQ",
    noun: "a RabbitMQ broker",
    example: "amqp://host:5672/vhost",
    schemes: &["amqp", "amqps"],
    tls_schemes: &["amqps"],
    aliases: &[
        ("amqp", &["rabbitmq", "rabbit", "pyamqp"]),
        (
            "amqps",
            &[
                "rabbitmqs",
                "amqp+ssl",
                "amqp+tls",
                "rabbitmq+ssl",
                "rabbitmq+tls",
            ],
        ),
    ],
    ports: &[("amqp", "5672"), ("amqps", "5671")],
    form: Form::Servers,
    address: broker,
    check,
};

/// The length of AMQP's short strings, which hold all names.
pub const MAX_NAME_LEN: usize = 255;

/// In seconds, as RabbitMQ proposes by default.
const HEARTBEAT: u16 = 60;

/// Parses a broker's URL (<https://www.rabbitmq.com/docs/uri-spec>), and adds the default port if it has none.
fn broker(prefix: &str, text: &str) -> Result<Url, String> {
    let wrong = |why: &str| format!("`{prefix}.to` {why}: write {}", RULES.example);
    let url = super::server(prefix, text, RULES.example, |url| {
        if url.scheme() == "amqps" { 5671 } else { 5672 }
    })?;
    if !super::has_host(&url) || url.fragment().is_some() {
        return Err(wrong("is not a RabbitMQ broker"));
    }
    if vhost(&url).is_some_and(|vhost| vhost.len() > MAX_NAME_LEN) {
        return Err(wrong(&format!(
            "has a virtual host of more than {MAX_NAME_LEN} bytes"
        )));
    }
    if heartbeat(&url).is_none() {
        return Err(format!(
            "`{prefix}.to` has a query other than ?heartbeat=SECONDS: remove it, and use `{prefix}.tls` for \
             certificates and `{prefix}.connect_timeout` for the time to connect"
        ));
    }
    Ok(url)
}

/// The virtual host that the URL names. By the specification, a lone `/` names the empty one. No broker has that, so it
/// counts as none.
pub fn vhost(url: &Url) -> Option<String> {
    let name = url
        .path()
        .strip_prefix('/')
        .filter(|name| !name.is_empty())?;
    Some(percent_decode_str(name).decode_utf8_lossy().into_owned())
}

/// The seconds between heartbeats. `None` if the query has anything else.
pub fn heartbeat(url: &Url) -> Option<u16> {
    url.query_pairs().try_fold(HEARTBEAT, |_, (name, value)| {
        value.parse().ok().filter(|_| name == "heartbeat")
    })
}

fn check(prefix: &str, forward: &ForwardSettings) -> Result<(), String> {
    let vhosts: Vec<String> = forward.servers().iter().filter_map(vhost).collect();
    if vhosts.windows(2).any(|pair| pair[0] != pair[1]) {
        return Err(format!(
            "`{prefix}.to` names different virtual hosts: give all brokers the same one"
        ));
    }
    for (option, name) in [
        ("exchange", &forward.exchange),
        ("routing_key", &forward.routing_key),
    ] {
        if name.as_ref().is_some_and(|name| name.len() > MAX_NAME_LEN) {
            return Err(format!(
                "`{prefix}.{option}` is too long: AMQP allows {MAX_NAME_LEN} bytes"
            ));
        }
    }
    if ["{event}", "{source}"]
        .iter()
        .any(|placeholder| exchange(forward).contains(placeholder))
    {
        return Err(format!(
            "`{prefix}.exchange` is one fixed name: put {{event}} and {{source}} into `{prefix}.routing_key`"
        ));
    }
    let has_key = forward
        .routing_key
        .as_ref()
        .is_some_and(|key| !key.is_empty());
    if exchange(forward).is_empty() && !has_key && forward.transform.is_none() {
        return Err(format!(
            "`{prefix}.to` is a RabbitMQ broker, but no exchange or queue is set: write an exchange's name in \
             `{prefix}.exchange`, or a queue's name in `{prefix}.routing_key`"
        ));
    }
    Ok(())
}

/// The exchange's name in AMQP. The default exchange has an empty one, though RabbitMQ shows it as `amq.default`.
pub fn exchange(forward: &ForwardSettings) -> &str {
    forward
        .exchange
        .as_deref()
        .filter(|name| *name != "amq.default")
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_has_a_port_and_may_have_a_vhost_and_a_heartbeat() {
        let read =
            |text: &str| broker("f", text).map(|url| (url.port(), vhost(&url), heartbeat(&url)));
        for (text, port, name, seconds) in [
            ("amqp://a", 5672, None, 60),
            ("amqps://a/", 5671, None, 60),
            ("amqp://a:1/%2f?heartbeat=5", 1, Some("/"), 5),
            ("amqp://a//", 5672, Some("/"), 60),
            ("amqp://[::1]/a%2Fb", 5672, Some("a/b"), 60),
        ] {
            assert_eq!(
                read(text),
                Ok((Some(port), name.map(str::to_owned), Some(seconds))),
                "{text}"
            );
        }
        for wrong in [
            "amqp://",
            "amqp://a#b",
            "amqp://a?heartbeat=soon",
            "amqp://a?verify=0",
        ] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
