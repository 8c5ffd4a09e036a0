//! Appends entries to the bucket log. Entries that wait at the same time share an object.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hookgate_base::batcher::{self, Awaited, Batcher, Batches};
use hookgate_base::supervisor::Supervisor;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::name::Name;
use super::state::{BucketLog, Reservation};
use super::store::{Fault, Store};
use crate::database::clock::DatabaseClock;
use crate::intake::log::LogEntry;
use crate::intake::transfer::count_that_fit;
use crate::limits::body::Memory;
use crate::record::pending::NotDurable;

/// The shortest time between two rounds of writes. A fast bucket would otherwise get an object for each request, and a
/// long outage would leave too many to list.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
/// The interval once [`BACKLOG_OBJECTS`] objects are waiting. Each has to be read before direct writes resume.
const BACKLOG_WRITE_INTERVAL: Duration = Duration::from_millis(250);
const BACKLOG_OBJECTS: usize = 64;
/// The maximum number of entries, and of bytes, in an object. A larger entry has an object to itself.
const MAX_OBJECT_ENTRIES: usize = 256;
const MAX_OBJECT_BYTES: usize = 1 << 20;
/// How long a write may go unanswered before it is sent again.
const HEDGE_DELAY: Duration = Duration::from_secs(1);

/// The queue of entries that wait to be appended.
#[derive(Debug)]
pub(super) struct Appender {
    log: Arc<BucketLog>,
    // The memory budget for request bodies limits how many entries can be queued.
    queue: Batcher<Queued>,
}

/// An entry with what it holds until its write has ended, even if its sender disconnects. The answer is when the entry
/// was stored.
type Queued = Awaited<(LogEntry, Memory, Reservation), Instant>;

impl Appender {
    /// Starts the task that writes objects, each within `timeout`. Once the appender is dropped, the task writes the
    /// queued entries and exits.
    pub(super) fn start(
        log: Arc<BucketLog>,
        clock: Arc<DatabaseClock>,
        timeout: Duration,
        tasks: &mut Supervisor,
    ) -> Self {
        let (queue, batches) = batcher::queue(batcher::UNLIMITED, batcher::UNLIMITED);
        let state = (Arc::clone(&log), clock, batches.into_shared());
        tasks.spawn(
            "intake_append",
            &state,
            move |(log, clock, batches)| async move {
                let mut batches = batches.lock().await;
                run(log, clock, timeout, &mut batches).await;
            },
        );
        Self { log, queue }
    }

    /// Appends an entry, and returns when it was stored. The error is `Busy` if the log is full. After any other error
    /// the entry may still appear. It is then recorded, and its sender's retry is a duplicate.
    pub(super) async fn append(
        &self,
        entry: LogEntry,
        memory: Memory,
    ) -> Result<Instant, NotDurable> {
        let room = self
            .log
            .reserve(entry.bytes.len() as u64)
            .ok_or(NotDurable::Busy)?;
        let stored = self
            .queue
            .submit((entry, memory, room))
            .map_err(|_| NotDurable::Failed)?;
        stored.await.map_err(|_| NotDurable::Failed)
    }
}

async fn run(
    log: Arc<BucketLog>,
    clock: Arc<DatabaseClock>,
    timeout: Duration,
    batches: &mut Batches<Queued>,
) {
    let gateway = rand::random();
    let mut counter = 0_u32;

    // Writes overlap, so that a slow or large one holds up no other.
    let mut writes = JoinSet::new();
    while let Some(mut batch) = batches.next().await {
        // The time is read after the requests began and before their object exists. The order rules need both.
        let time = clock.now();
        while !batch.is_empty() {
            let count = count_that_fit(
                batch.iter().map(|((entry, ..), _)| entry),
                (MAX_OBJECT_ENTRIES, MAX_OBJECT_BYTES),
            );
            counter = counter.wrapping_add(1);
            let name = Name::new(time, gateway, counter, count as u16);
            writes.spawn(write(
                Arc::clone(&log),
                name,
                batch.drain(..count).collect(),
                timeout,
            ));
        }

        let is_backlog = log.read(|known| known.backlog.count()) >= BACKLOG_OBJECTS;
        tokio::time::sleep(if is_backlog {
            BACKLOG_WRITE_INTERVAL
        } else {
            WRITE_INTERVAL
        })
        .await;
        while writes.try_join_next().is_some() {}
    }

    while writes.join_next().await.is_some() {}
}

async fn write(log: Arc<BucketLog>, name: Name, queued: Vec<Queued>, timeout: Duration) {
    let entries = queued
        .iter()
        .map(|((entry, ..), _)| entry.clone())
        .collect();
    let written = async {
        let object = log.store.seal(name, entries).await?;
        let size = object.len() as u64;
        put(&log.store, &name.waiting(), object, timeout)
            .await
            .map(|()| size)
    };

    let written = written.await;
    log.record_append_result(written.as_ref().err());
    let Ok(size) = written else { return };
    let now = Instant::now();
    log.update(|known| known.backlog.stored(name, size, now));
    log.wake_lister.notify_one();
    for (_held, stored) in queued {
        // Sending fails if the sender has disconnected. Its entry stays in the log anyway.
        let _ = stored.send(now);
    }
}

/// Stores an object. A small one is sent again if the answer is late, because one dead connection must not refuse its
/// requests. The first write goes on meanwhile.
async fn put(store: &Store, place: &str, object: Bytes, timeout: Duration) -> Result<(), Fault> {
    let second = async {
        tokio::time::sleep(HEDGE_DELAY).await;
        store.put(place, object.clone(), timeout).await
    };
    tokio::select! {
        first = store.put(place, object.clone(), timeout) => first,
        Ok(()) = second, if object.len() <= MAX_OBJECT_BYTES => Ok(()),
    }
}
