//! Updates claimed jobs with the single statement in `steps.sql`. The statement stores a job's result, records the
//! attempt, updates the lane and starts the next job, for many claims at once. It is used for claiming, finishing and
//! returning jobs, and for crash recovery.

use std::sync::LazyLock;
use std::time::Duration;

use chrono::{DateTime, Utc};
use serde::ser::{Serialize, SerializeMap, Serializer};
use sqlx::{FromRow, PgConnection};

use super::{Held, JobKey, Token, storable};
use crate::job::{Death, HELD};

/// The longest error text that is stored, in bytes.
pub(crate) const ERROR_LIMIT: usize = 4096;

/// The full statement. Postgres initializes every CTE on each execution, even if the CTE has no work to do. [`PLAIN`]
/// omits some CTEs to save that cost.
static FULL: LazyLock<[String; 2]> = LazyLock::new(|| logged_and_not(include_str!("steps.sql").to_owned()));
/// A shorter statement, used if every step satisfies [`Step::is_plain`]. For one step, it takes a third of the full
/// statement's time.
static PLAIN: LazyLock<[String; 2]> = LazyLock::new(|| logged_and_not(without(include_str!("steps.sql"), "--full\n")));

/// Returns the statement and a fallback that does not use the table `attempts`. With the fallback, jobs can finish even
/// if Postgres refuses the insert, for example because a permission is missing.
fn logged_and_not(statement: String) -> [String; 2] {
    let unlogged = without(&statement, "--log\n");
    [statement, unlogged]
}

/// Removes each section of the statement that is enclosed in a pair of `mark`s.
fn without(statement: &str, mark: &str) -> String {
    statement.split(mark).step_by(2).collect()
}

/// An update to a claimed job or lane, such as starting a job, storing its result or returning it to the queue.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Step {
    pub(crate) held: Held,
    pub(crate) token: Token,
    /// The job that was started under this claim, and its result.
    pub(crate) job: Option<(JobKey, Fate)>,
    /// The row to insert into `attempts`, or `None` if the job never ran.
    pub(crate) attempt: Option<Attempt>,
    /// If set, the claim on the lane is released. The value says when the lane may be claimed again.
    pub(crate) release: Option<Release>,
    /// The version of the event that was just processed. Set only if the lane tracks its newest processed version.
    pub(crate) mark: Option<Mark>,
    /// The lane's next job, which this step starts.
    pub(crate) next: Option<(JobKey, Rank)>,
}

impl Step {
    /// Whether this step does nothing but complete a successful job that has no lane.
    fn is_plain(&self) -> bool {
        matches!((&self.held, &self.job, &self.next), (Held::Job(_), Some((_, Fate::Done)), None))
    }
}

/// The result of a job that was started.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Fate {
    Done,
    /// The job moves to `dead`, with an optional error message for operators.
    Dead(Death, Option<String>),
    Back(Waiting),
}

/// How a job goes back to the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Waiting {
    /// The job keeps its position while it waits for a retry, and blocks its lane.
    InPlace(Duration),
    /// The job leaves its lane to wait for a retry, so that later jobs can run.
    Outside(Duration),
    /// The job keeps its position and is postponed by `wait`, without counting a failure. If `ends` is true, the wait
    /// counts towards the job's time limit for retries.
    Deferred { wait: Duration, ends: bool },
    /// The job is snoozed. It keeps its position, but later jobs may run meanwhile. No failure is counted.
    Aside(Duration),
    /// The job awaits approval. The attempt is counted only if it may have taken effect (`tried`).
    Held { tried: bool },
    /// The job never started, so the attempt is not counted. A job without a lane is delayed by the given duration.
    NotStarted(Duration),
    /// The job was interrupted without failing, and may run again at once.
    Interrupted,
    /// The job's worker stopped sending heartbeats. The job may run again at once.
    Rescued,
}

/// The outcome of an attempt, as stored in its row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    Ok,
    Failed,
    Permanent,
    Timeout,
    Panic,
    Snoozed,
    /// The job waits for a person to approve or reject it.
    Held,
    Lost,
}

impl Ending {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Failed => "failed",
            Self::Permanent => "permanent",
            Self::Timeout => "timeout",
            Self::Panic => "panic",
            Self::Snoozed => "snoozed",
            Self::Held => "held",
            Self::Lost => "lost",
        }
    }
}

/// The details of an attempt to store in `attempts`. The remaining columns are copied from the job's row.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Attempt {
    pub(crate) ending: Ending,
    /// When the attempt started. If `None`, the start time in the job's row is used.
    pub(crate) started_at: Option<DateTime<Utc>>,
    pub(crate) status: Option<u16>,
    pub(crate) error: Option<String>,
}

impl Attempt {
    /// An attempt whose result is unknown, because its worker stopped or crashed.
    pub(crate) fn lost(why: &str) -> Self {
        Self { ending: Ending::Lost, started_at: None, status: None, error: Some(why.to_owned()) }
    }
}

/// When a released lane may be claimed again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Release {
    /// The lane can be claimed immediately, if it has pending jobs.
    Now,
    /// The lane can be claimed after this delay, when its first job is due for a retry.
    After(Duration),
    /// If the lane has only one job, it can be claimed after this delay. Otherwise it can be claimed immediately,
    /// because another job may have a newer version.
    AfterUnlessMore(Duration),
    /// The lane can't be claimed until an operator resumes it.
    Halted,
}

/// The values that determine which job is newer. Versions are compared first. If they are equal or either is missing,
/// `seq` decides.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Mark {
    pub(crate) version: Option<i64>,
    pub(crate) seq: i64,
    /// Whether the job must be newer than every job that the lane has handled. If this check fails, the step changes
    /// nothing, as if the claim had been lost.
    pub(crate) must_raise: bool,
}

/// The rule by which a job was chosen to run next in its lane.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rank {
    /// The job is the first in its lane.
    First,
    /// The job has the newest version in its lane, regardless of its position.
    Newest {
        /// Whether another job had the same version.
        ambiguous: bool,
    },
}

/// The result of successfully applying a `Step` to a claimed job or lane.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Moved {
    /// Whether the worker's claim ended because an operator paused the lane.
    pub(crate) paused: bool,
    /// The next job, if it started. It does not start if it was removed, or if an earlier job was requeued ahead of it.
    pub(crate) started: Option<Started>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Started {
    pub(crate) attempt: i32,
    pub(crate) out_of_order: bool,
    pub(crate) ambiguous: bool,
    pub(crate) failures: i32,
    pub(crate) snoozed_ms: i64,
    pub(crate) failing_ms: Option<i64>,
}

/// Applies these steps, at most one per claim. A step that changed nothing returns `None`. Either the claim was lost,
/// or another session has locked or just changed the lane. To find out which, call [`super::lanes::lock_held`], which
/// waits for the lane's lock.
pub(crate) async fn take(conn: &mut PgConnection, steps: &[&Step], logged: bool) -> sqlx::Result<Vec<Option<Moved>>> {
    let rows: Vec<Row<'_>> = steps.iter().enumerate().map(|(n, step)| Row(n, step)).collect();
    let rows = serde_json::to_string(&rows).map_err(|error| sqlx::Error::Encode(error.into()))?;
    let [with_attempts, without_attempts] = if steps.iter().all(|step| step.is_plain()) { &*PLAIN } else { &*FULL };
    let statement: &'static str = if logged { with_attempts } else { without_attempts };
    let found: Vec<Found> = sqlx::query_as(statement).bind(rows).fetch_all(conn).await?;
    let mut moved = vec![None; steps.len()];
    for Found { n, pausing, attempt, out_of_order, ambiguous, failures, snoozed_ms, failing_ms } in found {
        if let Some(moved) = moved.get_mut(n as usize) {
            let moved: &mut Moved = moved.get_or_insert_default();
            moved.paused |= pausing;
            let started = |attempt| Started { attempt, out_of_order, ambiguous, failures, snoozed_ms, failing_ms };
            moved.started = moved.started.or(attempt.map(started));
        }
    }
    Ok(moved)
}

#[derive(Debug, Default, FromRow)]
#[sqlx(default)]
struct Found {
    n: i32,
    pausing: bool,
    attempt: Option<i32>,
    out_of_order: bool,
    ambiguous: bool,
    failures: i32,
    snoozed_ms: i64,
    failing_ms: Option<i64>,
}

/// Serialises a step as JSON for `steps.sql`, which reads omitted fields as null.
struct Row<'a>(usize, &'a Step);

impl Serialize for Row<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self(n, step) = self;
        let mut row = serializer.serialize_map(None)?;
        row.serialize_entry("n", n)?;
        row.serialize_entry("worker", &step.token.worker)?;
        row.serialize_entry("claim", &step.token.n)?;
        if let Held::Lane(lane) = step.held {
            row.serialize_entry("lane", &format!("\\x{}", hex::encode(lane)))?;
        }
        row.serialize_entry("leaves", &matches!(step.job, Some((_, Fate::Done | Fate::Dead(..)))))?;
        if let Some((key, fate)) = &step.job {
            row.serialize_entry("delivery", &key.delivery)?;
            row.serialize_entry("event", &key.event)?;
            row.serialize_entry("run", &key.run)?;
            match fate {
                Fate::Done => {}
                Fate::Dead(death, error) => {
                    row.serialize_entry("dead_reason", death.as_str())?;
                    row.serialize_entry("dead_error", &error.as_deref().map(|text| storable(text, ERROR_LIMIT)))?;
                }
                Fate::Back(waiting) => waiting.write(&mut row)?,
            }
        }
        if let Some(attempt) = &step.attempt {
            row.serialize_entry("outcome", attempt.ending.as_str())?;
            row.serialize_entry("started_at", &attempt.started_at)?;
            row.serialize_entry("status", &attempt.status)?;
            row.serialize_entry("error", &attempt.error.as_deref().map(|text| storable(text, ERROR_LIMIT)))?;
        }
        row.serialize_entry("releases", &step.release.is_some())?;
        row.serialize_entry("halts", &(step.release == Some(Release::Halted)))?;
        row.serialize_entry("unless_more", &matches!(step.release, Some(Release::AfterUnlessMore(_))))?;
        if let Some(Release::After(wait) | Release::AfterUnlessMore(wait)) = step.release {
            row.serialize_entry("lane_wait", &milliseconds(wait))?;
        }
        if let Some(mark) = step.mark {
            row.serialize_entry("version", &mark.version)?;
            row.serialize_entry("mark", &mark.seq)?;
            row.serialize_entry("must_raise", &mark.must_raise)?;
        }
        if let Some((key, rank)) = step.next {
            row.serialize_entry("next_delivery", &key.delivery)?;
            row.serialize_entry("next_event", &key.event)?;
            row.serialize_entry("next_run", &key.run)?;
            row.serialize_entry("next_first", &(rank == Rank::First))?;
            row.serialize_entry("next_tied", &(rank == Rank::Newest { ambiguous: true }))?;
        }
        // All jobs of a lane have the same subscription, so read it from either the finished job or the next job.
        let of = step.job.as_ref().map(|(key, _)| key).or(step.next.as_ref().map(|(key, _)| key));
        row.serialize_entry("subscription", &of.map(|key| key.subscription))?;
        row.end()
    }
}

impl Waiting {
    fn write<M: SerializeMap>(self, row: &mut M) -> Result<(), M::Error> {
        let state = match self {
            Self::NotStarted(_) | Self::Interrupted | Self::Rescued => "ready",
            Self::Held { .. } => "held",
            Self::InPlace(_) | Self::Outside(_) | Self::Deferred { .. } | Self::Aside(_) => "waiting",
        };
        row.serialize_entry("state", state)?;
        match self {
            Self::InPlace(wait) | Self::Outside(wait) => {
                row.serialize_entry("failures", &1)?;
                row.serialize_entry("wait", &milliseconds(wait))?;
                row.serialize_entry("outside", &matches!(self, Self::Outside(_)))
            }
            Self::Deferred { wait, ends } => {
                row.serialize_entry("wait", &milliseconds(wait))?;
                row.serialize_entry("fails", &ends)
            }
            Self::Aside(wait) => row.serialize_entry("snooze", &milliseconds(wait)),
            Self::Held { tried } => {
                row.serialize_entry("attempts", &if tried { 0 } else { -1 })?;
                row.serialize_entry("wait", &milliseconds(HELD))
            }
            Self::NotStarted(wait) => {
                row.serialize_entry("attempts", &-1)?;
                row.serialize_entry("wait", &Some(wait).filter(|wait| !wait.is_zero()).map(milliseconds))
            }
            Self::Interrupted => Ok(()),
            Self::Rescued => row.serialize_entry("rescues", &1),
        }
    }
}

fn milliseconds(wait: Duration) -> f64 {
    wait.as_millis() as f64
}
