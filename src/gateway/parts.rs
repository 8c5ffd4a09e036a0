//! Builds the roles of a gateway, each after the parts that it depends on. None of that needs the database: whatever
//! does is in `completion.rs`, or waits for it.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use hookgate_admin::listener as admin;
use hookgate_archive::Archive;
use hookgate_base::Startup;
use hookgate_base::answers::Answers;
use hookgate_base::outbound::Resolver;
use hookgate_base::sealing::DataKeys;
use hookgate_config::{self as config, ProcessRole, Settings};
use hookgate_config_history::FileSettings;
use hookgate_config_history::own_process::OwnProcess;
use hookgate_deliver::handler::{Handler, SharedState};
use hookgate_deliver::internal::*;
use hookgate_destination as destination;
use hookgate_embedded::Embedded;
use hookgate_health::readiness::Vitals;
use hookgate_receive::credentials::public_keys::TestServer;
use hookgate_receive::ownership::Stores;
use hookgate_receive::record::readiness::Recording;
use hookgate_receive::sources::Sources;
use hookgate_repair::backfill::Targets;
use hookgate_repair::objects::ObjectClients;
use hookgate_repair::scheduler::Scheduler;
use hookgate_store::database::Pools;
use hookgate_store::registry::RoutingTable;
use hookgate_store::sql::queue::breakers;
use hookgate_store::wake::Wake;
use hookgate_telemetry::traces::Tracer;
use tokio::sync::{Mutex, watch};
use tokio_util::task::TaskTracker;

use super::completion::Completion;
use super::operator_role::{self, IngestState};
use super::proxies::Proxy;
use super::reload::Reload;
use super::running::Running;
use super::{Database, Listeners, Program, background, ingest, public_port, worker};
use crate::Error;

/// State shared by all roles in a process: the configuration, connection pools and notification channels.
#[derive(Debug)]
pub(super) struct ProcessState {
    /// The configuration at the start. A reload does not replace it.
    pub(super) config: Arc<Settings>,
    pub(super) pools: Pools,
    /// Wakes workers when jobs are created: this process's worker directly, and other processes through LISTEN/NOTIFY.
    pub(super) wake: Arc<Wake>,
    pub(super) answers: Arc<Answers>,
    pub(super) data_keys: Arc<DataKeys>,
    pub(super) own: Arc<OwnProcess>,
    /// The archive that this process's file names.
    pub(super) archive: Option<Archive>,
    pub(super) stores: Stores,
    /// The admin API's settings. A reload replaces them.
    pub(super) api_settings: Arc<ArcSwap<admin::Settings>>,
    /// The sources and templates of the file. A reload replaces them. Used only if this process has the ingest role.
    pub(super) sources: Arc<Sources>,
    /// The tools of the file. A reload replaces them.
    #[cfg(feature = "mcp")]
    pub(super) tools: Arc<hookgate_proxy::mcp::Tools>,
    /// A reload replaces each proxy, and neither adds nor removes one.
    pub(super) proxies: BTreeMap<config::Name, Arc<ArcSwap<Proxy>>>,
    /// Gets back the missed events of the sources that this process receives.
    pub(super) repair: Arc<Scheduler>,
    /// Reads objects from the APIs of the sources' providers.
    pub(super) objects: Arc<ObjectClients>,
    /// The state tables that this process can backfill. A reload replaces them.
    pub(super) backfill_targets: watch::Sender<Targets>,
    /// The OpenTelemetry tracer, or `None` if tracing is disabled.
    pub(super) tracer: Option<Tracer>,
    /// Each local intake log holds a token of this while its file is open.
    pub(super) open_logs: TaskTracker,
    pub(super) startup: Startup,
}

impl ProcessState {
    async fn new(
        config: Settings,
        program: &Program,
        pools: Pools,
        own: Arc<OwnProcess>,
        running: &mut Running,
    ) -> Result<Arc<Self>, Error> {
        let archive = Archive::start(&config).await?;
        let proxies = program.proxies(&config)?.into_iter();
        let proxies = proxies
            .map(|(name, proxy)| (name, Arc::new(ArcSwap::new(proxy))))
            .collect();
        let data_keys = Arc::new(DataKeys::new(
            config.secrets.keys().clone(),
            config.secrets.seal_payloads,
        ));

        let stores = super::stores::start(&config, &pools, archive.as_ref(), running)?;
        let archive = archive.map(|archive| archive.guarded_by(&stores));
        let wake = Arc::<Wake>::default();

        // `recorder.queue` also limits how many requests may wait for a handler's response. That limit has no setting of
        // its own.
        let answers = Arc::new(Answers::new(
            config.recorder.queue,
            running.stop_ingest.clone(),
        ));
        let api_settings = Arc::new(ArcSwap::from_pointee(admin::Settings::of(&config)));
        running.api_settings = Arc::clone(&api_settings);

        let sources = Arc::new(Sources::new(&config));
        let resolver = Resolver::for_operator_urls(&config.outbound.allow, program.names.clone());
        let repair = Arc::new(Scheduler::new(pools.operator.clone(), &config, &resolver));
        let objects = Arc::new(ObjectClients::new(
            pools.operator.clone(),
            Arc::clone(&data_keys),
            &config,
            &resolver,
            &repair,
        ));
        let backfill_targets = watch::Sender::new(super::backfill::targets(&config, &resolver));
        let dialer = hookgate_net::Dialer::new(&config.outbound, resolver);
        let tracer = Tracer::new(&config.traces, &dialer, &mut running.tasks);

        Ok(Arc::new(Self {
            #[cfg(feature = "mcp")]
            tools: Arc::new(hookgate_proxy::mcp::Tools::new(&config)),
            config: Arc::new(config),
            pools,
            wake,
            answers,
            data_keys,
            own,
            archive,
            stores,
            api_settings,
            sources,
            proxies,
            repair,
            objects,
            backfill_targets,
            tracer,
            open_logs: running.open_logs.clone(),
            startup: running.startup().clone(),
        }))
    }
}

/// Starts all roles that the configuration names. Returns when the start is complete, or waits for the database.
pub(super) async fn start(
    config: Settings,
    program: Program,
    handlers: Vec<Handler>,
    state: Arc<SharedState>,
    listeners: Listeners,
    database: Database,
    test_server: Option<TestServer>,
) -> Result<Running, Error> {
    if config.server.roles.contains(&ProcessRole::Operator) {
        // Install the recorder before the first task registers its metric.
        hookgate_telemetry::metrics()?;
    }

    let pools = database.pools.clone();
    let route = Arc::clone(&database.route);
    let keep_embedded = database.embedded.as_ref().map(Embedded::keep_factory);
    let is_embedded = keep_embedded.is_some();
    let waits = !is_embedded && program.waits.unwrap_or(super::has_intake_log(&config));
    let mut running = Running::new(database, Startup::begin(), config.server.shutdown_grace);
    running.is_socket_kept = listeners.is_public_kept;
    if let Some(keep) = keep_embedded {
        running
            .tasks
            .spawn_after_startup("embedded_postgres", &(), move |()| keep());
    }

    let rows: Vec<_> = handlers.iter().map(Handler::row).collect();
    let table = RoutingTable::provisional(&config, &rows);
    let file = FileSettings::new(&config, rows);
    let own = Arc::new(OwnProcess::new(
        pools.operator.clone(),
        file,
        listeners.address(),
        listeners.is_public_inherited,
        program.loader.is_some(),
    ));

    let process = ProcessState::new(config, &program, pools, own, &mut running).await?;

    let runs = |role| process.config.server.roles.contains(&role);
    let (receiver, ingest_state) = match runs(ProcessRole::Ingest) {
        true => Some(ingest::start(&process, &mut running, table, test_server).await?),
        false => None,
    }
    .unzip();
    let ingest_state = complete_ingest_state(&process, &mut running, ingest_state)?;
    let vitals = Vitals {
        pool: process.pools.operator.clone(),
        recording: Arc::clone(&ingest_state.recording),
        intake: ingest_state.intake.clone(),
        receiving: ingest_state.receiving.clone(),
        worker_lease: runs(ProcessRole::Worker).then_some(process.config.worker.lease),
        startup: process.startup.clone(),
    };

    let worker =
        runs(ProcessRole::Worker).then(|| worker::start(&process, &mut running, handlers, state));
    let config = Mutex::new(Arc::clone(&process.config));
    let reload = Arc::new(Reload {
        program,
        config,
        process: Arc::clone(&process),
        worker,
    });
    running.reload = Some(Arc::clone(&reload));
    running.complete(Completion {
        process: Arc::clone(&process),
        route,
        is_embedded,
        waits,
        ingest: receiver.as_ref().map(|receiver| receiver.caches.clone()),
        reload: Arc::clone(&reload),
    });
    background::start(&mut running, &reload, &vitals);

    let operator = match runs(ProcessRole::Operator) {
        true => operator_role::start(
            &process,
            &mut running,
            listeners.operator,
            ingest_state,
            reload,
        )?,
        false => None,
    };
    let ingest = receiver
        .as_ref()
        .map(|receiver| receiver.ingest.clone())
        .unwrap_or_default();
    super::proxies::start(&process, &mut running, listeners.proxies, &ingest)?;

    if let Some(listener) = listeners.health {
        public_port::start_health(&process, &mut running, listener, vitals.clone());
    }
    match (listeners.public, receiver) {
        (Some(listener), receiver) => {
            public_port::start(&process, &mut running, listener, receiver, operator, vitals)?;
        }
        (None, Some(receiver)) => receiver.expose_router(&mut running),
        (None, None) => {}
    }

    match process.startup.opened().await {
        Ok(()) => Ok(running),
        Err(error) => {
            // This frees the ports and the intake log, so that the program can try again.
            running.shutdown().await;
            Err(error)
        }
    }
}

/// Adds what a process knows about stored requests even without the ingest role, such as the shared intake log.
fn complete_ingest_state(
    process: &ProcessState,
    running: &mut Running,
    ingest_state: Option<IngestState>,
) -> Result<IngestState, Error> {
    let mut ingest_state = ingest_state.unwrap_or_else(|| IngestState {
        recording: Arc::new(Recording::new(process.pools.replication.clone())),
        ..IngestState::default()
    });

    ingest_state.receiving.logs.bucket =
        super::intake_logs::inspect(process, running, ingest_state.intake.clone())?;
    ingest_state.receiving.stores.clone_from(&process.stores);
    ingest_state.receiving.data_keys = Some(Arc::clone(&process.data_keys));
    process
        .own
        .logs
        .get_or_init(|| ingest_state.receiving.logs.clone());

    Ok(ingest_state)
}

/// Deletes the outdated circuit breakers of the forwards in `config`. A breaker is outdated if none of `handlers` uses
/// it, for example because the forward's host changed. If such a breaker is open, it would stay open, because only a
/// job that uses it can close it.
pub(super) async fn delete_outdated_breakers(
    conn: &mut sqlx::PgConnection,
    config: &Settings,
    handlers: &[Handler],
) -> sqlx::Result<()> {
    let forwards: Vec<&str> = config
        .forwards
        .iter()
        .map(|forward| forward.name.as_str())
        .collect();
    let current: Vec<&str> = handlers
        .iter()
        .filter_map(|handler| handler.breaker())
        .collect();
    breakers::delete_obsolete(conn, &forwards, &current, &destination::schemes()).await
}
