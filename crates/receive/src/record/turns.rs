//! Makes a busy gateway write fewer and larger batches.
//!
//! Much of what Postgres does for a batch does not depend on its size. So while one writer commits a large batch, the
//! next lets its own batch grow. After a small batch nobody waits, so a quiet gateway responds as fast as it can.

use std::time::Duration;

use tokio::sync::{Mutex, MutexGuard};

/// A batch of at least this many requests shows that the gateway is busy.
const MIN_LARGE_BATCH: usize = 8;
/// The longest wait. If commits take longer, because the database is far away or waits for a lock, they still overlap.
const MAX_WAIT: Duration = Duration::from_millis(5);

/// Shared by the writers of one queue.
#[derive(Debug, Default)]
pub(super) struct Turns(Mutex<()>);

/// Makes the next writer wait until this value is dropped.
#[derive(Debug)]
pub(super) struct Turn<'a>(Option<MutexGuard<'a, ()>>);

impl Turns {
    /// Waits until the large batch that another writer is committing is done, or for [`MAX_WAIT`]. A writer whose batch
    /// is full has nothing to wait for.
    pub(super) async fn wait(&self, is_full: bool) -> Turn<'_> {
        if is_full {
            return Turn(None);
        }
        Turn(tokio::time::timeout(MAX_WAIT, self.0.lock()).await.ok())
    }
}

impl Turn<'_> {
    /// Ends the turn at once, unless the writer's batch is large.
    pub(super) fn keep_if_large(self, batch_size: usize) -> Self {
        Self(self.0.filter(|_| batch_size >= MIN_LARGE_BATCH))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn writer_waits_only_behind_a_large_batch_and_only_briefly() {
        let turns = Turns::default();
        let wait = async |is_full| {
            let began = Instant::now();
            turns.wait(is_full).await;
            began.elapsed()
        };

        let _small = turns.wait(false).await.keep_if_large(MIN_LARGE_BATCH - 1);
        assert_eq!(wait(false).await, Duration::ZERO);

        let large = turns.wait(false).await.keep_if_large(MIN_LARGE_BATCH);
        assert_eq!(wait(false).await, MAX_WAIT);
        assert_eq!(wait(true).await, Duration::ZERO);

        drop(large);
        assert_eq!(wait(false).await, Duration::ZERO);
    }
}
