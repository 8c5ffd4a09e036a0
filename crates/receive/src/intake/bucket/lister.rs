//! Polls the bucket for objects that are waiting to be recorded. A request with ordered handlers needs a recent listing
//! before it may go directly to the database (see `order.rs`), so polling is faster while such requests arrive.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use tokio::time::Instant;

use super::name::{Name, WAITING, within};
use super::order::MARGIN;
use super::state::BucketLog;
use super::store::Fault;
use crate::database::clock::DatabaseClock;

/// The time between listings while the log is being emptied.
const DRAINING_INTERVAL: Duration = Duration::from_millis(100);
/// The time between listings if a request has come since the last one began, so each request causes at most one. The
/// rest of the margin is for the bucket's answer.
const ACTIVE_INTERVAL: Duration = Duration::from_millis(MARGIN.as_millis() as u64 / 2);
/// The time between listings otherwise.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);
/// The number of names in one answer of S3. A longer listing is dear, and the drain has enough to do without it.
/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_ListObjectsV2.html>
pub(super) const LIST_PAGE_SIZE: usize = 1000;
/// Objects are read into memory, so an object is not recorded if it exceeds both this size and twice the log's limit.
pub(super) const MAX_OBJECT_BYTES: u64 = 64 << 20;

/// Lists until the future is dropped.
pub(super) async fn run(log: Arc<BucketLog>, clock: Arc<DatabaseClock>) {
    let mut is_failing = false;
    loop {
        log.forget_listing_wanted();
        let began = Instant::now();
        let listed = list(&log, (began, clock.now())).await;
        match (&listed, is_failing) {
            (Err(error), false) => tracing::error!(
                %error,
                "intake.bucket_away: the bucket can't be listed: requests go to the database with their order unchecked"
            ),
            (Ok(()), true) => tracing::info!("intake.bucket_back"),
            _ => {}
        }
        is_failing = listed.is_err();
        let ended = Instant::now();
        if is_failing {
            log.update(|known| known.backlog.listing_failed(ended));
        }

        loop {
            let next = match log.read(|known| known.backlog.count()) {
                _ if is_failing => ended + MARGIN,
                objects if objects > LIST_PAGE_SIZE => ended + IDLE_INTERVAL,
                1.. if !log.is_database_unavailable() => began + DRAINING_INTERVAL,
                _ if log.is_listing_wanted() => began + ACTIVE_INTERVAL,
                _ => began + IDLE_INTERVAL,
            };
            if tokio::time::timeout_at(next, log.wake_lister.notified())
                .await
                .is_err()
                || next <= Instant::now()
            {
                break;
            }
        }
    }
}

async fn list(log: &BucketLog, began: (Instant, DateTime<Utc>)) -> Result<(), Fault> {
    log.update(|known| known.backlog.listing_begins(began.0));
    let (mut objects, mut foreign) = (BTreeMap::new(), Vec::new());
    let listing = log.store.list(WAITING, |listed| {
        let Some(name) = within(WAITING, &listed.name) else {
            return;
        };

        match Name::parse(name).filter(|_| listed.size <= MAX_OBJECT_BYTES.max(2 * log.limit)) {
            Some(name) => {
                if objects.is_empty() {
                    log.update(|known| known.backlog.listing_shows_objects());
                }
                objects.insert(name, listed.size);
            }
            None => foreign.push(listed),
        }
    });
    listing.await?;
    let has_objects = !objects.is_empty();
    let is_more_foreign = log.update(|known| {
        let recorded = known.backlog.listed(began, Instant::now(), objects);
        known.pending_deletes.listed(&recorded, Instant::now());
        std::mem::replace(&mut known.foreign, foreign).len() < known.foreign.len()
    });
    if has_objects {
        log.wake_drain.notify_one();
        log.wake_sweeper.notify_one();
    }

    if is_more_foreign {
        log.wake_maintenance.notify_one();
    }
    Ok(())
}
