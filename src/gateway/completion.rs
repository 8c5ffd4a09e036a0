//! Completes a start: does the part that needs the database, and repeats it for as long as the database is away.
//!
//! Every step may run twice, because an outage can end a try anywhere.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

use super::parts::{ProcessState, forget_former_breakers};
use crate::Error;
use crate::config::ProcessRole;
use crate::database::{self, Route, begin, query, single};
use crate::deliver::{self, Worker};
use crate::error::with_causes;
use crate::handler::Handler;
use crate::in_force::{self, FileSettings};
use crate::maintenance::key_rotation::{self, Unusable};
use crate::receive::directory::Directory;
use crate::receive::pairing_handshake::Pairing;
use crate::receive::write::Writer;
use crate::repair::scheduler;
use crate::startup::Stage;
use crate::store::configuration;

/// The pause between two tries.
const PAUSE: Duration = Duration::from_millis(500);
/// How long connections wait for the database's first answer. Then the listeners serve without it. With the
/// bucket log's own wait, a request must still be acknowledged within three seconds.
const SILENT: Duration = Duration::from_millis(1500);
/// The most connections that wait for that answer at once.
const MOST_TRIES: usize = 6;
/// How long connections wait for the later steps, and how often it is checked during them that the database is still there.
const SLOW: Duration = Duration::from_secs(5);
/// The time between two log lines about the same wait.
const REMINDER: Duration = Duration::from_secs(60);
/// How long buffered requests wait for other processes to register their handlers.
const FOR_WORKERS: Duration = Duration::from_secs(10);

/// What a start has left to do when the roles are built.
pub(super) struct Completion {
    pub(super) process: Arc<ProcessState>,
    pub(super) route: Arc<Route>,
    pub(super) is_embedded: bool,
    /// Whether an outage is waited out. Otherwise it is an error like any other.
    pub(super) waits: bool,
    pub(super) handlers: Vec<Handler>,
    pub(super) ingest: Option<(Arc<Writer>, Arc<Pairing>, Arc<Directory>)>,
    pub(super) worker: Option<Arc<Worker>>,
}

impl Completion {
    /// Returns when the database may be used, or with a fault that waiting does not mend.
    pub(super) async fn run(self) -> Result<(), Error> {
        let (began, mut told) = (Instant::now(), None::<Instant>);
        loop {
            let outage = match self.try_once().await {
                Ok(()) if self.has_waited() => {
                    tracing::info!(seconds = began.elapsed().as_secs(), "start.complete: the database is in use");
                    return Ok(());
                }
                Ok(()) => return Ok(()),
                Err(error) if self.waits && error.is_outage() => with_causes(&error),
                Err(error) => {
                    if self.has_waited() {
                        tracing::error!(error = with_causes(&error), "start.failed: the gateway stops");
                    }
                    return Err(error);
                }
            };
            if told.is_none_or(|told| told.elapsed() >= REMINDER) {
                let (error, seconds) = (outage.as_str(), began.elapsed().as_secs());
                match told.replace(Instant::now()) {
                    None => tracing::error!(error, "start.waiting: no database yet, so {}; retrying", self.meanwhile()),
                    Some(_) => tracing::error!(error, seconds, "start.still_waiting"),
                }
            }
            self.process.startup.enter(Stage::Waiting(outage.into()));
            tokio::time::sleep(PAUSE).await;
        }
    }

    fn has_waited(&self) -> bool {
        self.process.startup.has_waited()
    }

    fn meanwhile(&self) -> &'static str {
        match &self.ingest {
            Some(_) if super::buffers(&self.process.config) => "requests go to the intake log",
            Some(_) => "requests get 503",
            None => "this process is not ready",
        }
    }

    async fn try_once(&self) -> Result<(), Error> {
        let ProcessState { config, pools, .. } = &*self.process;
        self.holding_for(SILENT, "the database does not answer", self.reach()).await?;
        if self.is_embedded || self.watched(self.must_migrate()).await? {
            let migrating = database::migrate(&pools.operator);
            // Without a log, a request that waits for the migration has a better chance than one that gets 503.
            match super::buffers(config) {
                true => self.holding_for(SLOW, "the schema is being migrated", migrating).await?,
                false => migrating.await?,
            }
        }
        self.watched(self.join()).await
    }

    /// Connects, and returns the first answer. A silent host holds a connection until `connect_timeout`, while another may
    /// have become the primary. So further connections are opened beside it.
    async fn reach(&self) -> Result<(), Error> {
        let mut tries = FuturesUnordered::new();
        loop {
            if tries.len() < MOST_TRIES {
                tries.push(self.route.reach(&self.process.config.database));
            }
            if let Ok(Some(reached)) = tokio::time::timeout(SILENT, tries.next()).await {
                return reached;
            }
        }
    }

    /// Runs a step. If it takes longer than `limit`, the listeners begin to serve.
    async fn holding_for<T>(&self, limit: Duration, why: &'static str, step: impl Future<Output = T>) -> T {
        let mut step = pin!(step);
        if let Ok(done) = tokio::time::timeout(limit, &mut step).await {
            return done;
        }
        if self.waits && !self.has_waited() {
            tracing::warn!(why, "start.slow: until the start is complete, {}", self.meanwhile());
            self.process.startup.enter(Stage::Waiting(why.into()));
        }
        step.await
    }

    /// Runs steps whose time grows with the configuration, so that no time limit suits them. They are given up if a new
    /// connection finds the database gone, because a frozen server would hold them for ever.
    async fn watched<T>(&self, steps: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let gone = async {
            loop {
                tokio::time::sleep(SLOW).await;
                if let Err(error) = self.route.reach(&self.process.config.database).await
                    && error.is_outage()
                    && !error.is_at_connection_limit()
                {
                    return error;
                }
            }
        };
        let why = "the database is slow, or a commit waits for a standby";
        tokio::select! {
            done = self.holding_for(SLOW, why, steps) => done,
            error = gone => Err(error),
        }
    }

    /// A platform's gateway migrates only if a migration is missing, so that a restart needs no more than the privileges
    /// to run. This is asked of the primary alone, because a standby's schema may lag.
    async fn must_migrate(&self) -> Result<bool, Error> {
        let ProcessState { config, pools, .. } = &*self.process;
        database::refuse_unwritable(&pools.operator).await?;
        pools.replication.require(&pools.operator).await.map_err(Error::database("the database is not replicated"))?;
        if !config.server.platform {
            return Ok(false);
        }
        let missing = database::pending(&pools.operator).await.map_err(Error::database("the schema can't be read"))?;
        if missing > 0 {
            tracing::info!(missing, "database.migrating: requests wait until the schema is up to date");
        }
        Ok(missing > 0)
    }

    /// Checks the schema, puts the file in force, and gives each role what it needs from the database.
    async fn join(&self) -> Result<(), Error> {
        let ProcessState { pools, own, .. } = &*self.process;
        if !self.is_embedded {
            database::refuse_other_schema(&pools.operator).await?;
            database::partition_creation::ensure(&pools.operator)
                .await
                .map_err(Error::database("the day partitions can't be made"))?;
        }
        self.open_payloads().await?;
        self.declare(own.lock().await.file()).await?;
        self.judge().await?;
        let enrolled = query(&pools.operator, async |conn| scheduler::enrol(conn, &self.process.config, None).await);
        enrolled.await.map_err(Error::database("the sources' repair can't be scheduled"))?;
        if let Some((writer, pairing, directory)) = &self.ingest {
            writer.catch_up().await.map_err(Error::database("the database can't be reached"))?;
            pairing.refresh().await.map_err(Error::database("the database can't be reached"))?;
            directory.read().await.map_err(Error::database("the endpoints can't be read"))?;
        }
        if let Some(worker) = &self.worker {
            let introduced = deliver::introduce(worker, &pools.operator).await;
            introduced.map_err(Error::database("the worker can't be registered"))?;
        }
        Ok(())
    }

    /// Loads the keys that encrypt payloads. Fails if the configured keys can't decrypt the stored payloads.
    async fn open_payloads(&self) -> Result<(), Error> {
        let ProcessState { config, pools, data_keys, .. } = &*self.process;
        let limits = async { configuration::limits(&mut *single(&pools.operator).await?).await };
        let limits = limits.await.map_err(Error::database("the configuration in force can't be read"))?;
        let kept = if limits.are_set() { limits.retention() } else { config.retention.frozen.clone() };
        let longest = kept.short.max(kept.standard).max(kept.long);
        key_rotation::start(data_keys, &pools.operator, longest).await.map_err(|why| match why {
            Unusable::Database(error) => Error::database("the data keys can't be read")(error),
            Unusable::Unreadable { .. } => Error::contradiction(why.to_string()),
        })
    }

    /// Registers the sources if this process has the ingest role, and the handlers if it has the worker role.
    async fn declare(&self, file: &FileSettings) -> Result<(), Error> {
        let ProcessState { config, pools, .. } = &*self.process;
        if config.server.roles.contains(&ProcessRole::Worker) && !config.forwards.is_empty() {
            let forgotten =
                query(&pools.operator, async |conn| forget_former_breakers(conn, config, &self.handlers).await);
            forgotten.await.map_err(Error::database("the breakers of former destinations can't be deleted"))?;
        }
        // Transaction: the sources, handlers and limits commit together.
        let declared = async {
            let mut tx = begin(&pools.operator).await?;
            in_force::put(&mut tx, file, false).await?;
            tx.commit().await
        };
        declared.await.map_err(Error::database("sources and handlers can't be declared"))
    }

    /// Compares the file with the configuration in force.
    ///
    /// A handler gets only the events that are recorded after a worker has registered it. Workers that started in the same
    /// outage do that about now. So a process without a worker gives them time, before it records all that it buffered.
    async fn judge(&self) -> Result<(), Error> {
        let ProcessState { config, own, .. } = &*self.process;
        let is_patient = self.has_waited() && super::buffers(config) && self.worker.is_none();
        let began = Instant::now();
        loop {
            let verdict = own.judge(&mut *own.lock().await).await;
            let verdict = verdict.map_err(Error::database("the configuration in force can't be read"))?;
            if !(is_patient && verdict.lacks_handlers) || began.elapsed() >= FOR_WORKERS {
                return Ok(());
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}
