//! `sasl` of a `[[forward]]`: how it logs in to Kafka.

use serde::{Deserialize, Serialize};

use crate::declare::values;

/// A mechanism of SASL. The capitals are how Kafka's own settings write it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Sasl {
    #[serde(rename = "plain", alias = "PLAIN")]
    Plain,
    #[serde(rename = "scram-sha-256", alias = "SCRAM-SHA-256")]
    ScramSha256,
    #[serde(rename = "scram-sha-512", alias = "SCRAM-SHA-512")]
    ScramSha512,
}

values!(Sasl => "word");
