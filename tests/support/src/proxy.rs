//! A proxy between a gateway and its Postgres that can close connections or stop passing data.

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::postgres::TestDatabase;

/// The network condition that the proxy simulates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Line {
    Open,
    /// Connections are closed at once, new ones too.
    Cut,
    /// Connections stay open, but no data passes. This is how a network that drops packets or a server that hangs
    /// behaves.
    Silent,
}

/// The proxy's current mode, shared with all its connections.
#[derive(Debug, Clone, Copy)]
struct State {
    line: Line,
    /// Incremented by `abandon_connections`. Connections that opened before the increment stop passing data.
    since: u64,
}

/// A proxy to a test's database. Ends with the test.
#[derive(Debug)]
pub struct Proxy {
    line: watch::Sender<State>,
}

impl Proxy {
    /// Starts a proxy that passes all data. Returns the proxy, and a handle that connects to the database through it.
    pub async fn before(database: &TestDatabase) -> (Self, TestDatabase) {
        let (line, watched) = watch::channel(State {
            line: Line::Open,
            since: 0,
        });
        (
            Self { line },
            database.proxied(move |client, server| carry(client, server, watched.clone())),
        )
    }

    pub fn cut(&self) {
        self.line.send_modify(|state| state.line = Line::Cut);
    }

    pub fn silence(&self) {
        self.line.send_modify(|state| state.line = Line::Silent);
    }

    pub fn open(&self) {
        self.line.send_modify(|state| state.line = Line::Open);
    }

    /// Makes existing connections stop passing data without closing them, while new connections work. This simulates a
    /// database host that vanishes and is replaced by another.
    pub fn abandon_connections(&self) {
        self.line.send_modify(|state| state.since += 1);
    }
}

async fn carry(client: TcpStream, server: TestDatabase, mut line: watch::Receiver<State>) {
    let began = line.borrow().since;
    let cut = line.clone();
    let carried = async {
        // While the proxy is silent, it does not even connect to the server.
        line.wait_for(|state| state.line == Line::Open).await.ok()?;
        let (from_server, to_server) = tokio::io::split(server.dial().await.ok()?);
        let (from_client, to_client) = client.into_split();
        tokio::select! {
            () = copy(from_client, to_server, line.clone(), began) => {}
            () = copy(from_server, to_client, line.clone(), began) => {}
        }
        Some(())
    };
    let mut cut = cut;
    tokio::select! {
        _ = carried => {}
        _ = cut.wait_for(|state| state.line == Line::Cut) => {}
    }
}

async fn copy(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    mut line: watch::Receiver<State>,
    began: u64,
) {
    let mut buffer = vec![0; 64 * 1024];
    while let Ok(read @ 1..) = from.read(&mut buffer).await {
        let carries = |state: &State| state.line == Line::Open && state.since == began;
        if line.wait_for(carries).await.is_err() || to.write_all(&buffer[..read]).await.is_err() {
            return;
        }
    }
}
