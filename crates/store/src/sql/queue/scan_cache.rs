//! Lets a periodic task reuse its last scan of a large backlog while nothing writes to the queue's tables.
//!
//! A counter that every job updates would make all gateways wait for one row, so this uses the write counters of Postgres'
//! statistics. They can lag by some seconds, which delays the first change after a quiet time by one run. A small backlog
//! is always scanned. <https://www.postgresql.org/docs/current/monitoring-stats.html>

use std::time::{Duration, Instant};

use sqlx::{AssertSqlSafe, PgConnection};

use crate::sql::sql;

/// A scan is repeated after this time in any case, because the statistics can be reset.
const MAX_AGE: Duration = Duration::from_secs(5 * 60);

/// SQL: a number that changes with every write to the tables that a cached scan may read. It is null if the backlog is
/// small, or if Postgres does not count the writes.
pub const QUEUE_VERSION: &str = "case
    when pg_relation_size('hookgate.jobs') + pg_relation_size('hookgate.lanes') + pg_relation_size('hookgate.dead') > 1 << 20
     and current_setting('track_counts')::boolean and not pg_is_in_recovery()
    then (select hashtextextended(concat_ws(' ', pg_postmaster_start_time(), sum(pg_relation_filenode(t)::bigint),
                     sum(pg_stat_get_tuples_inserted(t) + pg_stat_get_tuples_updated(t) + pg_stat_get_tuples_deleted(t))), 0)
            from unnest(array['hookgate.jobs', 'hookgate.lanes', 'hookgate.dead', 'hookgate.handlers',
                              'hookgate.subscriptions', 'hookgate.tenant_pauses']::regclass[]) t)
    end";

/// Reads [`QUEUE_VERSION`].
pub async fn queue_version(conn: &mut PgConnection) -> sqlx::Result<Option<i64>> {
    sql!(AssertSqlSafe(format!("select {QUEUE_VERSION}")))
        .value(conn)
        .await
}

/// The result of one task's last scan. In each run, call [`Self::get`]. If that returns nothing, scan and call
/// [`Self::store`].
#[derive(Debug)]
pub struct ScanCache<T> {
    version: Option<i64>,
    /// Whether the last two runs saw the same version.
    is_quiet: bool,
    scanned: Option<(T, Instant)>,
}

impl<T> Default for ScanCache<T> {
    fn default() -> Self {
        Self {
            version: None,
            is_quiet: false,
            scanned: None,
        }
    }
}

impl<T: Clone> ScanCache<T> {
    /// Returns the stored result and its age, if it still holds at this [`QUEUE_VERSION`].
    pub fn get(&mut self, version: Option<i64>) -> Option<(T, Duration)> {
        self.is_quiet = version.is_some() && version == self.version;
        self.version = version;
        self.scanned
            .take_if(|(_, at)| !self.is_quiet || at.elapsed() > MAX_AGE);

        let (result, at) = self.scanned.as_ref()?;
        Some((result.clone(), at.elapsed()))
    }

    /// Stores a result, unless the version has just changed: further writes may not be counted yet, and a counted one may
    /// be newer than the scan's snapshot.
    pub fn store(&mut self, result: &T) {
        self.scanned = self.is_quiet.then(|| (result.clone(), Instant::now()));
    }
}

#[cfg(test)]
mod tests {
    use super::ScanCache;

    #[test]
    fn a_result_is_reused_only_after_two_runs_with_the_same_version() {
        let mut cache = ScanCache::default();
        let mut scans = |version| {
            let is_missing = cache.get(version).is_none();
            if is_missing {
                cache.store(&"backlog");
            }
            is_missing
        };

        for version in [Some(1), Some(2)] {
            assert_eq!([version; 4].map(&mut scans), [true, true, false, false]);
        }
        assert_eq!([None; 3].map(&mut scans), [true; 3]);
    }
}
