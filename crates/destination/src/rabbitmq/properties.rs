//! Turns an event's headers into the properties of an AMQP message. This module does no I/O.

use hookgate_config::StaticHeader;

use super::wire::{Fields, Properties, Short};
use crate::Message;
use crate::message::joined;

/// The beginnings of the headers by which RabbitMQ and its plugins route, delay, drop or count messages, or which
/// consumers trust because the broker writes them.
const BROKER_HEADER_PREFIXES: &[&str] = &[
    "x-acquired-count",
    "x-amqp-",
    "x-basic-",
    "x-bound-from",
    "x-cache-ttl",
    "x-cc",
    "x-death",
    "x-deduplication-header",
    "x-delay",
    "x-delivery-count",
    "x-exchange",
    "x-first-death-",
    "x-last-death-",
    "x-mqtt-",
    "x-opt-",
    "x-received-from",
    "x-recent-history-",
    "x-reply-to-topic",
    "x-routing-key",
    "x-shovelled",
    "x-stream-",
];

/// A property that is longer than AMQP allows is left out, and so is a header with such a name. Values of headers may
/// be longer, so the event's type and content type can always be found there.
pub(super) fn from_message<'a>(
    message: &'a Message<'_>,
    configured: &[StaticHeader],
) -> Properties<'a> {
    let is_senders = |name: &str| {
        let received = message.delivery.headers().get_all(name);
        message
            .headers
            .get_all(name)
            .iter()
            .any(|value| received.iter().any(|received| received == value))
            && !configured.iter().any(|header| header.name == name)
    };

    // The broker and its plugins know their own headers only in lower case.
    let both = message.attributes().zip(message.spelled_attributes());
    let mut headers = joined(both.map(|(plain, spelled)| {
        if is_broker_header(plain.0) {
            plain
        } else {
            spelled
        }
    }));
    headers.retain(|name, _| !(is_broker_header(name) && is_senders(name)));
    let entries = headers
        .iter()
        .filter_map(|(name, value)| Some((Short::new(name)?, value)));
    let header = |name: &str| Short::new(message.headers.get(name)?.to_str().ok()?);
    Properties {
        content_type: header("content-type"),
        content_encoding: header("content-encoding"),
        headers: entries.fold(Fields::default(), |table, (name, value)| {
            table.entry(name, value)
        }),
        message_id: Short::new(&message.id),
        timestamp: message.delivery.received_at().timestamp(),
        kind: message.delivery.event_type().and_then(Short::new),
    }
}

/// Whether a webhook's sender must not set this header. `CC` and `BCC` add routing keys:
/// <https://www.rabbitmq.com/docs/sender-selected>.
fn is_broker_header(name: &str) -> bool {
    matches!(name, "cc" | "bcc" | "timestamp_in_ms")
        || BROKER_HEADER_PREFIXES
            .iter()
            .any(|start| name.starts_with(start))
}
