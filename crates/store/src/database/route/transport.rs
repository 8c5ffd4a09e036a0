//! Connects to one address of a server, and negotiates TLS.
//! <https://www.postgresql.org/docs/current/protocol-flow.html#PROTOCOL-FLOW-SSL>

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use hookgate_config::target::{Host, Target, Tcp};
use hookgate_config::user_files::account;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::AsyncReadExt;
use tokio::net::{TcpStream, UnixStream};

use super::failure::Failure;
use super::tls::{self, HandshakeInfo};
use super::wire::{self, Stream};

/// The protocol's code for requesting TLS. The server responds with `S` (yes), `N` (no) or `E` (an error).
const SSL_REQUEST: u32 = 80_877_103;

pub(super) enum Address {
    Tcp(SocketAddr),
    Unix(PathBuf),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Encryption {
    None,
    IfOffered,
    Required,
}

/// A connection on which the login can begin.
pub(super) struct Channel {
    pub(super) stream: Box<dyn Stream>,
    pub(super) tls: Option<HandshakeInfo>,
}

/// Opens a socket. With `resets`, closing a TCP socket discards its unsent data, so that the operating system does not
/// keep trying to deliver a commit that the caller has abandoned.
pub(super) async fn connect(
    target: &Target,
    address: &Address,
    resets: bool,
) -> Result<Box<dyn Stream>, Failure> {
    match address {
        Address::Tcp(address) => {
            let stream = TcpStream::connect(address).await?;
            if resets {
                stream.set_zero_linger()?;
            }
            tune(&stream, &target.tcp).map_err(|error| {
                Failure::permanent(format!(
                    "the system refuses `keepalives_*` or `tcp_user_timeout`: {error}"
                ))
            })?;
            Ok(Box::new(stream))
        }
        Address::Unix(path) => {
            let stream = UnixStream::connect(path).await?;
            if let Some(wanted) = &target.protection.peer {
                let uid = stream.peer_cred()?.uid();
                let name = account(uid).map_or_else(
                    || format!("the user {uid}, who is not in /etc/passwd"),
                    |(name, _)| name,
                );
                if name != *wanted {
                    return Err(Failure::permanent(format!(
                        "the server runs as {name}, and `requirepeer` names another"
                    )));
                }
            }
            Ok(Box::new(stream))
        }
    }
}

fn tune(stream: &TcpStream, tcp: &Tcp) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    if tcp.keepalives {
        let keepalive = tcp
            .idle
            .into_iter()
            .fold(TcpKeepalive::new(), TcpKeepalive::with_time);
        let keepalive = tcp
            .interval
            .into_iter()
            .fold(keepalive, TcpKeepalive::with_interval);
        socket.set_tcp_keepalive(
            &tcp.count
                .into_iter()
                .fold(keepalive, TcpKeepalive::with_retries),
        )?;
    }
    match tcp.user_timeout {
        #[cfg(target_os = "linux")]
        Some(timeout) => socket.set_tcp_user_timeout(Some(timeout)),
        _ => Ok(()),
    }
}

/// Starts TLS on the socket if `encryption` asks for it. With `sslnegotiation=direct`, the handshake begins without
/// asking the server first.
pub(super) async fn secure(
    target: &Arc<Target>,
    host: &Host,
    mut stream: Box<dyn Stream>,
    encryption: Encryption,
) -> Result<Channel, Failure> {
    if encryption == Encryption::None {
        return Ok(Channel { stream, tls: None });
    }
    if !target.protection.is_direct {
        wire::send(
            &mut *stream,
            &wire::length_prefixed(&SSL_REQUEST.to_be_bytes()),
        )
        .await?;
        // One byte, unbuffered: nothing that was sent before the handshake may pass as protected by it.
        match stream.read_u8().await? {
            b'S' => {}
            b'N' if encryption == Encryption::IfOffered => {
                return Ok(Channel { stream, tls: None });
            }
            b'N' => {
                return Err(Failure::permanent(
                    "the server has no TLS: turn `ssl` on there, or lower `sslmode`",
                ));
            }
            b'E' => {
                return Err(Failure::transient(
                    "the server can't start a session now: see its log",
                ));
            }
            _ => return Err(Failure::permanent(wire::NO_POSTGRES)),
        }
    }
    let (stream, secured) = tls::handshake(target, host, stream).await?;
    Ok(Channel {
        stream,
        tls: Some(secured),
    })
}
