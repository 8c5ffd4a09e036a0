//! Handles arrivals whose event id is already known: duplicates (same body) and conflicts (different body).
//!
//! These arrivals are queued separately from new ones. Arrivals that queue up during one transaction are handled
//! together in the next. There are three cases:
//!
//! 1. Duplicates that change no job are recorded in a batch. Nearly all are of this kind.
//! 2. Duplicates that requeue dead jobs, or make waiting jobs due, are handled in another batch.
//! 3. Conflicts, and events whose receipt has expired, are handled one by one, each in a transaction of its own.
//!
//! In a batch of new deliveries, requeueing would lock `dead`, `lanes` and `jobs` in the order of arrival, and two
//! batches could deadlock. It would also delay the new deliveries.

mod batch;
mod known;
mod late;
mod recurring;
mod single;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use hookgate_base::locked;
use tokio::sync::Semaphore;

use crate::record::pending::Pending;
use crate::record::write::Writer;
use batch::Pass;
pub(crate) use known::is_expired;

/// The limit on events per transaction. It keeps a transaction to about 50 ms, so that the requests queued behind it
/// don't wait long.
const MAX_BATCH_EVENTS: usize = 1000;
/// The maximum number of concurrent transactions that check duplicates. The remaining connections are left for
/// recording new requests.
const MAX_CONCURRENT_TRANSACTIONS: usize = 2;

/// The queues of requests that may be duplicates, and must be compared with the stored receipts.
#[derive(Debug)]
pub(crate) struct Duplicates {
    queue: Mutex<LookupQueue>,
    permits: Semaphore,
}

#[derive(Debug, Default)]
struct LookupQueue {
    /// Arrivals whose receipts have not been looked up yet.
    fresh: VecDeque<Pending>,
    /// Duplicates of events whose jobs are dead or waiting.
    to_requeue: VecDeque<Pending>,
    /// Arrivals that each need their own transaction: conflicts, expired receipts, and duplicates whose jobs could not
    /// be requeued in a batch.
    individual: VecDeque<Pending>,
}

impl Default for Duplicates {
    fn default() -> Self {
        Self {
            queue: Mutex::default(),
            permits: Semaphore::new(MAX_CONCURRENT_TRANSACTIONS),
        }
    }
}

/// Checks in a background task whether these requests are duplicates, and then responds to their senders.
pub(crate) fn look_up(writer: &Arc<Writer>, arrivals: Vec<Pending>) {
    if arrivals.is_empty() {
        return;
    }
    locked(&writer.duplicates.queue).fresh.extend(arrivals);
    tokio::spawn(drain_queues(Arc::clone(writer)));
}

/// Processes queued requests until all three queues are empty.
async fn drain_queues(writer: Arc<Writer>) {
    let Ok(_permit) = writer.duplicates.permits.acquire().await else {
        return;
    };

    // Each iteration runs one transaction per queue, so that no queue starves the others. The queues may already be
    // empty, because other tasks drain them too.
    loop {
        let fresh = next_batch(&mut locked(&writer.duplicates.queue).fresh);
        let to_requeue = next_batch(&mut locked(&writer.duplicates.queue).to_requeue);
        let individual = next(&mut locked(&writer.duplicates.queue).individual);
        if fresh.is_empty() && to_requeue.is_empty() && individual.is_none() {
            return;
        }

        batch::process(&writer, fresh, Pass::Record).await;
        batch::process(&writer, to_requeue, Pass::Requeue).await;
        if let Some(pending) = individual {
            single::process(&writer, pending).await;
        }
    }
}

/// Takes as many requests from the queue as fit in one transaction.
fn next_batch(queue: &mut VecDeque<Pending>) -> Vec<Pending> {
    let mut taken = Vec::new();
    let mut events = 0;
    while events < MAX_BATCH_EVENTS
        && let Some(pending) = next(queue)
    {
        events += pending.arrival.events();
        taken.push(pending);
    }
    taken
}

/// Returns the next arrival whose sender is still waiting, and skips those whose sender has given up. In a retry storm,
/// handling the abandoned requests would delay the others until they timed out too. No request would then be
/// acknowledged.
fn next(queue: &mut VecDeque<Pending>) -> Option<Pending> {
    std::iter::from_fn(|| queue.pop_front()).find(|pending| !pending.is_abandoned())
}
