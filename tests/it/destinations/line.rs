//! A TCP proxy before a destination, which makes the faults of the network for any protocol.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use super::Fault;

/// Bytes that only an event has, and no handshake: the start of its id.
const EVENT: &[u8] = b"evt_";

pub(super) struct Line {
    pub(super) addr: SocketAddr,
    to: SocketAddr,
    /// A socket that is bound but does not listen refuses connections, and no other test can take its port.
    closed: Option<TcpSocket>,
    loses_answer: Arc<AtomicBool>,
}

impl Line {
    pub(super) fn to(to: SocketAddr, fault: Fault) -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let loses_answer = Arc::new(AtomicBool::new(fault == Fault::LosesAnswer));
        let mut line = Self { addr: socket.local_addr().unwrap(), to, closed: Some(socket), loses_answer };
        if fault != Fault::Unreachable {
            line.open();
        }
        line
    }

    pub(super) fn open(&mut self) {
        let Some(socket) = self.closed.take() else { return };
        let listener = socket.listen(64).unwrap();
        let to = self.to;
        let loses_answer = Arc::clone(&self.loses_answer);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(carry(client, to, Arc::clone(&loses_answer)));
            }
        });
    }
}

async fn carry(mut client: TcpStream, to: SocketAddr, loses_answer: Arc<AtomicBool>) -> std::io::Result<()> {
    let mut server = TcpStream::connect(to).await?;
    let mut is_mute = false;
    loop {
        let mut up = Vec::with_capacity(64 * 1024);
        let mut down = Vec::with_capacity(64 * 1024);
        let read = tokio::select! {
            read = client.read_buf(&mut up) => read?,
            read = server.read_buf(&mut down), if !is_mute => read?,
        };
        if read == 0 {
            return Ok(());
        }
        is_mute |= up.windows(EVENT.len()).any(|bytes| bytes == EVENT) && loses_answer.swap(false, Ordering::SeqCst);
        server.write_all(&up).await?;
        client.write_all(&down).await?;
    }
}
