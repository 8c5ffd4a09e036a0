//! Checks periodically that the intake log's bucket is usable. Nothing else writes to it while the database is healthy,
//! so a changed policy or a full bucket would otherwise be noticed only during the next outage.

use std::sync::Arc;

use hookgate_net::bucket::Probe;
use tokio::time::timeout;

use super::state::BucketLog;
use super::store::Fault;

/// Runs until the future is dropped. The bucket `is_examined` unless it was away when the gateway started.
pub(super) async fn run(log: Arc<BucketLog>, mut is_examined: bool) {
    let mut probe = Probe::new(log.store.bucket.clone());
    loop {
        // A failed append ends the pause. It would otherwise keep the gateway unready after the bucket has recovered.
        let _ = timeout(probe.pause(), log.wake_health_check.notified()).await;
        let checked = probe.check(!is_examined).await;
        is_examined |= checked.is_ok();
        let before = log.update(|known| {
            std::mem::replace(
                &mut known.health_fault,
                checked.as_ref().err().map(ToString::to_string),
            )
        });
        match (&checked, before) {
            (Err(error), None) => {
                tracing::error!(%error, "intake.unfit: the log may fail in an outage of the database")
            }
            (Ok(()), Some(_)) => tracing::info!("intake.fit_again"),
            _ => {}
        }
        // A bucket that only refuses to read or delete still keeps requests safe.
        let written = if checked.is_ok() {
            Ok(())
        } else {
            probe.write().await
        };
        log.record_append_result(written.err().map(Fault::from).as_ref());
    }
}
