//! Queues verified requests and groups them into batches. `write.rs` runs the transaction for each batch.
//!
//! Promise: `Recorder::record` returns `Ok` only after the delivery, its receipts and its jobs are committed in one
//! transaction. Once a request is handed over, a new event is recorded even if the sender disconnects. But if the event
//! id is already known and the sender disconnects, the request may be dropped (see `duplicates/`).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hookgate_base::supervisor::Supervisor;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};

use crate::arrival::Arrival;
use crate::limits::body::Memory;
use crate::record::pending::Pending;
pub use crate::record::pending::{NotDurable, Recorded};
use crate::record::turns::Turns;
use crate::record::write::Writer;
use hookgate_base::batcher::{self, Batcher, Batches};
/// The recorder's limits.
pub use hookgate_config::Recorder as Settings;
use hookgate_telemetry as telemetry;

/// Queues verified requests for the tasks that write them to the database.
#[derive(Debug, Clone)]
pub struct Recorder {
    small: ArrivalQueue,
    /// The queue for arrivals that fill a whole batch. It has its own writer and memory budget, so that large arrivals
    /// do not hold up small ones.
    large: ArrivalQueue,
    min_large_bytes: usize,
    timeout: Duration,
    writer: Arc<Writer>,
}

/// A queue of arrivals, bounded in number and bytes.
#[derive(Debug, Clone)]
struct ArrivalQueue {
    pending: Batcher<Pending>,
    bytes: Arc<Semaphore>,
}

/// A queue's memory budget has one permit for this many bytes.
const PAGE_BYTES: usize = 1024;

impl Recorder {
    /// Starts the writers. Once every clone of the recorder is dropped, they write the queued arrivals and exit.
    pub fn start(settings: &Settings, writer: Arc<Writer>) -> (Self, Supervisor) {
        let mut tasks = Supervisor::new(writer.startup.clone());
        let recorder = Self {
            small: ArrivalQueue::start(settings, &writer, settings.writers, &mut tasks),
            large: ArrivalQueue::start(settings, &writer, 1, &mut tasks),
            min_large_bytes: settings.batch_bytes,
            timeout: settings.timeout,
            writer,
        };
        (recorder, tasks)
    }

    /// Whether this request goes to the separate queue for large requests. That queue has only one writer, so a timeout
    /// there does not imply a database problem.
    pub(crate) fn is_large(&self, arrival: &Arrival) -> bool {
        arrival.size() >= self.min_large_bytes
    }

    pub(crate) fn writer(&self) -> &Writer {
        &self.writer
    }

    /// Tells the health checks that a webhook was neither stored nor buffered, if a database problem is the reason.
    pub(crate) fn record_rejection(&self, is_database_away: bool) {
        let recording = &self.writer.recording;
        if is_database_away || recording.is_failing() {
            recording.record_rejection();
        }
    }

    /// Queues an arrival and waits until it is durable or the timeout has passed.
    pub async fn record(
        &self,
        arrival: impl Into<Box<Arrival>>,
        memory: Memory,
    ) -> Result<Recorded, NotDurable> {
        if !self.writer.startup.is_complete() {
            return Err(NotDurable::Failed);
        }

        let mut arrival = arrival.into();
        arrival
            .prepare(&self.writer.routing_table(), &self.writer.data_keys)
            .map_err(|_| NotDurable::Failed)?;

        let is_large = self.is_large(&arrival);
        let queue = if is_large { &self.large } else { &self.small };
        let queue_bytes = queue.reserve(arrival.size())?;

        let (pending, result) = Pending::new(arrival, Some((queue_bytes, memory)));
        let timed_out = Arc::clone(&pending.timed_out);
        queue.push(pending)?;

        match tokio::time::timeout(self.timeout, result).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_writer_gone)) => Err(NotDurable::Failed),
            Err(_elapsed) => {
                timed_out.store(true, Ordering::Release);
                if !is_large {
                    self.writer.recording.record_unexplained_failure();
                }
                Err(NotDurable::TooSlow)
            }
        }
    }
}

impl ArrivalQueue {
    /// Creates a queue, and spawns `writers` tasks that take batches from it.
    fn start(
        settings: &Settings,
        writer: &Arc<Writer>,
        writers: usize,
        tasks: &mut Supervisor,
    ) -> Self {
        let (pending, batches) = batcher::queue(settings.queue, settings.batch);
        let state = (batches.into_shared(), Arc::default(), Arc::clone(writer));
        let (batch_size, batch_bytes) = (settings.batch, settings.batch_bytes);

        for _ in 0..writers {
            tasks.spawn("recorder", &state, move |(batches, turns, writer)| {
                run_writer(batches, turns, writer, batch_size, batch_bytes)
            });
        }

        Self {
            pending,
            bytes: Arc::new(Semaphore::new(settings.queue_bytes.div_ceil(PAGE_BYTES))),
        }
    }

    /// Reserves `size` bytes of the queue's memory budget, without waiting.
    fn reserve(&self, size: usize) -> Result<OwnedSemaphorePermit, NotDurable> {
        let pages = u32::try_from(size.div_ceil(PAGE_BYTES)).map_err(|_| NotDurable::Busy)?;
        Arc::clone(&self.bytes)
            .try_acquire_many_owned(pages)
            .map_err(|_| NotDurable::Busy)
    }

    fn push(&self, pending: Pending) -> Result<(), NotDurable> {
        // The closure runs only if the queue has room.
        let pushed = self.pending.push(|| {
            metrics::gauge!(telemetry::RECORDER_QUEUE).increment(1);
            pending
        });
        pushed.map_err(|_| NotDurable::Busy)
    }
}

/// A writer task. It exits when the queue is closed and empty.
async fn run_writer(
    batches: Arc<Mutex<Batches<Pending>>>,
    turns: Arc<Turns>,
    writer: Arc<Writer>,
    batch_size: usize,
    batch_bytes: usize,
) {
    loop {
        // Only the writer that holds the lock waits for new requests. The other writers are writing a batch or waiting
        // for the lock.
        let mut queue = batches.lock().await;
        let Some(mut batch) = queue.next().await else {
            return;
        };
        let turn = turns.wait(batch.len() == batch_size).await;
        queue.top_up(&mut batch).await;
        let _turn = turn.keep_if_large(batch.len());
        drop(queue);
        metrics::gauge!(telemetry::RECORDER_QUEUE).decrement(batch.len() as f64);

        write_in_batches(&writer, batch, batch_bytes).await;
    }
}

/// Writes the requests in order, in batches of at most `batch_bytes`.
async fn write_in_batches(writer: &Arc<Writer>, mut batch: Vec<Pending>, batch_bytes: usize) {
    loop {
        // Drop requests that have already timed out, so that no connection is acquired just for them.
        batch.retain(|pending| !pending.has_timed_out());
        if batch.is_empty() {
            return;
        }

        let count = count_that_fit(
            batch.iter().map(|pending| pending.arrival.size()),
            batch_bytes,
        );
        let rest = batch.split_off(count);

        metrics::histogram!(telemetry::RECORD_BATCH_SIZE).record(batch.len() as f64);
        writer.write(batch).await;
        batch = rest;
    }
}

/// Returns how many items from the start of `sizes` fit into `limit` together. The first counts even if it is too large.
pub(crate) fn count_that_fit(sizes: impl Iterator<Item = usize>, limit: usize) -> usize {
    let mut bytes = 0;
    let fitting = sizes.take_while(|size| {
        bytes += size;
        bytes <= limit
    });
    fitting.count().max(1)
}
