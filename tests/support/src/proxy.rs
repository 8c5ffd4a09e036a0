//! A proxy between a gateway and its Postgres that can close connections or stop passing data.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;

use super::postgres::{TestDatabase, fresh_folder};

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
    folder: PathBuf,
    line: watch::Sender<State>,
}

impl Proxy {
    /// Starts a proxy that passes all data. Returns the proxy, and a handle that connects to the database through it.
    pub async fn before(database: &TestDatabase) -> (Self, TestDatabase) {
        let options = database.options();
        let socket = options.get_socket().expect("a Unix socket").to_owned();
        let file = format!(".s.PGSQL.{}", options.get_port());
        let folder = fresh_folder();
        let listener = UnixListener::bind(folder.join(&file)).expect("listen");
        let (line, watched) = watch::channel(State { line: Line::Open, since: 0 });
        tokio::spawn(accept(listener, socket.join(&file).into(), watched));
        let through = database.through(&folder);
        (Self { folder, line }, through)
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

impl Drop for Proxy {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}

async fn accept(listener: UnixListener, server: Arc<Path>, line: watch::Receiver<State>) {
    while let Ok((client, _)) = listener.accept().await {
        tokio::spawn(carry(client, Arc::clone(&server), line.clone()));
    }
}

async fn carry(client: UnixStream, server: Arc<Path>, mut line: watch::Receiver<State>) {
    let began = line.borrow().since;
    let cut = line.clone();
    let carried = async {
        // While the proxy is silent, it does not even connect to the server.
        line.wait_for(|state| state.line == Line::Open).await.ok()?;
        let server = UnixStream::connect(server).await.ok()?;
        let ((from_client, to_client), (from_server, to_server)) = (client.into_split(), server.into_split());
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

async fn copy(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, mut line: watch::Receiver<State>, began: u64) {
    let mut buffer = vec![0; 64 * 1024];
    while let Ok(read @ 1..) = from.read(&mut buffer).await {
        let carries = |state: &State| state.line == Line::Open && state.since == began;
        if line.wait_for(carries).await.is_err() || to.write_all(&buffer[..read]).await.is_err() {
            return;
        }
    }
}
