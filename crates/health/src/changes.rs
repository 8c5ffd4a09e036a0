//! Lets the background tasks skip the health checks while their result can't have changed.
//!
//! Collecting all findings takes about a hundred statements. Instead, a task first runs the one in `changes.sql`, which
//! hashes the rows that the checks read, and `backlog.sql` if there are jobs. If neither those hashes nor this process's
//! own state has changed, the task keeps its previous result. `hookgate status` does not use this, and always runs every
//! check.

use std::time::{Duration, Instant};

use chrono::{TimeDelta, Utc};
use hookgate_config::findings::kinds;
use hookgate_receive::rejected::log::UnquarantinedRequest;
use hookgate_store::database::{
    read_row, single, with_poll_timeout, without_release_checks, without_rows,
};
use hookgate_store::sql::config::processes::RUNNING;
use hookgate_store::sql::config::source_gaps;
use hookgate_store::sql::queue::scan_cache::{QUEUE_VERSION, ScanCache};
use hookgate_store::sql::queue::{unserved, workers};
use hookgate_store::sql::search::MAX_EXAMINED_ROWS;
use hookgate_store::sql::sql;
use sqlx::{AssertSqlSafe, FromRow, PgPool};

use crate::findings::{self, Finding};
use crate::readiness::Vitals;
use crate::silence;

/// The checks run at least this often, for changes that the hash misses, such as a notice that expires. This must be
/// shorter than the 30 minutes after which `incidents::delete_resolved` forgets a notice.
const MAX_RESULT_AGE: Duration = Duration::from_secs(20 * 60);

/// What a task uses the checks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    Alerts,
    Gauges,
}

/// Tells one task whether it has to run the checks again.
#[derive(Debug)]
pub struct ChangeDetector {
    query: String,
    is_first_run: bool,
    has_jobs: bool,
    backlog: ScanCache<Backlog>,
    /// The inputs that were read before the current run of the checks.
    current: Option<Inputs>,
    /// The inputs and time of the last run, if its result can be kept.
    checked: Option<(Inputs, Instant)>,
}

/// What the result of the checks depends on.
#[derive(Debug, PartialEq)]
struct Inputs {
    database_hash: i64,
    backlog_hash: Option<i64>,
    has_failed_or_held_jobs: bool,
    local_findings: Vec<Finding>,
    unquarantined_requests: Vec<UnquarantinedRequest>,
}

/// The result of `changes.sql`.
#[derive(Debug, FromRow)]
struct DatabaseState {
    has_jobs: bool,
    has_dead_jobs: bool,
    queue_version: Option<i64>,
    hash: Option<i64>,
}

/// The result of `backlog.sql`.
#[derive(Debug, Clone, Default, FromRow)]
struct Backlog {
    has_failed_or_held_jobs: bool,
    has_overdue_jobs: bool,
    /// `None` if no job is failing, held or dead.
    hash: Option<i64>,
    /// After how long the other fields may change with time alone.
    valid_seconds: f64,
}

impl ChangeDetector {
    /// `lease` is `worker.lease`.
    pub fn new(purpose: Purpose, lease: Duration) -> Self {
        // Operator sessions plan a statement again for each execution if it has parameters, so this one has none.
        let query = format!(
            include_str!("changes.sql"),
            for_alerts = purpose == Purpose::Alerts,
            for_gauges = purpose == Purpose::Gauges,
            running = RUNNING,
            expired_gap = source_gaps::EXPIRED,
            unserved_cutoff = unserved::cutoff_sql(),
            queue_version = QUEUE_VERSION,
            max_examined_rows = MAX_EXAMINED_ROWS,
            count_workers = workers::count_alive_sql(&lease.as_millis().to_string()),
        );
        Self {
            query,
            is_first_run: true,
            has_jobs: false,
            backlog: ScanCache::default(),
            current: None,
            checked: None,
        }
    }

    /// Returns whether the checks have to run. If they then succeed, call [`Self::record_result`].
    pub async fn needs_check(&mut self, vitals: &Vitals) -> bool {
        // The first run is needed in any case, and a gateway without alerts has no second.
        if std::mem::take(&mut self.is_first_run) {
            return true;
        }
        self.current = self.read_inputs(vitals).await;

        let is_unchanged = self.checked.as_ref().is_some_and(|(inputs, at)| {
            self.current.as_ref() == Some(inputs) && at.elapsed() < MAX_RESULT_AGE
        });
        if !is_unchanged {
            self.checked = None;
        }
        !is_unchanged
    }

    /// Whether [`Self::needs_check`] saw unfinished jobs when it last returned `false`.
    pub fn has_jobs(&self) -> bool {
        self.has_jobs
    }

    /// Allows later runs to be skipped, unless a finding needs attention: its alert may be delayed, and it may expire.
    /// Dead, held and retrying jobs are an exception. They often stay for days, so `backlog.sql` tracks their timing.
    pub fn record_result(&mut self, findings: &[Finding]) {
        let Some(inputs) = self.current.take() else {
            return;
        };

        let is_tracked = |finding: &Finding| {
            if finding.is(&kinds::JOB_RETRYING) || finding.is(&kinds::JOB_HELD) {
                // If a job failed just after the hash was read, its later success would leave the hash unchanged, and
                // the finding would stay.
                inputs.has_failed_or_held_jobs
            } else {
                finding.is(&kinds::JOB_DEAD)
                    || finding.is(&kinds::JOB_OVERTAKEN)
                    || !finding.needs_attention()
            }
        };
        if findings.iter().all(is_tracked) {
            self.checked = Some((inputs, Instant::now()));
        }
    }

    /// Returns `None` if the checks must run in any case.
    async fn read_inputs(&mut self, vitals: &Vitals) -> Option<Inputs> {
        if vitals.has_local_fault() {
            return None;
        }

        let (database_hash, backlog) = match with_poll_timeout(self.read_hashes(&vitals.pool)).await
        {
            Ok(hashes) => hashes?,
            // The checks report what is wrong.
            Err(error) => {
                let error = without_rows(&error);
                tracing::debug!(step = "changes", error, "step.failed");
                return None;
            }
        };

        let has_silent_source = without_release_checks(has_silent_source(vitals));
        if with_poll_timeout(has_silent_source).await.unwrap_or(true) {
            return None;
        }

        let receiving = &vitals.receiving;
        let an_hour_ago = Utc::now() - TimeDelta::hours(1);
        Some(Inputs {
            database_hash,
            backlog_hash: backlog.hash,
            has_failed_or_held_jobs: backlog.has_failed_or_held_jobs,
            local_findings: findings::local(receiving),
            unquarantined_requests: receiving.refused_and_not_kept(an_hour_ago),
        })
    }

    /// Returns `None` while the findings can change with time alone.
    async fn read_hashes(&mut self, pool: &PgPool) -> sqlx::Result<Option<(i64, Backlog)>> {
        let row = read_row(pool, sql!(AssertSqlSafe(self.query.clone()))).await?;
        let state = DatabaseState::from_row(&row)?;
        self.has_jobs = state.has_jobs;
        let Some(hash) = state.hash else {
            return Ok(None);
        };

        let backlog = match self.backlog.get(state.queue_version) {
            _ if !state.has_jobs && !state.has_dead_jobs => Backlog::default(),
            Some((backlog, age)) if age.as_secs_f64() < backlog.valid_seconds => backlog,
            _ => {
                let row = read_row(pool, sql!(include_str!("backlog.sql"))).await?;
                let backlog = Backlog::from_row(&row)?;
                self.backlog.store(&backlog);
                backlog
            }
        };
        Ok((!backlog.has_overdue_jobs).then_some((hash, backlog)))
    }
}

/// `changes.sql` can't tell this, because `max_silence` is not stored in the database.
async fn has_silent_source(vitals: &Vitals) -> sqlx::Result<bool> {
    let suspects = silence::suspects(&vitals.receiving);
    if suspects.is_empty() {
        return Ok(false);
    }

    let mut conn = single(&vitals.pool).await?;
    Ok(!silence::confirm(&mut conn, &suspects).await?.is_empty())
}

#[cfg(test)]
mod tests;
