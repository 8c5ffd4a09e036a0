//! The variables in which a program gets the facts of an event. This module does no I/O.
//!
//! All begin with `HOOKGATE_`, so a sender can't set one that a shell or a library heeds, such as `HTTP_PROXY`. None is
//! one that `hookgate` itself reads, so a script can call it.

use std::collections::BTreeMap;

use chrono::SecondsFormat;

use crate::Message;
use crate::message::joined;

/// The system limits the size of a variable, and of all together. A longer value is left out.
const MAX_VARIABLE_BYTES: usize = 16 * 1024;
const MAX_TOTAL_HEADER_BYTES: usize = 64 * 1024;

/// hookgate's own headers that become variables as they are.
const GATEWAY_HEADERS: [&str; 16] = [
    "hookgate-ambiguous",
    "hookgate-attempt",
    "hookgate-delivery-id",
    "hookgate-event-indexes",
    "hookgate-fetched",
    "hookgate-hops",
    "hookgate-lane",
    "hookgate-object-account",
    "hookgate-object-fetched",
    "hookgate-object-id",
    "hookgate-object-type",
    "hookgate-operation-id",
    "hookgate-out-of-order",
    "hookgate-replay",
    "hookgate-sequence",
    "hookgate-test",
];

pub(super) fn from_message(message: &Message<'_>) -> Result<BTreeMap<String, String>, String> {
    let delivery = message.delivery;
    let header = |name: &str| {
        message
            .headers
            .get(name)
            .and_then(|value| value.to_str().ok())
    };
    let received_at = delivery
        .received_at()
        .to_rfc3339_opts(SecondsFormat::Millis, true);
    let metadata = delivery.metadata().map(ToString::to_string);
    let facts = [
        ("hookgate-source", Some(delivery.source())),
        ("hookgate-event", delivery.event_type()),
        ("hookgate-event-id", delivery.event_id()),
        ("hookgate-idempotency-key", Some(message.key)),
        ("hookgate-ordering-key", delivery.ordering_key()),
        ("hookgate-received-at", Some(received_at.as_str())),
        ("hookgate-content-type", header("content-type")),
        ("hookgate-method", Some(delivery.method())),
        ("hookgate-path", delivery.path()),
        ("hookgate-query", delivery.query()),
        ("hookgate-caller", delivery.caller()),
        ("hookgate-tenant", delivery.tenant()),
        ("hookgate-metadata", metadata.as_deref()),
    ];

    // A fact that the event lacks is empty, so that a script with `set -u` can read it.
    let facts = facts
        .into_iter()
        .chain(GATEWAY_HEADERS.map(|name| (name, header(name))));
    let facts = facts.map(|(name, value)| {
        (
            variable(name),
            value.filter(|it| fits(it)).unwrap_or_default().to_owned(),
        )
    });
    Ok(facts
        .chain(headers(message.attributes()))
        .chain(added(message)?)
        .collect())
}

/// The headers of the script and the settings. They replace the sender's, and none is left out.
fn added(message: &Message<'_>) -> Result<Vec<(String, String)>, String> {
    let is_added = |(name, value): &(&str, &str)| {
        !name.starts_with("hookgate-")
            && message
                .delivery
                .headers()
                .get_all(*name)
                .iter()
                .all(|received| received != value)
    };
    let of_script = message
        .route
        .variables
        .iter()
        .map(|(name, text)| (name.as_str(), text.as_str()));
    let mut size = 0;
    let each = joined(of_script.chain(message.attributes().filter(is_added))).into_iter().map(|(name, value)| {
        size += name.len() + value.len();
        match fits(&value) && size <= MAX_TOTAL_HEADER_BYTES {
            true => Ok((format!("HOOKGATE_HEADER_{}", variable(name)), value)),
            false => Err(format!(
                "the header `{name}` can't be a variable: one holds no NUL and up to 16 kB, and all 64 kB. Shorten it, or \
                 let the program read it from the body"
            )),
        }
    });
    each.collect()
}

/// A name with other characters than letters, digits and `-` is left out. `x_team` could pass for `x-team`.
fn headers<'a>(headers: impl Iterator<Item = (&'a str, &'a str)>) -> BTreeMap<String, String> {
    let is_plain = |name: &str| {
        name.bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let mut variables = BTreeMap::<String, String>::new();
    let mut room = MAX_TOTAL_HEADER_BYTES;
    for (name, value) in headers
        .filter(|(name, value)| is_plain(name) && !name.starts_with("hookgate-") && fits(value))
    {
        let name = format!("HOOKGATE_HEADER_{}", variable(name));
        let Some(left) = room.checked_sub(name.len() + value.len()) else {
            continue;
        };
        room = left;
        variables
            .entry(name)
            .and_modify(|all| all.extend([", ", value]))
            .or_insert_with(|| value.to_owned());
    }
    variables
}

fn variable(header: &str) -> String {
    header
        .to_ascii_uppercase()
        .replace(|c: char| !c.is_ascii_alphanumeric(), "_")
}

fn fits(value: &str) -> bool {
    value.len() <= MAX_VARIABLE_BYTES && !value.contains('\0')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_variables_are_joined_size_limited_and_not_spoofable() {
        let (long, too_long) = (
            "a".repeat(MAX_VARIABLE_BYTES),
            "a".repeat(MAX_VARIABLE_BYTES + 1),
        );
        let given = [
            ("x-team", "a"),
            ("x_team", "forged"),
            ("x-team", "b"),
            ("x-huge", too_long.as_str()),
        ];
        let all = headers(given.into_iter().chain([("x-long", long.as_str()); 20]));
        assert_eq!(
            Vec::from_iter(all.keys()),
            ["HOOKGATE_HEADER_X_LONG", "HOOKGATE_HEADER_X_TEAM"]
        );
        assert_eq!(all["HOOKGATE_HEADER_X_TEAM"], "a, b");
        assert!(all["HOOKGATE_HEADER_X_LONG"].len() < MAX_TOTAL_HEADER_BYTES);
    }
}
