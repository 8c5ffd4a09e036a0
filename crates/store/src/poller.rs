//! Looks at the database for all background tasks at once, so that none of them polls while it has nothing to do.
//!
//! A task that would sleep and then poll asks the poller instead, and says how long it can wait. One statement answers
//! all who can't wait for the next one. Heartbeats go along in its transaction. The poller has no connection of its own: each
//! look borrows one of the operator pool.
//!
//! Promise: no task learns of work later than by a poll of its own, plus [`SLOW_POLL`] once if a look hangs. A look reads the
//! tables themselves, so it needs no notification, and no help from whoever wrote the rows. While looks fail or are slow,
//! the poller is *degraded*: every task then polls by itself, and reports its own errors.
//!
//! Notifications could not replace the looks. They don't pass a pooler, and applications and older gateways send none
//! for most changes.

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use sqlx::PgPool;
use sqlx::postgres::PgRow;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::{sleep, timeout};

use crate::database::{PollConnection, single, with_poll_timeout, without_rows};
use crate::outage;
use crate::sql::Statement;
pub(crate) use crate::sql::system::work_flags::PollResult;
pub use crate::sql::system::work_flags::WorkFlag;
use crate::sql::system::work_flags::{self, WorkFlags};
use hookgate_base::locked;

/// Every process asks for a look each second. So an errand that can wait this long needs no look of its own.
pub const NEXT_POLL: Duration = Duration::from_millis(1200);
/// A look that takes longer than this makes the poller degraded.
const SLOW_POLL: Duration = Duration::from_millis(250);
/// After a slow look, the poller stays degraded for this multiple of its time, but not for longer than [`RECOVERY_PERIOD`].
const SLOW_BACKOFF_FACTOR: u32 = 4;
/// The pause after a failed look.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// How long the poller stays degraded once the database is back. Meanwhile, the tasks' own polls rid the pools of their
/// connections to a former primary, before a webhook meets one.
const RECOVERY_PERIOD: Duration = Duration::from_secs(20);
/// A failed look is reported if another one failed within this time. A single one may have met a closed connection.
const REPEATED_FAILURE_WINDOW: Duration = Duration::from_secs(60);

/// A process's poller. It is degraded until [`Poller::run`] has made its first look.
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
    statement: Option<Statement>,
    requested_at: Instant,
    within: Duration,
    response: oneshot::Sender<(CompletedPoll, Vec<PgRow>)>,
}

impl std::fmt::Debug for Request {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Question")
            .field("signs", &self.flags)
            .finish_non_exhaustive()
    }
}

impl Request {
    fn time_left(&self) -> Duration {
        self.within.saturating_sub(self.requested_at.elapsed())
    }
}

/// What a look has found.
#[derive(Debug, Clone)]
pub struct CompletedPoll {
    pub result: PollResult,
    /// When the look began, which was after the question.
    pub began: Instant,
}

impl Poller {
    /// Waits for the end of the `period` that `began` with a task's last run, and then for as long as no sign shows.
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

    /// Takes the place of a sleep before a poll. Returns within `pause` of the sign's appearance, or of the call if the
    /// sign shows already. While the poller is degraded, it returns after `pause`.
    pub async fn wait(&self, flags: &'static [WorkFlag], pause: Duration) {
        while self.finds_no_work(flags, pause).await {}
    }

    /// Like [`Self::poll`]. Returns whether it is certain that none of the signs shows.
    pub async fn finds_no_work(&self, flags: &'static [WorkFlag], pause: Duration) -> bool {
        self.poll(flags, pause)
            .await
            .is_some_and(|poll| !flags.iter().any(|flag| poll.result.has_flag(*flag)))
    }

    /// Waits for the last look that begins within `pause`. If the poller is degraded, returns `None` after `pause`.
    pub async fn poll(&self, flags: &'static [WorkFlag], pause: Duration) -> Option<CompletedPoll> {
        let requested_at = Instant::now();
        let response = self.request(flags, None, pause).await;
        if response.is_none() {
            sleep(pause.saturating_sub(requested_at.elapsed())).await;
        }
        response.map(|(poll, _)| poll)
    }

    /// Runs a quick statement in the transaction of a look that begins `within` this time, and returns its rows after the
    /// commit. Returns `None` as soon as the poller is degraded. The statement may or may not have taken effect then.
    pub async fn piggyback(&self, statement: Statement, within: Duration) -> Option<Vec<PgRow>> {
        self.request(&[], Some(statement), within)
            .await
            .map(|(_, rows)| rows)
    }

    /// Runs a statement that may be repeated: along with the next look if possible, and otherwise on `pool`.
    pub async fn piggyback_or_run(
        &self,
        pool: &PgPool,
        statement: impl Fn() -> Statement,
    ) -> sqlx::Result<Vec<PgRow>> {
        if let Some(rows) = self.piggyback(statement(), NEXT_POLL).await {
            return Ok(rows);
        }
        with_poll_timeout(async {
            let mut conn = single(pool).await?;
            let rows = statement().rows(&mut conn).await?;
            conn.done().await.map(|()| rows)
        })
        .await
    }

    async fn request(
        &self,
        flags: &'static [WorkFlag],
        statement: Option<Statement>,
        within: Duration,
    ) -> Option<(CompletedPoll, Vec<PgRow>)> {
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

    /// Answers questions until the future is dropped. `lease` is `worker.lease`.
    pub async fn run(self, pool: PgPool, lease: Duration) {
        let _blind_at_the_end = DegradeOnDrop(&self);
        let mut has_failed = false;
        let mut failed_at = None::<Instant>;
        loop {
            // A degraded poller is asked nothing, and looks only to find out whether it can.
            let was_degraded = self.is_degraded();
            let mut requests = if was_degraded {
                Vec::new()
            } else {
                self.due_requests().await
            };
            let began = Instant::now();
            let found = {
                let mut looking = pin!(with_poll_timeout(poll_once(
                    &pool,
                    was_degraded,
                    &mut requests,
                    lease
                )));
                match timeout(SLOW_POLL, &mut looking).await {
                    Ok(found) => found,
                    Err(_) => {
                        self.0.is_healthy.send_replace(false);
                        looking.await
                    }
                }
            };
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
                    self.0.is_healthy.send_replace(false);
                    has_failed = true;
                    sleep(RETRY_DELAY).await;
                }
                Ok(_) if std::mem::take(&mut has_failed) => sleep(RECOVERY_PERIOD).await,
                Ok(_) if began.elapsed() >= SLOW_POLL => {
                    self.0.is_healthy.send_replace(false);
                    drop(requests);
                    sleep((began.elapsed() * SLOW_BACKOFF_FACTOR).min(RECOVERY_PERIOD)).await;
                }
                Ok((result, rows)) => {
                    self.0
                        .is_healthy
                        .send_if_modified(|is_healthy| !std::mem::replace(is_healthy, true));
                    for (request, rows) in requests.into_iter().zip(rows) {
                        // The task may have been woken otherwise.
                        let _ = request.response.send((
                            CompletedPoll {
                                result: result.clone(),
                                began,
                            },
                            rows,
                        ));
                    }
                }
            }
        }
    }

    /// Waits until a question can wait no longer. Returns it, and all others that can't wait for the look after this one.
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
        self.0.0.is_healthy.send_replace(false);
    }
}

/// Looks once. Returns the rows of each question's errand too. Transaction: the look and all errands.
async fn poll_once(
    pool: &PgPool,
    was_degraded: bool,
    requests: &mut [Request],
    lease: Duration,
) -> sqlx::Result<(PollResult, Vec<Vec<PgRow>>)> {
    let requested = requests
        .iter()
        .fold(WorkFlags::default(), |requested, request| {
            requested.with(request.flags)
        });
    let mut connection = PollConnection::take(pool, was_degraded).await?;
    let mut session = connection.begin().await?;
    let result = work_flags::poll(&mut session, requested, lease).await?;
    if !result.may_write {
        // The pool closes the connection, so that the next one finds the new primary.
        return Err(std::io::Error::other("the server takes no writes").into());
    }
    let mut rows = Vec::with_capacity(requests.len());
    for request in requests {
        rows.push(match request.statement.take() {
            Some(statement) => statement.rows(&mut session).await?,
            None => Vec::new(),
        });
    }
    session.commit().await?;
    connection.release_unchecked();
    Ok((result, rows))
}
