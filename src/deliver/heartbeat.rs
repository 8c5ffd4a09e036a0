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

/// When this worker last sent a successful heartbeat, by its own monotonic clock.
#[derive(Debug)]
pub(crate) struct Pulse(Mutex<Instant>);

impl Pulse {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(Instant::now()))
    }

    fn mark(&self, spoken: Instant) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = spoken;
    }

    /// Whether our claims certainly still hold: the last heartbeat is less than three quarters of a lease old.
    pub(crate) fn is_fresh(&self, lease: Duration) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).elapsed() < lease.mul_f64(0.75)
    }
}

/// Registers the worker. Registration counts as a heartbeat, so the worker has a valid lease before its first claim.
pub(crate) async fn introduce(worker: &Worker, pool: &PgPool) -> sqlx::Result<()> {
    let spoken = Instant::now();
    let mut conn = single(pool).await?;
    workers::introduce(&mut conn, &worker.introduction()).await?;
    conn.done().await?;
    worker.pulse.mark(spoken);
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
    let spoken = Instant::now();
    let within = worker.patience() / 2;
    let beat = async {
        let mut conn = single(pool).await?;
        let known = workers::beat(&mut conn, worker.id, &worker.attended()).await?;
        conn.done().await?;
        Ok::<_, sqlx::Error>(known)
    };
    let known = answered(within, beat).await?;
    if known {
        worker.pulse.mark(spoken);
        return Ok(());
    }
    answered(within, introduce(worker, pool)).await
}
