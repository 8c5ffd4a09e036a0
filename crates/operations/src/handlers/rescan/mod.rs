//! The background task that finds the events which handlers missed because of a rolled back setting, and hands
//! over the jobs of replaced forwards.
//!
//! [`hookgate_store::sql::config::history`] describes the history of the configuration that it works
//! from. Every gateway runs this task, and they share the work through row locks.

mod extraction_scan;
mod gap_scan;
mod handover;

use std::sync::Arc;
use std::time::{Duration, Instant};

use hookgate_base::sealing::DataKeys;
use hookgate_store::database::with_timeout;
use hookgate_store::outage;
use hookgate_store::poller::WorkFlag;
use hookgate_store::wake::Wake;
use sqlx::PgPool;

use hookgate_config_history::own_process::OwnProcess;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// After this time, a long scan lets the other steps have their turn.
const MAX_TURN_TIME: Duration = Duration::from_secs(1);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);
const BATCH_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs until the future is dropped. A step that fails does not stop the others.
pub async fn run(pool: PgPool, keys: Arc<DataKeys>, wake: Arc<Wake>, own: Arc<OwnProcess>) {
    loop {
        wake.poller.wait(&[WorkFlag::Rescan], POLL_INTERVAL).await;

        loop {
            // This comes first, because it opens gaps.
            let closed = with_timeout(CLOSE_TIMEOUT, own.close_orphaned_skip_rules()).await;
            outage::record_result("configuration", &closed);

            let has_more_jobs = take_turn(|| handover::move_jobs(&pool, &keys, &wake)).await;
            let has_more_gaps = take_turn(|| gap_scan::scan_batch(&pool, &keys, &wake)).await;
            let has_more_rules =
                take_turn(|| extraction_scan::scan_batch(&pool, &keys, &wake, &own)).await;
            if !has_more_jobs && !has_more_gaps && !has_more_rules {
                break;
            }
        }
    }
}

/// Scans batches until none is left, one fails, or the time is up. Returns `true` in the last case.
async fn take_turn<F: Future<Output = sqlx::Result<bool>>>(scan_batch: impl Fn() -> F) -> bool {
    let started = Instant::now();
    while started.elapsed() < MAX_TURN_TIME {
        let found_work = with_timeout(BATCH_TIMEOUT, scan_batch()).await;
        outage::record_result("missed events", &found_work);
        if !found_work.unwrap_or(false) {
            return false;
        }
    }
    true
}
