//! Defines the entries of an intake log, and the interface of a log that has one owner, such as a local file
//! (`local.rs`).

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use chrono::{DateTime, Utc};
use futures_util::future::BoxFuture;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A durable FIFO queue. Entries stay readable until they are explicitly deleted.
pub trait Log: fmt::Debug + Send + Sync {
    /// The number and size of the entries, by source.
    fn contents(&self) -> BoxFuture<'_, Result<Contents, LogError>>;

    /// Appends the entries atomically. On success they are durable. After a failure, `read` skips them, but they may
    /// reappear after a restart.
    fn append(&self, entries: Vec<LogEntry>) -> BoxFuture<'_, Result<(), LogError>>;

    /// Reads the oldest entries after the given position. `limit` is the maximum number of entries and of bytes. The
    /// first entry is returned even if it exceeds the byte limit.
    fn read(&self, after: Option<Position>, limit: (usize, usize))
    -> BoxFuture<'_, Result<Vec<StoredEntry>, LogError>>;

    /// Removes all entries up to and including `through` from the queue. The entries listed in `apart` are moved to
    /// separate storage for refused entries. If this call fails, nothing is moved, and deleted entries may reappear
    /// after a restart.
    fn forget(&self, through: Position, apart: Vec<SetAside>) -> BoxFuture<'_, Result<(), LogError>>;

    /// Removes from storage whatever is left of deleted entries, so that an erasure leaves no copy here. Does nothing
    /// and returns `false` if the queue is not empty.
    fn scrub(&self) -> BoxFuture<'_, Result<bool, LogError>>;

    /// Tries whether entries could be appended now, without adding one.
    fn probe(&self) -> BoxFuture<'_, Result<(), LogError>>;
}

/// A summary of the entries in the intake log, grouped by source.
#[derive(Debug, Default)]
pub struct Contents {
    pub sources: BTreeMap<Arc<str>, Part>,
    pub oldest: Option<DateTime<Utc>>,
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
pub struct Position(pub(super) u64);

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
pub struct SetAside {
    pub(super) position: Position,
    pub(super) why: String,
}

/// Omits the payload from debug output, because it may contain secrets.
impl fmt::Debug for LogEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { source, received_at, bytes } = self;
        write!(f, "Entry({source}, {received_at}, {} bytes)", bytes.len())
    }
}

/// An error from reading or writing the intake log.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct LogError(pub(super) Box<dyn std::error::Error + Send + Sync>);
