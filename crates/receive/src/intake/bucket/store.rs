//! Reads and writes the bucket log's objects, each within a time limit.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use hookgate_base::sealing::DataKeys;
use hookgate_net::bucket::{Bucket, BucketError, Listed};

use super::name::Name;
use super::object::{self, Unreadable};
use crate::intake::log::{LogEntry, StoredEntry};

/// The time limit of a call that no sender waits for.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// A time limit grows by a second for this many bytes.
const MIN_BYTES_PER_SECOND: u64 = 2_000_000;

/// Why the bucket did not do what it was asked.
#[derive(Debug, thiserror::Error)]
pub enum Fault {
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error("the bucket did not answer in time: check the store and the network")]
    TimedOut,
    #[error("an object can't be sealed: set `secrets.sealing_key`")]
    Unsealed,
    #[error("the gateway is stopping")]
    Stopping,
}

impl Fault {
    /// Whether the fault may pass by itself.
    pub(super) fn is_outage(&self) -> bool {
        match self {
            Self::Bucket(error) => error.is_outage(),
            Self::TimedOut | Self::Stopping => true,
            Self::Unsealed => false,
        }
    }
}

/// What was found under a name.
#[derive(Debug)]
pub(super) enum Fetched {
    /// Another gateway has dealt with the object.
    Gone,
    Entries(Vec<StoredEntry>),
    Unreadable(Unreadable, Bytes),
}

/// The bucket, and the keys of its objects.
#[derive(Debug)]
pub(super) struct Store {
    pub(super) bucket: Bucket,
    pub(super) keys: Arc<DataKeys>,
}

impl Store {
    pub(super) async fn examine(&self, limit: Duration) -> Result<(), Fault> {
        with_timeout(limit, 0, self.bucket.examine()).await
    }

    /// Passes each object of a folder to `seen`. The time limit applies to each page.
    pub(super) async fn list(
        &self,
        folder: &str,
        mut seen: impl FnMut(Listed),
    ) -> Result<(), Fault> {
        let mut listing = self.bucket.list(folder, None);
        while let Some(listed) =
            with_timeout(CALL_TIMEOUT, 0, async { listing.next().await.transpose() }).await?
        {
            seen(listed);
        }
        Ok(())
    }

    pub(super) async fn seal(&self, name: Name, entries: Vec<LogEntry>) -> Result<Bytes, Fault> {
        let keys = Arc::clone(&self.keys);
        run_blocking(move || object::seal(name, &entries, &keys))
            .await?
            .ok_or(Fault::Unsealed)
    }

    /// After an error the object may still appear.
    pub(super) async fn put(
        &self,
        place: &str,
        bytes: Bytes,
        limit: Duration,
    ) -> Result<(), Fault> {
        with_timeout(limit, bytes.len() as u64, self.bucket.put(place, bytes)).await
    }

    pub(super) async fn get(&self, place: &str, size: u64) -> Result<Option<Bytes>, Fault> {
        with_timeout(CALL_TIMEOUT, size, self.bucket.get(place)).await
    }

    /// Reads and opens the object `name`, which is at `place`.
    pub(super) async fn fetch(
        &self,
        place: String,
        name: Name,
        size: u64,
    ) -> Result<Fetched, Fault> {
        let Some(bytes) = self.get(&place, size).await? else {
            return Ok(Fetched::Gone);
        };
        let keys = Arc::clone(&self.keys);
        run_blocking(move || match object::open(name, &bytes, &keys) {
            Ok(entries) => Fetched::Entries(entries),
            Err(why) => Fetched::Unreadable(why, bytes),
        })
        .await
    }

    pub(super) async fn delete(&self, places: &[String]) -> Result<(), Fault> {
        if places.is_empty() {
            Ok(())
        } else {
            with_timeout(CALL_TIMEOUT, 0, self.bucket.delete(places)).await
        }
    }

    /// Moves an object whose content is `bytes`. It is deleted only once its copy is stored.
    pub(super) async fn relocate(&self, from: String, to: &str, bytes: Bytes) -> Result<(), Fault> {
        self.put(to, bytes, CALL_TIMEOUT).await?;
        self.delete(&[from]).await
    }
}

async fn with_timeout<T>(
    limit: Duration,
    size: u64,
    call: impl Future<Output = Result<T, BucketError>>,
) -> Result<T, Fault> {
    let limit = limit + Duration::from_secs(size / MIN_BYTES_PER_SECOND);
    Ok(tokio::time::timeout(limit, call)
        .await
        .map_err(|_| Fault::TimedOut)??)
}

/// Runs the cipher on a thread of its own, so that a large body holds up no other request.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Fault> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|_| Fault::Stopping)
}
