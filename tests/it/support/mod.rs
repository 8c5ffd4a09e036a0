//! Helpers for all tests.

pub(crate) mod aws;
pub(crate) mod batch;
pub(crate) mod destination;
pub(crate) mod eventually;
pub(crate) mod gateway;
#[cfg(feature = "kafka")]
pub(crate) mod kafka;
pub(crate) mod key_host;
pub(crate) mod log;
pub(crate) mod lost_answer;
pub(crate) mod metric;
pub(crate) mod moving;
pub(crate) mod nats_identities;
pub(crate) mod one_forward;
pub(crate) mod pgbouncer;
pub(crate) mod process;
pub(crate) mod providers;
pub(crate) mod proxy;
pub(crate) mod puppet;
mod python;
pub(crate) mod rows;
pub(crate) mod scripted;
#[path = "../../chaos/database.rs"]
#[allow(dead_code, reason = "the soak does more to it")]
pub(crate) mod server;
pub(crate) mod site;
pub(crate) mod told;
pub(crate) mod wire;
pub(crate) mod witness;
pub(crate) mod work;

pub(crate) use hookgate_testkit::{postgres, s3, skipped};
