//! A TCP relay in front of Postgres that counts statements, bytes and connections. It does not support TLS.
//! <https://www.postgresql.org/docs/current/protocol-message-formats.html>

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};

/// The messages that end a statement: `CommandComplete`, `PortalSuspended` and `ErrorResponse`.
const STATEMENT_ENDS: &[u8] = b"CsE";

#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) statements: AtomicU64,
    pub(super) bytes_from_postgres: AtomicU64,
    pub(super) new_connections: AtomicU64,
    pub(super) max_connections: AtomicU64,
    open_connections: AtomicU64,
}

impl Counts {
    pub(super) fn reset(&self) {
        self.statements.store(0, Relaxed);
        self.bytes_from_postgres.store(0, Relaxed);
        self.new_connections.store(0, Relaxed);
        self.max_connections
            .store(self.open_connections.load(Relaxed), Relaxed);
    }
}

pub(super) async fn serve(listener: TcpListener, postgres_port: u16, counts: Arc<Counts>) {
    while let Ok((client, _)) = listener.accept().await {
        let counts = Arc::clone(&counts);
        tokio::spawn(async move {
            counts.new_connections.fetch_add(1, Relaxed);
            let open = counts.open_connections.fetch_add(1, Relaxed) + 1;
            counts.max_connections.fetch_max(open, Relaxed);

            // An error means that one side has closed the connection.
            let _ = relay(client, postgres_port, &counts).await;
            counts.open_connections.fetch_sub(1, Relaxed);
        });
    }
}

async fn relay(client: TcpStream, postgres_port: u16, counts: &Counts) -> io::Result<()> {
    let server = TcpStream::connect(("127.0.0.1", postgres_port)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;

    let (mut from_client, to_client) = client.into_split();
    let (from_server, mut to_server) = server.into_split();
    tokio::select! {
        copied = tokio::io::copy(&mut from_client, &mut to_server) => copied.map(drop),
        copied = copy_responses(from_server, to_client, counts) => copied,
    }
}

async fn copy_responses(
    from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    counts: &Counts,
) -> io::Result<()> {
    let mut from = BufReader::new(from);
    loop {
        let kind = from.read_u8().await?;
        // The length includes its own four bytes.
        let length = from.read_u32().await?;

        let mut message = vec![kind];
        message.extend(length.to_be_bytes());
        message.resize(1 + length as usize, 0);
        from.read_exact(&mut message[5..]).await?;

        counts
            .bytes_from_postgres
            .fetch_add(message.len() as u64, Relaxed);
        if STATEMENT_ENDS.contains(&kind) {
            counts.statements.fetch_add(1, Relaxed);
        }
        to.write_all(&message).await?;
    }
}
