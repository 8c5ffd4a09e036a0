//! Serves a router on a listener that anybody may reach: HTTP/1.1 and HTTP/2, with or without TLS.
//!
//! Promise: inactive clients are disconnected, and a client with many connections does not block others. When the
//! gateway stops, requests in flight are still answered.

mod connection;
mod connection_limits;
mod frames;
mod framing;
mod peer;
mod progress;
mod socket;
mod socket_owner;
mod timed_stream;
mod tls;

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use connection::Server;
use connection_limits::ConnectionSlots;
use hookgate_config as config;
use hookgate_telemetry as telemetry;
pub(crate) use peer::Peer;
pub use socket::ClientConnection;
pub use socket_owner::can_identify_clients;
pub use tls::Certificates;

/// The pause after `accept` fails. Most causes, such as running out of file descriptors, persist for a while.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// The minimum interval between log lines about `accept` errors.
const ERROR_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Serves until `stop` is cancelled, then waits at most `server.shutdown_grace` for the requests in flight, and
/// closes their connections.
pub async fn serve(
    listener: impl Into<Arc<TcpListener>>,
    router: Router,
    settings: &config::ServerSettings,
    certificates: Option<Arc<Certificates>>,
    stop: CancellationToken,
) {
    let listener: Arc<TcpListener> = listener.into();
    let max_total = connection_limits::cap_to_descriptor_limit(settings.connections);
    let slots = Arc::new(ConnectionSlots::new(
        max_total,
        settings.connections_per_peer,
        settings.trusted_proxies.clone(),
    ));
    let server = Arc::new(Server::new(router, settings, certificates, stop.clone()));
    let connection_tasks = TaskTracker::new();
    let mut error_logged_at: Option<Instant> = None;

    loop {
        let (stream, peer) = tokio::select! {
            () = stop.cancelled() => break,
            accepted = listener.accept() => match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    if error_logged_at.is_none_or(|at| at.elapsed() >= ERROR_LOG_INTERVAL) {
                        tracing::warn!(%error, "listener.accept_failed: can't accept connections; retrying");
                        error_logged_at = Some(Instant::now());
                    }
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                    continue;
                }
            },
        };

        match slots.take(peer.ip()) {
            Ok(slot) => {
                // Turn off Nagle's algorithm, which would delay small responses.
                if let Err(error) = stream.set_nodelay(true) {
                    tracing::debug!(%error, "listener.nodelay_failed");
                }
                Arc::clone(&server).spawn_connection(&connection_tasks, stream, peer, slot);
            }
            Err(reason) => count_closed(reason),
        }
    }

    drop(listener);
    connection_tasks.close();
    if tokio::time::timeout(settings.shutdown_grace, connection_tasks.wait())
        .await
        .is_err()
    {
        tracing::warn!(
            "listener.grace_over: requests were still running when their time to finish was over"
        );
        server.abort_connections();
    }
}

/// Counts a connection that the gateway closed or refused.
fn count_closed(reason: &'static str) {
    metrics::counter!(telemetry::CONNECTIONS_CUT, "reason" => reason).increment(1);
}
