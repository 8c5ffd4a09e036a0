//! Appends entries to a local log. Entries that arrive during one write are batched into the next write.

use std::sync::Arc;
use std::time::Duration;

use hookgate_base::batcher::{self, Awaited, Batcher, Batches};
use hookgate_base::supervisor::Supervisor;
use tokio::sync::Notify;

use super::counts::Counts;
use super::local::Local;
use super::log::LogEntry;
use crate::limits::body::Memory;

/// The maximum number of entries in one append. Their senders all wait until the whole append is durable.
const MAX_BATCH_SIZE: usize = 256;

/// The queue of entries waiting to be appended.
#[derive(Debug)]
pub(super) struct Appender {
    // The memory budget for request bodies limits how many entries can be queued.
    queue: Batcher<Awaited<QueuedEntry, bool>>,
}

#[derive(Debug)]
struct QueuedEntry {
    entry: LogEntry,
    // Keeps the request's share of the memory budget reserved, even if the sender disconnects. Otherwise entries could
    // queue up without limit while the disk hangs.
    _memory: Memory,
}

impl Appender {
    /// Starts the background task that writes to the log. Once the appender is dropped, the task writes the queued
    /// entries and exits.
    pub(super) fn start(
        log: Local,
        counts: Arc<Counts>,
        appended: Arc<Notify>,
        tasks: &mut Supervisor,
    ) -> Self {
        let (queue, batches) =
            batcher::queue::<Awaited<QueuedEntry, bool>>(batcher::UNLIMITED, MAX_BATCH_SIZE);
        let state = (log, counts, appended, batches.into_shared());
        tasks.spawn(
            "intake_append",
            &state,
            |(log, counts, appended, batches)| async move {
                let mut batches = batches.lock().await;
                write_batches(&log, &counts, &appended, &mut batches).await;
            },
        );
        Self { queue }
    }

    /// Appends an entry to the intake log, and returns whether the entry became durable before the timeout. The caller
    /// must have reserved space for the entry.
    pub(super) async fn append(&self, entry: LogEntry, memory: Memory, within: Duration) -> bool {
        let Ok(durable) = self.queue.submit(QueuedEntry {
            entry,
            _memory: memory,
        }) else {
            return false;
        };
        matches!(tokio::time::timeout(within, durable).await, Ok(Ok(true)))
    }
}

async fn write_batches(
    log: &Local,
    counts: &Counts,
    appended: &Notify,
    batches: &mut Batches<Awaited<QueuedEntry, bool>>,
) {
    while let Some(batch) = batches.next().await {
        let entries = batch.iter().map(|(waiting, _)| &waiting.entry);
        let outcome = log.append(entries.clone().cloned().collect()).await;
        match &outcome {
            Ok(()) => appended.notify_one(),
            Err(error) => {
                tracing::error!(%error, deliveries = batch.len(), "intake.append_failed: the requests get 503");
                counts.failed(entries);
            }
        }

        for (_waiting, durable) in batch {
            // Sending the result fails if the client has disconnected. Its entry stays in the log anyway.
            let _ = durable.send(outcome.is_ok());
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use chrono::DateTime;
    use tokio::sync::Semaphore;
    use tokio_util::task::TaskTracker;

    use super::*;
    use crate::intake::log::Contents;

    #[tokio::test]
    #[allow(
        clippy::await_holding_lock,
        reason = "the lock stands for a disk that does not respond"
    )]
    async fn timed_out_append_holds_its_memory_while_it_waits_for_the_disk() {
        let (all, mut tasks) = (Arc::new(Semaphore::new(1)), Supervisor::default());
        let counts = Arc::new(Counts::new(100, Contents::default()));
        let folder = tempfile::tempdir().unwrap();
        let log = Local::open(folder.path(), TaskTracker::new().token()).unwrap();
        let _hanging = log.store.lock().unwrap();
        let appender = Appender::start(log.clone(), counts, Arc::default(), &mut tasks);
        let entry = LogEntry {
            source: "github".into(),
            received_at: DateTime::default(),
            bytes: Bytes::from("{}"),
        };
        let memory = Arc::new(Arc::clone(&all).try_acquire_owned().unwrap());
        assert!(
            !appender
                .append(entry, memory, Duration::from_millis(50))
                .await
        );
        assert_eq!(all.available_permits(), 0);
    }
}
