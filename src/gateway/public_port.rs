//! Starts the listeners that may be reachable from the internet: `server.ingest` and `server.health`.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::Router;
use axum::middleware::from_fn_with_state;
use hookgate_admin::listener::{probes, shared_port};
use hookgate_health::readiness::Vitals;
use hookgate_receive as receive;
use hookgate_receive::serve::{self, Certificates};
use tokio::net::TcpListener;

use super::ingest::Receiver;
use super::parts::ProcessState;
use super::running::Running;
use crate::Error;

/// How long requests in flight may delay a shutdown while new connections wait for the next process. That is enough to
/// store a webhook, and leaves the restart most of the ten seconds for which GitHub waits.
const GRACE_WHILE_CONNECTIONS_WAIT: Duration = Duration::from_secs(4);

/// Starts the listener at `server.ingest`, which has the health checks too. On a platform, `operator` is the admin API.
pub(super) fn start(
    process: &ProcessState,
    running: &mut Running,
    listener: TcpListener,
    receiver: Option<Receiver>,
    operator: Option<Router>,
    mut vitals: Vitals,
) -> Result<(), Error> {
    let mut settings = process.config.server.clone();
    if running.is_socket_kept {
        settings.shutdown_grace = settings.shutdown_grace.min(GRACE_WHILE_CONNECTIONS_WAIT);
    }
    let certificates = settings
        .tls
        .as_ref()
        .map(Certificates::open)
        .transpose()?
        .map(Arc::new);
    if let Some(certificates) = &certificates {
        running
            .tasks
            .spawn("tls_reload", certificates, Certificates::keep);
    }
    // The socket's own address may be `::`, although `::1` can't be reached, as in many containers.
    let address = listener
        .local_addr()
        .ok()
        .map(|bound| SocketAddr::new(settings.ingest.ip(), bound.port()));
    let mut router = Router::new();
    let mut writers = None;
    let mut ingest = Weak::new();
    if let Some(receiver) = receiver {
        running.ingest_addr = address;
        (router, writers, ingest) = (receiver.router, Some(receiver.writers), receiver.ingest);
        // A load balancer that drops a gateway for its stalled worker would turn late webhooks into lost ones.
        vitals.worker_lease = None;
    }
    let stop = running.stop_ingest.clone();
    let router = router.merge(probes::router(vitals, stop.clone()));
    let misdirected = from_fn_with_state(ingest, receive::rejected::misdirected::around_fallback);
    let router = match operator {
        Some(operator) => {
            running.operator_addr = address.filter(|_| process.api_settings.load().has_logins());
            shared_port::together(router, operator.layer(misdirected))
        }
        None => router.fallback_service(
            Router::new()
                .fallback(receive::unknown_path)
                .layer(misdirected),
        ),
    };
    let serving = process.startup.serving(async move {
        serve::serve(listener, router, &settings, certificates, stop).await
    });
    running.ingest = Some(running.spawn_role(async move {
        serving.await;
        if let Some(writers) = writers {
            writers.finish().await;
        }
    }));
    Ok(())
}

/// Starts the listener at `server.health`. It answers until the process has stopped.
pub(super) fn start_health(
    process: &ProcessState,
    running: &mut Running,
    listener: TcpListener,
    vitals: Vitals,
) {
    let router =
        probes::router(vitals, running.stop_ingest.clone()).fallback(receive::unknown_path);
    let settings = process.config.server.clone();
    let stop = running.stop_operator.clone();
    let startup = process.startup.clone();

    let state = (Arc::new(listener), router, settings, stop);
    running.tasks.spawn(
        "health_listener",
        &state,
        move |(listener, router, settings, stop)| {
            startup
                .serving(async move { serve::serve(listener, router, &settings, None, stop).await })
        },
    );
}
