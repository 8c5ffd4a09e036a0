//! Deletes objects from the bucket log after they are recorded. No request waits for this, because gateways learn from
//! the database which objects are recorded.
//!
//! On a slow bucket, a delete and a further listing would take longer than a request waits. Each request would then add
//! an object, and the traffic would never return to the database.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::lister::LIST_PAGE_SIZE;
use super::name::Name;
use super::state::BucketLog;

/// How many objects are deleted at once while others wait. Senders and the drain need the bucket more.
const MAX_DELETES_WHILE_BUSY: usize = 4;
/// The same otherwise, and when so many are left that they would soon make listings longer.
const MAX_DELETES: usize = 32;
/// How long an object is left to the gateway that recorded it, and how long after a failure it is tried again.
const DELETE_DELAY: Duration = Duration::from_secs(3);
/// The pause after a round in which nothing could be deleted.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The recorded objects, each with the time from which this gateway deletes it. The map's order differs between
/// gateways, so they seldom delete the same ones.
#[derive(Debug, Default)]
pub(super) struct PendingDeletes(HashMap<Name, Instant>);

impl PendingDeletes {
    pub(super) fn delete_from(&mut self, names: &[Name], time: Instant) {
        self.0.extend(names.iter().map(|name| (*name, time)));
    }

    /// Takes in all the recorded objects of a listing.
    pub(super) fn listed(&mut self, names: &[Name], now: Instant) {
        let listed: HashSet<_> = names.iter().collect();
        self.0.retain(|name, _| listed.contains(name));
        for name in names {
            self.0.entry(*name).or_insert(now + DELETE_DELAY);
        }
    }

    fn next(&self, do_others_wait: bool, now: Instant) -> Vec<Name> {
        let max_entries = if do_others_wait && self.0.len() < LIST_PAGE_SIZE / 2 {
            MAX_DELETES_WHILE_BUSY
        } else {
            MAX_DELETES
        };
        self.0
            .iter()
            .filter(|(_, from)| **from <= now)
            .map(|(name, _)| *name)
            .take(max_entries)
            .collect()
    }
}

/// Deletes until the future is dropped. Any gateway deletes what is left then.
pub(super) async fn run(log: Arc<BucketLog>) {
    let mut is_failing = false;
    loop {
        let (names, is_clean) = log.read(|known| {
            (
                known
                    .pending_deletes
                    .next(known.backlog.count() > 0, Instant::now()),
                known.pending_deletes.0.is_empty(),
            )
        });
        if is_clean && std::mem::take(&mut is_failing) {
            log.update(|known| known.delete_fault = None);
        }

        if names.is_empty() {
            match is_clean {
                true => log.wake_sweeper.notified().await,
                false => drop(tokio::time::timeout(RETRY_DELAY, log.wake_sweeper.notified()).await),
            }
            continue;
        }

        let places: Vec<_> = names.iter().map(|name| name.waiting()).collect();
        let deletes: Vec<_> = places
            .chunks(1)
            .map(|place| log.store.delete(place))
            .collect();
        let outcomes = join_all(deletes).await;
        let fault = outcomes.iter().find_map(|outcome| outcome.as_ref().err());
        log.update(|known| {
            for (name, outcome) in names.iter().zip(&outcomes) {
                match outcome {
                    Ok(()) => drop(known.pending_deletes.0.remove(name)),
                    Err(_) => known
                        .pending_deletes
                        .delete_from(&[*name], Instant::now() + DELETE_DELAY),
                }
            }
            known.delete_fault = fault
                .filter(|fault| !fault.is_outage())
                .map(ToString::to_string);
        });
        if let Some(error) = fault.filter(|_| !is_failing) {
            tracing::warn!(%error, "intake.forget_failed: recorded deliveries stay in the intake log for now");
        }
        is_failing = fault.is_some();
        if outcomes.iter().all(Result::is_err) {
            sleep(RETRY_DELAY).await;
        }
    }
}
