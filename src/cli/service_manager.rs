//! Tells systemd when a gateway is ready, reloads and stops, and which socket to keep for it:
//! <https://www.freedesktop.org/software/systemd/man/latest/sd_notify.html>.

use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd};
#[cfg(target_os = "linux")]
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use sd_notify::NotifyState;

use hookgate_base::with_causes;
use hookgate_client::Invocation;

/// How long a notification may wait if the manager's socket is full.
const TIME_LIMIT: Duration = Duration::from_secs(5);
/// The most characters of an error in a status. systemd ignores a notification of more than 4,096 bytes.
const MAX_ERROR_CHARS: usize = 500;

/// The service manager that started this process and waits for its notifications, if there is one.
pub(super) struct ServiceManager<'a> {
    socket: Option<&'a str>,
    /// How many file descriptors the manager keeps for this service.
    store_size: u32,
}

impl<'a> ServiceManager<'a> {
    pub(super) fn new(invocation: &'a Invocation) -> Self {
        Self {
            socket: invocation
                .variable("NOTIFY_SOCKET")
                .filter(|socket| !socket.is_empty()),
            store_size: invocation
                .variable("FDSTORE")
                .and_then(|size| size.parse().ok())
                .unwrap_or(0),
        }
    }

    pub(super) fn is_present(&self) -> bool {
        self.socket.is_some()
    }

    /// Whether the manager keeps file descriptors while the service restarts.
    pub(super) fn has_store(&self) -> bool {
        self.is_present() && self.store_size > 0
    }

    pub(super) fn add_to_store(&self, name: &str, file: impl AsFd) {
        self.send(&format!("FDSTORE=1\nFDNAME={name}\n"), Some(file.as_fd()));
    }

    pub(super) fn remove_from_store(&self, name: &str) {
        self.send(&format!("FDSTOREREMOVE=1\nFDNAME={name}\n"), None);
    }

    pub(super) fn ready(&self) {
        self.notify([NotifyState::Ready, NotifyState::Status("running")]);
    }

    /// The start waits for the database. A gateway that `buffers` is ready meanwhile, because it takes webhooks.
    pub(super) fn waiting(&self, why: &str, buffers: bool) {
        let status = format!(
            "{}waiting for the database: {}",
            if buffers { "buffering; " } else { "" },
            one_line(why)
        );
        self.notify(
            buffers
                .then_some(NotifyState::Ready)
                .into_iter()
                .chain([NotifyState::Status(&status)]),
        );
    }

    pub(super) fn reloading(&self) {
        // By the time, `Type=notify-reload` tells the answer to its signal from that to an earlier one.
        let now = NotifyState::monotonic_usec_now().ok();
        self.notify(
            [NotifyState::Reloading, NotifyState::Status("reloading")]
                .into_iter()
                .chain(now),
        );
    }

    /// The gateway is ready after a refused reload too, because it keeps its configuration.
    pub(super) fn refused_reload(&self, error: &crate::Error) {
        let status = format!(
            "running; the last reload by signal was refused: {}",
            one_line(&with_causes(error))
        );
        self.notify([NotifyState::Ready, NotifyState::Status(&status)]);
    }

    pub(super) fn stopping(&self) {
        self.notify([
            NotifyState::Stopping,
            NotifyState::Status("stopping: running handlers may finish"),
        ]);
    }

    fn notify<'s>(&self, states: impl IntoIterator<Item = NotifyState<'s>>) {
        let lines: Vec<String> = states
            .into_iter()
            .map(|state| format!("{state}\n"))
            .collect();
        self.send(&lines.concat(), None);
    }

    fn send(&self, message: &str, file: Option<BorrowedFd<'_>>) {
        let Some(socket) = self.socket else { return };
        if let Err(error) = send(socket, message, file) {
            tracing::warn!(%error, socket, "service.notify_failed: the service manager is not told; check NOTIFY_SOCKET");
        }
    }
}

/// Fits an error into a status, where a line break would begin another assignment.
fn one_line(error: &str) -> String {
    error
        .replace(char::is_control, " ")
        .chars()
        .take(MAX_ERROR_CHARS)
        .collect()
}

/// Unlike `sd_notify::notify`, this reaches abstract sockets too.
fn send(socket: &str, message: &str, file: Option<BorrowedFd<'_>>) -> io::Result<()> {
    let address = match socket.split_at_checked(1) {
        Some(("/", _)) => SocketAddr::from_pathname(socket)?,
        #[cfg(target_os = "linux")]
        Some(("@", name)) => SocketAddr::from_abstract_name(name)?,
        _ => {
            return Err(io::Error::other(
                "it is neither an absolute path nor an abstract socket",
            ));
        }
    };
    let sender = UnixDatagram::unbound()?;
    sender.set_write_timeout(Some(TIME_LIMIT))?;
    sender.connect_addr(&address)?;

    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if file.is_some() {
        control.push(SendAncillaryMessage::ScmRights(file.as_slice()));
    }
    let message = [IoSlice::new(message.as_bytes())];
    sendmsg(&sender, &message, &mut control, SendFlags::empty())?;
    Ok(())
}
