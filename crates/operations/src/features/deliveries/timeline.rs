//! Builds the history of one delivery as a single list, oldest first. The entries include its arrival, duplicates,
//! replays, attempts, dead jobs, and handlers' responses to the sender.

use hookgate_store::sql::replays::ReplayRow;

use super::api::{Attempt, Delivery, Moment, Occurrence};
use crate::features::approval::sql::DecisionRow;

/// The history, oldest first. If two entries have the same time, the cause comes before its effect.
pub(super) fn of(delivery: &Delivery, replays: Vec<ReplayRow>, holds: Vec<DecisionRow>) -> Vec<Moment> {
    let Delivery { summary, received_again, jobs, attempts, answers, .. } = delivery;
    let received = Occurrence::Received { source: summary.source.clone(), secret_index: delivery.secret_index };
    let mut moments = vec![Moment { at: summary.received_at, what: received }];
    let waited = summary.recorded_at.filter(|at| (at.0 - summary.received_at.0).num_seconds() >= 1);
    moments.extend(waited.map(|at| Moment { at, what: Occurrence::Recorded }));
    moments.extend(received_again.iter().map(|copy| Moment {
        at: copy.received_at,
        what: Occurrence::ReceivedAgain { event: copy.event, act: copy.act.clone() },
    }));
    moments.extend(replays.into_iter().map(|ReplayRow { run, at, by, handlers, forced }| Moment {
        at,
        what: Occurrence::Replayed { run, by, handlers, forced },
    }));
    for one in attempts.iter().cloned() {
        let Attempt { handler, event, run, attempt, outcome, status, error, started_at, ended_at, .. } = one;
        let started = Occurrence::AttemptStarted { handler: handler.clone(), event, run, attempt };
        let ended = Occurrence::AttemptEnded { handler, event, run, attempt, outcome, status, error };
        moments.push(Moment { at: started_at, what: started });
        moments.push(Moment { at: ended_at, what: ended });
    }
    for DecisionRow { handler, event, run, held_at, decision, decided_at, decided_by: by, reason } in holds {
        moments.push(Moment { at: held_at, what: Occurrence::Held { handler: handler.clone(), event, run } });
        moments.extend(decided_at.zip(decision).map(|(at, decision)| Moment {
            at,
            what: Occurrence::Decided { handler, event, run, decision, by, reason },
        }));
    }
    moments.extend(answers.iter().map(|answer| Moment {
        at: answer.answered_at,
        what: Occurrence::Answered { handler: answer.handler.clone(), event: answer.event, status: answer.status },
    }));
    moments.extend(jobs.iter().filter_map(|job| {
        let what = Occurrence::Dead {
            handler: job.handler.clone(),
            event: job.event,
            run: job.run,
            reason: job.reason.clone()?,
        };
        Some(Moment { at: job.ended_at?, what })
    }));
    moments.extend(summary.erased_at.map(|at| Moment { at, what: Occurrence::Erased }));
    moments.sort_by_key(|moment| moment.at);
    moments
}
