//! Sends this worker's heartbeats, and notes when they fail.
//!
//! Heartbeats use a pool that no handler shares: a worker must not look dead because its handlers hold all their
//! connections.

use std::sync::Mutex;
use std::sync::PoisonError;
use std::time::{Duration, Instant};

use sqlx::PgPool;

use super::Worker;
use super::hand_back::sweep;
use super::patience::answered;
use crate::database::single;
use crate::store::workers;
use crate::telemetry::outage;

/// Tracks this worker's successful heartbeats, by its own monotonic clock.
#[derive(Debug)]
pub(crate) struct Pulse {
    /// How long a heartbeat is trusted: three quarters of a lease.
    valid_for: Duration,
    beats: Mutex<Beats>,
}

#[derive(Debug)]
struct Beats {
    last_sent: Instant,
    /// When the last long gap between heartbeats ended. Earlier claims may have been revoked during that gap.
    unbroken_since: Instant,
}

impl Pulse {
    pub(crate) fn new(lease: Duration) -> Self {
        let now = Instant::now();
        Self { valid_for: lease.mul_f64(0.75), beats: Mutex::new(Beats { last_sent: now, unbroken_since: now }) }
    }

    fn mark(&self, sent: Instant) {
        let mut beats = self.beats.lock().unwrap_or_else(PoisonError::into_inner);
        if beats.last_sent.elapsed() >= self.valid_for {
            beats.unbroken_since = Instant::now();
        }
        beats.last_sent = sent;
    }

    /// Whether a claim that was made at this time certainly still holds, because heartbeats have had no long gap since.
    pub(crate) fn covers(&self, claimed_at: Instant) -> bool {
        let beats = self.beats.lock().unwrap_or_else(PoisonError::into_inner);
        beats.unbroken_since <= claimed_at && beats.last_sent.elapsed() < self.valid_for
    }
}

/// Registers the worker. Registration counts as a heartbeat, so the worker has a valid lease before its first claim.
pub(crate) async fn introduce(worker: &Worker, pool: &PgPool) -> sqlx::Result<()> {
    let sent = Instant::now();
    let mut conn = single(pool).await?;
    workers::introduce(&mut conn, &worker.introduction()).await?;
    conn.done().await?;
    worker.pulse.mark(sent);
    Ok(())
}

/// Sends heartbeats until the future is dropped. After each successful heartbeat, releases claims that no task runs.
pub(crate) async fn beat(worker: &Worker, pool: &PgPool) {
    let mut interval = tokio::time::interval(worker.settings.heartbeat);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        interval.tick().await;
        let said = say(worker, pool).await;
        outage::noted("heartbeat", &said);
        if said.is_ok() {
            outage::noted("sweep", &answered(worker.patience(), sweep(worker, pool)).await);
        }
    }
}

/// Sends one heartbeat. The time is taken before sending, so that a slow response can't make us overestimate the lease.
/// The timeout leaves time for another heartbeat within the lease.
async fn say(worker: &Worker, pool: &PgPool) -> sqlx::Result<()> {
    let sent = Instant::now();
    let within = worker.patience() / 2;
    let beat = async {
        let mut conn = single(pool).await?;
        let known = workers::beat(&mut conn, worker.id, &worker.attended()).await?;
        conn.done().await?;
        Ok::<_, sqlx::Error>(known)
    };
    let known = answered(within, beat).await?;
    if known {
        worker.pulse.mark(sent);
        return Ok(());
    }
    answered(within, introduce(worker, pool)).await
}
