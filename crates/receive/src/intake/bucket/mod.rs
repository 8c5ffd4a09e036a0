//! Implements the intake log in an S3 bucket that all gateways share. This file decides whether a request is written
//! directly to the database, to the bucket, or to both.
//!
//! Any gateway may add or remove objects, so a gateway learns the log's contents by listing the bucket (`lister.rs`).
//! From the listings, `order.rs` decides whether a direct write could overtake a request in the log. `append.rs` writes
//! objects, `drain.rs` records them in the database, and `sweeper.rs` deletes them.
//!
//! A write that timed out may still take effect, in the database or in the bucket. So a request can end up in both,
//! which is harmless because recording is idempotent.

mod append;
mod drain;
mod health_check;
mod inspector;
mod lister;
mod maintenance;
pub mod name;
pub(crate) mod object;
mod order;
mod prefetch;
mod set_aside;
mod settle;
#[cfg(test)]
mod simulation;
mod state;
mod store;
mod sweeper;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use hookgate_base::supervisor::Supervisor;
use sqlx::PgPool;
use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::counts::SpoolReason;
use super::transfer::Transfer;
use super::{Fallback, LogError, Settings, spooled};
use crate::arrival::Arrival;
use crate::limits::body::Memory;
use crate::record::recorder::{NotDurable, Recorded, Recorder};
use crate::record::write::Writer;
use append::Appender;
use drain::Drain;
use hookgate_net::bucket::Bucket;
pub use inspector::{Inspector, Survey};
use maintenance::Maintenance;
use order::Route;
pub use set_aside::{Content, Resealed, SetAside, reseal};
use settle::Settler;
pub(super) use state::BucketLog;
pub use store::Fault;
use store::Store;

/// How long the database has to confirm a request before the request goes to the bucket too.
const DIRECT_WRITE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long after the start of a request its direct write times out. This shortens the timeout of a request that first
/// waited for earlier ones. Some providers wait only three seconds, which must also cover the append and
/// `order::MARGIN`.
const DIRECT_WRITE_DEADLINE: Duration = Duration::from_millis(1500);
/// The minimum time for a direct write. With less, a request that waited long would add an object to the log after all.
const MIN_DIRECT_WRITE_TIMEOUT: Duration = Duration::from_millis(500);
/// If the bucket is still silent this long after a request began, the database is tried too.
const APPEND_DEADLINE: Duration = Duration::from_secs(2);
/// How long a start waits for the bucket.
const STARTUP_CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of storing a request, whether in the database or in the bucket.
type AppendResult = Result<Recorded, NotDurable>;

/// The part of the bucket log that requests use.
#[derive(Debug)]
pub(super) struct BucketSpool {
    pub(super) log: Arc<BucketLog>,
    appender: Appender,
    writer: Arc<Writer>,
    settings: Settings,
    /// Stops the background tasks when the intake is dropped, after the last request.
    _end: DropGuard,
}

/// A request that may have to be appended to the log.
struct Request {
    /// A copy for the log.
    arrival: Box<Arrival>,
    memory: Memory,
    began: Instant,
    /// Whether the source may have ordered handlers, so that the rules of `order.rs` apply.
    is_ordered: bool,
    /// Whether the request uses the recorder's queue for large requests, where a slow write does not indicate an
    /// outage.
    is_large: bool,
}

/// The state of a request's write to the database at the time when the request is appended to the log.
#[derive(Debug, Clone, Copy)]
enum Direct {
    /// The request was routed to the bucket, so the database has not been tried.
    NotBegun,
    /// The write has timed out, but is still running and may commit.
    Unconfirmed,
    Failed,
}

impl BucketSpool {
    /// Checks the bucket and starts the log's tasks. Fails on a permanent error, but not if the bucket is only
    /// unavailable.
    pub(super) async fn start(
        bucket: Bucket,
        transfer: Transfer,
        locks: PgPool,
        settings: Settings,
        tasks: &mut Supervisor,
    ) -> Result<Self, LogError> {
        let writer = Arc::clone(&transfer.writer);
        let store = Store {
            bucket,
            keys: Arc::clone(&writer.data_keys),
        };

        let fault = match store.examine(STARTUP_CHECK_TIMEOUT).await {
            Err(fault) if !fault.is_outage() => return Err(LogError(fault.into())),
            examined => examined.err(),
        };

        let log = Arc::new(BucketLog::new(store, settings.size));
        log.record_append_result(fault.as_ref());
        let appender = Appender::start(
            Arc::clone(&log),
            Arc::clone(&writer.clock),
            settings.timeout,
            tasks,
        );

        let end = CancellationToken::new();
        let state = (Arc::clone(&log), Arc::clone(&writer.clock));
        tasks.spawn_until(&end, "intake_listing", &state, |(log, clock)| {
            lister::run(log, clock)
        });
        tasks.spawn_until(&end, "intake_deletion", &log, sweeper::run);
        let is_examined = fault.is_none();
        tasks.spawn_until(&end, "intake_health_check", &log, move |log| {
            health_check::run(log, is_examined)
        });

        let state = (Arc::clone(&log), transfer);
        let batch = settings.batch;
        tasks.spawn_until(&end, "intake_drain", &state, move |(log, transfer)| {
            let startup = transfer.writer.startup.clone();
            let settler = Settler::new(Arc::clone(&log), transfer, batch);
            startup.then(Drain::new(log, settler, locks.clone()).run())
        });
        tasks.spawn_until(
            &end,
            "intake_maintenance",
            &state,
            move |(log, transfer)| {
                let settler = Settler::new(Arc::clone(&log), transfer, batch);
                Maintenance::new(log, settler).run()
            },
        );

        Ok(Self {
            log,
            appender,
            writer,
            settings,
            _end: end.drop_guard(),
        })
    }

    /// Records a request, or appends it to the log if the database does not confirm it soon or earlier requests wait.
    pub(super) async fn record_or_spool(
        &self,
        recorder: &Recorder,
        mut arrival: Box<Arrival>,
        memory: Memory,
        fallback: Fallback,
        order: bool,
    ) -> AppendResult {
        let began = Instant::now();
        arrival.set_response_deadline(self.settings.timeout);
        let may_buffer = fallback.may_buffer(|| self.log.status());

        // Nothing can be recorded until startup is complete, so the request must not wait for the drain.
        if !self.writer.startup.is_complete() {
            self.log.set_database_unavailable(true);
        }

        let route = match order {
            _ if self.log.is_database_unavailable() && may_buffer => Route::Bucket,
            true => self.log.route(began).await,
            false => Route::Direct,
        };

        if !may_buffer && route == Route::Bucket {
            return Err(NotDurable::Busy);
        }

        // The direct write times out at `due` or `latest`, whichever is first. So it gets the full second if `route`
        // took up to 0.5 s, 0.7 s if `route` took 0.8 s, and never less than 0.5 s.
        let is_large = recorder.is_large(&arrival);
        let now = Instant::now();
        let due = now + DIRECT_WRITE_TIMEOUT;
        let latest = (began + DIRECT_WRITE_DEADLINE).max(now + MIN_DIRECT_WRITE_TIMEOUT);

        // A direct write that times out may still commit, and must then get the same position in the order as its copy
        // in the bucket. That position depends on when the sender gets its response (see `arrival/late.rs`), which
        // would be about `MARGIN` after the timeout.
        if route != Route::Bucket && may_buffer && !is_large {
            arrival.set_response_deadline(
                self.settings
                    .timeout
                    .min(due.min(latest) - began + order::MARGIN),
            );
        }

        let copy = may_buffer.then(|| (arrival.clone(), Arc::clone(&memory)));
        // The direct write starts only when this future is first polled.
        let mut direct = pin!(async {
            // Counted beforehand, because the write may commit even if nobody waits for its outcome.
            if order && route != Route::Direct {
                self.log.count_unchecked(self.writer.clock.now());
            }
            recorder.record(arrival, memory).await
        });
        let Some((arrival, memory)) = copy else {
            return direct.await;
        };

        let request = Request {
            arrival,
            memory,
            began,
            is_ordered: order,
            is_large,
        };
        if route == Route::Bucket {
            return Box::pin(self.append(request, direct, Direct::NotBegun)).await;
        }

        // A large write is expected to be slow, so only the recorder's own timeout applies to it.
        let confirmed = match is_large {
            true => Ok((&mut direct).await),
            false => timeout_at(due.min(latest), &mut direct).await,
        };

        let (why, state) = match confirmed {
            Ok(outcome) => match self.settings.reason_to_spool(&outcome, is_large) {
                Some(why) => (why, Direct::Failed),
                None => return outcome,
            },
            // The timeout was shortened, so it does not indicate an outage. Assuming one would refill the log.
            Err(_) if latest < due => (SpoolReason::Order, Direct::Unconfirmed),
            Err(_) => (SpoolReason::DatabaseUnavailable, Direct::Unconfirmed),
        };
        if why == SpoolReason::DatabaseUnavailable {
            self.log.set_database_unavailable(true);
        }
        Box::pin(self.append(request, direct, state)).await
    }

    /// Appends a request to the log. The direct write remains as a second chance, so that a request is refused only if
    /// neither store takes it.
    async fn append(
        &self,
        request: Request,
        direct: impl Future<Output = AppendResult> + Unpin,
        state: Direct,
    ) -> AppendResult {
        let Request {
            mut arrival,
            memory,
            began,
            is_ordered,
            is_large,
        } = request;

        // Estimate when the sender will get its response: an ordered request is acknowledged `MARGIN` after the append.
        arrival.set_response_time(self.writer.clock.reserve(arrival.events()) + order::MARGIN);
        let mut append = pin!(self.appender.append(arrival.to_plain_entry(), memory));

        // First wait for the append alone. `None` means that it must now race with the direct write.
        let append_result = match state {
            Direct::NotBegun if !is_large => {
                match timeout_at(began + APPEND_DEADLINE, &mut append).await {
                    // A bucket that is merely slow is no reason to pass the requests in it.
                    Err(_) if is_ordered && !self.log.was_unresponsive_since(began) => {
                        Some((&mut append).await)
                    }
                    in_time => in_time.ok(),
                }
            }
            Direct::NotBegun | Direct::Failed => Some((&mut append).await),
            Direct::Unconfirmed => None,
        };

        // If the append fails, fall back to the direct write. In a race, the first write that succeeds wins.
        let stored = match (append_result, state) {
            (Some(Ok(stored)), _) => stored,
            (Some(Err(why)), Direct::Failed) => return Err(why),
            // The log is full, so a direct write would certainly pass earlier requests.
            (Some(Err(NotDurable::Busy)), _) if is_ordered => return Err(NotDurable::Busy),
            (Some(Err(_)), _) => return direct.await,
            (None, _) => match select(append, direct).await {
                Either::Left((Ok(stored), _)) => stored,
                Either::Left((Err(_), direct)) => return direct.await,
                Either::Right((Ok(recorded), _)) => return Ok(recorded),
                Either::Right((Err(_), append)) => append.await?,
            },
        };

        // Delay the response until every listing that could have missed the object is too old to use (rule 1).
        if is_ordered {
            sleep_until(order::acknowledge_at(stored)).await;
        }
        Ok(spooled(&arrival))
    }
}
