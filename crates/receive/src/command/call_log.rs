//! Keeps a log of calls. A call is one HTTP request that sends a command and has a `Hookgate-Task` header. Calls are
//! stored in batches, with one commit per batch.
//!
//! The response waits until the call is stored. If storing fails, the caller still gets the response, because the
//! command itself is recorded.

use std::time::Duration;

use hookgate_base::batcher::{self, Awaited, Batcher};
use hookgate_base::supervisor::Supervisor;
use hookgate_store::outage;
use sqlx::PgPool;

use crate::database::timeouts::ingest_query;
use crate::sql::calls::{self, CallRecord};

/// The capacity of the queue of call records that wait to be stored. If the queue is full, new records are dropped.
const QUEUE_CAPACITY: usize = 1024;
/// The maximum number of calls in one commit.
const MAX_BATCH_SIZE: usize = 250;
/// The longest time for which a response is delayed while the record of its request is stored.
const TIME_LIMIT: Duration = Duration::from_secs(1);

/// Passes calls to the task that stores them.
#[derive(Debug)]
pub(super) struct Calls(Batcher<Awaited<CallRecord, ()>>);

impl Calls {
    /// Starts the background task that stores calls. Once this value is dropped, the task stores the queued calls and
    /// exits.
    pub(super) fn start(pool: PgPool, tasks: &mut Supervisor) -> Self {
        let (batcher, batches) =
            batcher::queue::<Awaited<CallRecord, ()>>(QUEUE_CAPACITY, MAX_BATCH_SIZE);
        let state = (pool, batches.into_shared());
        tasks.spawn("call_log", &state, |(pool, batches)| async move {
            let mut batches = batches.lock().await;
            while let Some(batch) = batches.next().await {
                let (calls, waiters): (Vec<CallRecord>, Vec<_>) = batch.into_iter().unzip();
                outage::record_result(
                    "calls",
                    &ingest_query(&pool, async |conn| calls::insert(conn, &calls).await).await,
                );
                drop(waiters);
            }
        });
        Self(batcher)
    }

    /// Stores a call. Returns when the call is stored, or could not be stored in time.
    pub(super) async fn record(&self, call: CallRecord) {
        let Ok(stored) = self.0.submit(call) else {
            tracing::warn!("call.not_kept: too many calls wait to be stored");
            return;
        };
        let _ = tokio::time::timeout(TIME_LIMIT, stored).await;
    }
}
