//! Checks periodically that the local intake log is writable. Nothing else writes to it while the database is healthy,
//! so a full or read-only disk would otherwise be noticed only during the next outage.

use std::time::Duration;

use hookgate_base::intervals::scaled;
use tokio::time::{sleep, timeout};

use super::counts::Counts;
use super::local::Local;

const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// A disk that takes longer counts as hanging.
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);

/// Runs until the future is dropped.
pub(super) async fn run(log: &Local, counts: &Counts) {
    loop {
        sleep(scaled(CHECK_INTERVAL)).await;
        let mut probe = std::pin::pin!(log.probe());
        let probed = match timeout(CHECK_TIMEOUT, &mut probe).await {
            Ok(probed) => probed,
            Err(_) => {
                record_result(counts, Some("its disk does not answer".to_owned()));
                // Each further try would take another thread.
                probe.await
            }
        };
        record_result(counts, probed.err().map(|error| error.to_string()));
    }
}

fn record_result(counts: &Counts, fault: Option<String>) {
    match (counts.replace_fault(fault.clone()), fault) {
        (None, Some(error)) => tracing::error!(
            error,
            "intake.unfit: the log may fail in an outage of the database"
        ),
        (Some(_), None) => tracing::info!("intake.fit_again"),
        _ => {}
    }
}
