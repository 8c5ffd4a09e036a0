//! The state machine of a job, as pure functions. They compute the next state from an attempt's outcome, the job's
//! history and the handler's policy.
//!
//! ```text
//! ready   → running   claimed, or next in its lane
//! waiting → running   claimed when due, or after its delay was cut short
//! running → done      the handler succeeded, a forward's script skipped the event, or the application has no handler
//! running → waiting   failed with retries left; blocks its lane, lets later jobs pass, or leaves the lane
//! running → waiting   failed, and its lane halts
//! running → waiting   snoozed: keeps its position; no failure is counted
//! running → waiting   deferred: its breaker is open or its destination answered 429; no failure is counted
//! running → held      awaits approval: its handler requires it, or an attempt may have taken effect
//! held    → ready     approved
//! held    → dead      cancelled: rejected, or nobody decided in time
//! held    → superseded   a newer version of its key starts
//! held    → stale     a newer version of its key was handled
//! running → dead      no retries or time left, permanent error, or the handler ended its transaction
//! running → dead      overtaken: it is no longer handled, and a later job of its batch and lane has succeeded
//! running → ready     returned to the queue before it ran
//! running → ready     its worker stopped sending heartbeats, or interrupted it to shut down
//! running → dead      poison: too many workers crashed while running it, or one gateway after another cut it off
//! ready   → superseded   a newer version of its key starts
//! waiting → superseded   a newer version of its key starts
//! ready   → stale     a newer version of its key was handled
//! waiting → stale     a newer version of its key was handled
//! waiting → dead      overtaken: its type is unknown to its handler, and a later job of its lane has succeeded
//! ready   → dead      cancelled: an operator took it out of its lane
//! waiting → dead      cancelled: an operator took it out of its lane
//! dead    → ready     redriven, by a redelivery or an operator
//! ```
//!
//! Nothing here reads a clock, a database or the environment. `store/sql/job_updates.rs` writes the transition. The counter
//! `attempt` has no limit of its own. The retry limit applies to `failures`, and the crash limit to `rescues`.

mod policy;

use std::borrow::Cow;
use std::time::Duration;

use hookgate_config::{GIVE_UP_AFTER, OnFailure, show_duration as show};
pub use policy::{Policy, retry_delay};
use uuid::Uuid;

/// How an attempt ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The handler returned `Ok`.
    Ok,
    /// The handler failed, and a retry may succeed. The handler or the destination may have requested a delay.
    Failed { retry_after: Option<Duration> },
    /// A forward's script skipped the event, so nothing was sent.
    Skipped,
    /// The application has no handler for the event. The job ends, and a plain replay runs it again.
    Unhandled,
    /// The application has no handler for the event, but has handled its type before. This is a failure.
    NoLongerHandled,
    /// A forward's script did not end, or a fetch failed. Nothing was sent, and a retry may succeed.
    Unprepared,
    /// The handler returned a permanent error, so the job is not retried.
    Permanent,
    /// The job is for an interaction that can no longer be answered, so the handler was not called.
    Expired,
    /// The handler did not finish within its timeout.
    Timeout,
    /// The handler panicked.
    Panic,
    /// The handler snoozed the job, for instance because an earlier event has not arrived. This does not count towards
    /// the retry limit.
    Snoozed {
        /// The maximum delay. The job runs sooner if a job that has passed it finishes.
        wait: Duration,
    },
    /// The job is postponed, because a forward's destination responded with 429, its script is busy, or the handler's
    /// circuit breaker is open. This does not count towards the retry limit.
    Deferred { wait: Duration },
    /// A person has to decide whether the job runs. This does not count towards the retry limit.
    Held {
        /// Whether this attempt may have had side effects. An attempt without side effects is not counted.
        tried: bool,
        /// Whether this attempt sent a request and got no response, or an ambiguous response.
        unanswered: bool,
        /// The idempotency key of a durable step, if the person decides on that step's call alone.
        step: Option<Uuid>,
    },
    /// The handler committed or rolled back the job's transaction itself, so its writes can't commit atomically with
    /// the job's result.
    Escaped,
}

impl Outcome {
    /// The name used in the table `attempts`, the metrics and the logs.
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Skipped => "skipped",
            Self::Unhandled => "unhandled",
            Self::Failed { .. } | Self::Unprepared | Self::NoLongerHandled => "failed",
            Self::Permanent | Self::Expired | Self::Escaped => "permanent",
            Self::Timeout => "timeout",
            Self::Panic => "panic",
            Self::Snoozed { .. } | Self::Deferred { .. } => "snoozed",
            Self::Held { .. } => "held",
        }
    }
}

/// The facts about a job's earlier attempts that are needed to decide its next state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct History {
    /// Failures before this attempt.
    pub failures: u32,
    /// Time for which the job was snoozed before this attempt.
    pub snoozed: Duration,
    /// Time since the `give_up_after` timer started, or `None` if it has not started. A failure starts the timer, and
    /// so does a deferral of a forward's job.
    pub failing: Option<Duration>,
    /// Whether the job is in a lane.
    pub in_lane: bool,
    /// Whether the handler has `order = "latest"`, so that newer jobs in the lane replace older ones.
    pub latest: bool,
    /// Whether the job is in the lane of its record, where later jobs wait for a snoozed one.
    pub by_record: bool,
}

/// Why a job is dead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum DeadReason {
    /// The job failed as many times as `attempts` allows.
    Exhausted,
    /// The next retry would have been later than `give_up_after`, which was `after`, allows.
    GivenUp { after: Duration },
    /// The handler returned a permanent error or the job's interaction had expired, so the job was not retried.
    Permanent,
    /// Workers crashed or stopped too often while running the job. Each of those runs may have had its effect.
    Poison,
    /// The handler committed or rolled back the job's transaction itself. A retry could repeat the handler's writes.
    TransactionEscaped,
    /// An operator cancelled or rejected the job, or the job was held and nobody approved it in time.
    Cancelled,
    /// A later job of its lane has succeeded, so a retry could overwrite newer data.
    Overtaken,
}

impl DeadReason {
    /// The name used in the database, the API and the logs.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Exhausted | Self::GivenUp { .. } => "exhausted",
            Self::Permanent => "permanent",
            Self::Poison => "poison",
            Self::TransactionEscaped => "transaction_escaped",
            Self::Cancelled => "cancelled",
            Self::Overtaken => "overtaken",
        }
    }

    /// The error that operators see for the dead job. `error` is the error of the last attempt.
    pub fn error_text(self, error: Option<&str>) -> Option<Cow<'_, str>> {
        match self {
            Self::GivenUp { after } => Some(Cow::Owned(format!(
                "given up: its next try would have come later than `give_up_after` ({}) from its first failure; the last \
                 attempt said: {}",
                show(after),
                error.unwrap_or("nothing"),
            ))),
            _ => error.map(Cow::Borrowed),
        }
    }
}

/// The delay given to a job that waits for approval: 100 years, which in effect means for ever. Workers skip the job's
/// lane until the delay is reset, for example by an approval or a rejection.
pub const HOLD_DELAY: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// The minimum snooze. Zero-length snoozes would never add up to `snooze_limit`, so the job would run in a busy loop.
const MIN_SNOOZE: Duration = Duration::from_secs(1);

/// The next state of a running job. `wait` is the delay before the job is due again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transition {
    /// The job has finished: it succeeded, was skipped, or is unhandled.
    Done,
    /// The job waits for a retry. Later jobs in the same lane wait too, except with `order = "latest"`, where a newer
    /// job replaces this one.
    Retry { wait: Duration },
    /// The job keeps its position in its lane, but later jobs run until its retry is due.
    RetryAside { wait: Duration },
    /// The job leaves its lane to wait for a retry, and is marked as out of order. Later jobs in the lane continue.
    RetryOutside { wait: Duration },
    /// The job is requeued without a delay, but no job in its lane runs until an operator resumes the lane.
    Halt,
    /// The job is snoozed. It keeps its position in the lane, but is skipped until it is due.
    Snooze { wait: Duration },
    /// The job is snoozed, and later jobs in the same lane wait too.
    SnoozeInOrder { wait: Duration },
    /// The job is postponed without counting a failure. Later jobs in the same lane wait too, except with `order =
    /// "latest"`, where a newer job replaces this one.
    Defer {
        wait: Duration,
        /// Whether this deferral starts the `give_up_after` timer. A running timer is not restarted.
        starts_timer: bool,
    },
    /// The job waits for a person's approval. Later jobs in the same lane wait too, except with `order = "latest"`,
    /// where a newer job replaces this one.
    Hold {
        /// How long the job waits for approval before it is rejected.
        expires_in: Option<Duration>,
        /// Whether the attempt is counted, because it may have had side effects.
        tried: bool,
    },
    /// The job is marked dead and is not retried.
    Dead(DeadReason),
    /// The job was claimed but never ran, so the attempt is not counted.
    NotStarted { wait: Duration },
    /// The job was interrupted through no fault of its own, and may run again at once.
    Interrupted,
    /// The job's worker stopped sending heartbeats. The crash is counted, and the job may run again at once.
    Rescued,
}

/// Decides what happens to a job whose attempt ended.
///
/// `jitter` is a random number in `0.0..=1.0` from the caller. It randomizes the retry delay, so that jobs that failed
/// together are not all retried at the same time.
pub fn decide(outcome: &Outcome, history: History, policy: &Policy, jitter: f64) -> Transition {
    match outcome {
        Outcome::Ok | Outcome::Skipped | Outcome::Unhandled => Transition::Done,
        Outcome::Permanent | Outcome::Expired => Transition::Dead(DeadReason::Permanent),
        Outcome::Escaped => Transition::Dead(DeadReason::TransactionEscaped),
        Outcome::Held { tried, .. } => Transition::Hold {
            expires_in: policy.hold_for,
            tried: *tried,
        },
        Outcome::Snoozed { wait } => {
            let wait = (*wait).max(MIN_SNOOZE);
            let is_allowed = history.snoozed.saturating_add(wait) <= policy.snooze_limit;
            if !is_allowed {
                after_failure(None, history, policy, jitter)
            } else if history.by_record {
                Transition::SnoozeInOrder { wait }
            } else {
                Transition::Snooze { wait }
            }
        }
        Outcome::Deferred { wait } if policy.ends_deferral => {
            // Deferrals do not count towards the retry limit, so only a time limit can end them. If `give_up_after` is
            // not set, use the default time limit.
            let after = policy.give_up_after.unwrap_or(GIVE_UP_AFTER);
            give_up_if_late(after, *wait, history).unwrap_or(Transition::Defer {
                wait: *wait,
                starts_timer: true,
            })
        }
        Outcome::Deferred { wait } => Transition::Defer {
            wait: *wait,
            starts_timer: false,
        },
        Outcome::Failed { retry_after } => after_failure(*retry_after, history, policy, jitter),
        Outcome::Timeout | Outcome::Panic | Outcome::Unprepared | Outcome::NoLongerHandled => {
            after_failure(None, history, policy, jitter)
        }
    }
}

/// Decides what happens to a job whose batch failed, perhaps because of another job. It keeps its place in its lane and
/// is not given up: only [`decide`] does that, after an attempt alone. `failures` are those before this one.
pub fn decide_after_batch_failure(
    outcome: &Outcome,
    failures: u32,
    policy: &Policy,
    jitter: f64,
) -> Transition {
    let retry_after = match outcome {
        Outcome::Failed { retry_after } => retry_after.unwrap_or_default(),
        _ => Duration::ZERO,
    };

    let backoff = retry_delay(failures + 1, policy, jitter);
    Transition::Retry {
        wait: backoff.max(retry_after.min(policy.backoff_cap)),
    }
}

/// The time after which a job that waits for a retry may run early, to test its handler or because that has recovered.
/// `None` if the user has set the delays.
pub fn earliest_retry(
    outcome: &Outcome,
    transition: Transition,
    policy: &Policy,
) -> Option<Duration> {
    let retry_after = match outcome {
        Outcome::Failed { retry_after } => retry_after.unwrap_or_default(),
        _ => Duration::ZERO,
    };
    (transition.is_retry() && policy.retry.is_empty()).then(|| retry_after.min(policy.backoff_cap))
}

/// The outcome of an attempt whose result did not commit: a failure, unless the attempt may have had effects and the
/// handler needs approval to repeat them.
pub fn after_failed_commit(outcome: &Outcome, needs_approval: bool) -> Outcome {
    match outcome {
        Outcome::Ok | Outcome::Held { tried: true, .. } if needs_approval => Outcome::Held {
            tried: true,
            unanswered: false,
            step: None,
        },
        _ => Outcome::Failed { retry_after: None },
    }
}

/// How a lane proceeds when a claim on it ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LaneTransition {
    /// The lane keeps its position among the lanes that are due.
    ///
    /// After a crash or a shutdown, the interrupted jobs would otherwise wait for the whole backlog.
    KeepsPosition,
    /// The next job may start. The lane goes behind the lanes that are due.
    Continues,
    /// The lane waits until its first job is retried.
    Waits(Duration),
    /// The lane waits for its newest job's retry. If an even newer job arrives, that job starts at once.
    WaitsUnlessNewer(Duration),
    /// Nothing starts until an operator acts.
    Halts,
}

/// Decides what happens to the lane. With `on_failure = "halt"`, the lane also halts when its head is marked dead.
pub fn decide_lane(transition: Transition, latest: bool, on_failure: OnFailure) -> LaneTransition {
    match transition {
        Transition::Halt => LaneTransition::Halts,
        Transition::Dead(_) if on_failure == OnFailure::Halt => LaneTransition::Halts,
        Transition::Retry { wait } | Transition::Defer { wait, .. } if latest => {
            LaneTransition::WaitsUnlessNewer(wait)
        }
        Transition::Retry { wait }
        | Transition::SnoozeInOrder { wait }
        | Transition::Defer { wait, .. } => LaneTransition::Waits(wait),
        Transition::Hold { .. } if latest => LaneTransition::WaitsUnlessNewer(HOLD_DELAY),
        Transition::Hold { .. } => LaneTransition::Waits(HOLD_DELAY),
        Transition::NotStarted { .. } | Transition::Interrupted | Transition::Rescued => {
            LaneTransition::KeepsPosition
        }
        Transition::Done
        | Transition::Dead(_)
        | Transition::RetryAside { .. }
        | Transition::RetryOutside { .. }
        | Transition::Snooze { .. } => LaneTransition::Continues,
    }
}

/// Decides what happens to a job whose worker crashed. The job is requeued, or marked dead as `poison` after too many
/// crashes.
pub fn decide_rescue(rescues_before: u32, policy_rescues: u32) -> Transition {
    if rescues_before + 1 >= policy_rescues {
        Transition::Dead(DeadReason::Poison)
    } else {
        Transition::Rescued
    }
}

/// How many interrupted runs in a row make a job dead as `poison`. Its handler may be what stops the gateway.
/// Even with `attempts = 1`, a job outlives a deploy and its rollback.
pub fn max_interruptions(attempts: u32, policy_rescues: u32) -> u32 {
    attempts.clamp(3, 5).max(policy_rescues)
}

/// Decides what happens after a failure. A snooze that would exceed `snooze_limit` also counts as a failure.
fn after_failure(
    retry_after: Option<Duration>,
    history: History,
    policy: &Policy,
    jitter: f64,
) -> Transition {
    let failures = history.failures + 1;
    if failures >= policy.attempts {
        return Transition::Dead(DeadReason::Exhausted);
    }

    let retry_after = retry_after.unwrap_or_default().min(policy.backoff_cap);
    let wait = retry_delay(failures, policy, jitter).max(retry_after);
    if let Some(dead) = policy
        .give_up_after
        .and_then(|after| give_up_if_late(after, wait, history))
    {
        return dead;
    }

    // With `order = "latest"`, the failed job stays in its lane, so that a newer job can replace it.
    if !history.in_lane || history.latest {
        return Transition::Retry { wait };
    }

    let blocked = history.failing.unwrap_or_default().saturating_add(wait);
    match policy.on_failure {
        OnFailure::Halt => Transition::Halt,
        OnFailure::Skip => Transition::RetryOutside { wait },
        OnFailure::Block if policy.block_for.is_some_and(|limit| blocked > limit) => {
            Transition::RetryAside { wait }
        }
        OnFailure::Block => Transition::Retry { wait },
    }
}

/// Returns `Transition::Dead` if the job's next attempt would start too late. `after` is the time limit, counted from
/// the start of the timer (see `History::failing`).
///
/// The timer does not start at the event's arrival. After a long pause or backlog, one failure would then end the job.
fn give_up_if_late(after: Duration, wait: Duration, history: History) -> Option<Transition> {
    let is_late = history.failing.unwrap_or_default().saturating_add(wait) > after;
    is_late.then_some(Transition::Dead(DeadReason::GivenUp { after }))
}

impl Transition {
    /// Whether the job has failed, and is retried automatically.
    pub fn is_retry(self) -> bool {
        matches!(
            self,
            Self::Retry { .. } | Self::RetryAside { .. } | Self::RetryOutside { .. }
        )
    }

    /// Returns the name of the job's new state, as used in the table at the top of this file.
    pub fn to(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Retry { .. } | Self::RetryAside { .. } | Self::RetryOutside { .. } => "waiting",
            Self::Snooze { .. } | Self::SnoozeInOrder { .. } => "waiting",
            Self::Halt | Self::Defer { .. } => "waiting",
            Self::NotStarted { .. } | Self::Interrupted | Self::Rescued => "ready",
            Self::Hold { .. } => "held",
            Self::Dead(_) => "dead",
        }
    }
}

#[cfg(test)]
mod tests;
