//! Serves pull workers: external processes that claim a pull handler's jobs, run them, and report the results.
//!
//! Guarantee: repeating a claim request returns the same jobs. A report for a job that the worker has lost changes
//! nothing.
//!
//! The database stores each pull worker's claim as a separate worker, with a lease instead of heartbeats. So a claim
//! survives a gateway restart, and any gateway can accept the results. Crash recovery revokes the claim when the lease
//! expires.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use hookgate_base::unpack::run_blocking_if;
use hookgate_base::{locked, sealing};
use hookgate_store::database::{query, with_timeout};
use hookgate_store::job::Outcome;
use hookgate_store::sql::config::handler_identity;
use hookgate_store::sql::queue::holds;
use hookgate_store::sql::queue::jobs::Job;
use hookgate_store::sql::queue::pulled::{self, Leased};
use hookgate_store::sql::queue::workers::{self, Lease};
use hookgate_store::sql::requests::deliveries;
use hookgate_store::sql::requests::outbox::Message;
use hookgate_store::sql::{JobKey, Token};
use sqlx::PgConnection;

use crate::active_handler::ActiveHandler;
use crate::attempt::expired::fail_if_expired;
use crate::attempt::fetch::pulled::PulledObjects;
use crate::attempt::unchanged::skip_if_unchanged;
use crate::attempt::{Attempt, AttemptResult};
use crate::attempt::{event, payload};
use crate::claim::Claim;
use crate::claim::claim_jobs;
use crate::claim::unclaim::{UnclaimReason, unclaim};
use crate::handler::{Draft, HandlerError, Pulled, pull};
use crate::limits::permit::LOCKED_RETRY_DELAY;
use crate::schedule::claim_request::{Blocked, ClaimRequest};
use crate::{Worker, remote, sooner};

/// The limit on a claim's total payload size. Jobs beyond it are requeued, but the first job is always included.
const MAX_LEASE_BYTES: usize = 8 << 20;

/// How long a claim that does not wait goes on past jobs that need approval.
const SKIP_HELD_JOBS_FOR: Duration = Duration::from_secs(2);
/// For so long, a request that does not wait searches past queues that have turned out empty.
const SKIP_EMPTY_QUEUES_FOR: Duration = Duration::from_secs(1);

/// Gives API requests from pull workers access to this process's `Worker`, if it has one.
#[derive(Debug, Clone, Default)]
pub struct Pulls(pub Option<Arc<Worker>>);

/// The reason for refusing a pull worker's API request.
#[derive(Debug, thiserror::Error)]
pub enum PullError {
    #[error("this gateway has no such pull handler")]
    NoHandler,
    /// The claim has no jobs left: they have all finished or been taken away from the worker.
    #[error("the claim is over")]
    Over,
    /// The claim on the job was lost, so another worker may be running the job.
    #[error("the lease is lost")]
    Lost,
    /// The messages of an acknowledgement can't be published, so the attempt was stored as a failure.
    #[error("{0}")]
    NotPublished(String),
    #[error(transparent)]
    Database(#[from] sqlx::Error),
}

/// The jobs that a pull worker receives in response to a claim request.
#[derive(Default)]
pub struct LeasedJobs {
    /// When the lease on the jobs expires. `None` if no jobs were claimed.
    pub until: Option<DateTime<Utc>>,
    /// The handler's timeout, which is also the length of the lease. `None` if no jobs were claimed.
    pub timeout: Option<Duration>,
    pub jobs: Vec<(Ticket, Pulled)>,
    /// Whether a claimed job was held for approval, skipped, or ended while its object was being fetched.
    has_withheld: bool,
}

/// Identifies the job, attempt and claim that a pull worker reports on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ticket {
    pub key: JobKey,
    pub attempt: i32,
    /// The number of the claim.
    pub n: i64,
}

impl Worker {
    fn pull_handler(&self, handler: &str) -> Result<Arc<ActiveHandler>, PullError> {
        let list = self.handlers.load();
        let found = list
            .all
            .iter()
            .find(|active| active.is_pulled() && &*active.handler.name == handler);
        found.cloned().ok_or(PullError::NoHandler)
    }

    /// Claims up to `max_jobs` jobs, and waits up to `wait` if there are none. If the pull worker repeats a request with
    /// the same `claim` id, returns the jobs that it already has. The wait ends without jobs once `is_disconnected` says
    /// that the pull worker has closed its connection.
    pub async fn lease_jobs(
        &self,
        handler: &str,
        claim: &str,
        max_jobs: usize,
        wait: Duration,
        is_disconnected: impl Fn() -> bool,
    ) -> Result<LeasedJobs, PullError> {
        let active = self.pull_handler(handler)?;
        let began = Instant::now();
        let lease = Lease {
            // A pull worker may reuse the id of a claim that has ended. The claim number `n` is random, so that the new
            // claim still gets a different token.
            token: Token {
                worker: pull::claimant(handler, claim),
                n: rand::random::<i64>(),
            },
            claim: claim.to_owned(),
            handler: handler.to_owned(),
            length: active.handler.timeout,
        };

        let mut turn = None;
        loop {
            *locked(&active.pulled_at) = Some(Instant::now());
            // Subscribe before searching for jobs, so that no later notification is missed.
            let mut changed = pin!(self.wake_pull_workers.notified());
            changed.as_mut().enable();
            let until = self
                .query(async |conn| workers::leased_until(conn, lease.token.worker).await)
                .await?;
            if let Some(until) = until {
                let loaded = self.load_lease(&active, &lease, until).await?;
                if !(loaded.has_withheld && loaded.jobs.is_empty()) {
                    return Ok(loaded);
                }
                // The pull worker must not learn of withheld jobs, so its claim is as if it had not been made.
                self.query(async |conn| workers::deregister(conn, lease.token.worker).await)
                    .await?;
                if began.elapsed() >= wait.max(SKIP_HELD_JOBS_FOR) {
                    return Ok(loaded);
                }
            }

            // A request that has not waited is served in any case, because a client may close only its sending side.
            if turn.is_some() && is_disconnected() {
                return Ok(LeasedJobs::default());
            }
            let search = with_timeout(self.timeout(), self.search_for(&active, &lease, max_jobs));
            let again_in = search.await?;
            if again_in == Some(Duration::ZERO) {
                continue;
            }

            // A search may have read only some queues, or met another gateway's. An empty answer must mean that nothing is due.
            if let Some(moment) = again_in.filter(|soon| {
                *soon <= LOCKED_RETRY_DELAY && began.elapsed() < SKIP_EMPTY_QUEUES_FOR
            }) {
                tokio::time::sleep(moment).await;
                continue;
            }

            let left = wait.saturating_sub(began.elapsed());
            if left.is_zero()
                || self.stop.is_cancelled()
                || active.is_replaced.load(Ordering::Acquire)
            {
                return Ok(LeasedJobs::default());
            }
            if turn.is_none() {
                // Only one of the waiting requests looks for jobs. Otherwise each new event would make all of them
                // search the database.
                tokio::select! {
                    mine = active.pull_turn.lock() => turn = Some(mine),
                    () = tokio::time::sleep(left) => return Ok(LeasedJobs::default()),
                    () = self.stop.cancelled() => return Ok(LeasedJobs::default()),
                }
                continue;
            }
            tokio::select! {
                () = changed.as_mut() => {}
                () = tokio::time::sleep(again_in.unwrap_or(left).min(self.settings.poll).min(left)) => {}
                () = self.stop.cancelled() => {}
            }
        }
    }

    /// Searches for jobs once. Returns the time to wait before trying again, if known. It is zero if jobs were claimed.
    async fn search_for(
        &self,
        active: &Arc<ActiveHandler>,
        lease: &Lease,
        max_jobs: usize,
    ) -> sqlx::Result<Option<Duration>> {
        // Run one search at a time, to leave database connections free for the gateway's own jobs.
        let mut table = self.pull_registry.lock().await;
        let table = self.routing_table(&mut table).await?;
        self.breakers.refresh().await;

        // A delay of zero would mean that jobs were claimed.
        let step_in = self
            .discover_queues(table.generation, Instant::now())
            .await?
            .map(|wait| wait.max(Duration::from_millis(1)));
        let slots = max_jobs.min(active.handler.concurrency);
        let request = match ClaimRequest::new(self, active, slots, table, Instant::now()) {
            Ok(request) => request,
            Err(Blocked { retry_in }) => {
                return Ok(sooner(
                    step_in,
                    retry_in.map(|wait| wait.max(Duration::from_millis(1))),
                ));
            }
        };

        let (claims, again_in) = claim_jobs(self, &mut [request], Some(lease)).await?;
        Ok(if claims.is_empty() {
            sooner(step_in, again_in)
        } else {
            Some(Duration::ZERO)
        })
    }

    /// Loads a claim's jobs and their events. If a job's payload is damaged, the attempt is recorded as failed. A job
    /// is requeued if its payload is temporarily unreadable or would make the response too large. One that needs
    /// approval is held.
    async fn load_lease(
        &self,
        active: &Arc<ActiveHandler>,
        lease: &Lease,
        mut until: DateTime<Utc>,
    ) -> Result<LeasedJobs, PullError> {
        let handler = &active.handler;
        let worker = lease.token.worker;
        let leased = self
            .query(async |conn| pulled::all(conn, worker).await)
            .await?;
        if leased.is_empty() {
            return Err(PullError::Over);
        }

        let mut jobs = Vec::with_capacity(leased.len());
        let mut bytes = 0;
        let mut has_withheld = false;
        let wanted: Vec<_> = leased.iter().map(|leased| &leased.job).collect();
        let largest = payload::size_limit(self, leased.len());
        let small = self
            .query(async |conn| deliveries::small_payloads(conn, &wanted, largest).await)
            .await?;
        let mut objects = Box::pin(PulledObjects::fetch(self, handler, &wanted, &small)).await;

        for leased in leased {
            let job = &leased.job;
            let token = Token {
                worker,
                n: leased.claim,
            };
            if bytes >= MAX_LEASE_BYTES {
                self.requeue_unsent(job, token, Duration::ZERO).await;
                continue;
            }

            let stored = small
                .get(&job.delivery)
                .and_then(|row| row.open(&self.data_keys));
            let (payload, _memory) = match payload::open_or_load(self, job, handler, stored).await {
                Ok(loaded) => loaded,
                // The connection probably failed, so the other reads would fail too. Fail the whole request. The worker
                // receives the same jobs when it retries.
                Err(error)
                    if error.as_database_error().is_none()
                        && sealing::missing_key(&error).is_none() =>
                {
                    return Err(error.into());
                }
                Err(error) => {
                    self.requeue_unsent(job, token, payload::retry_delay(&error))
                        .await;
                    continue;
                }
            };

            let is_packed = payload::packed(&payload).is_some();
            let event = match (event::for_handler(payload, job, handler), &mut objects) {
                (Ok(event), Some(objects)) => Box::pin(objects.add_to(job, event)).await,
                (event, _) => event,
            };
            let event = match event {
                Ok(event) => {
                    let checked = fail_if_expired(self, job, handler, &event).await;
                    has_withheld |= checked.is_err();
                    checked.map(|()| event)
                }
                event => event,
            };
            let event = match event {
                Ok(event) if !handler.when_changed.is_empty() => {
                    let compared = Box::pin(skip_if_unchanged(self, job, handler, &event)).await;
                    has_withheld |= compared.is_err();
                    compared.map(|()| event)
                }
                event => event,
            };
            let event = event.and_then(|event| {
                run_blocking_if(is_packed, || {
                    Pulled::new(
                        active.apply_hold_condition(event),
                        &self.key_names.of(&handler.name),
                    )
                })
            });
            if let Ok(event) = &event
                && run_blocking_if(is_packed, || handler.needs_approval(&event.delivery))
            {
                if !self
                    .query(async |conn| holds::is_approved(conn, job.key()).await)
                    .await?
                {
                    self.conclude(active, &leased, token, HandlerError::unapproved().into())
                        .await?;
                    has_withheld = true;
                    continue;
                }
                // The worker uses the approval, which a failover must not revive unnoticed.
                with_timeout(self.timeout(), self.continuity.increment(&self.pool)).await?;
            }

            match event {
                Ok(mut event) if jobs.is_empty() || bytes + event.body.len() <= MAX_LEASE_BYTES => {
                    if remote::has_history(job, handler) {
                        remote::add_history(self, job, &mut event.delivery).await?;
                    }
                    bytes += event.body.len();
                    jobs.push((
                        Ticket {
                            key: job.key(),
                            attempt: job.attempt,
                            n: leased.claim,
                        },
                        event,
                    ));
                }
                Ok(_) => self.requeue_unsent(job, token, Duration::ZERO).await,
                Err(error) => {
                    self.conclude(active, &leased, token, AttemptResult::not_called(error))
                        .await?;
                    has_withheld |= objects.is_some();
                }
            }
        }

        // The time spent on fetching must not count against the pull worker.
        if objects.is_some() && !jobs.is_empty() {
            let renewed = self
                .query(async |conn| workers::extend(conn, worker, lease.length).await)
                .await?;
            until = renewed.ok_or(PullError::Over)?;
        }
        Ok(LeasedJobs {
            until: (!jobs.is_empty()).then_some(until),
            timeout: (!jobs.is_empty()).then_some(lease.length),
            jobs,
            has_withheld,
        })
    }

    /// Requeues a claimed job that the pull worker will not get.
    async fn requeue_unsent(&self, job: &Job, token: Token, delay: Duration) {
        unclaim(self, job.target(), token, UnclaimReason::NotStarted(delay)).await;
    }

    /// Stores the result that a pull worker reports. The worker may safely repeat the report if the response was lost.
    /// `drafts` are published together with the result, and so only by the report that stores it.
    pub async fn report(
        &self,
        handler: &str,
        claim: &str,
        ticket: Ticket,
        result: AttemptResult,
        drafts: Vec<Draft>,
    ) -> Result<(), PullError> {
        let active = self.pull_handler(handler)?;
        let worker = pull::claimant(handler, claim);
        let mut stored_as = vec![result.outcome.as_str()];
        if result.outcome == Outcome::Unhandled {
            stored_as.push(Outcome::NoLongerHandled.as_str());
        }
        let leased = self
            .query(async |conn| pulled::one(conn, worker, ticket.key).await)
            .await?;
        if let Some(leased) =
            leased.filter(|leased| (leased.claim, leased.job.attempt) == (ticket.n, ticket.attempt))
        {
            let (result, reply) = match self.messages(&active, &leased, drafts).await? {
                Ok(messages) => (AttemptResult { messages, ..result }, Ok(())),
                Err(error) => {
                    let why = error.describe();
                    (
                        AttemptResult::from(error),
                        Err(PullError::NotPublished(why)),
                    )
                }
            };

            let token = Token {
                worker,
                n: ticket.n,
            };
            if self.conclude(&active, &leased, token, result).await? {
                return reply;
            }
        }

        // The claim does not hold the job. That is fine if this report repeats one that is already stored.
        let Ticket { key, attempt, .. } = ticket;
        let before = self
            .query(async |conn| pulled::outcome(conn, worker, key, attempt).await)
            .await?;
        if before.is_some_and(|outcome| stored_as.contains(&outcome.as_str())) {
            Ok(())
        } else {
            Err(PullError::Lost)
        }
    }

    /// Completes a job's messages from its event. The inner error ends the attempt, as it would that of a Rust handler.
    async fn messages(
        &self,
        active: &ActiveHandler,
        Leased { job, .. }: &Leased,
        drafts: Vec<Draft>,
    ) -> sqlx::Result<Result<Vec<Message>, HandlerError>> {
        if drafts.is_empty() {
            return Ok(Ok(Vec::new()));
        }
        let (payload, _memory) = payload::open_or_load(self, job, &active.handler, None).await?;
        let cause = event::for_handler(payload, job, &active.handler);

        // Another gateway may have made the claim, so this one need not have read the registry yet.
        let name = &active.handler.name;
        let key_name = self
            .query(async |conn| handler_identity::key_name(conn, name).await)
            .await?;
        Ok(cause.and_then(|cause| Draft::all(drafts, &cause, &key_name)))
    }

    /// Renews a claim's lease for the given time, by default the handler's timeout. Returns the new expiry time.
    pub async fn extend(
        &self,
        handler: &str,
        claim: &str,
        length: Option<Duration>,
    ) -> Result<DateTime<Utc>, PullError> {
        let length = length.unwrap_or(self.pull_handler(handler)?.handler.timeout);
        let claimant = pull::claimant(handler, claim);
        let until = self
            .query(async |conn| workers::extend(conn, claimant, length).await)
            .await?;
        until.ok_or(PullError::Lost)
    }

    /// Runs one statement on a connection from the worker's own pool. Fails if the database does not answer in time.
    async fn query<T>(
        &self,
        statement: impl AsyncFnOnce(&mut PgConnection) -> sqlx::Result<T>,
    ) -> sqlx::Result<T> {
        with_timeout(self.timeout(), query(&self.pool, statement)).await
    }

    /// Decides and stores the job's next state. Returns `false`, and changes nothing, if the claim was lost.
    async fn conclude(
        &self,
        active: &Arc<ActiveHandler>,
        leased: &Leased,
        token: Token,
        result: AttemptResult,
    ) -> sqlx::Result<bool> {
        let Leased {
            job,
            sequence,
            started_at,
            ..
        } = leased;
        let claim = Claim::new(self, active, job.target(), job, token, *sequence);
        Attempt {
            worker: self,
            claim: &claim,
            job,
            started_at: *started_at,
        }
        .conclude_pulled(result)
        .await
    }
}
