//! Builds the history of one delivery as a single list, oldest first. The entries include its arrival, duplicates,
//! replays, attempts, dead jobs, and handlers' responses to the sender.

use hookgate_store::sql::admin::replays::ReplayRow;

use super::api::{Attempt, Delivery, Job, Moment, Occurrence};
use crate::approval::sql::DecisionRow;

/// The history, oldest first. If two entries have the same time, the cause comes before its effect.
pub(super) fn build(
    delivery: &Delivery,
    replays: Vec<ReplayRow>,
    holds: Vec<DecisionRow>,
) -> Vec<Moment> {
    let Delivery {
        summary,
        received_again,
        jobs,
        attempts,
        answers,
        ..
    } = delivery;
    let received = Occurrence::Received {
        source: summary.source.clone(),
        secret_index: delivery.secret_index,
    };
    let mut moments = vec![Moment {
        at: summary.received_at,
        what: received,
    }];
    let waited = summary
        .recorded_at
        .filter(|at| (at.0 - summary.received_at.0).num_seconds() >= 1);
    moments.extend(waited.map(|at| Moment {
        at,
        what: Occurrence::Recorded,
    }));
    moments.extend(received_again.iter().map(|copy| Moment {
        at: copy.received_at,
        what: Occurrence::ReceivedAgain {
            event: copy.event,
            act: copy.act.clone(),
        },
    }));

    moments.extend(replays.into_iter().map(replayed));
    moments.extend(attempts.iter().rev().flat_map(started_and_ended));
    moments.extend(holds.into_iter().flat_map(held_and_decided));
    moments.extend(answers.iter().map(|answer| Moment {
        at: answer.answered_at,
        what: Occurrence::Answered {
            handler: answer.handler.clone(),
            event: answer.event,
            status: answer.status,
        },
    }));

    moments.extend(jobs.iter().filter_map(|job| died(job, attempts)));
    moments.extend(jobs.iter().filter_map(dismissed));
    moments.extend(summary.erased_at.map(|at| Moment {
        at,
        what: Occurrence::Erased,
    }));

    // The sort is stable, and causes were added before their effects.
    moments.sort_by_key(|moment| moment.at);
    moments
}

fn replayed(replay: ReplayRow) -> Moment {
    Moment {
        at: replay.at,
        what: Occurrence::Replayed {
            run: replay.run,
            by: replay.by,
            handlers: replay.handlers,
            forced: replay.forced,
        },
    }
}

fn started_and_ended(attempt: &Attempt) -> [Moment; 2] {
    let started = Moment {
        at: attempt.started_at,
        what: Occurrence::AttemptStarted {
            handler: attempt.handler.clone(),
            event: attempt.event,
            run: attempt.run,
            attempt: attempt.attempt,
        },
    };
    let ended = Moment {
        at: attempt.ended_at,
        what: Occurrence::AttemptEnded {
            handler: attempt.handler.clone(),
            event: attempt.event,
            run: attempt.run,
            attempt: attempt.attempt,
            outcome: attempt.outcome.clone(),
            status: attempt.status,
            error: attempt.error.clone(),
        },
    };
    [started, ended]
}

fn held_and_decided(hold: DecisionRow) -> Vec<Moment> {
    let mut moments = vec![Moment {
        at: hold.held_at,
        what: Occurrence::Held {
            handler: hold.handler.clone(),
            event: hold.event,
            run: hold.run,
        },
    }];

    if let (Some(at), Some(decision)) = (hold.decided_at, hold.decision) {
        let what = Occurrence::Decided {
            handler: hold.handler,
            event: hold.event,
            run: hold.run,
            decision,
            by: hold.decided_by,
            reason: hold.reason,
        };
        moments.push(Moment { at, what });
    }
    moments
}

fn died(job: &Job, attempts: &[Attempt]) -> Option<Moment> {
    let what = Occurrence::Dead {
        handler: job.handler.clone(),
        event: job.event,
        run: job.run,
        reason: job.reason.clone()?,
    };

    // A job's `ended_at` is the start of a transaction, which can be earlier than the end of its last attempt.
    let at = attempts
        .iter()
        .filter(|attempt| {
            attempt.handler == job.handler && attempt.event == job.event && attempt.run == job.run
        })
        .map(|attempt| attempt.ended_at)
        .fold(job.ended_at?, Ord::max);
    Some(Moment { at, what })
}

fn dismissed(job: &Job) -> Option<Moment> {
    Some(Moment {
        at: job.dismissed_at?,
        what: Occurrence::Dismissed {
            handler: job.handler.clone(),
            event: job.event,
            run: job.run,
        },
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::deliveries::samples;

    #[test]
    fn timeline_lists_the_dead_entry_after_the_last_failed_attempt() {
        let job: Value = samples::job(
            json!({"state": "dead", "reason": "exhausted", "ended_at": "2026-01-31T12:00:02Z"}),
        );
        let attempt: Value =
            samples::attempt(json!({"outcome": "failed", "ended_at": "2026-01-31T12:00:02.001Z"}));
        let delivery: Delivery = samples::delivery(json!({"jobs": [job], "attempts": [attempt]}));
        let order: Vec<_> = build(&delivery, Vec::new(), Vec::new())
            .into_iter()
            .map(|moment| moment.what)
            .collect();
        assert!(matches!(
            order[..],
            [.., Occurrence::AttemptEnded { .. }, Occurrence::Dead { .. }]
        ));
    }
}
