//! Checks periodically that a bucket can be listed, written, read and deleted from. Its policy, quota or keys may
//! change after the startup check in `examine.rs`.

use std::time::Duration;

use hookgate_base::intervals::scaled;

use super::examine::{CONTENT, probe_name};
use super::{Bucket, BucketError};

/// The pause between two checks. With the time limits of a silent store, a fault is known within 40 seconds.
const CHECK_INTERVAL: Duration = Duration::from_secs(20);
/// The pause after an outage, and after a lasting fault.
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(5));

/// One process's regular check of a bucket.
#[derive(Debug)]
pub struct Probe {
    bucket: Bucket,
    /// Always the same, so that a bucket that deletes nothing does not fill up.
    name: String,
    pause: Duration,
}

impl Probe {
    pub fn new(bucket: Bucket) -> Self {
        Self {
            bucket,
            name: probe_name(),
            pause: CHECK_INTERVAL,
        }
    }

    /// How long to wait before the next check.
    pub fn pause(&self) -> Duration {
        scaled(self.pause)
    }

    /// Lists, writes, reads and deletes, and then makes the `whole` examination if asked. A store that was well and is
    /// away gets a second try, so that one bad moment causes no alert.
    pub async fn check(&mut self, whole: bool) -> Result<(), BucketError> {
        let mut checked = self.bucket.check_permissions(&self.name).await;
        if self.pause == CHECK_INTERVAL && checked.as_ref().is_err_and(BucketError::is_outage) {
            tokio::time::sleep(RETRY_DELAYS.0).await;
            checked = self.bucket.check_permissions(&self.name).await;
        }
        if whole && checked.is_ok() {
            checked = self.bucket.examine().await;
        }
        self.pause = match &checked {
            Ok(()) => CHECK_INTERVAL,
            Err(error) if error.is_outage() => RETRY_DELAYS.0,
            Err(_) => RETRY_DELAYS.1,
        };
        checked
    }

    /// Tries only a write. The next check that passes deletes the object.
    pub async fn write(&self) -> Result<(), BucketError> {
        self.bucket
            .with_timeout(self.bucket.put(&self.name, CONTENT))
            .await
    }
}
