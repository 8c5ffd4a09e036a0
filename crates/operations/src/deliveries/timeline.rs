//! Builds the history of one delivery as a single list, oldest first. The entries include its arrival, duplicates,
//! replays, attempts, dead jobs, and handlers' responses to the sender.

use hookgate_store::sql::admin::replays::ReplayRow;

use super::api::{Attempt, Delivery, Moment, Occurrence};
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
    moments.extend(replays.into_iter().map(
        |ReplayRow {
             run,
             at,
             by,
             handlers,
             forced,
         }| Moment {
            at,
            what: Occurrence::Replayed {
                run,
                by,
                handlers,
                forced,
            },
        },
    ));
    for one in attempts.iter().rev().cloned() {
        let Attempt {
            handler,
            event,
            run,
            attempt,
            outcome,
            status,
            error,
            started_at,
            ended_at,
            ..
        } = one;
        let started = Occurrence::AttemptStarted {
            handler: handler.clone(),
            event,
            run,
            attempt,
        };
        let ended = Occurrence::AttemptEnded {
            handler,
            event,
            run,
            attempt,
            outcome,
            status,
            error,
        };
        moments.push(Moment {
            at: started_at,
            what: started,
        });
        moments.push(Moment {
            at: ended_at,
            what: ended,
        });
    }

    for DecisionRow {
        handler,
        event,
        run,
        held_at,
        decision,
        decided_at,
        decided_by: by,
        reason,
    } in holds
    {
        moments.push(Moment {
            at: held_at,
            what: Occurrence::Held {
                handler: handler.clone(),
                event,
                run,
            },
        });
        moments.extend(decided_at.zip(decision).map(|(at, decision)| Moment {
            at,
            what: Occurrence::Decided {
                handler,
                event,
                run,
                decision,
                by,
                reason,
            },
        }));
    }

    moments.extend(answers.iter().map(|answer| Moment {
        at: answer.answered_at,
        what: Occurrence::Answered {
            handler: answer.handler.clone(),
            event: answer.event,
            status: answer.status,
        },
    }));
    moments.extend(jobs.iter().filter_map(|job| {
        let what = Occurrence::Dead {
            handler: job.handler.clone(),
            event: job.event,
            run: job.run,
            reason: job.reason.clone()?,
        };
        // A death has the time at which its transaction began, and the attempt that caused it a later one.
        let own = attempts
            .iter()
            .filter(|one| (&one.handler, one.event, one.run) == (&job.handler, job.event, job.run));
        Some(Moment {
            at: own.map(|one| one.ended_at).fold(job.ended_at?, Ord::max),
            what,
        })
    }));
    moments.extend(jobs.iter().filter_map(|job| {
        let what = Occurrence::Dismissed {
            handler: job.handler.clone(),
            event: job.event,
            run: job.run,
        };
        Some(Moment {
            at: job.dismissed_at?,
            what,
        })
    }));
    moments.extend(summary.erased_at.map(|at| Moment {
        at,
        what: Occurrence::Erased,
    }));
    moments.sort_by_key(|moment| moment.at);
    moments
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::deliveries::samples;

    #[test]
    fn a_job_dies_after_its_last_failure() {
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
