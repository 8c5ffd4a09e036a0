//! A background task that scans the fronts of the queues that claims skip (see `low_water.rs`). That scan is slow while
//! the index has many dead entries, and no new event should wait for it.
//!
//! It locks nothing. If it finds work before a queue's low-water mark, it lowers the mark and wakes the worker. Marks
//! expire unless this task renews them, so if it fails or falls behind, claims start at the front again.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hookgate_base::locked;
use hookgate_store::database::{single, with_timeout};
use hookgate_store::outage;
use hookgate_store::sql::claim;

use crate::Worker;
use crate::schedule::low_water;

/// The pause after a scan that was quick or has failed. Claims also set marks when only the load makes them slow.
const IDLE_PAUSE: Duration = Duration::from_secs(1);

/// Runs until the future is dropped.
pub async fn scan_queue_heads(worker: Arc<Worker>) {
    loop {
        worker.front_skipped.notified().await;
        let scanned = with_timeout(worker.timeout(), read_fronts(&worker)).await;
        outage::record_result("scout", &scanned);
        tokio::time::sleep(scanned.unwrap_or(IDLE_PAUSE)).await;
    }
}

/// Reads all fronts that were skipped since the last call. Returns the pause until the next one.
async fn read_fronts(worker: &Worker) -> sqlx::Result<Duration> {
    let list = worker.handlers.load_full();
    let (mut owners, mut marks) = (Vec::new(), Vec::new());
    // Queue discovery reads the fronts of its handlers' queues in the worker's loop anyway.
    for active in list
        .all
        .iter()
        .filter(|active| !worker.discovery.serves(&active.handler.name))
    {
        marks.extend(
            locked(&active.schedule)
                .low_water
                .take_skipped(Instant::now()),
        );
        owners.resize(marks.len(), active);
    }

    if marks.is_empty() {
        return Ok(Duration::ZERO);
    }
    let (found, took) =
        claim::earliest_due_before(&mut *single(&worker.pool).await?, &marks).await?;
    let pause = low_water::head_scan_pause(took);
    let now = Instant::now();
    for ((active, (queue, _)), first) in owners.iter().zip(&marks).zip(&found) {
        locked(&active.schedule)
            .low_water
            .record_head_scan(*queue, *first, now, pause);
    }
    if pause.is_zero() || found.iter().any(Option::is_some) {
        worker.wake.notify_local();
    }
    Ok(if pause.is_zero() { IDLE_PAUSE } else { pause })
}
