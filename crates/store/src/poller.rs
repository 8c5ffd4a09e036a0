//! Polls the database on behalf of all background tasks, so that an idle gateway runs one query instead of one per
//! task.
//!
//! Instead of sleeping and polling, a task tells the poller which [`WorkFlag`]s it waits for, and how long it can wait.
//! One statement serves all requests that are due. Small writes such as heartbeats can piggyback on that statement.
//! Each poll borrows a connection from the operator pool.
//!
//! While polls fail or are slow, the poller is *degraded*: every task then polls for itself and reports its own errors.
//! So no task finds work later than it would alone, apart from one delay of [`SLOW_POLL`] if a poll hangs.
//!
//! LISTEN/NOTIFY can't replace this. It does not work through a connection pooler, and most changes send no
//! notification. In logs and `pg_stat_activity`, the poller is called `lookout`.

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use sqlx::postgres::PgRow;
use sqlx::{FromRow as _, PgPool, Row as _};
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::{sleep, timeout};

use crate::database::{PollConnection, single, with_poll_timeout, without_rows};
use crate::outage;
pub(crate) use crate::sql::system::work_flags::PollResult;
pub use crate::sql::system::work_flags::WorkFlag;
use crate::sql::system::work_flags::{self, WorkFlags};
use crate::sql::{DecodeValue, Piggyback};
use hookgate_base::locked;

/// Every process asks for a poll each second. So a statement that can wait this long needs no poll of its own.
pub const NEXT_POLL: Duration = Duration::from_millis(1200);
/// A poll that takes longer than this makes the poller degraded.
const SLOW_POLL: Duration = Duration::from_millis(250);
/// After a slow poll, the poller stays degraded for this multiple of its time, but not for longer than [`RECOVERY_PERIOD`].
const SLOW_BACKOFF_FACTOR: u32 = 4;
/// The pause after a failed poll.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// How long the poller stays degraded once the database is back. Meanwhile, the tasks' own polls rid the pools of their
/// connections to a former primary, before a webhook meets one.
const RECOVERY_PERIOD: Duration = Duration::from_secs(20);
/// A failed poll is reported if another one failed within this time. A single one may have met a closed connection.
const REPEATED_FAILURE_WINDOW: Duration = Duration::from_secs(60);

/// A process's poller. It is degraded until [`Poller::run`] has made its first poll.
#[derive(Debug, Clone, Default)]
pub struct Poller(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    is_healthy: watch::Sender<bool>,
    requests: Mutex<Vec<Request>>,
    requested: Notify,
}

struct Request {
    flags: &'static [WorkFlag],
    statement: Option<Piggyback>,
    requested_at: Instant,
    within: Duration,
    response: oneshot::Sender<(CompletedPoll, Arc<PgRow>)>,
}

impl std::fmt::Debug for Request {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Request")
            .field("flags", &self.flags)
            .finish_non_exhaustive()
    }
}

impl Request {
    fn time_left(&self) -> Duration {
        self.within.saturating_sub(self.requested_at.elapsed())
    }
}

/// What a poll has found.
#[derive(Debug, Clone)]
pub struct CompletedPoll {
    pub result: PollResult,
    /// When the poll began, which was after the request.
    pub began: Instant,
}

impl Poller {
    /// Waits for the end of the `period` that `began` with a task's last run, and then for as long as no flag is set.
    pub async fn wait_for_next_run(
        &self,
        flags: &'static [WorkFlag],
        began: Instant,
        period: Duration,
    ) {
        if self
            .finds_no_work(flags, period.saturating_sub(began.elapsed()))
            .await
        {
            self.wait(flags, period).await;
        }
    }

    pub fn is_degraded(&self) -> bool {
        !*self.0.is_healthy.borrow()
    }

    /// Takes the place of a sleep before a poll. Returns within `pause` of the flag's appearance, or of the call if the
    /// flag is set already. While the poller is degraded, it returns after `pause`.
    pub async fn wait(&self, flags: &'static [WorkFlag], pause: Duration) {
        while self.finds_no_work(flags, pause).await {}
    }

    /// Like [`Self::poll`]. Returns whether it is certain that none of the flags is set.
    pub async fn finds_no_work(&self, flags: &'static [WorkFlag], pause: Duration) -> bool {
        self.poll(flags, pause)
            .await
            .is_some_and(|poll| !flags.iter().any(|flag| poll.result.has_flag(*flag)))
    }

    /// Waits for the last poll that begins within `pause`. If the poller is degraded, returns `None` after `pause`.
    pub async fn poll(&self, flags: &'static [WorkFlag], pause: Duration) -> Option<CompletedPoll> {
        let requested_at = Instant::now();
        let response = self.request(flags, None, pause).await;
        if response.is_none() {
            sleep(pause.saturating_sub(requested_at.elapsed())).await;
        }
        response.map(|(poll, _)| poll)
    }

    /// Runs a quick statement as a part of a poll that begins `within` this time. After the commit, returns its value,
    /// or `Some(None)` if it had no row. Returns `None` as soon as the poller is degraded. The statement may or may not
    /// have taken effect then.
    pub async fn piggyback<T: DecodeValue>(
        &self,
        statement: Piggyback,
        within: Duration,
    ) -> Option<Option<T>> {
        let column = statement.name;
        let (_, row) = self.request(&[], Some(statement), within).await?;
        row.try_get::<Option<T>, _>(column).ok()
    }

    /// Runs a statement that may be repeated: along with the next poll if possible, and otherwise on `pool`.
    pub async fn piggyback_or_run<T: DecodeValue>(
        &self,
        pool: &PgPool,
        statement: impl Fn() -> Piggyback,
    ) -> sqlx::Result<Option<T>> {
        if let Some(value) = self.piggyback::<T>(statement(), NEXT_POLL).await {
            return Ok(value);
        }

        let rows = with_poll_timeout(async {
            let mut conn = single(pool).await?;
            let rows = statement().into_statement().rows(&mut conn).await?;
            conn.done().await.map(|()| rows)
        })
        .await?;
        rows.first().map(|row| row.try_get(0)).transpose()
    }

    async fn request(
        &self,
        flags: &'static [WorkFlag],
        statement: Option<Piggyback>,
        within: Duration,
    ) -> Option<(CompletedPoll, Arc<PgRow>)> {
        if self.is_degraded() {
            return None;
        }
        let (response, receiver) = oneshot::channel();
        locked(&self.0.requests).push(Request {
            flags,
            statement,
            requested_at: Instant::now(),
            within,
            response,
        });
        self.0.requested.notify_one();
        let mut is_healthy = self.0.is_healthy.subscribe();
        let degraded = async { is_healthy.wait_for(|is_healthy| !is_healthy).await.is_ok() };
        tokio::select! {
            biased;
            response = receiver => response.ok(),
            _ = degraded => None,
        }
    }

    /// Serves requests until the future is dropped. `lease` is `worker.lease`.
    pub async fn run(self, pool: PgPool, lease: Duration) {
        let _degrade_on_exit = DegradeOnDrop(&self);
        let mut has_failed = false;
        let mut failed_at = None::<Instant>;
        loop {
            // A degraded poller gets no requests. It polls only to find out whether the database has recovered.
            let was_degraded = self.is_degraded();
            let mut requests = if was_degraded {
                Vec::new()
            } else {
                self.due_requests().await
            };

            let began = Instant::now();
            let polling = with_poll_timeout(poll_once(&pool, was_degraded, &mut requests, lease));
            let found = self.degrade_if_slow(polling).await;
            if found.is_ok() {
                outage::record_success("lookout");
            }

            match found {
                Err(error) => {
                    tracing::debug!(error = without_rows(&error), "lookout.blind");
                    if failed_at
                        .replace(Instant::now())
                        .is_some_and(|at| at.elapsed() < REPEATED_FAILURE_WINDOW)
                    {
                        outage::record_failure("lookout", &error);
                    }
                    self.degrade();
                    has_failed = true;
                    sleep(RETRY_DELAY).await;
                }
                Ok(_) if std::mem::take(&mut has_failed) => sleep(RECOVERY_PERIOD).await,
                Ok(_) if began.elapsed() >= SLOW_POLL => {
                    self.degrade();
                    drop(requests);
                    sleep((began.elapsed() * SLOW_BACKOFF_FACTOR).min(RECOVERY_PERIOD)).await;
                }
                Ok((result, row)) => {
                    self.0
                        .is_healthy
                        .send_if_modified(|is_healthy| !std::mem::replace(is_healthy, true));
                    for request in requests {
                        // The task may have been woken otherwise.
                        let _ = request.response.send((
                            CompletedPoll {
                                result: result.clone(),
                                began,
                            },
                            Arc::clone(&row),
                        ));
                    }
                }
            }
        }
    }

    /// Makes every task poll for itself.
    fn degrade(&self) {
        self.0.is_healthy.send_replace(false);
    }

    /// Awaits a poll. If it is slow, releases the tasks that wait for it.
    async fn degrade_if_slow<T>(&self, polling: impl Future<Output = T>) -> T {
        let mut polling = pin!(polling);
        match timeout(SLOW_POLL, &mut polling).await {
            Ok(result) => result,
            Err(_) => {
                self.degrade();
                polling.await
            }
        }
    }

    /// Waits until a request can wait no longer. Returns it, and all others that can't wait for the poll after this one.
    async fn due_requests(&self) -> Vec<Request> {
        loop {
            let soonest = {
                let mut requests = locked(&self.0.requests);
                requests.retain(|request| !request.response.is_closed());
                let soonest = requests.iter().map(Request::time_left).min();
                if soonest == Some(Duration::ZERO) {
                    let pace = requests
                        .iter()
                        .map(|request| request.within)
                        .min()
                        .unwrap_or_default();
                    let (due, later) = std::mem::take(&mut *requests)
                        .into_iter()
                        .partition(|it| it.time_left() <= pace);
                    *requests = later;
                    return due;
                }
                soonest
            };
            let _ = timeout(
                soonest.unwrap_or(Duration::MAX),
                self.0.requested.notified(),
            )
            .await;
        }
    }
}

/// Sends the tasks back to their own polls if the poller's task ends, for example by a panic.
struct DegradeOnDrop<'a>(&'a Poller);

impl Drop for DegradeOnDrop<'_> {
    fn drop(&mut self) {
        self.0.degrade();
    }
}

/// Polls once. Also returns the whole row, which has the value of each request's statement.
async fn poll_once(
    pool: &PgPool,
    was_degraded: bool,
    requests: &mut [Request],
    lease: Duration,
) -> sqlx::Result<(PollResult, Arc<PgRow>)> {
    let requested = requests
        .iter()
        .fold(WorkFlags::default(), |requested, request| {
            requested.with(request.flags)
        });
    let piggybacks: Vec<Piggyback> = requests
        .iter_mut()
        .filter_map(|request| request.statement.take())
        .collect();

    let mut connection = PollConnection::take(pool, was_degraded).await?;
    let mut session = connection.single().await?;
    let row = work_flags::poll(&mut session, requested, lease, piggybacks).await?;
    let result = PollResult::from_row(&row)?;
    if !result.may_write {
        // The pool closes the connection, so that the next one finds the new primary.
        return Err(std::io::Error::other("the server takes no writes").into());
    }

    session.done().await?;
    connection.release_unchecked();
    Ok((result, Arc::new(row)))
}
