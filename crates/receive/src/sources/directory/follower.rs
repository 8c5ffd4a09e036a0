//! Polls the database for changes to customer endpoints, and applies them to the directory. It polls sooner when a
//! request is waiting for an unknown endpoint.
//!
//! One task reads, however many requests wait, so unknown names can't load the database.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hookgate_store::outage;
use hookgate_store::poller::{Poller, WorkFlag};
use hookgate_store::sql::config::endpoints::{self, LastChange};
use tokio::sync::{Mutex, Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use super::Directory;
use crate::database::timeouts::ingest_query;
use crate::sql::pairing;

/// The pause between two refreshes, and the shortest one if a request waits.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The pause between two polls while no endpoint gets requests. Even so, a change is served within a second.
const IDLE_POLL_INTERVAL: Duration = Duration::from_millis(700);
/// How long a request waits for a refresh.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);
/// The most rows that one statement reads.
const PAGE_SIZE: usize = 2000;

#[derive(Debug, Default)]
pub(super) struct Follower {
    cursor: Mutex<Cursor>,
    last: watch::Sender<Refresh>,
    is_wanted: Notify,
    /// Whether an endpoint was looked up since the last pause began.
    is_used: AtomicBool,
    /// Whether all endpoints have been read once.
    is_filled: AtomicBool,
}

impl Follower {
    pub(super) fn record_use(&self) {
        self.is_used.store(true, Ordering::Relaxed);
    }
}

/// How the last refresh ended.
#[derive(Debug, Clone, Copy, Default)]
enum Refresh {
    #[default]
    None,
    Failed,
    /// The directory has every change that was committed before this time.
    UpTo(Instant),
}

/// How far the changes have been read.
#[derive(Debug, Default)]
struct Cursor {
    /// The history that `version` belongs to.
    history: Option<String>,
    version: i64,
    pass: u32,
    /// Whether this pass has reached the last row once.
    is_complete: bool,
}

impl Cursor {
    fn restart(&mut self) {
        *self = Self {
            pass: self.pass.wrapping_add(1),
            ..Self::default()
        };
    }
}

impl Directory {
    /// Waits for a refresh that began at `since` or later. Returns `false` if there is none soon, and at once during an
    /// outage.
    pub(super) async fn catch_up(&self, since: Instant) -> bool {
        if !self.writer.startup.is_complete() {
            return false;
        }
        let mut refreshes = self.follower.last.subscribe();
        let is_recent =
            |refresh: &Refresh| matches!(refresh, Refresh::UpTo(began) if *began >= since);
        let ended = refreshes.wait_for(|refresh| {
            let has_ended = is_recent(refresh) || matches!(refresh, Refresh::Failed);
            if !has_ended {
                self.follower.is_wanted.notify_one();
            }
            has_ended
        });
        timeout(REFRESH_TIMEOUT, ended)
            .await
            .is_ok_and(|refresh| refresh.is_ok_and(|refresh| is_recent(&refresh)))
    }

    /// Whether the endpoints were never read, and a request could not wait for that.
    pub(super) fn is_unread(&self) -> bool {
        !self.follower.is_filled.load(Ordering::Relaxed)
            && (!self.writer.startup.is_complete()
                || matches!(*self.follower.last.borrow(), Refresh::Failed))
    }

    /// Reads what has changed since the last call, and everything at the first. Without a template, it reads nothing.
    pub async fn read(&self) -> sqlx::Result<()> {
        let mut cursor = self.follower.cursor.lock().await;
        if !self.sources.has_templates() {
            if cursor.history.is_some() {
                cursor.restart();
                self.keep_only(cursor.pass);
                self.follower.is_filled.store(false, Ordering::Relaxed);
                self.follower.last.send_replace(Refresh::None);
            }
            return Ok(());
        }

        let began = Instant::now();
        let read = self.read_changes(&mut cursor).await;
        outage::record_result("endpoints", &read);
        self.follower.last.send_replace(if read.is_ok() {
            Refresh::UpTo(began)
        } else {
            Refresh::Failed
        });
        read
    }

    /// Waits until it is time for the next refresh.
    async fn wait_until_due(&self, poller: &Poller) {
        let has_failed = matches!(*self.follower.last.borrow(), Refresh::Failed);
        let is_used = || self.follower.is_used.swap(false, Ordering::Relaxed);
        if has_failed || poller.is_degraded() || is_used() || !self.sources.has_templates() {
            return sleep(POLL_INTERVAL).await;
        }
        while let Some(seen) = poller
            .poll(&[WorkFlag::Endpoints], IDLE_POLL_INTERVAL)
            .await
        {
            let cursor = self.follower.cursor.lock().await;
            let is_current = cursor.is_complete
                && seen.result.endpoints() == cursor.history.as_deref().zip(Some(cursor.version));
            if !is_current || is_used() || !self.sources.has_templates() {
                return;
            }
        }
    }

    async fn read_changes(&self, cursor: &mut Cursor) -> sqlx::Result<()> {
        let pool = &self.writer.pool;
        let LastChange {
            history,
            version,
            forgotten,
        } = ingest_query(pool, async |conn| endpoints::last_change(conn).await).await?;
        if cursor.history.as_ref() != Some(&history)
            || !(forgotten..=version).contains(&cursor.version)
        {
            cursor.restart();
            cursor.history = Some(history);
        }

        let mut has_more = cursor.version < version || !cursor.is_complete;
        while has_more {
            let after = cursor.version;
            let rows = ingest_query(pool, async |conn| {
                endpoints::changes(conn, after, PAGE_SIZE as i64).await
            })
            .await?;
            let Some(last) = rows.last().map(|row| row.version) else {
                break;
            };

            // A pairing that commits between the two statements raises its endpoint's version again.
            let ids: Vec<i32> = rows.iter().map(|row| row.source).collect();
            let paired =
                ingest_query(pool, async |conn| pairing::for_sources(conn, &ids).await).await?;
            (has_more, cursor.version) = (rows.len() == PAGE_SIZE, last);
            self.apply(rows, paired, cursor.pass);
        }
        cursor.version = cursor.version.max(version);
        if !std::mem::replace(&mut cursor.is_complete, true) {
            self.keep_only(cursor.pass);
            self.follower.is_filled.store(true, Ordering::Relaxed);
        }
        Ok(())
    }
}

/// Keeps the directory up to date, until the future is dropped.
pub async fn follow_forever(directory: Arc<Directory>, poller: Poller) {
    loop {
        tokio::select! {
            () = directory.wait_until_due(&poller) => {}
            _ = async { tokio::join!(sleep(MIN_POLL_INTERVAL), directory.follower.is_wanted.notified()) } => {}
        }
        // `read` has logged the error.
        let _ = directory.read().await;
    }
}
