//! Checks periodically that the local intake log is writable. Nothing else writes to it while the database is healthy,
//! so a full or read-only disk would otherwise be noticed only during the next outage.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::counts::Counts;
use super::local::Local;

const EVERY: Duration = Duration::from_secs(10);
/// A disk that takes longer counts as hanging.
const PATIENCE: Duration = Duration::from_secs(20);

/// Runs until the future is dropped.
pub(super) async fn run(log: &Local, counts: &Counts) {
    loop {
        sleep(EVERY).await;
        let mut probe = std::pin::pin!(log.probe());
        let probed = match timeout(PATIENCE, &mut probe).await {
            Ok(probed) => probed,
            Err(_) => {
                note(counts, Some("its disk does not answer".to_owned()));
                // Each further try would take another thread.
                probe.await
            }
        };
        note(counts, probed.err().map(|error| error.to_string()));
    }
}

fn note(counts: &Counts, fault: Option<String>) {
    match (counts.replace_fault(fault.clone()), fault) {
        (None, Some(error)) => tracing::error!(
            error,
            "intake.unfit: the log may fail in an outage of the database"
        ),
        (Some(_), None) => tracing::info!("intake.fit_again"),
        _ => {}
    }
}
