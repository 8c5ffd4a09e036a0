//! Builds the history of one delivery as a single list, oldest first. The entries include its arrival, duplicates,
//! replays, attempts, dead jobs, and handlers' responses to the sender.

use schemars::JsonSchema;
use serde::Serialize;

use super::jobs_sql::{AnswerRow, AttemptRow, JobRow};
use super::sql::{CopyRow, Summary};
use crate::operations::approval::sql::DecisionRow;
use crate::store::replays::ReplayRow;
use crate::store::search::Stamp;

/// An event in the history of a delivery.
#[derive(Debug, PartialEq, Serialize, JsonSchema)]
pub(crate) struct Moment {
    at: Stamp,
    #[serde(flatten)]
    what: What,
}

/// The kind of history entry. The fields `event`, `run` and `attempt` identify the job and attempt concerned.
#[derive(Debug, PartialEq, Serialize, JsonSchema)]
#[serde(tag = "what", rename_all = "snake_case")]
enum What {
    /// The request arrived and was verified by the source's secret with this index.
    Received {
        source: String,
        secret_index: i16,
    },
    /// The request was written to the database, after the intake log had buffered it on disk.
    Recorded,
    /// The sender sent the event again. `act` is the effect on its jobs: `noted` (none), `requeued` (a dead job was
    /// queued again) or `hastened` (a waiting job can run now).
    ReceivedAgain {
        event: i32,
        act: String,
    },
    /// An operator ran finished handlers again.
    Replayed {
        run: i32,
        by: String,
        handlers: Vec<String>,
        forced: bool,
    },
    AttemptStarted {
        handler: String,
        event: i32,
        run: i32,
        attempt: i32,
    },
    /// An attempt ended. `status` and `error` describe the destination's response or the handler's error.
    AttemptEnded {
        handler: String,
        event: i32,
        run: i32,
        attempt: i32,
        outcome: String,
        status: Option<i16>,
        error: Option<String>,
    },
    /// The job is waiting for approval.
    Held {
        handler: String,
        event: i32,
        run: i32,
    },
    /// A person approved or rejected the held job, or the hold expired.
    Decided {
        handler: String,
        event: i32,
        run: i32,
        decision: String,
        by: Option<String>,
        reason: Option<String>,
    },
    /// The handler produced a response for the webhook's sender, and the response was stored.
    Answered {
        handler: String,
        event: i32,
        status: i16,
    },
    /// An operator erased the content.
    Erased,
    /// The job was marked dead and will not be retried.
    Dead {
        handler: String,
        event: i32,
        run: i32,
        reason: String,
    },
}

/// The stored records from which a delivery's history is built.
pub(crate) struct Parts<'a> {
    pub(crate) summary: &'a Summary,
    pub(crate) secret: i16,
    pub(crate) copies: &'a [CopyRow],
    pub(crate) jobs: &'a [JobRow],
    pub(crate) attempts: &'a [AttemptRow],
    pub(crate) answers: &'a [AnswerRow],
    pub(crate) replays: Vec<ReplayRow>,
    pub(crate) holds: Vec<DecisionRow>,
}

impl Parts<'_> {
    /// The history, oldest first. If two entries have the same time, the cause comes before its effect.
    pub(crate) fn timeline(self) -> Vec<Moment> {
        let Self { summary, secret: secret_index, copies, jobs, attempts, answers, replays, holds } = self;
        let received = What::Received { source: summary.source.clone(), secret_index };
        let mut moments = vec![Moment { at: summary.received_at, what: received }];
        let waited = summary.recorded_at.filter(|at| (at.0 - summary.received_at.0).num_seconds() >= 1);
        moments.extend(waited.map(|at| Moment { at, what: What::Recorded }));
        moments.extend(copies.iter().map(|copy| Moment {
            at: copy.received_at,
            what: What::ReceivedAgain { event: copy.event, act: copy.act.clone() },
        }));
        moments.extend(replays.into_iter().map(|ReplayRow { run, at, by, handlers, forced }| Moment {
            at,
            what: What::Replayed { run, by, handlers, forced },
        }));
        for one in attempts {
            let (handler, event, run, attempt) = (one.handler.clone(), one.event, one.run, one.attempt);
            let started = What::AttemptStarted { handler: handler.clone(), event, run, attempt };
            let (outcome, status, error) = (one.outcome.clone(), one.status, one.error.clone());
            let ended = What::AttemptEnded { handler, event, run, attempt, outcome, status, error };
            moments.push(Moment { at: one.started_at, what: started });
            moments.push(Moment { at: one.ended_at, what: ended });
        }
        for DecisionRow { handler, event, run, held_at, decision, decided_at, decided_by: by, reason } in holds {
            moments.push(Moment { at: held_at, what: What::Held { handler: handler.clone(), event, run } });
            moments.extend(decided_at.zip(decision).map(|(at, decision)| Moment {
                at,
                what: What::Decided { handler, event, run, decision, by, reason },
            }));
        }
        moments.extend(answers.iter().map(|answer| Moment {
            at: answer.answered_at,
            what: What::Answered { handler: answer.handler.clone(), event: answer.event, status: answer.status },
        }));
        moments.extend(jobs.iter().filter_map(|job| {
            let what = What::Dead {
                handler: job.handler.clone(),
                event: job.event,
                run: job.run,
                reason: job.reason.clone()?,
            };
            Some(Moment { at: job.ended_at?, what })
        }));
        moments.extend(summary.erased_at.map(|at| Moment { at, what: What::Erased }));
        moments.sort_by_key(|moment| moment.at);
        moments
    }
}
