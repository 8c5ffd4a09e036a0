//! Restarts the program under a manager that keeps its socket, as systemd does with `FileDescriptorStoreMax=`.

use std::cell::RefCell;
use std::fs::File;
use std::io::IoSliceMut;
use std::mem::MaybeUninit;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixDatagram;
use std::process::{Child, Command, Stdio};

use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use super::PROGRAM;
use crate::support::eventually::{TIME_LIMIT, eventually};
use crate::support::gateway::{Signed, start};
use crate::support::ports::free_address;
use crate::support::postgres::{TestDatabase, database};

/// The time limits are too long to end a shutdown during a test. The command lists its open files, and runs until the test
/// deletes that list.
const CONFIG: &str = r#"
[server]
operator = "127.0.0.1:0"
shutdown_grace = "10m"
header_timeout = "5m"

[database]
url = { env = "DATABASE_URL" }

[source.github]
provider = "github"
secrets = [{ env = "GITHUB_SECRET" }]

[[forward]]
name = "slow"
from = "github"
events = ["push"]
timeout = "5m"
command = ["/bin/sh", "-c", "ls -l /proc/$$/fd/ >FOLDER/new; mv FOLDER/new FOLDER/files; while [ -e FOLDER/files ]; do sleep 0.05; done"]
"#;

struct Manager {
    folder: TempDir,
    notifications: UnixDatagram,
    stored: Option<OwnedFd>,
    gateway: Option<Child>,
}

impl Manager {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let notifications = UnixDatagram::bind(folder.path().join("notify")).unwrap();
        notifications.set_read_timeout(Some(TIME_LIMIT)).unwrap();
        Self {
            folder,
            notifications,
            stored: None,
            gateway: None,
        }
    }

    fn start(&mut self, database: &TestDatabase, ingest: SocketAddr) {
        let folder = self.folder.path();
        let config = CONFIG.replace("FOLDER", folder.to_str().unwrap());
        std::fs::write(folder.join("hookgate.toml"), config).unwrap();

        let mut command = Command::new("/bin/sh");
        match &self.stored {
            // The first passed socket must be descriptor 3, and only a shell can arrange that without `unsafe`.
            Some(socket) => command
                .args(["-c", "LISTEN_PID=$$ exec \"$0\" serve 3<&0 </dev/null"])
                .envs([("LISTEN_FDS", "1"), ("LISTEN_FDNAMES", "ingest")])
                .stdin(socket.try_clone().unwrap()),
            None => command
                .args(["-c", "exec \"$0\" serve"])
                .stdin(Stdio::null()),
        };
        command
            .arg(PROGRAM)
            .current_dir(folder)
            .env("NOTIFY_SOCKET", folder.join("notify"))
            .env("FDSTORE", "1")
            .env("HOOKGATE__SERVER__INGEST", ingest.to_string())
            .env("DATABASE_URL", database.url())
            .env("GITHUB_SECRET", "It's a Secret to Everybody")
            .env_remove("HOOKGATE_CONFIG")
            .stdout(Stdio::null())
            .stderr(File::create(folder.join("log")).unwrap());
        self.gateway = Some(command.spawn().unwrap());
        // It has a copy of the socket.
        drop(command);
        self.wait_for("READY=1");
    }

    /// Follows the gateway's notifications, until one begins with `expected`.
    fn wait_for(&mut self, expected: &str) {
        loop {
            let mut text = [0; 4096];
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
            let mut control = RecvAncillaryBuffer::new(&mut space);
            let received = rustix::io::retry_on_intr(|| {
                let mut buffers = [IoSliceMut::new(&mut text)];
                recvmsg(
                    &self.notifications,
                    &mut buffers,
                    &mut control,
                    RecvFlags::CMSG_CLOEXEC,
                )
            });
            let received = received.unwrap_or_else(|error| {
                let log = std::fs::read_to_string(self.folder.path().join("log")).unwrap();
                panic!("no {expected}: {error}\n{log}")
            });
            match str::from_utf8(&text[..received.bytes]).unwrap() {
                "FDSTOREREMOVE=1\nFDNAME=ingest\n" => self.stored = None,
                "FDSTORE=1\nFDNAME=ingest\n" => {
                    let Some(RecvAncillaryMessage::ScmRights(mut files)) = control.drain().next()
                    else {
                        panic!("no socket was sent");
                    };
                    self.stored = self.stored.take().or(files.next());
                }
                other if other.starts_with(expected) => return,
                _ => {}
            }
        }
    }

    fn terminate(&mut self) {
        let gateway = self.gateway.as_ref().unwrap();
        kill_process(Pid::from_child(gateway), Signal::TERM).unwrap();
        self.wait_for("STOPPING=1");
    }

    async fn wait_for_exit(&mut self) {
        let gateway = RefCell::new(self.gateway.as_mut().unwrap());
        eventually("the gateway exits", Some(true), async || {
            let status = gateway.borrow_mut().try_wait().unwrap();
            status.map(|status| status.success())
        })
        .await;
    }
}

impl Drop for Manager {
    fn drop(&mut self) {
        if let Some(gateway) = &mut self.gateway {
            let _ = gateway.kill();
            let _ = gateway.wait();
        }
    }
}

async fn write_webhook(connection: &mut TcpStream, id: &str, event: &str) {
    let body = format!("{{\"id\": \"{id}\"}}");
    let head = Signed::github(id, event, body.clone()).head();
    let request = format!("{head}content-length: {}\r\n\r\n{body}", body.len());
    connection.write_all(request.as_bytes()).await.unwrap();
}

async fn send_webhook(to: SocketAddr, id: &str, event: &str) -> TcpStream {
    let mut connection = TcpStream::connect(to).await.expect("the port is open");
    write_webhook(&mut connection, id, event).await;
    connection
}

async fn assert_acknowledged(connection: TcpStream) {
    let mut line = String::new();
    tokio::time::timeout(TIME_LIMIT, BufReader::new(connection).read_line(&mut line))
        .await
        .expect("a response")
        .unwrap();
    assert!(line.starts_with("HTTP/1.1 20"), "{line:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_refuses_no_connection_and_waits_for_no_slow_client() {
    let (database, address) = (database().await, free_address());
    let mut manager = Manager::new();
    manager.start(&database, address);
    manager.terminate();
    manager.wait_for_exit().await;

    let waiting = send_webhook(address, "between the processes", "push").await;
    manager.start(&database, address);
    assert_acknowledged(waiting).await;

    let files = manager.folder.path().join("files");
    eventually("the command runs", true, async || files.exists()).await;
    let socket = rustix::fs::fstat(manager.stored.as_ref().unwrap()).unwrap();
    let inherited = std::fs::read_to_string(&files).unwrap();
    assert!(
        inherited.contains(" 1 -> ") && !inherited.contains(&format!("socket:[{}]", socket.st_ino)),
        "{inherited}"
    );

    let mut slow_client = TcpStream::connect(address).await.unwrap();
    slow_client
        .write_all(b"POST /in/github HTTP/1.1\r\n")
        .await
        .unwrap();
    manager.terminate();
    for id in ["while the command runs", "and still runs"] {
        assert_acknowledged(send_webhook(address, id, "star").await).await;
    }
    std::fs::remove_file(files).unwrap();
    manager.wait_for_exit().await;

    // `systemctl stop` empties the store, and nothing else holds the port.
    manager.stored = None;
    eventually("the port is closed", true, async || {
        TcpStream::connect(address).await.is_err()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_address_replaces_the_kept_socket_even_on_the_same_port() {
    let (database, address) = (database().await, free_address());
    let mut manager = Manager::new();
    manager.start(&database, SocketAddr::from(([0, 0, 0, 0], address.port())));
    manager.terminate();
    manager.wait_for_exit().await;

    manager.start(&database, address);
    let stored = std::net::TcpListener::from(manager.stored.take().unwrap());
    assert_eq!(stored.local_addr().unwrap(), address);
    assert_acknowledged(send_webhook(address, "new address", "star").await).await;
    manager.terminate();
    manager.wait_for_exit().await;
}

#[tokio::test]
async fn a_client_that_connected_just_before_a_shutdown_is_answered() {
    let database = database().await;
    let gateway = start(&database, "", Vec::new()).await;
    let address = gateway.ingest_addr().unwrap();
    let mut early = TcpStream::connect(address).await.unwrap();
    // Connections are accepted in order.
    assert_acknowledged(send_webhook(address, "later", "star").await).await;

    let send = async {
        eventually("the port is closed", true, async || {
            TcpStream::connect(address).await.is_err()
        })
        .await;
        write_webhook(&mut early, "early", "star").await;
        assert_acknowledged(early).await;
    };
    tokio::join!(gateway.shutdown(), send);
}
