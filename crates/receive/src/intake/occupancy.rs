//! Reports the size and health of this gateway's intake log, whether it is local or in a bucket.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use chrono::{DateTime, Utc};
use hookgate_store::sql::search::Stamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::bucket::BucketLog;
use super::counts::Counts;
use super::log::Part;

/// What a gateway knows of its intake log's contents.
#[derive(Debug)]
pub struct Occupancy(pub(super) Kind);

#[derive(Debug)]
pub(super) enum Kind {
    Local(Arc<Counts>),
    /// Empty until the log is open.
    Auto(Arc<OnceLock<Arc<Counts>>>),
    Bucket(Arc<BucketLog>),
}

/// The log's state as operators see it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LogStatus {
    /// Whether the database is known to be unreachable.
    pub database_away: bool,
    pub deliveries: u64,
    pub bytes: u64,
    pub limit: u64,
    /// When the oldest waiting delivery was received. For an S3 log, this is when it was written.
    pub oldest: Option<Stamp>,
    /// The number of requests that can't be recorded. An object in a bucket that hookgate did not write counts as one.
    pub set_aside: u64,
    /// The log's contents by source. Empty for an S3 log, because listing the bucket does not reveal the sources.
    pub sources: BTreeMap<String, Part>,
}

impl LogStatus {
    /// Whether the log still takes webhooks that get 503. They and their retries may fill only half of it, so that the
    /// rest is left for those of which it has the only copy.
    pub fn has_room_for_unacknowledged(&self) -> bool {
        self.bytes < self.limit / 2
    }
}

impl Occupancy {
    /// False while `intake.log = "auto"` needs no log, or can't open it.
    pub fn is_open(&self) -> bool {
        !matches!(&self.0, Kind::Auto(counts) if counts.get().is_none())
    }

    /// Whether providers that retry get 503 although their webhooks are buffered.
    pub fn asks_for_retries(&self) -> bool {
        matches!(self.0, Kind::Auto(_))
    }

    /// Whether a webhook would be buffered now. A log that is almost full already rejects the larger ones.
    pub fn accepts_requests(&self) -> bool {
        let status = self.status();
        let has_room = match self.asks_for_retries() {
            true => status.has_room_for_unacknowledged(),
            false => status.bytes < status.limit / 10 * 9,
        };
        has_room && self.is_open() && self.append_fault().is_none()
    }

    /// Returns a snapshot of the intake log's state for operators.
    pub fn status(&self) -> LogStatus {
        match &self.0 {
            Kind::Local(counts) => counts.status(),
            Kind::Auto(counts) => counts.get().map(|it| it.status()).unwrap_or_default(),
            Kind::Bucket(log) => log.status(),
        }
    }

    /// How many requests this process recorded without knowing whether earlier ones wait in the bucket, and when it
    /// last did.
    pub(crate) fn unchecked(&self) -> (u64, Option<DateTime<Utc>>) {
        match &self.0 {
            Kind::Local(_) | Kind::Auto(_) => (0, None),
            Kind::Bucket(log) => log.unchecked(),
        }
    }

    /// Why the log fails in any way, if that is known.
    pub fn fault(&self) -> Option<String> {
        match &self.0 {
            Kind::Local(counts) => counts.fault(),
            Kind::Auto(counts) => counts.get()?.fault(),
            Kind::Bucket(log) => log.fault(),
        }
    }

    /// For how long the bucket log has not run empty, although the database was there.
    pub fn behind_for(&self) -> Option<Duration> {
        match &self.0 {
            Kind::Local(_) | Kind::Auto(_) => None,
            Kind::Bucket(log) => log.behind_for(),
        }
    }

    /// Why the log takes no requests, if that is known.
    pub fn append_fault(&self) -> Option<String> {
        match &self.0 {
            Kind::Local(counts) => counts.fault(),
            Kind::Auto(counts) => counts.get()?.fault(),
            Kind::Bucket(log) => log.append_fault(),
        }
    }
}
