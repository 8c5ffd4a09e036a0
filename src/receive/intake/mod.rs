//! The **intake log**: a durable queue for requests that arrive while the database is unavailable.
//!
//! Promise: a request answered `spooled` is durable in the log. T1 records it when the database is back, under the id in the
//! answer. Some providers never send again, so without the log a 503 would lose their events.
//!
//! Order: if request A was answered before request B began, A is recorded first. So while the log has entries of a
//! source, all new requests for that source go through the log too.
//!
//! Every step can be repeated. T1 treats a receipt that names its own delivery as "recorded before". So it does no harm if the
//! answer to a commit was lost, or if the process died before it deleted a recorded entry.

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
use super::record::{NotDurable, Recorded, Recorder};
use super::reply::Status;
use super::write::Writer;
use append::Appender;
use drain::Drain;
use occupancy::Why;

pub(crate) use local::Local;
pub(crate) use log::{Entry, Kept, Log, LogError};
pub use occupancy::Held;
pub(crate) use occupancy::Look;

/// Makes verified requests durable: in the database, or in the log. Every request passes through here, also without a
/// log.
#[derive(Debug)]
pub(crate) struct Intake {
    recorder: Recorder,
    spool: Option<Spool>,
}

/// The log, and its counts.
#[derive(Debug)]
struct Spool {
    appender: Appender,
    held: Arc<Held>,
    writer: Arc<Writer>,
    settings: Settings,
    /// Dropped with the last request, which stops the task that empties the log. The next start reads the entries that are left.
    _end: DropGuard,
}

/// The limits of the log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Settings {
    /// Most bytes in the log.
    pub(crate) size: u64,
    /// Whether the log also takes requests that the recorder's full queue refuses.
    pub(crate) overload: bool,
    /// How long a request waits for an append.
    pub(crate) timeout: Duration,
    /// Most entries recorded in one batch, and most bytes.
    pub(crate) batch: (usize, usize),
}

impl Intake {
    /// Without a log: requests are recorded in the database, or refused.
    pub(crate) fn without_log(recorder: Recorder) -> Self {
        Self { recorder, spool: None }
    }

    /// With a log in front of the database. The `tasks` end, and close the log, when the intake is dropped.
    pub(crate) async fn with_log(
        recorder: Recorder,
        writer: Arc<Writer>,
        log: Arc<dyn Log>,
        endpoints: Arc<Endpoints>,
        settings: Settings,
        tasks: &mut JoinSet<()>,
    ) -> Result<Self, LogError> {
        let held = Arc::new(Held::new(settings.size, log.contents().await?));
        let appended = Arc::new(Notify::new());
        let appender = Appender::start(Arc::clone(&log), Arc::clone(&held), Arc::clone(&appended), tasks);
        let (batch, with) = (settings.batch, Arc::clone(&writer));
        let drain = Drain { log, held: Arc::clone(&held), writer: with, endpoints, appended, batch };
        let end = CancellationToken::new();
        let _end = end.clone().drop_guard();
        tasks.spawn(async move {
            end.run_until_cancelled(drain.run()).await;
        });
        Ok(Self { recorder, spool: Some(Spool { appender, held, writer, settings, _end }) })
    }

    /// The log's counts, if there is a log.
    pub(crate) fn held(&self) -> Option<Arc<Held>> {
        self.spool.as_ref().map(|spool| Arc::clone(&spool.held))
    }

    /// Records a request in the database, or refuses it. For senders that must know at once whether their key was used before.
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
        // A request that a handler has to answer can't be answered from the log. It gets a 503 instead.
        let asks = spool.wants_an_answer(&mut arrival);
        if spool.held.diverts(&arrival.source) {
            return if asks { Err(NotDurable::Busy) } else { spool.keep(&arrival, memory, Why::Order).await };
        }
        if asks {
            return self.recorder.record(arrival, memory).await;
        }
        // The recorder keeps its own copy. If that commits after all, T1 recognizes the log's copy as recorded before.
        let (kept, its_memory) = (arrival.clone(), Arc::clone(&memory));
        let why = tokio::select! {
            outcome = self.recorder.record(arrival, memory) => match outcome {
                Err(NotDurable::TooSlow) if self.recorder.is_large(&kept) => Why::Order,
                Err(NotDurable::Failed | NotDurable::TooSlow) => Why::Away,
                Err(NotDurable::Busy) if spool.settings.overload => Why::Order,
                outcome => return outcome,
            },
            // Another request has already found the database unreachable, so this one need not wait for its timeout.
            () = spool.held.known_away() => Why::Away,
        };
        spool.keep(&kept, its_memory, why).await
    }
}

impl Spool {
    fn wants_an_answer(&self, arrival: &mut Arrival) -> bool {
        let plan = self.writer.plan();
        arrival.route(&plan);
        plan.source(&arrival.source).is_some_and(|source| arrival.responder(source, &plan).is_some())
    }

    async fn keep(&self, arrival: &Arrival, memory: Memory, why: Why) -> Result<Recorded, NotDurable> {
        let entry = arrival.to_entry(&self.writer.data_keys);
        if !self.held.reserve(&entry, why) {
            return Err(NotDurable::Busy);
        }
        if !self.appender.append(entry, memory, self.settings.timeout).await {
            return Err(NotDurable::Failed);
        }
        Ok(Recorded { delivery: arrival.id, event: 0, status: Status::Spooled, responder: None })
    }
}
