//! Runs the part of a gateway's startup that needs the database: connects, checks or migrates the schema, creates
//! partitions, loads the data keys and registers the configuration. The ports and the intake log are already open, so a
//! gateway can accept webhooks while this retries during an outage.
//!
//! Afterwards it watches for a database that was replaced or restored from a backup, and then repeats the same steps (a
//! rejoin). Every step must be safe to repeat, because an outage can interrupt it anywhere.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use hookgate_base::intervals::scaled;
use hookgate_base::{Stage, with_causes};
use hookgate_config::Settings;
use hookgate_config::findings::kinds;
use hookgate_config_history::FileSettings;
use hookgate_deliver as deliver;
use hookgate_maintenance::key_rotation::{self, Unusable};
use hookgate_receive::credentials::pairing_handshake::Pairing;
use hookgate_receive::record::write::Writer;
use hookgate_receive::sources::directory::Directory;
use hookgate_repair::scheduler;
use hookgate_store::database::{self, Loss, Pools, Route, begin, query, single};
use hookgate_store::outage;
use hookgate_store::sql::config::history::filters;
use hookgate_store::sql::config::{configuration, registry};
use hookgate_store::sql::system::database_copy;
use hookgate_store::sql::system::restore_counters::Incarnation;
use sqlx::PgPool;

use super::parts::{ProcessState, delete_outdated_breakers};
use super::reload::Reload;
use crate::Error;

/// The pause between two tries.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// How long connections wait for the database's first answer. Then the listeners serve without it. With the
/// bucket log's own wait, a request must still be acknowledged within three seconds.
const FIRST_RESPONSE_WAIT: Duration = Duration::from_millis(1500);
/// The most connections that wait for that answer at once.
const MAX_PARALLEL_CONNECTS: usize = 6;
/// How long connections wait for the later steps, and how often it is checked during them that the database is still there.
const SLOW_STEP: Duration = Duration::from_secs(5);
/// The time between two log lines about the same wait.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// How long buffered requests wait for other processes to register their handlers.
const MAX_WAIT_FOR_WORKERS: Duration = Duration::from_secs(10);

/// How often the process increments its restore counter. See [`database::Continuity`].
const RESTORE_COUNTER_INTERVAL: Duration = Duration::from_secs(5);

/// What a start has left to do when the roles are built.
pub(super) struct Completion {
    pub(super) process: Arc<ProcessState>,
    pub(super) route: Arc<Route>,
    pub(super) is_embedded: bool,
    /// Whether an outage is waited out. Otherwise it is an error like any other.
    pub(super) waits: bool,
    pub(super) ingest: Option<IngestCaches>,
    /// Has the active configuration and the worker.
    pub(super) reload: Arc<Reload>,
}

/// The parts of the ingest role that must load their state from the database.
#[derive(Clone)]
pub(super) struct IngestCaches {
    pub(super) writer: Arc<Writer>,
    pub(super) pairing: Arc<Pairing>,
    pub(super) directory: Arc<Directory>,
}

impl Completion {
    /// Completes the start, and repeats that whenever the database is replaced. Returns only with a fault of the first
    /// start that waiting does not mend.
    pub(super) async fn run(self) -> Error {
        let ProcessState { pools, startup, .. } = &*self.process;
        let mut is_rejoin = false;
        loop {
            if let Err(error) = self.complete(is_rejoin).await {
                return error;
            }
            startup.enter(Stage::Complete);
            tokio::select! {
                () = pools.continuity.broken() => {}
                () = self.advance_restore_counter() => {}
            }

            let why = "the database was replaced, or has gone back in time";
            startup.enter(Stage::Waiting(why.into()));
            pools.close_idle();
            tracing::error!(
                "database.replaced: {why}; until keys and the file are put back, {}",
                self.effect_of_waiting()
            );
            is_rejoin = true;
        }
    }

    async fn advance_restore_counter(&self) {
        let ProcessState {
            pools:
                Pools {
                    operator,
                    continuity,
                    ..
                },
            wake,
            ..
        } = &*self.process;
        loop {
            tokio::time::sleep(scaled(RESTORE_COUNTER_INTERVAL)).await;
            let counter = wake
                .poller
                .piggyback_or_run(operator, || continuity.increment_statement())
                .await;
            outage::record_result(
                "mark",
                &counter.and_then(|counter| continuity.apply_increment(counter)),
            );
        }
    }

    /// Returns when the database may be used. If this `is_rejoin`, every fault is waited out: a restore passes through many,
    /// and the intake log must go on taking requests.
    async fn complete(&self, is_rejoin: bool) -> Result<(), Error> {
        let began = Instant::now();
        let mut logged_at = None::<Instant>;
        let mut last_error = String::new();
        loop {
            let tried = if is_rejoin {
                self.abort_on_outage(self.rejoin()).await
            } else {
                self.try_once().await
            };
            let outage = match tried {
                Ok(()) if self.has_waited() => {
                    tracing::info!(
                        seconds = began.elapsed().as_secs(),
                        "start.complete: the database is in use"
                    );
                    return Ok(());
                }
                Ok(()) => return Ok(()),
                Err(error) if is_rejoin || self.waits && error.is_outage() => with_causes(&error),
                Err(error) => {
                    if self.has_waited() {
                        tracing::error!(
                            error = with_causes(&error),
                            "start.failed: the gateway stops"
                        );
                    }
                    return Err(error);
                }
            };

            // What is left when a restore has ended may need a person.
            if std::mem::replace(&mut last_error, outage.clone()) != outage && is_rejoin {
                logged_at = None;
            }
            if logged_at.is_none_or(|logged_at| logged_at.elapsed() >= LOG_INTERVAL) {
                let error = outage.as_str();
                let seconds = began.elapsed().as_secs();
                match logged_at.replace(Instant::now()) {
                    None => tracing::error!(
                        error,
                        "start.waiting: no database yet, so {}; retrying",
                        self.effect_of_waiting()
                    ),
                    Some(_) => tracing::error!(error, seconds, "start.still_waiting"),
                }
            }

            self.process.startup.enter(Stage::Waiting(outage.into()));
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    fn has_waited(&self) -> bool {
        self.process.startup.has_waited()
    }

    /// Whether this process buffers webhooks.
    fn has_open_log(&self) -> bool {
        let logs = self.process.own.logs.get();
        logs.and_then(|logs| logs.own.as_ref())
            .is_some_and(|log| log.is_open())
    }

    fn effect_of_waiting(&self) -> &'static str {
        match &self.ingest {
            Some(_) if self.has_open_log() => "requests go to the intake log",
            Some(_) => "requests get 503",
            None => "this process is not ready",
        }
    }

    async fn try_once(&self) -> Result<(), Error> {
        let ProcessState { config, pools, .. } = &*self.process;
        self.open_listeners_if_slow(
            FIRST_RESPONSE_WAIT,
            "the database does not answer",
            self.connect(),
        )
        .await?;

        if self.is_embedded || self.abort_on_outage(self.must_migrate()).await? {
            let migrating = database::migrate(&pools.operator);
            // Without a log, a request that waits for the migration has a better chance than one that gets 503.
            match super::has_intake_log(config) {
                true => {
                    self.open_listeners_if_slow(
                        SLOW_STEP,
                        "the schema is being migrated",
                        migrating,
                    )
                    .await?
                }
                false => migrating.await?,
            }
        }

        let has_alerted = self
            .ingest
            .as_ref()
            .is_some_and(|ingest| ingest.writer.recording.is_in_outage());
        let resolving = hookgate_health::alerts::resolve_interrupted(pools, has_alerted);
        // If this fails, so does the next step, with a better message.
        let _ = database::with_poll_timeout(resolving).await;
        self.abort_on_outage(self.join()).await
    }

    /// Connects, and returns the first answer. A silent host holds a connection until `connect_timeout`, while another may
    /// have become the primary. So further connections are opened beside it.
    async fn connect(&self) -> Result<(), Error> {
        let mut tries = FuturesUnordered::new();
        loop {
            if tries.len() < MAX_PARALLEL_CONNECTS {
                tries.push(self.route.reach(&self.process.config.database));
            }
            if let Ok(Some(reached)) = tokio::time::timeout(FIRST_RESPONSE_WAIT, tries.next()).await
            {
                return reached;
            }
        }
    }

    /// Runs a step. If it takes longer than `limit`, the listeners begin to serve.
    async fn open_listeners_if_slow<T>(
        &self,
        limit: Duration,
        why: &'static str,
        step: impl Future<Output = T>,
    ) -> T {
        let mut step = pin!(step);
        if let Ok(done) = tokio::time::timeout(limit, &mut step).await {
            return done;
        }

        if self.waits && !self.has_waited() {
            tracing::warn!(
                why,
                "start.slow: until the start is complete, {}",
                self.effect_of_waiting()
            );
            self.process.startup.enter(Stage::Waiting(why.into()));
        }
        step.await
    }

    /// Runs steps whose time grows with the configuration, so that no time limit suits them. They are given up if a new
    /// connection finds the database gone, because a frozen server would hold them for ever.
    async fn abort_on_outage<T>(
        &self,
        steps: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let gone = async {
            loop {
                tokio::time::sleep(SLOW_STEP).await;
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
            done = self.open_listeners_if_slow(SLOW_STEP, why, steps) => done,
            error = gone => Err(error),
        }
    }

    /// A platform's gateway migrates only if a migration is missing, so that a restart needs no more than the privileges
    /// to run. This is asked of the primary alone, because a standby's schema may lag.
    async fn must_migrate(&self) -> Result<bool, Error> {
        let ProcessState { config, pools, .. } = &*self.process;
        database::require_writable(&pools.operator).await?;
        pools
            .replication
            .require(&pools.operator)
            .await
            .map_err(Error::database("the database is not replicated"))?;
        if !config.server.platform {
            return Ok(false);
        }
        let missing = database::pending(&pools.operator)
            .await
            .map_err(Error::database("the schema can't be read"))?;
        if missing > 0 {
            tracing::info!(
                missing,
                "database.migrating: requests wait until the schema is up to date"
            );
        }
        Ok(missing > 0)
    }

    async fn join(&self) -> Result<(), Error> {
        let pool = &self.process.pools.operator;
        let incarnation = self.prepare_database(pool, false).await?;
        self.catch_up().await?;
        self.open(pool, incarnation).await
    }

    /// Like [`Self::join`], while the roles are running. Their pools wait until the database has what they rely on.
    async fn rejoin(&self) -> Result<(), Error> {
        let ProcessState { config, pools, .. } = &*self.process;
        if pools.continuity.is_broken() {
            let pool = Pools::unguarded(&self.route, &config.database);
            database::require_writable(&pool).await?;
            let incarnation = self.prepare_database(&pool, true).await?;
            self.open(&pool, incarnation).await?;
            let _ = tokio::time::timeout(RETRY_DELAY, pool.close()).await;
        }
        self.catch_up().await
    }

    /// Checks the schema, and writes what the process relies on: partitions, its data key, its file and repair's schedule.
    async fn prepare_database(&self, pool: &PgPool, is_rejoin: bool) -> Result<Incarnation, Error> {
        let ProcessState { pools, own, .. } = &*self.process;
        let incarnation = pools.continuity.begin_join(pool).await;
        if !self.is_embedded || is_rejoin {
            database::require_current_schema(pool).await?;
        }
        let incarnation = incarnation.map_err(Error::database("the database can't be reached"))?.ok_or_else(|| {
            Error::outage(
                "a restore of the database has not finished: `pg_restore` is connected, or the trigger `stamp_commit` on \
                 hookgate.outbox is missing. If the restore has failed, repeat it",
            )
        })?;
        database::partition_creation::ensure(pool)
            .await
            .map_err(Error::database("the day partitions can't be made"))?;

        let config = self.reload.config.lock().await;
        self.load_data_keys(pool).await?;
        self.declare(pool, &config, own.lock().await.file(), is_rejoin)
            .await?;

        let enrolled = query(pool, async |conn| {
            scheduler::enrol(conn, &config, None).await
        });
        enrolled
            .await
            .map_err(Error::database("the sources' repair can't be scheduled"))?;
        Ok(incarnation)
    }

    /// Lets the roles use the database.
    async fn open(&self, pool: &PgPool, incarnation: Incarnation) -> Result<(), Error> {
        let joined = self.process.pools.continuity.join(pool, incarnation).await;
        if let Some(loss) = joined.map_err(Error::database("the database can't be reached"))? {
            let lacks = if loss == Loss::Deliveries {
                "lacks"
            } else {
                "may lack"
            };
            tracing::error!(
                "database.went_back: it {lacks} deliveries that were acknowledged; see `hookgate status`"
            );
        }
        Ok(())
    }

    /// Gives each role what it needs from the database.
    async fn catch_up(&self) -> Result<(), Error> {
        self.compare_config().await?;

        if let Some(IngestCaches {
            writer,
            pairing,
            directory,
        }) = &self.ingest
        {
            writer
                .catch_up()
                .await
                .map_err(Error::database("the database can't be reached"))?;
            if !self.reload.program.skips_housekeeping {
                writer.warm().await;
            }
            pairing
                .refresh()
                .await
                .map_err(Error::database("the database can't be reached"))?;
            directory
                .read()
                .await
                .map_err(Error::database("the endpoints can't be read"))?;
        }

        if let Some(worker) = &self.reload.worker {
            let pool = &self.process.pools.operator;
            deliver::convert_old_data(pool, &self.process.data_keys)
                .await
                .map_err(Error::database("old data can't be converted"))?;
            let introduced = deliver::introduce(worker, pool).await;
            introduced.map_err(Error::database("the worker can't be registered"))?;
        }
        Ok(())
    }

    /// Loads the keys that encrypt payloads. Fails if the configured keys can't decrypt the stored payloads.
    async fn load_data_keys(&self, pool: &PgPool) -> Result<(), Error> {
        let ProcessState {
            config, data_keys, ..
        } = &*self.process;
        let limits = async { configuration::limits(&mut *single(pool).await?).await };
        let limits = limits
            .await
            .map_err(Error::database("the active configuration can't be read"))?;
        let kept = if limits.are_set() {
            limits.retention()
        } else {
            config.retention.clone()
        };
        let longest = kept.short.max(kept.standard).max(kept.long);
        key_rotation::start(data_keys, pool, longest)
            .await
            .map_err(|why| match why {
                Unusable::Database(error) => Error::database("the data keys can't be read")(error),
                Unusable::Unreadable { .. } => Error::invalid_config(why.to_string()),
            })
    }

    /// Registers the sources if this process has the ingest role, and the handlers if it has the worker role. Also checks
    /// whether the database is a copy.
    async fn declare(
        &self,
        pool: &PgPool,
        config: &Settings,
        file: &FileSettings,
        is_rejoin: bool,
    ) -> Result<(), Error> {
        if let Some(worker) = self
            .reload
            .worker
            .as_ref()
            .filter(|_| !config.forwards.is_empty())
        {
            let handlers = worker.definitions();
            let forgotten = query(pool, async |conn| {
                delete_outdated_breakers(conn, config, &handlers).await
            });
            forgotten.await.map_err(Error::database(
                "the breakers of former destinations can't be deleted",
            ))?;
        }

        // Transaction: the sources, handlers and limits commit together.
        let declared = async {
            let mut tx = begin(pool).await?;
            hookgate_config_history::activate(&mut tx, file, false).await?;
            if is_rejoin {
                registry::advance_generation_after_restore(&mut tx).await?;
                filters::record_reactivation(&mut tx, &file.fingerprint).await?;
            }
            let addresses = &self.process.pools.addresses;
            let copy = database_copy::record_addresses(&mut tx, addresses).await?;
            tx.commit().await.map(|()| copy)
        };
        let copy = declared
            .await
            .map_err(Error::database("sources and handlers can't be declared"))?;

        if let Some(copy) = copy {
            let advice = kinds::DATABASE_COPY.advice;
            tracing::error!("database.copy: {}. {advice}", copy.summary());
        }
        Ok(())
    }

    /// Compares the file with the active configuration.
    ///
    /// A handler gets only the events that are recorded after a worker has registered it. Workers that started in the same
    /// outage do that about now. So a process without a worker gives them time, before it records all that it buffered.
    async fn compare_config(&self) -> Result<(), Error> {
        let own = &self.process.own;
        let waits_for_workers =
            self.has_waited() && self.has_open_log() && self.reload.worker.is_none();
        let began = Instant::now();
        loop {
            let verdict = own.refresh(&mut *own.lock().await).await;
            let verdict =
                verdict.map_err(Error::database("the active configuration can't be read"))?;
            if !(waits_for_workers && verdict.lacks_handlers)
                || began.elapsed() >= MAX_WAIT_FOR_WORKERS
            {
                return Ok(());
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}
