//! Stores the updates of many jobs with one commit. All updates that arrive during one commit share the next
//! commit.
//!
//! A batch skips a lane that another transaction has locked, because waiting would delay all of its results. Handlers'
//! own transactions are never shared here: an error in one would roll back the writes of all.

use std::time::Duration;

use hookgate_base::batcher::{self, Awaited, Batcher, Batches};
use hookgate_base::supervisor;
use hookgate_store::database::{KeptConnection, with_timeout};
use hookgate_store::sql::ClaimTarget;
use hookgate_store::sql::job_updates::{self, Applied, AttemptLog, JobUpdate};
use sqlx::PgPool;

/// The maximum number of updates in one commit. Larger batches do not improve throughput.
const MAX_UPDATES_PER_COMMIT: usize = 250;

/// An update, and the channel for its result.
type QueuedUpdate = Awaited<JobUpdate, sqlx::Result<Option<Applied>>>;

/// A handle to the tasks that write the batches. There are two tasks, so that Postgres can work on one batch while the
/// worker runs the next jobs of the other batch's lanes.
#[derive(Debug)]
pub(crate) struct UpdateQueues {
    writers: [Batcher<QueuedUpdate>; 2],
}

impl UpdateQueues {
    /// Starts the tasks. They end when the `UpdateQueues` is dropped.
    pub(crate) fn start(pool: &PgPool, timeout: Duration) -> Self {
        Self {
            writers: [start_writer(pool, timeout), start_writer(pool, timeout)],
        }
    }

    /// Commits an update with the next batch. Returns `None` if the batch left the update out, for example because its
    /// lane was locked. The caller must then apply the update in a transaction of its own.
    pub(crate) async fn store(&self, update: JobUpdate) -> sqlx::Result<Option<Applied>> {
        // Lane keys are hashes, so their first byte splits the lanes evenly between the two writer tasks. If no next job
        // waits for the update, one task is enough, and makes larger batches.
        let writer = match update.target {
            ClaimTarget::Lane(lane) if update.next.is_some() => usize::from(lane[0] % 2),
            _ => 0,
        };

        // Sending and receiving fail only if the task has exited, or has panicked during this batch.
        let applied = self.writers[writer]
            .submit(update)
            .map_err(|_| sqlx::Error::WorkerCrashed)?;
        applied.await.unwrap_or(Err(sqlx::Error::WorkerCrashed))
    }
}

fn start_writer(pool: &PgPool, timeout: Duration) -> Batcher<QueuedUpdate> {
    let (batcher, batches) = batcher::queue(batcher::UNLIMITED, MAX_UPDATES_PER_COMMIT);
    let state = (pool.clone(), batches.into_shared());
    supervisor::spawn("result_writer", &state, move |(pool, batches)| async move {
        let mut batches = batches.lock().await;
        write_batches(KeptConnection::new(&pool), timeout, &mut batches).await;
    });
    batcher
}

/// Writes one batch after another, and tells each job the result of its update.
async fn write_batches(
    mut connection: KeptConnection,
    timeout: Duration,
    batches: &mut Batches<QueuedUpdate>,
) {
    let mut batch = Vec::new();
    loop {
        // The last batch's lanes have just been woken. If their jobs are short, their next updates share this batch, and
        // the connection need not return to the pool in between.
        batches.top_up(&mut batch).await;
        if batch.is_empty() {
            connection.release_unchecked();
            let Some(first) = batches.next().await else {
                return;
            };
            batch = first;
            batches.top_up(&mut batch).await;
        }

        let updates: Vec<&JobUpdate> = batch.iter().map(|(update, _)| update).collect();
        let mut written = with_timeout(timeout, async {
            let mut single = connection.single().await?;
            let applied = job_updates::apply(&mut single, &updates, AttemptLog::Write).await?;
            single.done().await.map(|()| applied)
        })
        .await;
        // After an error, the connection is closed if it is broken, and otherwise returned to the pool.
        connection.note(&written);
        connection.rest(written.is_err());

        for (index, (_, reply)) in batch.drain(..).enumerate() {
            let result = match &mut written {
                Ok(applied) => Ok(applied[index].take()),
                // Postgres rejected the batch. Each update is retried alone, so that one bad update does not fail the
                // others.
                Err(sqlx::Error::Database(_)) => Ok(None),
                Err(error) => Err(std::io::Error::other(error.to_string()).into()),
            };
            // The job's task is gone if it was cancelled at shutdown.
            let _ = reply.send(result);
        }
    }
}
