//! Publishes events to an exchange or a queue of RabbitMQ.
//!
//! Guarantees:
//!
//! - An event is done when the broker has confirmed that its queues have it. A message that has no queue is a failure.
//! - A message that the broker refuses has no effect on the others in flight.
//! - Every attempt sends the same `message_id`. RabbitMQ itself discards no repeats.
//!
//! The part of AMQP that a publisher needs is written here. It has to run over the [`Dialer`](super::Dialer)'s stream,
//! hear of the broker's alarms, and close a connection that the broker no longer reads.

#[cfg(feature = "rabbitmq")]
mod client;
#[cfg(feature = "rabbitmq")]
mod connection;
#[cfg(feature = "rabbitmq")]
mod handshake;
#[cfg(feature = "rabbitmq")]
mod properties;
#[cfg(feature = "rabbitmq")]
mod wire;

use std::time::Duration;

use hookgate_config::kinds;

use super::Kind;

pub(super) const KIND: Kind = Kind {
    rules: kinds::rabbitmq::RULES,
    // Only consumers can recognise a repeat, so the default is that of an application behind HTTP.
    key_ttl: Duration::from_secs(24 * 60 * 60),
    auth_is_header: false,
    routes: &["subject", "key"],
    feature: "rabbitmq",
    #[cfg(feature = "rabbitmq")]
    open: Some(client::open),
    #[cfg(not(feature = "rabbitmq"))]
    open: None,
};
