//! A TCP relay on loopback between the NATS client and its server.
//!
//! hookgate opens the connection to the server itself, so that it can reset it. The client library accepts only an
//! address, so it connects to this relay. TLS and the login pass through unchanged.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use hookgate_net::Stream;
use tokio::io::{BufReader, copy_buf, split};
use tokio::net::TcpListener;
use tokio::time::timeout;

/// How long the relay waits for the client to connect, and how long it keeps the port after the connection ends.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(5);
const BUFFER: usize = 64 * 1024;

/// Returns an address whose first client is joined to `server`.
pub(super) async fn start(server: Box<dyn Stream>) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let address = listener.local_addr()?;
    tokio::spawn(async move {
        // The client learns of an error when its connection closes.
        let _ = carry(&listener, server).await;
        // The client library tries to reconnect once. Keep the port and close each new connection, so that no other
        // program can bind the port and receive the client's credentials.
        let _ = timeout(ACCEPT_TIMEOUT, async {
            while listener.accept().await.is_ok() {}
        })
        .await;
    });
    Ok(address)
}

async fn carry(listener: &TcpListener, server: Box<dyn Stream>) -> io::Result<u64> {
    let (mut client, _) = timeout(ACCEPT_TIMEOUT, listener.accept()).await??;
    client.set_nodelay(true)?;
    let (from_client, mut to_client) = client.split();
    let (from_server, mut to_server) = split(server);
    let mut from_client = BufReader::with_capacity(BUFFER, from_client);
    let mut from_server = BufReader::new(from_server);
    tokio::select! {
        // A server's last message says why it closes, so it goes first.
        biased;
        ended = copy_buf(&mut from_server, &mut to_client) => ended,
        ended = copy_buf(&mut from_client, &mut to_server) => ended,
    }
}
