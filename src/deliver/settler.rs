//! Stores the updates (steps) of many jobs with one commit. All steps that arrive during one commit share the next
//! commit.

use std::time::Duration;

use sqlx::PgPool;

use crate::batcher::{self, Awaited, Batcher, Batches};
use crate::database::{Kept, with_timeout};
use crate::store::ClaimTarget;
use crate::store::steps::{self, Settled, Step};

/// The maximum number of steps in one commit. Larger batches do not improve throughput.
const MOST_STEPS: usize = 250;

/// A step, and the channel for its result.
type Entry = Awaited<Step, sqlx::Result<Option<Settled>>>;

/// A handle to the tasks that write the batches. There are two tasks, so that Postgres can work on one batch while the
/// worker runs the next jobs of the other batch's lanes.
#[derive(Debug)]
pub(super) struct Settler([Batcher<Entry>; 2]);

impl Settler {
    /// Starts the tasks. They end when the `Settler` is dropped.
    pub(super) fn start(pool: &PgPool, timeout: Duration) -> Self {
        Self(std::array::from_fn(|_| {
            let (batcher, batches) = batcher::queue(batcher::UNLIMITED, MOST_STEPS);
            tokio::spawn(write_batches(Kept::new(pool), timeout, batches));
            batcher
        }))
    }

    /// Commits a step with the next batch. Returns `None` if the batch left the step out, for example because its lane
    /// was locked. The caller must then apply the step in a transaction of its own.
    pub(super) async fn store(&self, step: Step) -> sqlx::Result<Option<Settled>> {
        // Lane keys are hashes, so their first byte splits the lanes evenly between the two writer tasks. One task is
        // enough for unordered jobs, because they don't wait for an earlier job's result to be stored.
        let writer = if let ClaimTarget::Lane(lane) = step.target { usize::from(lane[0] % 2) } else { 0 };
        // Sending and receiving fail only if the task has exited, in which case no result can be stored.
        let settled = self.0[writer].submit(step).map_err(|_| sqlx::Error::WorkerCrashed)?;
        settled.await.unwrap_or(Err(sqlx::Error::WorkerCrashed))
    }
}

async fn write_batches(mut kept: Kept, timeout: Duration, mut batches: Batches<Entry>) {
    while let Some(batch) = batches.next().await {
        let steps: Vec<&Step> = batch.iter().map(|(step, _)| step).collect();
        let mut written = with_timeout(timeout, async {
            let mut single = kept.single().await?;
            let settled = steps::apply(&mut single, &steps, true).await?;
            single.done().await.map(|()| settled)
        })
        .await;
        kept.note(&written);
        for (n, (_, reply)) in batch.into_iter().enumerate() {
            let _ = reply.send(match &mut written {
                Ok(settled) => Ok(settled[n].take()),
                // Postgres rejected the batch. Each step is retried alone, so that one bad step does not fail the others.
                Err(sqlx::Error::Database(_)) => Ok(None),
                Err(error) => Err(std::io::Error::other(error.to_string()).into()),
            });
        }
        kept.rest(batches.waiting() == 0);
    }
}
