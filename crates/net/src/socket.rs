//! A TCP connection that can be reset, so that a message which has timed out is not delivered later.
//!
//! After an ordinary close, the kernel goes on sending what was written, for minutes if packets are lost. A message that
//! timed out would then arrive behind its retry and its key's next event. With a linger of zero, closing discards it and
//! resets the connection, also if the process is killed: <https://www.rfc-editor.org/rfc/rfc9293#section-3.10.5>.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Waker};

use hookgate_base::locked;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

pub(crate) const ABANDONED: &str = "a message on the connection was given up";

/// It closes in the ordinary way only if the server has had the last word, or after a shutdown.
pub(crate) struct Socket(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    /// `None` after a reset.
    tcp: Option<TcpStream>,
    awaits_answer: bool,
    is_given_up: bool,
    /// The task that waits, for each [`Side`].
    waiting: [Option<Waker>; 2],
}

enum Side {
    Reading,
    Writing,
}

/// Gives up a connection, whichever task or library owns its stream.
#[derive(Debug, Clone, Default)]
pub struct Reset(Weak<Mutex<State>>);

impl Reset {
    /// When this returns, nothing more leaves this machine on the connection.
    pub fn now(&self) {
        let Some(state) = self.0.upgrade() else {
            return;
        };
        let waiting = {
            let mut state = locked(&state);
            state.tcp = None;
            std::mem::take(&mut state.waiting)
        };
        waiting.into_iter().flatten().for_each(Waker::wake);
    }

    /// For a connection on which others still wait for answers. Unless the kernel is known to get its bytes through, this
    /// is [`Self::now`]. Otherwise it is reset when it closes, or would have to send a packet again: `TCP_USER_TIMEOUT`
    /// in <https://man7.org/linux/man-pages/man7/tcp.7.html>.
    pub(crate) fn at_first_loss(&self) {
        #[cfg(target_os = "linux")]
        if let Some(state) = self.0.upgrade()
            && let State {
                tcp: Some(tcp),
                is_given_up,
                ..
            } = &mut *locked(&state)
            && is_stalled(tcp) == Some(false)
            && SockRef::from(&*tcp)
                .set_tcp_user_timeout(Some(std::time::Duration::from_millis(1)))
                .is_ok()
        {
            *is_given_up = true;
            return;
        }
        self.now();
    }
}

/// Whether bytes wait to be sent again, or for a way out: <https://docs.kernel.org/networking/proc_net_tcp.html>. Asking
/// the socket itself would take `unsafe`.
#[cfg(target_os = "linux")]
fn is_stalled(tcp: &TcpStream) -> Option<bool> {
    use std::io::BufRead as _;
    use std::os::fd::AsRawFd as _;
    use std::os::unix::fs::MetadataExt as _;

    let own = std::fs::metadata(format!("/proc/self/fd/{}", tcp.as_raw_fd()))
        .ok()?
        .ino()
        .to_string();
    let table = if tcp.local_addr().ok()?.is_ipv4() {
        "/proc/self/net/tcp"
    } else {
        "/proc/self/net/tcp6"
    };
    io::BufReader::new(std::fs::File::open(table).ok()?)
        .lines()
        .map_while(Result::ok)
        .find_map(|line| {
            let [_, _, _, _, _, timer, resends, _, _, inode, ..] =
                line.split_whitespace().collect::<Vec<_>>()[..]
            else {
                return None;
            };
            (inode == own).then(|| timer.starts_with("04:") || resends != "00000000")
        })
}

impl Socket {
    pub(crate) fn new(tcp: TcpStream) -> io::Result<(Self, Reset)> {
        tcp.set_zero_linger()?;
        let state = State {
            tcp: Some(tcp),
            awaits_answer: false,
            is_given_up: false,
            waiting: [None, None],
        };
        let state = Arc::new(Mutex::new(state));
        let reset = Reset(Arc::downgrade(&state));
        Ok((Self(state), reset))
    }

    fn poll<T>(
        &self,
        side: Side,
        cx: &mut Context<'_>,
        operation: impl FnOnce(Pin<&mut TcpStream>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let mut state = locked(&self.0);
        let given_up = || io::Error::new(io::ErrorKind::ConnectionAborted, ABANDONED);
        let polled = operation(Pin::new(state.tcp.as_mut().ok_or_else(given_up)?), cx);
        match polled {
            Poll::Pending => state.waiting[side as usize] = Some(cx.waker().clone()),
            Poll::Ready(_) => state.awaits_answer = matches!(side, Side::Writing),
        }
        polled
    }
}

impl Drop for State {
    fn drop(&mut self) {
        if let Some(tcp) = self
            .tcp
            .as_ref()
            .filter(|_| !self.awaits_answer && !self.is_given_up)
        {
            // This only spares the server a line in its log.
            let _ = SockRef::from(tcp).set_linger(None);
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.poll(Side::Reading, cx, |tcp, cx| tcp.poll_read(cx, buffer))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll(Side::Writing, cx, |tcp, cx| tcp.poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll(Side::Writing, cx, |tcp, cx| {
            tcp.poll_write_vectored(cx, slices)
        })
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let State {
            tcp,
            awaits_answer,
            is_given_up,
            ..
        } = &mut *locked(&self.0);
        *awaits_answer = false;
        tcp.as_mut()
            .filter(|_| !*is_given_up)
            .map_or(Poll::Ready(Ok(())), |tcp| Pin::new(tcp).poll_shutdown(cx))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_shared_connection_is_reset_at_once_only_if_its_bytes_are_stuck() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        for is_stuck in [false, true] {
            let (mut near, reset) = Socket::new(
                TcpStream::connect(listener.local_addr().unwrap())
                    .await
                    .unwrap(),
            )
            .unwrap();
            let _far = listener.accept().await.unwrap();
            while is_stuck
                && tokio::time::timeout(std::time::Duration::from_secs(1), near.write(&[0; 65_536]))
                    .await
                    .is_ok()
            {}
            reset.at_first_loss();
            assert_eq!(locked(&near.0).tcp.is_none(), is_stuck);
        }
    }

    #[tokio::test]
    async fn connection_closes_gracefully_only_after_a_response_and_is_otherwise_reset() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        for end in ["answered", "unanswered", "reset", "given up"] {
            let (mut near, reset) = Socket::new(
                TcpStream::connect(listener.local_addr().unwrap())
                    .await
                    .unwrap(),
            )
            .unwrap();
            let (mut far, _) = listener.accept().await.unwrap();
            near.write_u8(1).await.unwrap();
            far.read_u8().await.unwrap();
            if end != "unanswered" {
                far.write_u8(2).await.unwrap();
                near.read_u8().await.unwrap();
            }
            if end == "reset" {
                assert!(
                    tokio::join!(biased; near.read_u8(), async { reset.now() })
                        .0
                        .is_err()
                );
            } else if end == "given up" {
                reset.at_first_loss();
            }
            drop(near);
            assert_eq!(far.read(&mut [0]).await.is_ok(), end == "answered", "{end}");
        }
    }
}
