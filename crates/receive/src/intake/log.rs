//! Defines the entries of an intake log.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use chrono::{DateTime, Utc};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A summary of the entries in the intake log, grouped by source.
#[derive(Debug, Default)]
pub(super) struct Contents {
    pub(super) sources: BTreeMap<Arc<str>, Part>,
    pub(super) oldest: Option<DateTime<Utc>>,
}

/// The contents of a log for one source.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "IntakePart")]
pub struct Part {
    pub deliveries: u64,
    pub bytes: u64,
}

/// An entry's position in a local log, or in its object of the bucket log. Within one process, a local log's positions
/// always increase, even after entries are deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position(pub(super) u64);

/// A serialized request to append to the intake log. Its source and time may appear in diagnostic output, but its bytes
/// must not.
#[derive(Clone)]
pub struct LogEntry {
    pub source: Arc<str>,
    pub received_at: DateTime<Utc>,
    pub bytes: Bytes,
}

/// An entry read from the intake log. Only a log creates this type, and only verified requests are appended to a log.
/// A `StoredEntry` therefore proves that its request was verified on arrival.
#[derive(Debug)]
pub struct StoredEntry {
    pub(super) position: Position,
    pub(super) entry: LogEntry,
}

impl StoredEntry {
    pub fn entry(&self) -> &LogEntry {
        &self.entry
    }
}

/// An entry that the database refuses every time, and the reason.
#[derive(Debug)]
pub(super) struct SetAside {
    pub(super) position: Position,
    pub(super) why: String,
}

/// Omits the payload from debug output, because it may contain secrets.
impl fmt::Debug for LogEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            source,
            received_at,
            bytes,
        } = self;
        write!(f, "Entry({source}, {received_at}, {} bytes)", bytes.len())
    }
}

/// An error from reading or writing the intake log.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct LogError(pub(super) Box<dyn std::error::Error + Send + Sync>);
