//! Wakes workers when there may be work. An in-memory signal wakes this process, and LISTEN/NOTIFY wakes other
//! processes. If a signal is lost, the regular poll still finds the work.
//!
//! NOTIFY is never sent inside a transaction that writes data, because it takes a lock that makes such transactions
//! commit one at a time. It is sent separately in autocommit mode, at most once per `DEBOUNCE`, however many deliveries
//! arrive.

use std::sync::Arc;
use std::time::Duration;

use sqlx::PgPool;
use sqlx::postgres::{PgListener, PgPoolOptions};
use tokio::sync::Notify;

use crate::database::{Pools, with_timeout};
use crate::store::session;
use crate::telemetry::outage;

const CHANNEL: &str = "hookgate_wake";
/// The shortest time between two notifications.
const DEBOUNCE: Duration = Duration::from_millis(50);
/// After this long without a notification, a listener checks its connection. This interval, `TIME_LIMIT` and `RETRY`
/// together ensure that a dead connection is replaced within 15 seconds.
const SILENCE: Duration = Duration::from_secs(5);
/// How long sending a notification, or connecting to listen, may take.
const TIME_LIMIT: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_secs(2);

/// Signals "there may be work" to this process and others. A signal is kept until it is received, so a worker can't
/// miss one between finding no jobs and going to sleep.
#[derive(Debug, Default)]
pub(crate) struct Wake {
    local: Notify,
    outward: Notify,
    outbox: Notify,
}

impl Wake {
    /// Wakes the workers of all processes. Call this after committing new jobs.
    pub(crate) fn notify(&self) {
        self.local.notify_one();
        self.outward.notify_one();
    }

    /// Wakes only this process's worker: a concurrency slot became free, or another process sent a notification.
    pub(crate) fn notify_local(&self) {
        self.local.notify_one();
    }

    /// Wakes this process's outbox relay. Call this after committing a handler's messages.
    pub(crate) fn notify_outbox(&self) {
        self.outbox.notify_one();
    }

    pub(crate) async fn published(&self) {
        self.outbox.notified().await;
    }

    pub(crate) async fn notified(&self) {
        self.local.notified().await;
    }
}

/// Relays this process's wake-up signals to other processes with NOTIFY, so that their workers need not wait for the
/// next poll. Uses the operator pool, because running handlers may occupy every connection in the worker pool.
pub(crate) async fn announce(operators: PgPool, wake: Arc<Wake>) {
    loop {
        wake.outward.notified().await;
        while let Err(error) = with_timeout(TIME_LIMIT, session::notify(&operators, CHANNEL)).await {
            // A failed notification is harmless, because workers also poll for jobs.
            tracing::debug!(%error, "wake.notify_failed");
            tokio::time::sleep(RETRY).await;
        }
        tokio::time::sleep(DEBOUNCE).await;
    }
}

/// Wakes the local worker when another process announces work. Reconnects by itself.
pub(crate) async fn listen(pools: Pools, wake: Arc<Wake>) {
    loop {
        // If the listener fails, no jobs are missed, because workers also poll for them.
        outage::noted("listen", &receive_notifications(&pools, &wake).await);
        tokio::time::sleep(RETRY).await;
    }
}

async fn receive_notifications(pools: &Pools, wake: &Wake) -> sqlx::Result<()> {
    // Give the listener a pool of its own. When a listener is dropped, it sends UNLISTEN and keeps its connection until
    // the reply arrives. If the database's host has vanished, no reply ever comes. If the listener used the workers'
    // pool, that pool would lose a connection each time.
    let own = PgPoolOptions::new().max_connections(1).connect_lazy_with((*pools.handlers.connect_options()).clone());
    let mut listener = with_timeout(TIME_LIMIT, listener(&own)).await?;
    // Work may have been announced while this process was not listening.
    wake.notify_local();
    loop {
        match tokio::time::timeout(SILENCE, listener.recv()).await {
            Ok(notification) => {
                notification?;
                wake.notify_local();
            }
            Err(_) => with_timeout(TIME_LIMIT, check_listener(&pools.operator, &mut listener)).await?,
        }
    }
}

async fn listener(own: &PgPool) -> sqlx::Result<PgListener> {
    let mut listener = PgListener::connect_with(own).await?;
    listener.listen(CHANNEL).await?;
    Ok(listener)
}

/// Tests the listener by sending a notification and waiting to receive it, because a dead socket may report no error.
async fn check_listener(operators: &PgPool, listener: &mut PgListener) -> sqlx::Result<()> {
    session::notify(operators, CHANNEL).await?;
    listener.recv().await?;
    Ok(())
}
