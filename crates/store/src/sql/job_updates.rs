//! Updates claimed jobs with the statement in `job_updates.sql`. The statement stores a job's result, records the
//! attempt, updates the lane, starts the next job and returns that job's payload, for many claims at once. It is used
//! for claiming, finishing and returning jobs, and for crash recovery. `finish.sql` is a shortcut for the most common
//! case: successful jobs that have no lane.

mod json;

use std::time::Duration;

use chrono::{DateTime, Utc};
use sqlx::postgres::{PgBindIterExt, PgRow};
use sqlx::{FromRow, PgConnection, Row as _};
use uuid::Uuid;

use super::file::sql_file;
use super::queue::jobs::Started;
use super::requests::deliveries::PayloadRow;
use super::{ClaimTarget, JobKey, Statement, Token, storable};
use crate::handler_state::Cause;
use crate::job::{LaneTransition, Transition};

/// The longest error text that is stored, in bytes.
pub const ERROR_LIMIT: usize = 4096;

/// An update to a claimed job or lane, such as starting a job, storing its result or returning it to the queue.
#[derive(Debug, Clone, PartialEq)]
pub struct JobUpdate {
    pub target: ClaimTarget,
    pub token: Token,
    /// The job that was started under this claim, and its next state.
    pub job: Option<(JobKey, Transition)>,
    /// The error that operators see, if the job is marked dead.
    pub dead_error: Option<String>,
    /// Set if the attempt failed, and the job stays in the queue.
    pub failure: Option<Box<JobFailure>>,
    /// The row to insert into `attempts`, or `None` if the job never ran.
    pub attempt: Option<AttemptRow>,
    /// When the lane may be claimed again. Ignored if the job in `next` starts, because the claim then continues.
    pub lane: LaneTransition,
    /// Whether the handler has `order = "object"`.
    pub by_object: bool,
    /// The version of the event that was just processed. Set only if the lane tracks its newest processed version.
    pub mark: Option<VersionWatermark>,
    /// The lane's next job, which this update starts.
    pub next: Option<NextJob>,
}

/// What is stored in a failed job's row. It is used to recognise an outage of the handler, and to retry after one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobFailure {
    pub cause: Cause,
    /// The time after which the job may be retried early. `None` if it must wait for its whole delay.
    pub earliest_retry: Option<Duration>,
}

/// The job that an update starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NextJob {
    pub key: JobKey,
    pub rank: Rank,
    /// The job's payload is returned only if it has at most this many bytes. With `None`, no payload is read.
    pub max_payload_bytes: Option<i32>,
}

impl JobUpdate {
    /// An update that only ends the claim.
    pub fn unclaim(target: ClaimTarget, token: Token, lane: LaneTransition) -> Self {
        Self {
            target,
            token,
            job: None,
            dead_error: None,
            failure: None,
            attempt: None,
            lane,
            by_object: false,
            mark: None,
            next: None,
        }
    }

    /// Whether a job of this update stays in the queue or is dead.
    fn has_unfinished_job(&self) -> bool {
        self.job
            .is_some_and(|(_, transition)| transition != Transition::Done)
    }

    /// Whether this update does nothing but complete a successful job that has no lane.
    pub(super) fn is_plain(&self) -> bool {
        matches!(
            (&self.target, &self.job),
            (ClaimTarget::Job(_), Some((_, Transition::Done)))
        )
    }
}

/// Describes one attempt of a job, for its row in the table `attempts`. The row's remaining columns are copied from the
/// job.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AttemptRow {
    /// `Outcome::as_str`, or `"lost"`.
    pub outcome: &'static str,
    /// When the attempt started. If `None`, the start time in the job's row is used.
    pub started_at: Option<DateTime<Utc>>,
    pub status: Option<u16>,
    /// Whether the attempt may have called another system, if the outcome and the status don't show that.
    pub called: Option<bool>,
    pub error: Option<String>,
    /// The id of the forward's script, if it has one.
    pub script: Option<Uuid>,
    /// A digest of that script's result.
    pub sent: Option<Uuid>,
    /// What a command printed, in its stored form.
    pub output: Option<String>,
    /// Whether a signal ended that command. Stored only together with `output`.
    pub ended_by_signal: bool,
}

impl AttemptRow {
    /// An attempt whose result is unknown, because its worker stopped or crashed.
    pub fn lost(why: &str) -> Self {
        Self {
            outcome: "lost",
            error: Some(why.to_owned()),
            ..Self::default()
        }
    }
}

/// The values that determine which job is newer. Versions are compared first. If they are equal or either is missing,
/// `seq` decides.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VersionWatermark {
    pub version: Option<i64>,
    pub seq: i64,
    /// Whether the job must be newer than every handled job of its object. If this check fails, the update changes
    /// nothing.
    pub must_raise: bool,
}

/// The rule by which a job was chosen to run next in its lane.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Rank {
    /// The job is the first in its lane.
    #[default]
    First,
    /// The job has the newest version in its lane, regardless of its position.
    Newest {
        /// Whether another job had the same version.
        ambiguous: bool,
    },
}

/// The state of a claim after an update.
#[derive(Debug)]
pub enum Applied {
    /// The update was stored and started the lane's next job, so the claim continues. That job's payload is included,
    /// unless it is large or unreadable.
    Next(Started, PayloadRow),
    /// The update was stored, and the claim has ended.
    Unclaimed,
    /// Like `Unclaimed`, and nothing is left to run: the single job has ended, or the lane is now empty.
    Emptied,
    /// Nothing was stored, because the worker no longer holds the claim.
    Fenced,
    /// Nothing was stored, although the worker still holds the lane. There are two causes: an earlier try of this
    /// update committed but its confirmation was lost, or the job failed the [`VersionWatermark::must_raise`] check.
    Unchanged,
}

impl Applied {
    pub fn is_stored(&self) -> bool {
        matches!(self, Self::Next(..) | Self::Unclaimed | Self::Emptied)
    }
}

/// Whether [`apply`] inserts the updates' rows into the table `attempts`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AttemptLog {
    Write,
    /// For updates that have no attempt. It also lets jobs finish if Postgres rejects the insert, for example because a
    /// permission is missing.
    Skip,
}

/// Applies these updates, at most one per claim. The result for an update is `None` if the update changed nothing. In
/// that case, either the claim was lost, or another session has locked or just changed the lane. To find out which,
/// call [`super::queue::lanes::lock_held`], which waits for the lane's lock.
pub async fn apply(
    conn: &mut PgConnection,
    updates: &[&JobUpdate],
    attempt_log: AttemptLog,
) -> sqlx::Result<Vec<Option<Applied>>> {
    if updates.is_empty() {
        return Ok(Vec::new());
    }

    let logs_attempts = attempt_log == AttemptLog::Write;
    let statement = if logs_attempts && updates.iter().all(|update| update.is_plain()) {
        finish_statement(updates)
    } else {
        update_statement(updates, logs_attempts)?
    };
    let rows = statement.rows(conn).await?;

    // An update that changed nothing returns no row.
    let mut results: Vec<_> = updates.iter().map(|_| None).collect();
    for row in rows {
        let index = row.try_get::<i32, _>("n")? as usize;
        if let Some(result) = results.get_mut(index) {
            *result = Some(decode_result(row)?);
        }
    }
    Ok(results)
}

fn update_statement(updates: &[&JobUpdate], logs_attempts: bool) -> sqlx::Result<Statement> {
    let json = json::encode(updates).map_err(|error| sqlx::Error::Encode(error.into()))?;
    Ok(sql_file!(
        "job_updates.sql",
        sections = [
            logs_attempts = logs_attempts,
            has_failures = updates.iter().any(|update| update.has_unfinished_job()),
            starts_jobs = updates.iter().any(|update| update.next.is_some()),
        ],
        parameters = [updates = json]
    ))
}

/// The statement for updates that are all [plain](JobUpdate::is_plain).
fn finish_statement(updates: &[&JobUpdate]) -> Statement {
    let tokens = || updates.iter().map(|update| update.token);
    let keys = || updates.iter().map(|update| update.job.map(|(key, _)| key));
    let attempts = || updates.iter().map(|update| update.attempt.as_ref());
    let errors = attempts().map(|attempt| {
        let text = attempt?.error.as_deref()?;
        Some(storable(text, ERROR_LIMIT))
    });

    sql_file!(
        "finish.sql",
        sections = [],
        parameters = [
            position = (0..updates.len() as i32).bind_iter(),
            worker = tokens().map(|token| token.worker).bind_iter(),
            claim = tokens().map(|token| token.n).bind_iter(),
            delivery = keys().map(|key| Some(key?.delivery)).bind_iter(),
            event = keys().map(|key| Some(key?.event)).bind_iter(),
            subscription = keys().map(|key| Some(key?.subscription)).bind_iter(),
            run = keys().map(|key| Some(key?.run)).bind_iter(),
            outcome = attempts().map(|row| Some(row?.outcome)).bind_iter(),
            started_at = attempts().map(|row| row?.started_at).bind_iter(),
            status = attempts().map(|row| row?.status.map(i32::from)).bind_iter(),
            error = errors.bind_iter(),
            script = attempts().map(|row| row?.script).bind_iter(),
            sent = attempts().map(|row| row?.sent).bind_iter(),
            output = attempts().map(|row| row?.output.as_deref()).bind_iter(),
        ]
    )
}

fn decode_result(row: PgRow) -> sqlx::Result<Applied> {
    // `finish.sql` returns only the update's index.
    if row.len() == 1 {
        return Ok(Applied::Emptied);
    }

    let has_started_next = row.try_get::<Option<i32>, _>("attempt")?.is_some();
    if has_started_next {
        Ok(Applied::Next(
            Started::from_row(&row)?,
            PayloadRow::read(row),
        ))
    } else if row.try_get("is_emptied")? {
        Ok(Applied::Emptied)
    } else {
        Ok(Applied::Unclaimed)
    }
}
