//! Collects each handler's *streak*: its last success, and the first failure after that. These tell a handler that is
//! down from one that has a few bad events. A streak also lists the events that succeeded, to learn which event types the
//! handler accepts, and counts the successes whose response looked like a failure.
//!
//! An attempt only changes memory. A background task writes the changes, at most once every few seconds.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use hookgate_base::intervals::scaled;
use hookgate_base::locked;
use hookgate_store::database::{query, with_timeout};
use hookgate_store::outage;
use hookgate_store::sql::queue::jobs::Job;
use hookgate_store::sql::queue::streaks::{self, Streak};
use sqlx::PgPool;
use tokio::sync::Notify;
use uuid::Uuid;

use crate::Worker;

/// The shortest time between two writes.
const WRITE_INTERVAL: Duration = Duration::from_secs(5);

/// How many of a handler's events are looked up in one write, to learn their types.
const MAX_ACCEPTED_EVENTS: usize = 200;

/// The changes that are not written yet, by handler.
#[derive(Debug, Default)]
pub(crate) struct Streaks {
    unwritten: Mutex<HashMap<Arc<str>, Streak>>,
    first_change: Notify,
}

impl Streaks {
    pub(crate) fn record_success(&self, handler: &Arc<str>, job: &Job) {
        self.change(handler, |streak| {
            streak.succeeded = Some(Instant::now());
            streak.failed = None;
            if streak.accepted.len() < MAX_ACCEPTED_EVENTS {
                streak.accepted.push((job.delivery, job.event));
            }
        });
    }

    pub(crate) fn record_suspicious_success(&self, handler: &Arc<str>, delivery: Uuid) {
        self.change(handler, |streak| {
            streak.doubted += 1;
            streak.doubted_delivery = Some(delivery);
        });
    }

    pub(crate) fn record_first_failure(&self, handler: &Arc<str>, delivery: Uuid) {
        self.change(handler, |streak| {
            streak.failed = streak.failed.or(Some((Instant::now(), delivery)))
        });
    }

    fn change(&self, handler: &Arc<str>, change: impl FnOnce(&mut Streak)) {
        let mut unwritten = locked(&self.unwritten);
        if unwritten.is_empty() {
            self.first_change.notify_one();
        }
        change(unwritten.entry(Arc::clone(handler)).or_default());
    }
}

/// Writes the streaks until the future is dropped.
pub async fn store_streaks(worker: Arc<Worker>, pool: PgPool) {
    loop {
        worker.streaks.first_change.notified().await;
        flush_streaks(&worker, &pool).await;
        tokio::time::sleep(scaled(WRITE_INTERVAL)).await;
    }
}

/// Writes the changes since the last write. If that fails, they are kept for the next one.
pub(crate) async fn flush_streaks(worker: &Worker, pool: &PgPool) {
    let taken = std::mem::take(&mut *locked(&worker.streaks.unwritten));
    if taken.is_empty() {
        return;
    }
    let rows: Vec<_> = taken
        .iter()
        .map(|(handler, streak)| (handler.to_string(), streak.clone()))
        .collect();
    let stored = with_timeout(
        worker.timeout(),
        query(pool, async |conn| streaks::record(conn, &rows).await),
    )
    .await;
    outage::record_result("streaks", &stored);
    worker.outages.streak_stored.notify_one();

    if stored.is_err() {
        for (handler, older) in taken {
            worker.streaks.change(&handler, |newer| merge(newer, older));
        }
    }
}

/// Adds the changes that could not be written to those that were made since. A newer success ends the older streak.
fn merge(newer: &mut Streak, older: Streak) {
    if newer.succeeded.is_none() {
        newer.succeeded = older.succeeded;
        newer.failed = older.failed.or(newer.failed);
    }
    newer.accepted.extend(older.accepted);
    newer.accepted.truncate(MAX_ACCEPTED_EVENTS);
    newer.doubted += older.doubted;
    newer.doubted_delivery = newer.doubted_delivery.or(older.doubted_delivery);
}
