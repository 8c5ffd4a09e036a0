//! Binds the ports of a process.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use hookgate_config::{Name, ProcessRole, ServerSettings, Settings};
use tokio::net::{TcpListener, TcpSocket};

use crate::Error;

/// The maximum number of connections waiting to be accepted. The kernel silently drops further connection attempts, and
/// their senders retry only after a second. `net.core.somaxconn` (4096 by default on Linux) may lower this limit.
const BACKLOG: u32 = 4096;

/// The listening sockets. Each is `None` if this process does not serve it.
#[derive(Debug, Default)]
pub(super) struct Listeners {
    /// At `server.ingest`. On a platform, every process has it.
    pub(super) public: Option<TcpListener>,
    /// Whether `public` stays open after this process, so that connections wait for the next one.
    pub(super) is_public_kept: bool,
    /// Whether `public` has been open since the previous process, so that connections have waited for this one.
    pub(super) is_public_inherited: bool,
    pub(super) operator: Option<TcpListener>,
    pub(super) health: Option<TcpListener>,
    pub(super) proxies: Vec<(Name, TcpListener)>,
}

impl Listeners {
    /// The address that tells this process from others on its host.
    pub(super) fn address(&self) -> Option<SocketAddr> {
        self.operator
            .as_ref()
            .or(self.public.as_ref())?
            .local_addr()
            .ok()
    }

    /// Binds the ports. `kept` is a socket that already listens at `server.ingest`.
    pub(super) fn bind(
        server: &ServerSettings,
        kept: Option<std::net::TcpListener>,
    ) -> Result<Self, Error> {
        let bind = |setting: &str, address: Option<SocketAddr>| {
            address
                .map(|address| {
                    listen_at(server, address)
                        .map_err(|error| Error::listener(setting, address, error))
                })
                .transpose()
        };
        let kept = kept
            .map(|socket| {
                socket.set_nonblocking(true)?;
                TcpListener::from_std(socket)
            })
            .transpose()
            .map_err(|error| Error::listener("server.ingest", server.ingest, error))?;
        Ok(Self {
            is_public_kept: kept.is_some(),
            is_public_inherited: false,
            public: match kept {
                Some(kept) => Some(kept),
                None => bind("server.ingest", server.public_listener())?,
            },
            operator: bind("server.operator", server.operator_listener())?,
            health: bind("server.health", server.health)?,
            proxies: Vec::new(),
        })
    }

    /// A proxy takes every path, so it has a listener even if the program serves the other routers itself.
    pub(super) fn bind_proxies(&mut self, config: &Settings) -> Result<(), Error> {
        for (name, proxy) in config
            .proxies
            .iter()
            .filter(|_| config.server.roles.contains(&ProcessRole::Ingest))
        {
            let refused =
                |error| Error::listener(&format!("proxy.{name}.listen"), proxy.listen, error);
            self.proxies
                .push((name.clone(), listen(proxy.listen).map_err(refused)?));
        }
        Ok(())
    }
}

/// Binds one of the addresses in `server`.
pub(crate) fn listen_at(server: &ServerSettings, address: SocketAddr) -> io::Result<TcpListener> {
    if server.platform && address.ip() == Ipv4Addr::UNSPECIFIED {
        listen_everywhere(address)
    } else {
        listen(address)
    }
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    listen_with(
        if address.is_ipv4() {
            TcpSocket::new_v4()?
        } else {
            TcpSocket::new_v6()?
        },
        address,
    )
}

/// Listens on IPv6 too, if this machine has it. Heroku's Fir routes over IPv6 only:
/// <https://devcenter.heroku.com/articles/dyno-startup-behavior>
fn listen_everywhere(ipv4: SocketAddr) -> io::Result<TcpListener> {
    let both = TcpSocket::new_v6().and_then(|socket| {
        socket2::SockRef::from(&socket).set_only_v6(false)?;
        listen_with(socket, (Ipv6Addr::UNSPECIFIED, ipv4.port()).into())
    });
    match both {
        Err(error) if error.kind() != io::ErrorKind::AddrInUse => listen(ipv4),
        both => both,
    }
}

fn listen_with(socket: TcpSocket, address: SocketAddr) -> io::Result<TcpListener> {
    // Without this, a restarted gateway can't bind its port while old connections are still closing.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}
