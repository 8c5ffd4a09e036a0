//! Sends events to a queue of Amazon SQS, or of a server that imitates it.
//!
//! Guarantees:
//!
//! - An event is done when SQS has confirmed it with the checksum of its body.
//! - Every attempt sends a FIFO queue the same deduplication id, so it discards repeats for five minutes.
//! - A body that SQS would refuse is encoded, and an attribute says how.

pub(super) mod client;
mod request;
mod response;
