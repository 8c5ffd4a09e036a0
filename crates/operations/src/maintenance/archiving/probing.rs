//! Tries the archive's bucket regularly. Weeks can pass without a day to write, and a restore or an erasure needs the
//! bucket at any time.

use sqlx::PgPool;

use crate::archive::Archive;
use crate::maintenance::TIME_LIMIT;
use crate::sql::failing_steps::{self, ARCHIVE_BUCKET, FailingStep};
use hookgate_net::bucket::Probe;
use hookgate_store::database::{query, with_timeout};
use hookgate_store::outage;

/// Stores each failure, and its end, so that every process can report it. Runs until the future is dropped.
pub(in crate::maintenance) async fn watch(pool: &PgPool, archive: Option<&Archive>) {
    let Some(archive) = archive else { return };
    // An earlier process may have left a failure behind.
    let mut probe = Probe::new(archive.bucket().clone());
    let mut is_cleared = false;
    loop {
        tokio::time::sleep(probe.pause()).await;
        let (passed, failed) = match probe.check(false).await {
            Ok(()) if is_cleared => continue,
            Ok(()) => (vec![ARCHIVE_BUCKET], Vec::new()),
            Err(error) => {
                let step = ARCHIVE_BUCKET.to_owned();
                (Vec::new(), vec![FailingStep { step, error: error.to_string(), is_timeout: false }])
            }
        };
        let storing = query(pool, async |conn| failing_steps::store(conn, &passed, &failed).await);
        let stored = with_timeout(TIME_LIMIT, storing).await;
        outage::noted("failing_steps", &stored);
        is_cleared = stored.is_ok() && failed.is_empty();
    }
}
