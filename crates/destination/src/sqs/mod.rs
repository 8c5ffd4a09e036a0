//! Sends events to a queue of Amazon SQS, or of a server that imitates it.
//!
//! Guarantees:
//!
//! - An event is done when SQS has confirmed it with the checksum of its body.
//! - Every attempt sends a FIFO queue the same deduplication id, so it discards repeats for five minutes.
//! - A body that SQS would refuse is encoded, and an attribute says how.

#[cfg(feature = "sqs")]
mod answer;
#[cfg(feature = "sqs")]
mod client;
#[cfg(feature = "sqs")]
mod request;

use std::time::Duration;

use hookgate_config::kinds;

use super::Kind;

pub(super) const KIND: Kind = Kind {
    rules: kinds::sqs::RULES,
    // <https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/FIFO-queues-exactly-once-processing.html>
    key_ttl: Duration::from_secs(300),
    auth_is_header: false,
    routes: &["key"],
    feature: "sqs",
    #[cfg(feature = "sqs")]
    open: Some(client::open),
    #[cfg(not(feature = "sqs"))]
    open: None,
};
