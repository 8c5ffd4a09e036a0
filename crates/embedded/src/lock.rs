//! File locks that coordinate gateways sharing a data folder. `lib.rs` explains the two lock files.

use std::fs::{File, OpenOptions, TryLockError};
use std::path::Path;
use std::time::Duration;

use super::EmbeddedError;

const RETRY: Duration = Duration::from_millis(50);

/// Waits until no other process holds the lock, shared or exclusive.
pub(super) async fn exclusive(path: &Path) -> Result<File, EmbeddedError> {
    acquire(path, File::try_lock).await
}

/// Waits until no other process holds the lock exclusively.
pub(super) async fn shared(path: &Path) -> Result<File, EmbeddedError> {
    acquire(path, File::try_lock_shared).await
}

/// Takes the lock at once, or returns `None` if another process holds it.
pub(super) fn exclusive_if_free(path: &Path) -> Result<Option<File>, EmbeddedError> {
    let file = open(path)?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(EmbeddedError::io("lock", path)(error)),
    }
}

/// Releases this process's shared lock, and returns `true` if no other process holds the lock.
pub(super) fn is_last(held: &File) -> bool {
    held.unlock().is_ok() && held.try_lock().is_ok()
}

/// Acquires a file lock by polling. A blocking call can't be cancelled, so it would tie up a thread even if the gateway
/// stopped waiting for the lock.
async fn acquire(
    path: &Path,
    take: fn(&File) -> Result<(), TryLockError>,
) -> Result<File, EmbeddedError> {
    let file = open(path)?;
    loop {
        match take(&file) {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) => tokio::time::sleep(RETRY).await,
            Err(TryLockError::Error(error)) => return Err(EmbeddedError::io("lock", path)(error)),
        }
    }
}

fn open(path: &Path) -> Result<File, EmbeddedError> {
    let file = OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .open(path);
    file.map_err(EmbeddedError::io("open the lock file", path))
}
