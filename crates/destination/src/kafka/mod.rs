//! Produces events to a topic of Kafka.
//!
//! Guarantees:
//!
//! - An event is done when all replicas that are in sync have it.
//! - A key's events go to the partition that Java clients choose for that key.
//! - An attempt sends a record again only if a broker has answered that it did not store it.
//! - Every broker, also one that the cluster advertises, is reached only at addresses that `outbound` allows.
//!
//! The few requests that this takes are written here. `rdkafka` needs C and OpenSSL. `rskafka` dials advertised brokers
//! itself, and sends a stored batch again whenever a broker reports a quota.
//!
//! The producer is not idempotent. That covers only the resends of one session, and a retry is a new attempt, perhaps
//! by another process days later.

#[cfg(feature = "kafka")]
mod producer;

use std::time::Duration;

use hookgate_config::kinds;

use super::Kind;

pub(super) const KIND: Kind = Kind {
    rules: kinds::kafka::RULES,
    // Kafka drops no repeats. A consumer that does so by `webhook-id` is taken to remember as long as an HTTP endpoint.
    key_ttl: Duration::from_secs(24 * 3600),
    auth_is_header: false,
    routes: &["key", "subject"],
    feature: "kafka",
    #[cfg(feature = "kafka")]
    open: Some(producer::open),
    #[cfg(not(feature = "kafka"))]
    open: None,
};
