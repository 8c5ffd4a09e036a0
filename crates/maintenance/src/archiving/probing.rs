//! Checks periodically that the archive's bucket is usable. Weeks can pass without a write, but a restore or an erasure
//! may need the bucket at any time.

use hookgate_net::bucket::Probe;
use sqlx::PgPool;

use crate::round::Round;
use hookgate_archive::Archive;
use hookgate_health::failing_steps::ARCHIVE_BUCKET;

/// Stores each failure, and its end, so that every process can report it. Runs until the future is dropped.
pub(crate) async fn watch(pool: &PgPool, archive: Option<&Archive>) {
    let Some(archive) = archive else { return };

    // `is_cleared` starts as false, so that the first success removes any failure that an earlier process stored.
    let mut probe = Probe::new(archive.bucket().clone());
    let mut is_cleared = false;
    loop {
        tokio::time::sleep(probe.pause()).await;
        let error = probe
            .check(false)
            .await
            .err()
            .map(|error| error.to_string());
        let is_well = error.is_none();
        if is_well && is_cleared {
            continue;
        }

        let mut round = Round::default();
        round.record_failure(ARCHIVE_BUCKET, error);
        is_cleared = round.end(pool).await && is_well;
    }
}
