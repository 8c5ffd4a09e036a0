//! Has systemd keep the socket of `server.ingest` open during a restart, so that connections wait for the next gateway.
//!
//! The gateway binds the socket, and puts it into the service's file descriptor store. systemd passes it to the next
//! process by socket activation, and closes it when the service is stopped: <https://systemd.io/FILE_DESCRIPTOR_STORE/>.
//! Unlike with a socket unit, the configuration remains the only place that says where to listen.

use std::io;
use std::net::TcpListener;
use std::time::{Duration, Instant};

use hookgate_config::ServerSettings;
use listenfd::ListenFd;

use super::service_manager::ServiceManager;
use crate::Error;
use crate::gateway::listen_at;

/// The socket's name in the store, and in `LISTEN_FDNAMES`.
const NAME: &str = "ingest";
/// How long systemd may take to close a socket that is removed from the store. It does not say when it is done.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Takes the socket that systemd has passed to this process, and hides it from child processes. Call this before any
/// thread starts, because it changes the environment.
pub(super) fn take_passed() -> Option<TcpListener> {
    let names = std::env::var("LISTEN_FDNAMES").ok()?;
    let index = names.split(':').position(|name| name == NAME)?;
    ListenFd::from_env().take_tcp_listener(index).ok()?
}

/// Returns the passed socket if it has the configured address, and otherwise binds a new one. Returns `None` if no
/// service manager keeps a socket, or if the process needs none.
pub(super) async fn open(
    manager: &ServiceManager<'_>,
    passed: Option<TcpListener>,
    server: &ServerSettings,
) -> Result<Option<TcpListener>, Error> {
    let address = server.public_listener();
    if let Some(socket) = passed.filter(|socket| socket.local_addr().ok() == address) {
        return Ok(Some(socket));
    }
    if !manager.has_store() {
        return Ok(None);
    }

    manager.remove_from_store(NAME);
    let Some(address) = address else {
        return Ok(None);
    };
    // The removed socket may have the same port.
    let deadline = Instant::now() + CLOSE_TIMEOUT;
    loop {
        match listen_at(server, address).and_then(tokio::net::TcpListener::into_std) {
            Ok(socket) => return Ok(Some(socket)),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < deadline => {
            }
            Err(error) => return Err(Error::listener("server.ingest", address, error)),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Gives systemd the socket for the next process. It ignores one that it has already.
pub(super) fn store(manager: &ServiceManager<'_>, socket: &TcpListener) {
    if manager.has_store() {
        manager.add_to_store(NAME, socket);
    }
}
