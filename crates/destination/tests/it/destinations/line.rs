//! A TCP proxy before a destination, which makes the faults of the network for any protocol.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use super::Fault;

pub(super) struct Line {
    pub(super) addr: SocketAddr,
    to: SocketAddr,
    /// A socket that is bound but does not listen refuses connections, and no other test can take its port.
    closed: Option<TcpSocket>,
    /// The loss that is still to come.
    loss: Arc<Mutex<Option<Loss>>>,
}

/// How [`Fault::LosesAnswer`] loses the answer.
#[derive(Clone, Copy)]
pub(super) struct Loss {
    /// The lost answer is the one that follows these bytes.
    pub(super) after: &'static [u8],
    /// Whether the connection stays open, so that only a timeout ends the attempt. Otherwise it breaks.
    pub(super) is_silent: bool,
}

impl Loss {
    /// Only an event has these bytes, and no handshake: they begin its id.
    pub(super) const USUAL: Self = Self { after: b"evt_", is_silent: false };
}

impl Line {
    pub(super) fn to(to: SocketAddr, fault: Fault) -> Self {
        Self::losing(to, fault, Loss::USUAL)
    }

    pub(super) fn losing(to: SocketAddr, fault: Fault, loss: Loss) -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let loss = Arc::new(Mutex::new((fault == Fault::LosesAnswer).then_some(loss)));
        let mut line = Self { addr: socket.local_addr().unwrap(), to, closed: Some(socket), loss };
        if fault != Fault::Unreachable {
            line.open();
        }
        line
    }

    pub(super) fn open(&mut self) {
        let Some(socket) = self.closed.take() else { return };
        let listener = socket.listen(64).unwrap();
        let (to, loss) = (self.to, Arc::clone(&self.loss));
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(carry(client, to, Arc::clone(&loss)));
            }
        });
    }
}

async fn carry(mut client: TcpStream, to: SocketAddr, to_come: Arc<Mutex<Option<Loss>>>) -> std::io::Result<()> {
    let mut server = TcpStream::connect(to).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let mut loss = None::<Loss>;
    loop {
        let mut up = Vec::with_capacity(64 * 1024);
        let mut down = Vec::with_capacity(64 * 1024);
        let read = tokio::select! {
            read = client.read_buf(&mut up) => read?,
            read = server.read_buf(&mut down), if loss.is_none_or(|loss| !loss.is_silent) => read?,
        };
        if read == 0 || loss.is_some() && !down.is_empty() {
            return Ok(());
        }
        let begins = |loss: &mut Loss| up.windows(loss.after.len()).any(|bytes| bytes == loss.after);
        loss = loss.or(to_come.lock().unwrap().take_if(begins));
        server.write_all(&up).await?;
        client.write_all(&down).await?;
    }
}
