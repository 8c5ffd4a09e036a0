//! Holds one gateway's view of the bucket log, which its requests and background tasks share: the waiting objects, the
//! space in use, and recent errors. In normal operation, a request takes no lock here.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use chrono::{DateTime, Utc};
use hookgate_base::locked;
use hookgate_net::bucket::Listed;
use hookgate_store::sql::search::Stamp;
use hookgate_telemetry as telemetry;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::order::{Backlog, Route, View};
use super::store::{Fault, Store};
use super::sweeper::PendingDeletes;
use crate::intake::LogStatus;

/// One gateway's side of the bucket log.
#[derive(Debug)]
pub(in crate::intake) struct BucketLog {
    pub(super) store: Store,
    /// `intake.size`.
    pub(super) limit: u64,
    known: Mutex<LogState>,
    /// A copy of `Backlog::view`, which requests read without a lock.
    view: ArcSwap<View>,
    view_changed: Notify,
    database_away: AtomicBool,
    /// Whether a request needed a listing since the last one began.
    listing_wanted: AtomicBool,
    pub(super) wake_lister: Notify,
    pub(super) wake_drain: Notify,
    pub(super) wake_maintenance: Notify,
    pub(super) wake_sweeper: Notify,
    pub(super) wake_health_check: Notify,
}

#[derive(Debug, Default)]
pub(super) struct LogState {
    pub(super) backlog: Backlog,
    pub(super) pending_deletes: PendingDeletes,
    /// What the last listing showed that is no object of the log.
    pub(super) foreign: Vec<Listed>,
    /// The number of requests that are set aside. What can't be read counts as one.
    pub(super) set_aside: u64,
    /// The size of the objects in `backlog`.
    bytes: u64,
    /// The size of the entries on their way to the bucket.
    reserved: u64,
    /// When the log last became non-empty.
    since: Option<Instant>,
    /// When the database was last found to be back.
    database_back: Option<Instant>,
    append_fault: Option<String>,
    /// Why the last examination failed.
    pub(super) health_fault: Option<String>,
    /// The lasting faults that the drain and the sweeper have met. A policy may treat a probe differently.
    pub(super) read_fault: Option<String>,
    pub(super) delete_fault: Option<String>,
    /// How many requests went to the database without a check of their order, and when the last one did.
    unchecked: (u64, Option<DateTime<Utc>>),
}

/// A number of bytes that are reserved in the log for an entry that is being appended. Dropping it frees them.
#[derive(Debug)]
pub(super) struct Reservation(Arc<BucketLog>, u64);

impl Drop for Reservation {
    fn drop(&mut self) {
        locked(&self.0.known).reserved -= self.1;
    }
}

impl BucketLog {
    pub(super) fn new(store: Store, limit: u64) -> Self {
        let known = LogState::default();
        let view = ArcSwap::from_pointee(known.backlog.view());
        // A counter that starts with its first increment has no rate for it.
        metrics::counter!(telemetry::ORDER_UNCHECKED).increment(0);
        Self {
            store,
            limit,
            known: Mutex::new(known),
            view,
            view_changed: Notify::new(),
            database_away: AtomicBool::new(false),
            listing_wanted: AtomicBool::new(false),
            wake_lister: Notify::new(),
            wake_drain: Notify::new(),
            wake_maintenance: Notify::new(),
            wake_sweeper: Notify::new(),
            wake_health_check: Notify::new(),
        }
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&LogState) -> T) -> T {
        read(&locked(&self.known))
    }

    /// Changes what is known, and tells the requests that wait for it.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut LogState) -> T) -> T {
        let mut known = locked(&self.known);
        let result = change(&mut known);
        known.bytes = known.backlog.waiting().map(|(_, size)| size).sum();
        match (known.since, known.backlog.count()) {
            (None, 1..) => {
                known.since = Some(Instant::now());
                tracing::warn!(
                    "intake.began: the intake log in the bucket holds requests that wait for the database"
                );
            }
            (Some(since), 0) => {
                known.since = None;
                tracing::info!(
                    seconds = since.elapsed().as_secs(),
                    "intake.empty: the intake log is empty again"
                );
            }
            _ => {}
        }

        if **self.view.load() != known.backlog.view() {
            self.view.store(Arc::new(known.backlog.view()));
            self.view_changed.notify_waiters();
        }
        result
    }

    /// Decides where a request with ordered handlers is written. May wait for a listing or for earlier requests.
    pub(super) async fn route(&self, began: Instant) -> Route {
        // Writing only once keeps the flag in every core's cache.
        if !self.listing_wanted.load(Ordering::Relaxed) {
            self.listing_wanted.store(true, Ordering::Relaxed);
            self.wake_lister.notify_one();
        }
        let at_once = self.view.load().route(began, began);
        match at_once {
            Ok(route) => route,
            Err(_) => Box::pin(self.wait_for_route(began)).await,
        }
    }

    async fn wait_for_route(&self, began: Instant) -> Route {
        loop {
            let changed = self.view_changed.notified();
            let route = self.view.load().route(began, Instant::now());
            match route {
                Ok(route) => return route,
                Err(again) => drop(tokio::time::timeout_at(again, changed).await),
            }
        }
    }

    /// See [`View::was_unresponsive_since`].
    pub(super) fn was_unresponsive_since(&self, began: Instant) -> bool {
        self.view.load().was_unresponsive_since(began)
    }

    pub(super) fn is_listing_wanted(&self) -> bool {
        self.listing_wanted.load(Ordering::Relaxed)
    }

    pub(super) fn forget_listing_wanted(&self) {
        self.listing_wanted.store(false, Ordering::Relaxed);
    }

    pub(super) fn is_database_unavailable(&self) -> bool {
        self.database_away.load(Ordering::Relaxed)
    }

    pub(super) fn set_database_unavailable(&self, is_away: bool) {
        if self.database_away.swap(is_away, Ordering::Relaxed) != is_away {
            locked(&self.known).database_back = (!is_away).then(Instant::now);
            self.wake_lister.notify_one();
            self.wake_drain.notify_one();
        }
    }

    /// Returns `None` if the log is full. Other gateways' objects count once they are listed, so together the gateways
    /// can exceed the limit by what they append in a few seconds.
    pub(super) fn reserve(self: &Arc<Self>, size: u64) -> Option<Reservation> {
        let mut known = locked(&self.known);
        if known.bytes + known.reserved + size > self.limit {
            return None;
        }
        known.reserved += size;
        Some(Reservation(Arc::clone(self), size))
    }

    /// Notes whether the bucket takes objects, and logs a change.
    pub(super) fn record_append_result(&self, fault: Option<&Fault>) {
        let before = self.update(|known| {
            known.backlog.set_rejects_writes(fault.is_some());
            std::mem::replace(&mut known.append_fault, fault.map(Fault::to_string))
        });
        match (before, fault) {
            (None, Some(error)) => {
                tracing::error!(%error, "intake.append_failed: requests that the database can't store get 503");
                self.wake_health_check.notify_one();
            }
            (Some(_), None) => {
                tracing::info!("intake.appends_again: the bucket takes requests again")
            }
            _ => {}
        }
    }

    /// Counts a request that goes to the database although earlier ones may wait in the bucket.
    pub(super) fn count_unchecked(&self, now: DateTime<Utc>) {
        metrics::counter!(telemetry::ORDER_UNCHECKED).increment(1);
        let mut known = locked(&self.known);
        known.unchecked = (known.unchecked.0 + 1, Some(now));
    }

    /// How many requests were recorded unchecked, and when the last one was.
    pub(in crate::intake) fn unchecked(&self) -> (u64, Option<DateTime<Utc>>) {
        self.read(|known| known.unchecked)
    }

    /// Why the bucket takes no objects, if that is known.
    pub(in crate::intake) fn append_fault(&self) -> Option<String> {
        self.read(|known| known.append_fault.clone())
    }

    /// Why the bucket fails in any way, if that is known.
    pub(in crate::intake) fn fault(&self) -> Option<String> {
        self.read(|known| {
            [
                &known.append_fault,
                &known.health_fault,
                &known.read_fault,
                &known.delete_fault,
            ]
            .into_iter()
            .find_map(Clone::clone)
        })
    }

    /// How long the log has been non-empty while the database was available. Returns `None` if the log is empty or the
    /// database is unavailable.
    pub(in crate::intake) fn behind_for(&self) -> Option<Duration> {
        let since = self.read(|known| known.since.and(known.since.max(known.database_back)))?;
        (!self.is_database_unavailable()).then(|| since.elapsed())
    }

    /// The log's state as of the last listing. `sources` is empty, because an object's name does not include them.
    pub(in crate::intake) fn status(&self) -> LogStatus {
        self.read(|known| LogStatus {
            database_away: self.is_database_unavailable(),
            deliveries: known
                .backlog
                .waiting()
                .map(|(name, _)| u64::from(name.entries))
                .sum(),
            bytes: known.bytes,
            limit: self.limit,
            oldest: known
                .backlog
                .waiting()
                .map(|(name, _)| name.time)
                .min()
                .map(Stamp),
            set_aside: known.set_aside,
            sources: std::collections::BTreeMap::new(),
        })
    }
}
