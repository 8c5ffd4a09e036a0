//! Acts on the state of each handler, which `store/handler_state.rs` decides.
//!
//! - While a handler may be down, one of its jobs is retried early now and then. Without new events, the
//!   next regular retry could come an hour after the fix.
//! - When a job succeeds after failing for some time, a few more are retried early. So the jobs of a broken event type or
//!   tenant follow each other quickly once that is fixed, and bad events cost only a few extra attempts.
//! - When a handler has recovered, the jobs that failed while it was down become due.
//!
//! Every worker does this for itself. All writes can be repeated, so the workers need no leader.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use hookgate_base::intervals::{scaled, scaled_delta};
use hookgate_base::locked;
use hookgate_store::breaker::Availability;
use hookgate_store::database::{query, with_timeout};
use hookgate_store::handler_state::choice::choose;
use hookgate_store::handler_state::outage::{DOWN_AFTER, HandlerState, Observation, Outage};
use hookgate_store::outage;
use hookgate_store::poller::WorkFlag;
use hookgate_store::sql::claim::Owner;
use hookgate_store::sql::queue::handler_tests;
use hookgate_store::sql::queue::jobs::Job;
use hookgate_store::sql::queue::outages::{self, MAX_RETRIED_JOBS};
use sqlx::{PgConnection, PgPool};
use tokio::sync::{Mutex, Notify};

use crate::Worker;

/// The time between two checks, while there are jobs. It is shorter if `breaker.longest` is.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(5);
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// How many further jobs are retried early for each one that succeeds after failing.
const TESTS_PER_RECOVERED_JOB: i64 = 10;

/// How long the facts from one query are used to decide about failed jobs.
const CACHE_TTL: Duration = Duration::from_secs(1);

/// A worker's view of the handlers' states.
#[derive(Debug)]
pub(crate) struct Outages {
    /// The admin API's pool, which handlers can't exhaust.
    pool: PgPool,
    cache: Mutex<Option<(Instant, Vec<Observation>)>>,
    /// Notified when this worker has stored a handler's success or first failure.
    pub(crate) streak_stored: Notify,
    /// For each handler, the jobs that have succeeded after failing since the last check.
    recovered: std::sync::Mutex<HashMap<Arc<str>, RecoveredJobs>>,
    job_recovered: Notify,
}

#[derive(Debug, Default)]
struct RecoveredJobs {
    count: i64,
    last_owner: Option<Owner>,
}

impl Outages {
    pub(crate) fn new(pool: PgPool) -> Self {
        Self {
            pool,
            cache: Mutex::default(),
            streak_stored: Notify::new(),
            recovered: std::sync::Mutex::default(),
            job_recovered: Notify::new(),
        }
    }

    /// Notes a job's success. A job that failed only for a moment says nothing about the others.
    pub(crate) fn record_success(&self, handler: &Arc<str>, job: &Job) {
        if job.failures == 0 || job.failing_ms < Some(scaled_delta(DOWN_AFTER).num_milliseconds()) {
            return;
        }

        let mut recovered = locked(&self.recovered);
        let jobs = recovered.entry(Arc::clone(handler)).or_default();
        jobs.count += 1;
        jobs.last_owner = Some((job.subscription, job.tenant_key));
        self.job_recovered.notify_one();
    }

    async fn observe(&self) -> sqlx::Result<Vec<Observation>> {
        query(&self.pool, async |conn| outages::observe(conn).await).await
    }

    /// Like [`Observation::time_down`], for the named handler.
    pub(crate) async fn time_down(
        &self,
        handler: &str,
        period: Duration,
    ) -> sqlx::Result<Duration> {
        let mut cache = self.cache.lock().await;
        let fresh = match cache.take() {
            Some((at, observed)) if at.elapsed() < CACHE_TTL => (at, observed),
            _ => {
                let observed = self.observe().await?;
                (Instant::now(), observed)
            }
        };

        let (_, observed) = cache.insert(fresh);
        let observed = observed.iter().find(|it| it.handler == handler);
        Ok(observed.map_or(Duration::ZERO, |it| it.time_down(period)))
    }
}

/// Checks the handlers' states until the future is dropped.
pub async fn watch_outages(worker: Arc<Worker>) {
    let mut tested_at = HashMap::new();
    loop {
        let longest = worker.breakers.longest();
        let max_interval = scaled(MAX_CHECK_INTERVAL).max(MIN_CHECK_INTERVAL);
        let interval = (longest / 4).clamp(MIN_CHECK_INTERVAL, max_interval);

        // A test is made at the last check before `breaker.longest` is over.
        let test_interval = longest.saturating_sub(interval);
        let checked = worker.check_outages(test_interval, &mut tested_at).await;
        outage::record_result("handler_states", &checked);

        let next_check = async {
            if matches!(checked, Ok(false)) {
                worker.wake.poller.wait(&[WorkFlag::Jobs], interval).await;
            } else {
                let stored = worker.outages.streak_stored.notified();
                let _timed_out = tokio::time::timeout(interval, stored).await;
            }
        };
        tokio::select! {
            () = next_check => {}
            // The jobs that succeed meanwhile share one check.
            () = worker.outages.job_recovered.notified() => tokio::time::sleep(interval / 5).await,
        }
    }
}

impl Worker {
    /// Returns whether any handler is down or catching up. `tested_at` has this worker's last test of each handler.
    async fn check_outages(
        &self,
        test_interval: Duration,
        tested_at: &mut HashMap<String, DateTime<Utc>>,
    ) -> sqlx::Result<bool> {
        let mut recovered = std::mem::take(&mut *locked(&self.outages.recovered));
        let mut has_outage = false;
        for observed in with_timeout(self.timeout(), self.outages.observe()).await? {
            let state = observed.state();
            has_outage |= state != HandlerState::Healthy;

            match &state {
                HandlerState::Down(outage) => self.store_outage(&observed, outage, false).await?,
                HandlerState::CatchingUp(_) | HandlerState::Healthy => {
                    if let Some(outage) = observed.recovered_outage() {
                        self.retry_failed_jobs(&observed.handler, &outage).await?;
                        let is_caught_up = state == HandlerState::Healthy;
                        self.store_outage(&observed, &outage, is_caught_up).await?;
                    }
                }
            }

            let handler = observed.handler.as_str();
            if observed.degraded().is_some() {
                self.run_query(async |conn| outages::store_degraded(conn, handler).await)
                    .await?;
            }
            if !self.has_unlimited_attempts(handler) {
                continue;
            }

            // After an outage, all failed jobs are due already.
            let recovered = recovered.remove(handler);
            let next_test = observed.next_test(test_interval, tested_at.get(handler).copied());
            if let Some(jobs) = recovered.filter(|_| state == HandlerState::Healthy) {
                let count = jobs.count * TESTS_PER_RECOVERED_JOB;
                let retry = async |conn: &mut PgConnection| {
                    outages::retry_few(conn, &observed, count, jobs.last_owner).await
                };
                if self.run_query(retry).await? > 0 {
                    self.wake.notify();
                }
            } else if next_test.is_some_and(|at| at <= observed.now) {
                tested_at.insert(handler.to_owned(), observed.now);
                self.test_handler(handler).await?;
            }
        }
        Ok(has_outage)
    }

    async fn run_query<T>(
        &self,
        statements: impl AsyncFnOnce(&mut PgConnection) -> sqlx::Result<T>,
    ) -> sqlx::Result<T> {
        with_timeout(self.timeout(), query(&self.outages.pool, statements)).await
    }

    fn has_unlimited_attempts(&self, name: &str) -> bool {
        let handlers = self.handlers.load();
        let active = handlers.named(name);
        active.is_some_and(|active| active.handler.has_unlimited_attempts())
    }

    /// Retries one failed job early. An open breaker makes its own tests.
    async fn test_handler(&self, handler: &str) -> sqlx::Result<()> {
        let handlers = self.handlers.load_full();
        let breaker = handlers
            .named(handler)
            .and_then(|it| it.handler.breaker.as_ref());
        if breaker.is_some_and(|name| self.breakers.availability(name) != Availability::Closed) {
            return Ok(());
        }

        let candidates = self
            .run_query(async |conn| handler_tests::candidates(conn, handler, &[]).await)
            .await?;
        let best = choose(&candidates, |it| {
            it.job.can_run && it.job.may_retry_early && !it.job.is_due
        });
        if let Some(best) = best {
            self.run_query(async |conn| handler_tests::run_next(conn, &best.job).await)
                .await?;
            self.wake.hint(Some(best.queue()));
            self.wake.notify();
        }
        Ok(())
    }

    /// This is repeated until the handler has caught up, because locked jobs are skipped.
    async fn retry_failed_jobs(&self, handler: &str, outage: &Outage) -> sqlx::Result<()> {
        let resets_backoff = self.has_unlimited_attempts(handler);
        loop {
            let jobs = self
                .run_query(async |conn| {
                    outages::retry_failed(conn, handler, outage, resets_backoff).await
                })
                .await?;
            if jobs > 0 {
                self.wake.notify();
            }
            if jobs < MAX_RETRIED_JOBS {
                return Ok(());
            }
        }
    }

    async fn store_outage(
        &self,
        observed: &Observation,
        outage: &Outage,
        is_caught_up: bool,
    ) -> sqlx::Result<()> {
        let before = observed.open_outage();
        if before == Some(outage) && !is_caught_up {
            return Ok(());
        }

        self.run_query(async |conn| outages::store(conn, observed, outage, is_caught_up).await)
            .await?;

        let handler = observed.handler.as_str();
        let was_down = before.is_some_and(|it| it.recovered_at.is_none());
        match (was_down, outage.recovered_at) {
            (false, None) => {
                let cause = outage.cause.as_ref().map(|it| it.text.as_str());
                tracing::warn!(handler, cause, "handler.down: every event is failing");
            }
            (true, Some(_)) => {
                tracing::info!(handler, "handler.recovered: its failed jobs are due");
            }
            _ => {}
        }
        Ok(())
    }
}
