//! Starts the roles of a gateway. Each role starts after the parts that it depends on.

use std::sync::Arc;

use arc_swap::ArcSwap;
use tokio::sync::Mutex;

use super::operator_role::{self, IngestState};
use super::process_state::{ProcessState, Reloadable};
use super::reload::Reload;
use super::running::Running;
use super::{Database, Listeners, Program, ingest, worker};
use crate::answers::Answers;
use crate::config::{ProcessRole, Settings};
use crate::database::{self, Pools, begin, query, single};
use crate::embedded::Embedded;
use crate::handler::{Handler, SharedState};
use crate::in_force::own_process::OwnProcess;
use crate::in_force::{self, FileSettings};
use crate::maintenance;
use crate::maintenance::key_rotation::{self, Unusable};
use crate::operations::{bulk_replay, erasure};
use crate::outbound::Resolver;
use crate::receive::endpoints::Endpoints;
use crate::receive::keys::TestServer;
use crate::sealing::DataKeys;
use crate::store::{breakers, configuration};
use crate::telemetry::traces::Tracer;
use crate::{Error, admin, destination, outbox, wake};

/// Starts all roles that the configuration names.
pub(super) async fn start(
    config: Settings,
    program: Program,
    handlers: Vec<Handler>,
    state: Arc<SharedState>,
    listeners: Listeners,
    database: Database,
    test_server: Option<TestServer>,
) -> Result<Running, Error> {
    let pools = database.pools.clone();
    if database.embedded.is_some() {
        database::migrate(&pools.operator).await?;
    } else {
        database::refuse_other_schema(&pools.operator).await?;
        database::partition_creation::ensure(&pools.operator)
            .await
            .map_err(Error::database("the day partitions can't be made"))?;
    }
    let data_keys = Arc::new(DataKeys::new(config.secrets.keys.clone(), config.secrets.seal_payloads));
    open_payloads(&data_keys, &config, &pools).await?;
    let file = written(&config, &handlers);
    declare(&config, &handlers, &file, &pools).await?;
    let own = Arc::new(OwnProcess::new(pools.operator.clone(), file, listeners.address(), program.loader.is_some()));
    own.judge(&mut *own.lock().await).await.map_err(Error::database("the configuration in force can't be read"))?;

    let watch = database.embedded.as_ref().map(Embedded::keep);
    let mut running = Running::new(database, config.server.shutdown_grace);
    if let Some(watch) = watch {
        running.background(watch);
    }
    running.background(Arc::clone(&own).follow());
    // `recorder.queue` also limits how many requests may wait for a handler's response. That limit has no setting of
    // its own.
    let answers = Arc::new(Answers::new(config.recorder.queue, running.stop_ingest.clone()));
    let reloadable = Reloadable {
        retention: Arc::clone(&own.retention),
        settings: Arc::new(ArcSwap::from_pointee(admin::Settings::of(&config))),
        endpoints: Arc::new(Endpoints::new(&config)),
    };
    let resolver = Resolver::of_operators(&config.outbound.allow, program.names.clone());
    let tracer = Tracer::new(&config.traces, resolver).map(|(tracer, sending)| {
        running.background(sending);
        tracer
    });
    running.tracer.clone_from(&tracer);
    let process = ProcessState { config, pools, wake: Arc::default(), answers, data_keys, reloadable, tracer };
    let runs = |role| process.config.server.roles.contains(&role);
    let mut ingest_state = IngestState::default();
    if runs(ProcessRole::Ingest) {
        ingest_state = ingest::start(&process, &mut running, listeners.ingest, test_server).await?;
    }
    let worker = match runs(ProcessRole::Worker) {
        true => Some(worker::start(&process, &mut running, handlers, state).await?),
        false => None,
    };
    let (reloadable, pools) = (process.reloadable.clone(), process.pools.clone());
    let config = Mutex::new(process.config.clone());
    let reload = Arc::new(Reload { program, config, pools, reloadable, worker, own: Arc::clone(&own) });
    running.reload = Some(Arc::clone(&reload));
    running.background(maintenance::incidents::watch(process.pools.operator.clone(), ingest_state.receiving.clone()));
    if runs(ProcessRole::Operator) {
        operator_role::start(&process, &mut running, listeners.operator, ingest_state, reload)?;
    }
    let ProcessState { config, pools, wake, data_keys, tracer, .. } = process;
    running.background(bulk_replay::run(pools.operator.clone(), Arc::clone(&data_keys), Arc::clone(&wake)));
    running.background(erasure::run(pools.operator.clone(), Arc::clone(&data_keys)));
    running.background(outbox::run(pools.operator.clone(), Arc::clone(&data_keys), Arc::clone(&wake), tracer));
    if config.database.listen {
        running.background(wake::announce(pools.operator.clone(), wake));
    }
    let keeping = maintenance::Settings {
        lease: config.worker.lease,
        rescues: config.worker.rescues,
        data_keys: Arc::clone(&data_keys),
        retention_changed: Arc::clone(&own.retention_changed),
    };
    running.background(key_rotation::keep(data_keys, pools.operator.clone()));
    running.background(maintenance::run(pools.operator, keeping));
    Ok(running)
}

/// Loads the keys that encrypt payloads. Fails if the configured keys can't decrypt the stored payloads.
async fn open_payloads(keys: &DataKeys, config: &Settings, pools: &Pools) -> Result<(), Error> {
    let limits = async { configuration::limits(&mut *single(&pools.operator).await?).await };
    let limits = limits.await.map_err(Error::database("the configuration in force can't be read"))?;
    let kept = if limits.are_set() { limits.retention() } else { config.retention.frozen.clone() };
    let longest = kept.short.max(kept.standard).max(kept.long);
    key_rotation::start(keys, &pools.operator, longest).await.map_err(|why| match why {
        Unusable::Database(error) => Error::database("the data keys can't be read")(error),
        Unusable::Unreadable { .. } => Error::contradiction(why.to_string()),
    })
}

/// Registers the sources if this process has the ingest role, and the handlers if it has the worker role.
async fn declare(config: &Settings, handlers: &[Handler], file: &FileSettings, pools: &Pools) -> Result<(), Error> {
    if config.server.roles.contains(&ProcessRole::Worker) && !config.forwards.is_empty() {
        let forgotten = query(&pools.operator, async |conn| forget_former_breakers(conn, config, handlers).await);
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

/// Deletes the outdated circuit breakers of the forwards in `config`. A breaker is outdated if none of `handlers` uses
/// it, for example because the forward's host changed. If such a breaker is open, it would stay open, because only a
/// job that uses it can close it.
pub(super) async fn forget_former_breakers(
    conn: &mut sqlx::PgConnection,
    config: &Settings,
    handlers: &[Handler],
) -> sqlx::Result<()> {
    let forwards: Vec<&str> = config.forwards.iter().map(|forward| forward.name.as_str()).collect();
    let current: Vec<&str> = handlers.iter().filter_map(|handler| handler.breaker.as_deref()).collect();
    breakers::forget_former(conn, &forwards, &current, &destination::schemes()).await
}

/// Extracts the part of a configuration that the database holds.
pub(super) fn written(config: &Settings, handlers: &[Handler]) -> FileSettings {
    FileSettings::of(config, handlers.iter().map(Handler::row).collect())
}
