//! Implements the **intake log**: a durable queue for requests that arrive while the database is unavailable.
//!
//! A response with the status `spooled` guarantees that the request is durable in the log. When the database is back,
//! the request is recorded under the delivery id from that response. Some providers never retry, so without the log a
//! 503 would lose their events.
//!
//! Order: if request A was answered before request B began, A is recorded first. So while the log has entries of a
//! source, all new requests for that source go through the log too.
//!
//! Recording is idempotent: a receipt with the entry's delivery id shows that the entry is already recorded. So it is
//! harmless if a commit's confirmation is lost, or if the process crashes before deleting a recorded entry.

mod append;
mod drain;
mod local;
mod log;
mod occupancy;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::arrival::Arrival;
use super::body::Memory;
use super::endpoints::Endpoints;
use super::recorder::{NotDurable, Recorded, Recorder};
use super::reply::Status;
use super::write::Writer;
use append::Appender;
use drain::Drain;
use occupancy::SpoolReason;

pub(crate) use local::Local;
pub(crate) use log::{Entry, Log, LogError, StoredEntry};
pub(crate) use occupancy::LogStatus;
pub use occupancy::Occupancy;

/// Stores verified requests durably, in the database or in the intake log. Used for every request, even if no log is
/// configured.
#[derive(Debug)]
pub(crate) struct Intake {
    recorder: Recorder,
    spool: Option<Spool>,
}

/// The state needed to append to the intake log and to track its size.
#[derive(Debug)]
struct Spool {
    appender: Appender,
    occupancy: Arc<Occupancy>,
    writer: Arc<Writer>,
    settings: Settings,
    /// Stops the task that drains the log when the intake is dropped, after the last request. Remaining entries are
    /// read at the next startup.
    _end: DropGuard,
}

/// The limits of the log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Settings {
    /// The maximum size of the log, in bytes.
    pub(crate) size: u64,
    /// Whether requests also go to the log when the recorder's queue is full.
    pub(crate) overload: bool,
    /// How long a request waits for an append.
    pub(crate) timeout: Duration,
    /// The maximum number of entries, and of bytes, that are recorded in one batch.
    pub(crate) batch: (usize, usize),
}

impl Intake {
    /// Creates an intake without a log. Requests that the database can't record are refused.
    pub(crate) fn without_log(recorder: Recorder) -> Self {
        Self { recorder, spool: None }
    }

    /// The state of the log, if there is one.
    pub(super) fn log_status(&self) -> Option<LogStatus> {
        self.spool.as_ref().map(|spool| spool.occupancy.status())
    }

    /// Creates an intake that falls back to `log`. When the intake is dropped, the tasks spawned in `tasks` exit and
    /// close the log.
    pub(crate) async fn with_log(
        recorder: Recorder,
        writer: Arc<Writer>,
        log: Arc<dyn Log>,
        endpoints: Arc<Endpoints>,
        settings: Settings,
        tasks: &mut JoinSet<()>,
    ) -> Result<Self, LogError> {
        let occupancy = Arc::new(Occupancy::new(settings.size, log.contents().await?));
        let appended = Arc::new(Notify::new());
        let appender = Appender::start(Arc::clone(&log), Arc::clone(&occupancy), Arc::clone(&appended), tasks);
        let (batch, with) = (settings.batch, Arc::clone(&writer));
        let drain = Drain { log, occupancy: Arc::clone(&occupancy), writer: with, endpoints, appended, batch };
        let end = CancellationToken::new();
        let _end = end.clone().drop_guard();
        tasks.spawn(async move {
            end.run_until_cancelled(drain.run()).await;
        });
        Ok(Self { recorder, spool: Some(Spool { appender, occupancy, writer, settings, _end }) })
    }

    /// Returns the intake log's entry counters, or `None` if no log is configured.
    pub(crate) fn occupancy(&self) -> Option<Arc<Occupancy>> {
        self.spool.as_ref().map(|spool| Arc::clone(&spool.occupancy))
    }

    /// Records a request in the database, without falling back to the intake log. Used for commands. Their sender must
    /// learn at once whether its idempotency key was used before, and only the database knows that.
    pub(crate) async fn record_or_refuse(&self, arrival: Box<Arrival>, memory: Memory) -> Result<Recorded, NotDurable> {
        self.recorder.record(arrival, memory).await
    }

    /// Records a request, or appends it to the log if the database does not record it.
    pub(crate) async fn record_or_spool(
        &self,
        mut arrival: Box<Arrival>,
        memory: Memory,
    ) -> Result<Recorded, NotDurable> {
        let Some(spool) = &self.spool else {
            return self.recorder.record(arrival, memory).await;
        };
        // If a handler must produce the response, the request can't wait in the log. The sender gets a 503 instead.
        let asks = spool.wants_an_answer(&mut arrival);
        if spool.occupancy.diverts(&arrival.source) {
            return if asks { Err(NotDurable::Busy) } else { spool.keep(&arrival, memory, SpoolReason::Order).await };
        }
        if asks {
            return self.recorder.record(arrival, memory).await;
        }
        // Keep a copy for the intake log, in case the database write fails or times out. If that write commits after
        // all, the copy is later recognised as already recorded.
        let (kept, its_memory) = (arrival.clone(), Arc::clone(&memory));
        let why = tokio::select! {
            outcome = self.recorder.record(arrival, memory) => match outcome {
                Err(NotDurable::TooSlow) if self.recorder.is_large(&kept) => SpoolReason::Order,
                Err(NotDurable::Failed | NotDurable::TooSlow) => SpoolReason::Away,
                Err(NotDurable::Busy) if spool.settings.overload => SpoolReason::Order,
                outcome => return outcome,
            },
            // Another request has already found the database unreachable, so don't wait for this write to time out.
            () = spool.occupancy.wait_until_unreachable() => SpoolReason::Away,
        };
        spool.keep(&kept, its_memory, why).await
    }
}

impl Spool {
    fn wants_an_answer(&self, arrival: &mut Arrival) -> bool {
        let table = self.writer.routing_table();
        arrival.apply_conditions(&table);
        table.source(&arrival.source).is_some_and(|source| arrival.responder(source, &table).is_some())
    }

    async fn keep(&self, arrival: &Arrival, memory: Memory, why: SpoolReason) -> Result<Recorded, NotDurable> {
        let entry = arrival.to_entry(&self.writer.data_keys);
        if !self.occupancy.reserve(&entry, why) {
            return Err(NotDurable::Busy);
        }
        if !self.appender.append(entry, memory, self.settings.timeout).await {
            return Err(NotDurable::Failed);
        }
        Ok(Recorded { delivery: arrival.id, event: 0, status: Status::Spooled, responder: None })
    }
}
