//! Makes a verified request durable: in the database, or else in the **intake log**, a queue for requests that arrive
//! while the database is unavailable. To *spool* a request is to append it to that log.
//!
//! A response with the status `spooled` guarantees that the request is durable in the log. When the database is back,
//! the request is recorded under the delivery id from that response. A webhook that gets 503 is in the log too, because
//! its sender may not retry. `fallback.rs` chooses between the two.
//!
//! Order: if request A was answered before request B began, A is recorded first. So while a local log has entries of a
//! source, all new requests for that source go through the log too. `bucket/` keeps that promise across gateways.
//!
//! Recording is idempotent: a receipt with the entry's delivery id shows that the entry is already recorded. So it is
//! harmless if a commit's confirmation is lost, or if the process crashes before deleting a recorded entry.

mod append;
mod auto;
pub mod bucket;
mod counts;
mod drain;
mod fallback;
mod health_check;
mod leftover;
mod local;
mod local_spool;
mod log;
mod occupancy;
mod report;
mod transfer;

use std::sync::Arc;
use std::time::Duration;

use hookgate_base::supervisor::Supervisor;
use hookgate_net::bucket::Bucket;
use sqlx::PgPool;
use tokio_util::task::TaskTracker;

use crate::arrival::Arrival;
use crate::limits::body::Memory;
use crate::record::recorder::{NotDurable, Recorded, Recorder};
use crate::record::write::Writer;
use crate::response::Status;
use crate::sources::Sources;
use auto::AutoSpool;
use bucket::BucketSpool;
use counts::SpoolReason;
use fallback::{Circumstances, Fallback};
use local_spool::LocalSpool;
use occupancy::Kind;
use transfer::Transfer;

pub use drain::Folder;
pub use leftover::Leftover;
pub use local::Local;
pub(crate) use log::{LogEntry, LogError, StoredEntry};
pub use occupancy::LogStatus;
pub use occupancy::Occupancy;
pub use report::{BucketReport, Logs, Report};

/// Stores verified requests durably, in the database or in the intake log. Used for every request, even if no log is
/// configured.
#[derive(Debug)]
pub struct Intake {
    recorder: Recorder,
    spool: Option<Spool>,
}

/// The kinds of intake log, which the option `intake.log` selects.
#[derive(Debug)]
enum Spool {
    Local(LocalSpool),
    Auto(AutoSpool),
    Bucket(BucketSpool),
}

/// The limits of the log.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    /// The maximum size of the log, in bytes.
    pub size: u64,
    /// Whether requests also go to the log when the recorder's queue is full.
    pub overload: bool,
    /// How long a request waits for an append.
    pub timeout: Duration,
    /// The maximum number of entries, and of bytes, that are recorded in one batch.
    pub batch: (usize, usize),
}

impl Settings {
    /// Decides whether a request goes to the log after its write to the database ended with `outcome`. Large requests
    /// have a queue of their own, so their timeout does not show that the database is unavailable.
    fn reason_to_spool(
        &self,
        outcome: &Result<Recorded, NotDurable>,
        is_large: bool,
    ) -> Option<SpoolReason> {
        match outcome {
            Err(NotDurable::TooSlow) if is_large => Some(SpoolReason::Order),
            Err(NotDurable::Failed | NotDurable::TooSlow) => Some(SpoolReason::DatabaseUnavailable),
            Err(NotDurable::Busy) if self.overload => Some(SpoolReason::Order),
            Ok(_) | Err(NotDurable::Busy | NotDurable::Unstorable) => None,
        }
    }
}

/// The requirements of a request's handlers that limit the use of the log.
#[derive(Debug, Clone, Copy)]
struct HandlerNeeds {
    /// A handler must produce the response.
    response: bool,
    /// The source has ordered handlers, or its handlers are not known yet.
    order: bool,
}

impl HandlerNeeds {
    fn new(arrival: &mut Arrival, writer: &Writer) -> Self {
        let table = writer.routing_table();
        arrival.apply_conditions(&table);
        let source = table.declared(&arrival.source);
        Self {
            response: source
                .is_some_and(|source| arrival.routed_responder(source, &table).is_some()),
            order: source.is_none_or(|source| {
                table
                    .on(source.id)
                    .iter()
                    .any(|subscription| subscription.ordered)
            }),
        }
    }
}

impl Intake {
    /// Creates an intake without a log. Requests that the database can't record are refused.
    pub fn without_log(recorder: Recorder) -> Self {
        Self {
            recorder,
            spool: None,
        }
    }

    /// Creates an intake that falls back to `log`. When the intake is dropped, the tasks spawned in `tasks` exit and
    /// close the log.
    pub async fn with_log(
        recorder: Recorder,
        writer: Arc<Writer>,
        (log, folder): (Local, Folder),
        sources: Arc<Sources>,
        settings: Settings,
        tasks: &mut Supervisor,
    ) -> Result<Self, LogError> {
        let spool = LocalSpool::start(writer, (log, folder), sources, settings, tasks).await?;
        Ok(Self {
            recorder,
            spool: Some(Spool::Local(spool)),
        })
    }

    /// Creates the intake for `intake.log = "auto"`. Each open log holds a token of `open_logs`.
    pub async fn with_auto_log(
        recorder: Recorder,
        writer: Arc<Writer>,
        (folder, open_logs): (Folder, TaskTracker),
        sources: Arc<Sources>,
        settings: Settings,
        tasks: &mut Supervisor,
    ) -> Self {
        let opener = auto::Opener {
            writer,
            folder,
            open_logs,
            sources,
            settings,
        };
        Self {
            recorder,
            spool: Some(Spool::Auto(AutoSpool::start(opener, tasks).await)),
        }
    }

    /// Creates an intake that falls back to the log in `bucket`. Gateways take turns to empty it by a lock on a
    /// connection of `locks`. When the intake is dropped, the tasks spawned in `tasks` exit.
    pub async fn with_bucket(
        recorder: Recorder,
        writer: Arc<Writer>,
        (bucket, locks): (Bucket, PgPool),
        sources: Arc<Sources>,
        settings: Settings,
        tasks: &mut Supervisor,
    ) -> Result<Self, LogError> {
        let spool =
            BucketSpool::start(bucket, Transfer { writer, sources }, locks, settings, tasks)
                .await?;
        Ok(Self {
            recorder,
            spool: Some(Spool::Bucket(spool)),
        })
    }

    /// Returns what is known of the intake log's contents, or `None` if no log is configured.
    pub fn occupancy(&self) -> Option<Arc<Occupancy>> {
        let kind = match self.spool.as_ref()? {
            Spool::Local(spool) => Kind::Local(Arc::clone(&spool.counts)),
            Spool::Auto(spool) => Kind::Auto(Arc::clone(&spool.counts)),
            Spool::Bucket(spool) => Kind::Bucket(Arc::clone(&spool.log)),
        };
        Some(Arc::new(Occupancy(kind)))
    }

    /// Records a request in the database, without falling back to the intake log. Used for commands. Their sender must
    /// learn at once whether its idempotency key was used before, and only the database knows that.
    pub(crate) async fn record_directly(
        &self,
        arrival: Box<Arrival>,
        memory: Memory,
    ) -> Result<Recorded, NotDurable> {
        self.recorder.record(arrival, memory).await
    }

    /// Records a request, or appends it to the log if the database does not record it.
    pub(crate) async fn record_or_spool(
        &self,
        arrival: Box<Arrival>,
        memory: Memory,
    ) -> Result<Recorded, NotDurable> {
        let outcome = match &self.spool {
            None => self.recorder.record(arrival, memory).await,
            Some(spool) => spool.record_or_spool(&self.recorder, arrival, memory).await,
        };

        if outcome.is_err() {
            // Once the log knows of an outage, it rejects requests without a write that could fail.
            let is_database_away = self
                .occupancy()
                .is_some_and(|log| log.status().database_away);
            self.recorder.record_rejection(is_database_away);
        }
        outcome
    }
}

impl Spool {
    async fn record_or_spool(
        &self,
        recorder: &Recorder,
        mut arrival: Box<Arrival>,
        memory: Memory,
    ) -> Result<Recorded, NotDurable> {
        let needs = HandlerNeeds::new(&mut arrival, recorder.writer());
        let circumstances = Circumstances {
            prefers_retry: matches!(self, Self::Auto(_)) && arrival.expects_retry(),
            is_retry_recognised: arrival.is_retry_recognised(),
            needs_response: needs.response,
            is_user_waiting: arrival.is_user_waiting(),
        };
        let fallback = circumstances.fallback();

        let mut recorded = match self {
            Self::Local(spool) => {
                spool
                    .record_or_spool(recorder, arrival, memory, fallback)
                    .await?
            }
            Self::Auto(spool) => {
                spool
                    .record_or_spool(recorder, arrival, memory, fallback)
                    .await?
            }
            Self::Bucket(spool) => {
                spool
                    .record_or_spool(recorder, arrival, memory, fallback, needs.order)
                    .await?
            }
        };
        if recorded.status == Status::Spooled && fallback == Fallback::BufferAndReject {
            recorded.status = Status::SpooledUnacknowledged;
        }
        Ok(recorded)
    }
}

/// The outcome of a request that is durable in a log.
fn spooled(arrival: &Arrival) -> Recorded {
    Recorded {
        delivery: arrival.id,
        event: 0,
        status: Status::Spooled,
        responder: None,
    }
}
