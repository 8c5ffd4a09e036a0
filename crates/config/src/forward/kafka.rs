//! `sasl` and `compression` of a `[[forward]]` to Kafka.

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
    #[serde(rename = "oauthbearer", alias = "OAUTHBEARER")]
    OAuthBearer,
    #[serde(rename = "aws-msk-iam", alias = "AWS_MSK_IAM")]
    MskIam,
}

/// How a batch of records is compressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Compression {
    None,
    Gzip,
    Zstd,
}

values!(Sasl => "word", Compression => "word");
