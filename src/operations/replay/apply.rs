//! Applies a replay to locked deliveries: creates jobs, requeues dead jobs, and makes waiting jobs due now.

use std::collections::{BTreeMap, BTreeSet};

use sqlx::PgConnection;
use uuid::Uuid;

use super::{Only, Part, Replayed, Request};
use crate::store::dead::{self, Requester};
use crate::store::replays::{self, Queued, WorkState};
use crate::store::{holds, lanes, waiting};

/// The reason shown when a replay skips a held job. Whoever replays a delivery was not shown why the job is held.
const HELD: &str = "waits for a person, and a replay decides nothing: see `hookgate held list`";

/// The action that a replay takes for one handler and event, depending on the job's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Act {
    Redrive,
    Hasten,
    /// Do nothing: the job is finished, and the replay is not forced.
    Leave,
    /// Create the first job: the handler never received the event.
    Begin,
    /// Run a finished job again, at its original position in the lane.
    Repeat {
        seq: Option<i64>,
    },
}

impl Only {
    fn allows(self, act: Act) -> bool {
        match self {
            Self::Failed => act == Act::Redrive,
            Self::Unfinished => matches!(act, Act::Redrive | Act::Hasten),
            Self::Unhandled => act == Act::Begin,
            Self::All => true,
        }
    }
}

impl Part<'_> {
    fn act(&self, force: bool) -> Act {
        let Some(standing) = self.standing else {
            return Act::Begin;
        };
        match standing.state {
            WorkState::Dead => Act::Redrive,
            WorkState::Unfinished => Act::Hasten,
            WorkState::Ended if force => Act::Repeat { seq: standing.seq },
            WorkState::Ended => Act::Leave,
        }
    }
}

/// Applies the planned `parts` in order. Locks all lanes before changing any job. Otherwise this could deadlock with a
/// transaction that holds a lane's lock and waits for a job's lock.
pub(crate) async fn apply(
    tx: &mut PgConnection,
    parts: &[Part<'_>],
    request: &Request,
    bulk: Option<Only>,
    actor: &str,
    done: &mut Replayed,
) -> sqlx::Result<()> {
    let (mut events, mut queued, mut unfinished, mut numbered) = (Vec::new(), Vec::new(), Vec::new(), None);
    let mut dead: BTreeMap<i32, Vec<Uuid>> = BTreeMap::new();
    for part in parts {
        let (act, job, handler) = (part.act(request.force), &part.job, part.subscription.handler.clone());
        if bulk.is_some_and(|only| !only.allows(act)) {
            continue;
        }
        events.push((job.delivery, job.event));
        match act {
            Act::Leave => done.skipped.push((handler, "done")),
            Act::Hasten => unfinished.push((job, handler)),
            Act::Redrive => {
                dead.entry(job.subscription).or_default().push(job.delivery);
                done.redriven.push(handler);
            }
            Act::Begin => {
                queued.push(Queued::first(job));
                done.queued.push(handler);
            }
            Act::Repeat { seq } => {
                // When a forced replay reruns several jobs of one delivery, they all get the same run number.
                let run = match numbered {
                    Some((delivery, run)) if delivery == job.delivery => run,
                    _ => {
                        let handlers = request.handlers.as_deref().unwrap_or_default();
                        replays::insert(&mut *tx, actor, job.delivery, handlers, request.force).await?
                    }
                };
                (numbered, done.run) = (Some((job.delivery, run)), Some(run));
                queued.push(Queued { job, run, seq });
                done.queued.push(handler);
            }
        }
    }

    lanes::lock(&mut *tx, &events, &queued.iter().map(|queued| queued.job).collect::<Vec<_>>()).await?;
    let asking = if bulk.is_some() { Requester::Bulk } else { Requester::Operator };
    for (subscription, mut deliveries) in dead {
        deliveries.dedup();
        dead::redrive(&mut *tx, &deliveries, None, Some(&[subscription]), asking).await?;
    }
    let (events, subscriptions): (Vec<_>, BTreeSet<_>) =
        unfinished.iter().map(|(job, _)| ((job.delivery, job.event), job.subscription)).unzip();
    let hastened = waiting::hasten(&mut *tx, &events, Some(&Vec::from_iter(subscriptions)), asking).await?;
    for (job, handler) in unfinished {
        let key = (job.delivery, job.event, job.subscription);
        if hastened.contains(&key) {
            done.hastened.push(handler);
        } else if bulk.is_none() && holds::is_waiting(&mut *tx, key).await? {
            done.skipped.push((handler, HELD));
        } else {
            done.skipped.push((handler, "queued already"));
        }
    }
    replays::queue(tx, &queued).await?;
    Ok(())
}
