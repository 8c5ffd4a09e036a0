//! Advances claims with the one statement in `steps.sql`. It ends the job that ran, writes its attempt, updates the
//! lane and starts the next job. Claims, workers, hand-backs and rescues all use this statement, for many claims at a
//! time.

use std::sync::LazyLock;
use std::time::Duration;

use chrono::{DateTime, Utc};
use serde::ser::{Serialize, SerializeMap, Serializer};
use sqlx::{FromRow, PgConnection};

use super::{Held, JobKey, Token, storable};
use crate::job::{Death, HELD};

/// The longest error text that is stored, in bytes.
pub(crate) const ERROR_LIMIT: usize = 4096;

/// The full statement. Postgres initializes all its parts on every execution, needed or not, so [`PLAIN`] omits some.
static FULL: LazyLock<[String; 2]> = LazyLock::new(|| logged_and_not(include_str!("steps.sql").to_owned()));
/// The statement for [`Step::is_plain`]. It takes a third of the time for a single step.
static PLAIN: LazyLock<[String; 2]> = LazyLock::new(|| logged_and_not(without(include_str!("steps.sql"), "--full\n")));

/// The statement, and a version that does not mention the table `attempts`. A lock or a missing permission on that table
/// must not block a job.
fn logged_and_not(statement: String) -> [String; 2] {
    let unlogged = without(&statement, "--log\n");
    [statement, unlogged]
}

/// Removes each section of the statement that is enclosed in a pair of `mark`s.
fn without(statement: &str, mark: &str) -> String {
    statement.split(mark).step_by(2).collect()
}

/// The next step of one claim.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Step {
    pub(crate) held: Held,
    pub(crate) token: Token,
    /// The job that was started under this claim, and its result.
    pub(crate) job: Option<(JobKey, Fate)>,
    /// The attempt's row, or `None` if the job never ran.
    pub(crate) attempt: Option<Attempt>,
    /// In a lane: set if the claim ends. Says when the lane may be claimed again.
    pub(crate) release: Option<Release>,
    /// The version that was handled, if the lane keeps a version mark.
    pub(crate) mark: Option<Mark>,
    /// In a lane: the job that starts now.
    pub(crate) next: Option<(JobKey, Rank)>,
}

impl Step {
    /// Whether this only ends a successful job outside lanes.
    fn is_plain(&self) -> bool {
        matches!((&self.held, &self.job, &self.next), (Held::Job(_), Some((_, Fate::Done)), None))
    }
}

/// The result of a job that was started.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Fate {
    Done,
    /// Its row moves to `dead`, with a text for operators.
    Dead(Death, Option<String>),
    Back(Waiting),
}

/// How a job goes back to the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Waiting {
    /// It waits for its retry in place, and its lane waits with it.
    InPlace(Duration),
    /// It waits for its retry outside its lane, which continues.
    Outside(Duration),
    /// The job keeps its position and waits for something it needs, without counting a failure. If `ends` is set, the
    /// wait counts toward the time limit after which the job is given up.
    Deferred { wait: Duration, ends: bool },
    /// Snoozed: it keeps its place while later jobs pass it. This is no failure.
    Aside(Duration),
    /// It waits for a person. The attempt counts only if it may have had effects.
    Held { tried: bool },
    /// It never started, so the attempt is not counted. Outside lanes it may wait for this long.
    NotStarted(Duration),
    /// It was interrupted through no fault of its own, and may run at once.
    Interrupted,
    /// Its worker vanished, and it may run at once.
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
    /// The job is held until a person decides.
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

/// The part of an attempt's row that the job's row does not contain.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Attempt {
    pub(crate) ending: Ending,
    /// `None` stands for the time at which the job was started.
    pub(crate) started_at: Option<DateTime<Utc>>,
    pub(crate) status: Option<u16>,
    pub(crate) error: Option<String>,
}

/// When a released lane may be claimed again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Release {
    /// At once, if jobs are pending.
    Now,
    /// Not before its first job's retry.
    After(Duration),
    /// As `After` if this is the lane's only job. At once if there are others, since one may be newer.
    AfterUnlessMore(Duration),
    /// Only after an operator acts.
    Halted,
}

/// How new a job is: by version, or by sequence if versions are equal or one is missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Mark {
    pub(crate) version: Option<i64>,
    pub(crate) seq: i64,
    /// Whether it must be newer than everything handled before. If it isn't, nothing is changed, as if the claim had
    /// been lost.
    pub(crate) must_raise: bool,
}

/// Why a job of a lane may start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rank {
    /// It is the first job of its lane.
    First,
    /// It is the newest job of its lane, wherever it stands.
    Newest {
        /// There was another job with the same version.
        ambiguous: bool,
    },
}

/// The result of a step that was taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Moved {
    /// An operator paused the lane, so its claim has ended.
    pub(crate) paused: bool,
    /// The next job, if it started. It does not start if it is gone, or if an earlier job came back.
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

/// Applies these steps, at most one per claim. A step's result is `None` if it changed nothing: the claim was lost, or
/// another session has locked or just changed the lane. [`super::lanes::lock_held`] waits for the lock and tells these
/// cases apart.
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

/// A step as JSON for the statement. Missing fields are null there.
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
                Fate::Dead(death, epitaph) => {
                    row.serialize_entry("dies", death.as_str())?;
                    row.serialize_entry("epitaph", &epitaph.as_deref().map(|text| storable(text, ERROR_LIMIT)))?;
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
            row.serialize_entry("rests", &milliseconds(wait))?;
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
        // All jobs of a lane belong to one subscription, so the finished and the next job have the same one.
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
            Self::Aside(wait) => row.serialize_entry("aside", &milliseconds(wait)),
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
