//! A TCP proxy in front of a destination, which injects network faults for any protocol.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use socket2::{SockRef, Socket};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use super::Fault;

pub(super) struct FaultyProxy {
    pub(super) addr: SocketAddr,
    to: SocketAddr,
    /// A socket that is bound but does not listen refuses connections, and no other test can take its port.
    closed: Option<TcpSocket>,
    /// The loss that is still to come.
    loss: Arc<Mutex<Option<Loss>>>,
    sockets: Arc<Mutex<Sockets>>,
}

/// Second handles of the proxy's sockets, with which the kernel is told to lose their packets.
#[derive(Default)]
struct Sockets {
    listener: Option<Socket>,
    open: BTreeMap<SocketAddr, Socket>,
    /// The clients whose packets are lost, or were.
    afflicted: Vec<SocketAddr>,
    afflicts_next: bool,
    has_seen_reset: bool,
    has_seen_straggler: bool,
}

/// No header of TCP is longer, so this lets handshakes and resets pass.
const HEADER: u32 = 60;

/// Drops the packets above this length before TCP sees them: <https://docs.kernel.org/networking/filter.html>.
#[cfg_attr(not(target_os = "linux"), allow(unused_variables))]
fn pass_up_to(socket: &Socket, length: u32) {
    #[cfg(target_os = "linux")]
    {
        let (load_length, if_above, keep) = (0x80, 0x25, 0x06);
        let program = [
            (load_length, 0, 0),
            (if_above, 1, length),
            (keep, 0, u32::MAX),
            (keep, 0, 0),
        ];
        socket
            .attach_filter(
                &program.map(|(code, skip, value)| socket2::SockFilter::new(code, skip, 0, value)),
            )
            .unwrap();
    }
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
    pub(super) const USUAL: Self = Self {
        after: b"evt_",
        is_silent: false,
    };
}

impl FaultyProxy {
    pub(super) fn to(to: SocketAddr, fault: Fault) -> Self {
        Self::losing(to, fault, Loss::USUAL)
    }

    pub(super) fn losing(to: SocketAddr, fault: Fault, loss: Loss) -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let loss = Arc::new(Mutex::new((fault == Fault::LosesAnswer).then_some(loss)));
        let mut proxy = Self {
            addr: socket.local_addr().unwrap(),
            to,
            closed: Some(socket),
            loss,
            sockets: Arc::default(),
        };
        if fault != Fault::Unreachable {
            proxy.open();
        }
        proxy
    }

    pub(super) fn open(&mut self) {
        let Some(socket) = self.closed.take() else {
            return;
        };
        let listener = socket.listen(64).unwrap();
        let (to, loss, sockets) = (self.to, Arc::clone(&self.loss), Arc::clone(&self.sockets));
        sockets.lock().unwrap().listener = SockRef::from(&listener).try_clone().ok();
        tokio::spawn(async move {
            while let Ok((client, from)) = listener.accept().await {
                let mut known = sockets.lock().unwrap();
                known
                    .open
                    .insert(from, SockRef::from(&client).try_clone().unwrap());
                if std::mem::take(&mut known.afflicts_next) {
                    known.afflicted.push(from);
                    pass_up_to(&SockRef::from(&listener), u32::MAX);
                }
                let (loss, sockets) = (Arc::clone(&loss), Arc::clone(&sockets));
                tokio::spawn(async move {
                    let on_data = || {
                        let known = &mut *sockets.lock().unwrap();
                        known.has_seen_straggler |= known.afflicted.contains(&from);
                    };
                    let ended = carry(client, to, loss, on_data).await;
                    let known = &mut *sockets.lock().unwrap();
                    known.open.remove(&from);
                    known.has_seen_reset |= known.afflicted.contains(&from) && ended.is_err();
                });
            }
        });
    }

    /// Loses what clients send on the connections that are open, and on the next one. Later ones work.
    pub(super) fn lose_packets(&self, resets_too: bool) {
        let known = &mut *self.sockets.lock().unwrap();
        known
            .open
            .values()
            .for_each(|socket| pass_up_to(socket, if resets_too { 0 } else { HEADER }));
        known.afflicted.extend(known.open.keys());
        // An open one may be about to close. A new one inherits the filter.
        known.afflicts_next = true;
        pass_up_to(known.listener.as_ref().unwrap(), HEADER);
    }

    pub(super) fn heal(&self) {
        self.sockets
            .lock()
            .unwrap()
            .open
            .values()
            .for_each(|socket| pass_up_to(socket, u32::MAX));
    }

    /// Whether a connection that lost packets was reset.
    pub(super) fn has_seen_reset(&self) -> bool {
        self.sockets.lock().unwrap().has_seen_reset
    }

    /// Whether more than a heartbeat has come on such a connection.
    pub(super) fn has_seen_straggler(&self) -> bool {
        self.sockets.lock().unwrap().has_seen_straggler
    }
}

async fn carry(
    mut client: TcpStream,
    to: SocketAddr,
    to_come: Arc<Mutex<Option<Loss>>>,
    on_data: impl Fn(),
) -> std::io::Result<()> {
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
        if up.len() > HEADER as usize {
            on_data();
        }
        let begins = |loss: &mut Loss| {
            up.windows(loss.after.len())
                .any(|bytes| bytes == loss.after)
        };
        loss = loss.or(to_come.lock().unwrap().take_if(begins));
        server.write_all(&up).await?;
        client.write_all(&down).await?;
    }
}
