//! Builds the roles of a gateway, each after the parts that it depends on. None of that needs the database: whatever
//! does is in `completion.rs`, or waits for it.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use futures_util::FutureExt;
use hookgate_base::Startup;
use hookgate_base::answers::Answers;
use hookgate_base::outbound::Resolver;
use hookgate_base::sealing::DataKeys;
use hookgate_config::{self as config, ProcessRole, Settings};
use hookgate_deliver::handler::{Handler, SharedState};
use hookgate_deliver::internal::*;
use hookgate_destination as destination;
use hookgate_embedded::Embedded;
use hookgate_operations::archive::Archive;
use hookgate_operations::features::handlers::rescan;
use hookgate_operations::features::status::health::Vitals;
use hookgate_operations::features::{bulk_replay, erasure};
use hookgate_operations::in_force::FileSettings;
use hookgate_operations::in_force::own_process::OwnProcess;
use hookgate_operations::maintenance::key_rotation;
use hookgate_operations::{admin, alerts, maintenance};
use hookgate_proxy::Proxy;
use hookgate_receive::credentials::public_keys::TestServer;
use hookgate_receive::ownership::Stores;
use hookgate_receive::producers::outbox;
use hookgate_receive::record::readiness::Recording;
use hookgate_receive::sources::Sources;
use hookgate_repair::scheduler::Scheduler;
use hookgate_store::database::Pools;
use hookgate_store::registry::RoutingTable;
use hookgate_store::sql::queue::breakers;
use hookgate_store::wake;
use hookgate_store::wake::Wake;
use hookgate_telemetry::traces::Tracer;
use tokio::sync::Mutex;
use tokio_util::task::TaskTracker;

use super::completion::Completion;
use super::operator_role::{self, IngestState};
use super::reload::Reload;
use super::running::Running;
use super::{Database, Listeners, Program, ingest, public_port, worker};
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
    /// The operator API's settings. A reload replaces them.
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
    /// The OpenTelemetry tracer, or `None` if tracing is disabled.
    pub(super) tracer: Option<Tracer>,
    /// Each local intake log holds a token of this while its file is open.
    pub(super) open_logs: TaskTracker,
    pub(super) startup: Startup,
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
    let archive = Archive::start(&config).await?;
    let proxies = program.proxies(&config)?.into_iter();
    let proxies = proxies
        .map(|(name, proxy)| (name, Arc::new(ArcSwap::new(proxy))))
        .collect();
    let pools = database.pools.clone();
    let route = Arc::clone(&database.route);
    let startup = Startup::begin();
    let data_keys = Arc::new(DataKeys::new(
        config.secrets.keys().clone(),
        config.secrets.seal_payloads,
    ));
    let rows: Vec<_> = handlers.iter().map(Handler::row).collect();
    let table = RoutingTable::provisional(&config, &rows);
    let file = FileSettings::of(&config, rows);
    let own = Arc::new(OwnProcess::new(
        pools.operator.clone(),
        file,
        listeners.address(),
        program.loader.is_some(),
    ));

    let watch = database.embedded.as_ref().map(Embedded::keep);
    let is_embedded = watch.is_some();
    let waits = !is_embedded && program.waits.unwrap_or(super::buffers(&config));
    let runs_housekeeping = !program.skips_housekeeping;
    let mut running = Running::new(database, startup.clone(), config.server.shutdown_grace);
    if let Some(watch) = watch {
        running.background(watch);
    }
    let stores = super::stores::start(&config, &pools, archive.as_ref(), &mut running)?;
    let archive = archive.map(|archive| archive.among(&stores));
    let wake = Arc::<Wake>::default();
    let lookout = wake.lookout.clone();
    running.background(
        lookout
            .clone()
            .run(pools.operator.clone(), config.worker.lease),
    );
    running.background(Arc::clone(&own).follow(lookout.clone()));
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
    let dialer = hookgate_net::Dialer::new(&config.outbound, resolver);
    let tracer = Tracer::new(&config.traces, &dialer).map(|(tracer, sending)| {
        running.at_once(sending);
        tracer
    });
    let process = Arc::new(ProcessState {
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
        tracer,
        open_logs: running.open_logs.clone(),
        startup,
    });
    let runs = |role| process.config.server.roles.contains(&role);
    let (receiver, ingest_state) = match runs(ProcessRole::Ingest) {
        true => Some(ingest::start(&process, &mut running, table, test_server).await?),
        false => None,
    }
    .unzip();
    let mut ingest_state: IngestState = ingest_state.unwrap_or_else(|| IngestState {
        recording: Arc::new(Recording::new(process.pools.replication.clone())),
        ..IngestState::default()
    });
    let inspector =
        super::intake_logs::inspect(&process, &mut running, ingest_state.intake.clone())?;
    ingest_state.receiving.logs.bucket.clone_from(&inspector);
    ingest_state.receiving.stores.clone_from(&process.stores);
    ingest_state.receiving.data_keys = Some(Arc::clone(&process.data_keys));
    process
        .own
        .logs
        .get_or_init(|| ingest_state.receiving.logs.clone());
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
        ingest: receiver
            .as_ref()
            .map(|receiver| receiver.unfinished.clone()),
        reload: Arc::clone(&reload),
    });
    let active = Arc::clone(&reload);
    let forwards: alerts::Forwards = Box::new(move || Arc::clone(&active).alert_forwards().boxed());
    let lease = process.config.worker.lease;
    let monitor = alerts::Monitor::new(
        process.pools.clone(),
        vitals.clone(),
        lookout.clone(),
        lease,
        forwards,
    );
    running.at_once(monitor.run().boxed());
    running.background(hookgate_store::outage::examine(
        process.pools.operator.clone(),
    ));
    let pool = process.pools.operator.clone();
    let receiving = ingest_state.receiving.clone();
    let active = Arc::clone(&reload);
    let dashboard = async move || active.dashboard_url().await;
    running.background(maintenance::approval_alerts::watch(
        pool,
        receiving,
        lookout.clone(),
        dashboard,
    ));
    let repairing =
        Arc::clone(&process.repair).run(ingest_state.receiving.clone(), lookout.clone());
    let repairing = running
        .stop_ingest
        .clone()
        .run_until_cancelled_owned(repairing);
    running.background(repairing.map(drop));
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
        (None, Some(receiver)) => receiver.hand_over(&mut running),
        (None, None) => {}
    }
    let ProcessState {
        config,
        pools,
        wake,
        data_keys,
        own,
        tracer,
        ..
    } = &*process;
    let pool = &pools.operator;
    running.background(bulk_replay::run(
        pool.clone(),
        Arc::clone(data_keys),
        Arc::clone(wake),
    ));
    running.background(rescan::run(
        pool.clone(),
        Arc::clone(data_keys),
        Arc::clone(wake),
        Arc::clone(own),
    ));
    running.background(erasure::run(
        pool.clone(),
        Arc::clone(data_keys),
        erasure::Buckets::new(process.archive.clone(), inspector),
        lookout.clone(),
    ));
    if let Some(archive) = &process.archive {
        running.background(hookgate_operations::features::archive::run(
            pool.clone(),
            Arc::clone(data_keys),
            archive.clone(),
            lookout.clone(),
        ));
    }
    running.background(outbox::run(
        pool.clone(),
        Arc::clone(data_keys),
        Arc::clone(wake),
        tracer.clone(),
    ));
    if config.database.listen {
        running.background(wake::announce(pool.clone(), Arc::clone(wake)));
    }
    if config.database.replicated {
        running.background(maintenance::watch_standbys(pools.clone()));
    }
    running.background(key_rotation::keep(
        Arc::clone(data_keys),
        pool.clone(),
        Arc::clone(&pools.continuity),
    ));
    let config::Worker { lease, rescues, .. } = *config.worker;
    running.background(maintenance::watch_jobs(
        pool.clone(),
        lookout,
        lease,
        rescues,
        process.startup.clone(),
    ));
    if runs_housekeeping {
        running.background(maintenance::run_housekeeping(
            pools.clone(),
            lease,
            Arc::clone(data_keys),
            Arc::clone(&own.retention_changed),
            process.archive.clone(),
        ));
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

/// Deletes the outdated circuit breakers of the forwards in `config`. A breaker is outdated if none of `handlers` uses
/// it, for example because the forward's host changed. If such a breaker is open, it would stay open, because only a
/// job that uses it can close it.
pub(super) async fn forget_former_breakers(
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
    breakers::forget_former(conn, &forwards, &current, &destination::schemes()).await
}
