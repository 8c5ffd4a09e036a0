//! Starts the ingest role, which receives and stores webhooks.

use std::sync::Arc;

use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::operator_role::IngestState;
use super::parts::ProcessState;
use super::running::Running;
use crate::config::IntakeLog;
use crate::receive::body::BodyLimits;
use crate::receive::command::Commands;
use crate::receive::database_clock::{self, DatabaseClock};
use crate::receive::intake::{self, Intake, Local};
use crate::receive::keys::{KeyStore, Outbound, TestServer};
use crate::receive::pairing_handshake::{self, Pairing};
use crate::receive::quarantine::Quarantine;
use crate::receive::recorder::{Recorder, Settings};
use crate::receive::release::Receiving;
use crate::receive::write::Writer;
use crate::receive::{self, Ingest, respond, secret_usage};
use crate::serve::{self, Certificates};
use crate::store::partitions;
use crate::{Error, database, hops, registry};

/// Starts the ingest listener and its background tasks. If `listener` is `None`, the embedding program serves the
/// router itself.
pub(super) async fn start(
    process: &ProcessState,
    running: &mut Running,
    listener: Option<TcpListener>,
    test_server: Option<TestServer>,
) -> Result<IngestState, Error> {
    running.ingest_addr = listener.as_ref().and_then(|listener| listener.local_addr().ok());
    let settings = process.config.server.clone();
    let certificates = settings.tls.as_ref().map(Certificates::open).transpose()?.map(Arc::new);
    let (ingest, mut ingest_state, mut writers) = ingest(process, test_server).await?;
    let ingest = Arc::new(ingest);
    ingest_state.receiving = Receiving::of(&ingest);
    let pool = &process.pools.ingest;
    running.background(respond::poll_answers(
        Arc::clone(&process.answers),
        Arc::clone(&process.data_keys),
        pool.clone(),
    ));
    running.background(database_clock::sync_forever(Arc::clone(&ingest.clock), pool.clone()));
    running.background(pairing_handshake::refresh_forever(Arc::clone(&ingest.pairing)));
    let (uses, operators) = (Arc::clone(&ingest.uses), process.pools.operator.clone());
    running.background(secret_usage::store_forever(Arc::clone(&uses), operators.clone()));
    if let Some(certificates) = &certificates {
        running.background(Arc::clone(certificates).keep());
    }
    let stop = running.stop_ingest.clone();
    let router = receive::router(ingest);
    if listener.is_none() {
        running.ingest_router = Some(router.clone());
    }
    running.ingest = Some(running.watched(async move {
        match listener {
            Some(listener) => {
                let router = router.fallback(receive::unknown_path);
                serve::serve(listener, router, &settings, certificates, stop).await;
            }
            None => {
                stop.cancelled().await;
                drop(router);
            }
        }
        // The router has been dropped, and with it the `Ingest`. The tasks in `writers` now store their queued requests
        // and exit. But an unfinished request may still keep the `Ingest` alive, so wait for the tasks with a timeout.
        let written = async { while writers.join_next().await.is_some() {} };
        if tokio::time::timeout(settings.shutdown_grace, written).await.is_err() {
            tracing::warn!("recorder.grace_over");
        }
        if let Err(error) = uses.store(&operators).await {
            tracing::debug!(%error, "secret_uses.lost: those of the last minute");
        }
    }));
    Ok(ingest_state)
}

/// Builds the ingest listener's shared state, `Ingest`. The returned tasks exit when the `Ingest` is dropped.
async fn ingest(
    process: &ProcessState,
    test_server: Option<TestServer>,
) -> Result<(Ingest, IngestState, JoinSet<()>), Error> {
    let ProcessState { config, pools, wake, answers, data_keys, own, endpoints, tracer, .. } = process;
    let unreachable = || Error::database("the database can't be reached");
    let table = registry::load(&pools.ingest).await.map_err(unreachable())?;
    let now = async { partitions::now(&mut *database::single(&pools.ingest).await?).await };
    let now = now.await.map_err(unreachable())?;
    let clock = Arc::new(DatabaseClock::new(now));
    let writer = Arc::new(Writer::new(
        pools.ingest.clone(),
        Arc::clone(&clock),
        table,
        Arc::clone(&own.retention),
        Arc::clone(wake),
        Arc::clone(data_keys),
    ));
    writer.warm().await;
    let settings = Settings {
        batch: config.recorder.batch,
        batch_bytes: config.recorder.batch_bytes,
        queue: config.recorder.queue,
        queue_bytes: config.recorder.queue_bytes,
        writers: config.recorder.writers,
        timeout: config.recorder.timeout,
    };
    let (recorder, mut writers) = Recorder::start(&settings, Arc::clone(&writer));
    let recording = Arc::clone(&writer.recording);
    let commands = Commands::new(Arc::clone(&writer), &mut writers);
    let intake = intake(process, recorder, Arc::clone(&writer), &mut writers).await?;
    let ingest_state = IngestState { recording, intake: intake.occupancy(), ..IngestState::default() };
    // The quarantine uses the operator pool, so that refused requests can't take connections from valid ones.
    let (pool, keys) = (pools.operator.clone(), Arc::clone(data_keys));
    let (quarantine, keeping) = Quarantine::new(pool, keys, *config.quarantine);
    writers.spawn(keeping.run());

    let pairing = Pairing::new(pools.ingest.clone(), config.secrets.keys.clone(), Arc::clone(endpoints));
    let pairing = Arc::new(pairing);
    pairing.refresh().await.map_err(unreachable())?;
    let scheme = if config.server.tls.is_some() { "https" } else { "http" };
    let ingest = Ingest {
        endpoints: Arc::clone(endpoints),
        pairing,
        listens_at: format!("{scheme}://{}", config.server.ingest),
        trusted_proxies: config.server.trusted_proxies.clone(),
        limits: BodyLimits::new(config.server.bytes_in_flight, config.server.body_timeout, config.server.stall_timeout),
        clock,
        writer,
        intake,
        refusals: Arc::clone(&ingest_state.refusals),
        quarantine,
        answers: Arc::clone(answers),
        commands,
        keys: KeyStore::new(Outbound::new(test_server)),
        circles: hops::Alarm::default(),
        uses: Arc::default(),
        tracer: tracer.clone(),
    };
    Ok((ingest, ingest_state, writers))
}

/// Builds the component that stores verified requests. Its background tasks are added to `tasks`, and exit when the
/// component is dropped.
async fn intake(
    ProcessState { config, endpoints, .. }: &ProcessState,
    recorder: Recorder,
    writer: Arc<Writer>,
    tasks: &mut JoinSet<()>,
) -> Result<Intake, Error> {
    let folder = match config.intake.log {
        IntakeLog::Off => return Ok(Intake::without_log(recorder)),
        IntakeLog::Local => config.intake.folder.clone(),
    };
    let unusable = |why: &dyn std::fmt::Display| {
        Error::contradiction(format!("the intake log in {} can't be used: {why}", config.intake.folder.display()))
    };
    // Use a blocking thread, because opening the log after a crash reads the whole file.
    let opened = tokio::task::spawn_blocking(move || Local::open(&folder)).await.map_err(|error| unusable(&error))?;
    let log = opened.map_err(|error| unusable(&error))?;
    let settings = intake::Settings {
        size: config.intake.size as u64,
        overload: config.intake.overload,
        timeout: config.recorder.timeout,
        batch: (config.recorder.batch, config.recorder.batch_bytes),
    };
    let with_log = Intake::with_log(recorder, writer, Arc::new(log), Arc::clone(endpoints), settings, tasks);
    with_log.await.map_err(|error| unusable(&error))
}
