//! Implements the default, `intake.log = "auto"`: a local log that is opened once a source needs it, and whose folder may
//! be unusable without keeping the gateway from starting.
//!
//! Nobody has promised that its disk outlasts the process, so most senders also get 503 (see `fallback.rs`). While the
//! log can't be opened, the requests of providers that never retry wait for the database instead.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use hookgate_base::supervisor::Supervisor;
use hookgate_config::builtin_source;
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use super::counts::Counts;
use super::{Fallback, Folder, Local, LocalSpool, Settings};
use crate::arrival::Arrival;
use crate::limits::body::Memory;
use crate::record::recorder::{NotDurable, Recorded, Recorder};
use crate::record::write::Writer;
use crate::sources::Sources;

/// How often to try to open the log. A reload may add a source, or another gateway may free the folder.
const OPEN_INTERVAL: Duration = Duration::from_secs(2);
/// The pause before a waiting request is written again.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// The part of a provider's timeout that is left for the network.
const NETWORK_TIME: Duration = Duration::from_secs(1);

/// The parts that are needed to open the log, at startup or later.
#[derive(Debug, Clone)]
pub(super) struct Opener {
    pub(super) writer: Arc<Writer>,
    pub(super) folder: Folder,
    pub(super) open_logs: TaskTracker,
    pub(super) sources: Arc<Sources>,
    pub(super) settings: Settings,
}

impl Opener {
    /// Returns `None` if no source needs the log.
    async fn open(&self, tasks: &mut Supervisor) -> Result<Option<LocalSpool>, String> {
        if !self.sources.receives_webhooks() {
            return Ok(None);
        }

        let (path, token) = (self.folder.path.clone(), self.open_logs.token());
        let opened = tokio::task::spawn_blocking(move || Local::open(&path, token)).await;
        let log = opened
            .map_err(|error| error.to_string())?
            .map_err(|error| error.to_string())?;

        let spool = LocalSpool::start(
            Arc::clone(&self.writer),
            (log, self.folder.clone()),
            Arc::clone(&self.sources),
            self.settings,
            tasks,
        );
        spool.await.map(Some).map_err(|error| error.to_string())
    }
}

/// A local log that may not be open yet.
#[derive(Debug)]
pub(super) struct AutoSpool {
    opener: Opener,
    spool: Arc<OnceLock<LocalSpool>>,
    /// The log's size, for health checks. They get only this part, because `spool` must be dropped with the intake to
    /// end its tasks.
    pub(super) counts: Arc<OnceLock<Arc<Counts>>>,
    /// Stops the attempts to open the log when the intake is dropped.
    _end: DropGuard,
}

impl AutoSpool {
    pub(super) async fn start(opener: Opener, tasks: &mut Supervisor) -> Self {
        let end = CancellationToken::new();
        let auto = Self {
            opener: opener.clone(),
            spool: Arc::default(),
            counts: Arc::default(),
            _end: end.clone().drop_guard(),
        };

        match opener.open(tasks).await {
            Ok(Some(spool)) => {
                install(spool, &auto.spool, &auto.counts);
                return auto;
            }
            Ok(None) => {}
            Err(why) => tracing::warn!(
                folder = %opener.folder.path.display(), why,
                "intake.no_folder: webhooks can't be buffered during a database outage"
            ),
        }

        let state = (
            opener,
            Arc::downgrade(&auto.spool),
            Arc::clone(&auto.counts),
            end,
        );
        tasks.spawn("intake_open", &state, |(opener, slot, counts, end)| {
            open_later(opener, slot, counts, end)
        });
        auto
    }

    /// Records a request. If that fails, the request goes to the log. Without an open log, the write is retried for as
    /// long as the provider waits, unless the provider retries itself.
    pub(super) async fn record_or_spool(
        &self,
        recorder: &Recorder,
        arrival: Box<Arrival>,
        memory: Memory,
        fallback: Fallback,
    ) -> Result<Recorded, NotDurable> {
        // An interaction must not fail because the log is still draining. Alerts wait in the database, which is safer.
        let is_interaction = fallback == Fallback::Reject && arrival.expects_retry();
        if is_interaction || &*arrival.source == builtin_source::SOURCE {
            return recorder.record(arrival, memory).await;
        }

        let Opener {
            sources,
            folder,
            settings,
            ..
        } = &self.opener;
        if let Some(spool) = self.spool.get().filter(|_| !folder.ownership.is_foreign()) {
            return Box::pin(spool.record_or_spool(recorder, arrival, memory, fallback)).await;
        }

        let Some(provider_timeout) = sources.timeout_if_never_retried(&arrival.source) else {
            return recorder.record(arrival, memory).await;
        };
        let limit = provider_timeout
            .saturating_sub(NETWORK_TIME)
            .max(settings.timeout);
        let recording = timeout(limit, record_with_retries(recorder, arrival, memory));
        Box::pin(recording)
            .await
            .unwrap_or(Err(NotDurable::TooSlow))
    }
}

/// Tries periodically to open the log until `end` is cancelled. Once the log is open, waits for its tasks to exit.
async fn open_later(
    opener: Opener,
    slot: Weak<OnceLock<LocalSpool>>,
    counts: Arc<OnceLock<Arc<Counts>>>,
    end: CancellationToken,
) {
    let mut log_tasks = Supervisor::new(opener.writer.startup.clone());
    while timeout(OPEN_INTERVAL, end.cancelled()).await.is_err() {
        if let Ok(Some(spool)) = opener.open(&mut log_tasks).await
            && let Some(slot) = slot.upgrade()
        {
            install(spool, &slot, &counts);
            break;
        }
    }
    log_tasks.wait().await;
}

/// Makes an opened log available to requests and health checks.
fn install(spool: LocalSpool, slot: &OnceLock<LocalSpool>, counts: &OnceLock<Arc<Counts>>) {
    let spool = slot.get_or_init(|| spool);
    counts.get_or_init(|| Arc::clone(&spool.counts));
}

/// Retries until the request is recorded or found to be unstorable. Each write has the same delivery id, so one that
/// commits late is not recorded twice.
async fn record_with_retries(
    recorder: &Recorder,
    arrival: Box<Arrival>,
    memory: Memory,
) -> Result<Recorded, NotDurable> {
    loop {
        match recorder.record(arrival.clone(), Arc::clone(&memory)).await {
            Err(NotDurable::Busy | NotDurable::TooSlow | NotDurable::Failed) => {
                sleep(RETRY_DELAY).await
            }
            outcome => return outcome,
        }
    }
}
