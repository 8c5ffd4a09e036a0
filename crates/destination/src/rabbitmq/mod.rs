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

pub(super) mod client;
mod connection;
mod handshake;
mod properties;
mod wire;
