//! `[quarantine]`: the refused requests that are kept for operators.

use serde::{Deserialize, Serialize};

use super::{Rate, size};

/// `[quarantine]`: how many refused requests of each source are kept, over all gateways.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table of settings")]
#[non_exhaustive]
pub struct Quarantine {
    /// The maximum number of requests kept per source.
    pub requests: u32,
    /// The maximum number of bytes kept per source.
    #[serde(with = "size")]
    pub size: usize,
    /// The maximum rate at which each source's requests are added to the quarantine.
    pub rate: Rate,
}
