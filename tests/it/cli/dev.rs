//! Tests what `dev` and `serve` print in a terminal, and how they exit when the terminal closes.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};

use hookgate_providers::Headers;
use rustix::fs::OFlags;
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::process::{Pid, Signal, kill_process};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::support::destination::Destination;
use crate::support::eventually::{TIME_LIMIT, eventually};
use crate::support::gateway::{Signed, client, toml};
use crate::support::postgres::{TestDatabase, database};
use crate::support::rows::count;
use crate::support::work::{attempts, numbered_attempts};

/// Options for the `env` program that set how the gateway reacts to SIGHUP. Without them, the gateway would inherit the
/// test process's setting.
const HEEDED: &str = "--default-signal=HUP";
const IGNORED: &str = "--ignore-signal=HUP";

/// A pseudo-terminal that is closed on drop.
struct Terminal(OwnedFd);

impl Terminal {
    fn open() -> Self {
        let terminal = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).expect("a terminal");
        grantpt(&terminal)
            .and_then(|()| unlockpt(&terminal))
            .expect("it can be opened");
        // If the child process inherited this descriptor, the terminal would stay open after the test closes it.
        fcntl_setfd(&terminal, FdFlags::CLOEXEC).expect("it is not inherited");
        Self(terminal)
    }

    /// Opens the side of the pseudo-terminal that the child process uses.
    fn inside(&self) -> File {
        let path = ptsname(&self.0, Vec::new())
            .expect("its name")
            .into_string()
            .expect("text");
        File::options()
            .read(true)
            .write(true)
            .custom_flags(OFlags::NOCTTY.bits() as i32)
            .open(path)
            .expect("opened")
    }
}

/// A gateway in a process of its own. Killed when dropped.
struct Gateway {
    child: Child,
    lines: Receiver<String>,
    ingest: SocketAddr,
    folder: TempDir,
}

impl Gateway {
    /// Starts the gateway. `hangup` sets its reaction to SIGHUP: [`HEEDED`] or [`IGNORED`]. If `terminal` is `None`,
    /// the gateway runs without a terminal, like a system service.
    fn start(
        database: &TestDatabase,
        more: &str,
        hangup: &str,
        terminal: Option<&Terminal>,
    ) -> Self {
        Self::run("dev", database, more, hangup, terminal)
    }

    fn run(
        line: &str,
        database: &TestDatabase,
        more: &str,
        hangup: &str,
        terminal: Option<&Terminal>,
    ) -> Self {
        let folder = super::folder();
        std::fs::write(folder.path().join("hookgate.toml"), toml(database, more)).expect("written");
        std::fs::write(folder.path().join(".env"), "SHOP='the first one'\n").expect("written");
        let mut command = Command::new("setsid");
        if let Some(terminal) = terminal {
            command.arg("--ctty").stdin(terminal.inside());
        }
        command
            .args(["env", hangup, env!("CARGO_BIN_EXE_hookgate")])
            .args(line.split(' '))
            .current_dir(folder.path())
            .env_remove("HOOKGATE_CONFIG");
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("it starts");
        let lines = read(child.stdout.take().expect("its output"));
        let first = lines.recv_timeout(TIME_LIMIT).expect("where it receives");
        let at = first
            .split("http://")
            .nth(1)
            .and_then(|url| url.split('/').next())
            .expect("an address");
        Self {
            child,
            lines,
            ingest: at.parse().expect("an address"),
            folder,
        }
    }

    /// The next line that contains `part`.
    fn line(&self, part: &str) -> String {
        loop {
            let line = self
                .lines
                .recv_timeout(TIME_LIMIT)
                .unwrap_or_else(|_| panic!("no line has {part}"));
            if line.contains(part) {
                return line;
            }
        }
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("signalled");
    }

    fn end(&mut self) -> Option<i32> {
        self.child.wait().expect("its end").code()
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn read(output: ChildStdout) -> Receiver<String> {
    let (send, lines) = channel();
    std::thread::spawn(move || {
        for line in BufReader::new(output).lines().map_while(Result::ok) {
            if send.send(line).is_err() {
                return;
            }
        }
    });
    lines
}

fn forward(to: &str) -> String {
    format!(
        "[[forward]]\nname = 'app'\nfrom = 'github'\nevents = ['issues', 'pull_request.*']\nto = '{to}'\nsign = 'none'\n\
         backoff_base = '1h'\n"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_prints_the_outcome_of_each_event() {
    let database = database().await;
    let destination = Destination::answering(&[200, 500]).await;
    let mut gateway = Gateway::start(&database, &forward(&destination.url()), HEEDED, None);
    let opened = r#"{"action":"opened"}"#;
    Signed::github("1", "issues", opened)
        .send(gateway.ingest)
        .await;
    assert!(gateway.line("received").contains("issues.opened"));
    gateway.line("app: handled (attempt 1)");
    Signed::github("2", "pull_request", opened)
        .send(gateway.ingest)
        .await;
    let failed = gateway.line("app: attempt 1 failed");
    assert!(
        failed.contains("500") && failed.contains("next try at"),
        "{failed}"
    );
    Signed::github("3", "push", "{}").send(gateway.ingest).await;
    gateway.line("no handler takes this event");
    let mut forged = Signed::github("4", "push", "{}");
    forged.body = b"{ }".to_vec();
    assert_eq!(forged.send(gateway.ingest).await.status, 401);
    let refused = gateway.line("rejected, ");
    assert!(
        refused.contains("signature_mismatch")
            && refused.contains("hookgate explain --source github"),
        "{refused}"
    );
    gateway.signal(Signal::TERM);
    assert_eq!(gateway.end(), Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_reloads_saved_files_and_keeps_its_config_if_a_file_is_incomplete() {
    let database = database().await;
    let destination = Destination::answering(&[200]).await;
    let shop = "[source.shop]\nprovider = 'github'\nsecrets = [{ env = 'SHOP' }]\n";
    let gateway = Gateway::start(&database, shop, HEEDED, None);
    gateway.line("reads     .env, hookgate.toml");
    let folder = gateway.folder.path();
    let half = std::fs::read_to_string(folder.join("hookgate.toml")).expect("readable");
    let whole = format!("{half}\n{}", forward(&destination.url()));
    let needs_restart = format!(
        "{whole}[proxy.pay]\nlisten = '127.0.0.1:0'\nto = '{}'\n",
        destination.url()
    );
    for (file, text, said) in [
        (
            "hookgate.toml",
            whole.as_str(),
            "hookgate.toml is applied: + forward app",
        ),
        (
            ".env",
            "\u{feff}SHOP='another one'\r\n",
            ".env is applied: ~ source shop: 1 secret new",
        ),
        ("hookgate.toml", needs_restart.as_str(), "needs a restart"),
        ("hookgate.toml", "", "has no settings any more"),
        (
            "hookgate.toml",
            half.as_str(),
            "it would remove forward app",
        ),
    ] {
        std::fs::write(folder.join("draft"), text).expect("written");
        std::fs::rename(folder.join("draft"), folder.join(file)).expect("renamed");
        gateway.line(said);
    }
    Signed::github("1", "issues", r#"{"action":"opened"}"#)
        .send(gateway.ingest)
        .await;
    gateway.line("app: handled");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blank_secret_blocks_neither_a_reload_nor_the_other_sources() {
    let database = database().await;
    let gateway = Gateway::start(&database, "", HEEDED, None);
    gateway.line("reads ");
    let folder = gateway.folder.path();
    let save = |file: &str, text: &str| {
        std::fs::write(folder.join("draft"), text).expect("written");
        std::fs::rename(folder.join("draft"), folder.join(file)).expect("renamed");
    };
    let status = async |source| {
        let request = Signed::github("1", "push", "{}").to(source);
        request.send(gateway.ingest).await.status
    };

    let shop = "[source.shop]\nprovider = 'github'\nsecrets = [{ env = 'SHOP' }]\n";
    save(".env", "SHOP=\n");
    save("hookgate.toml", &toml(&database, shop));
    gateway.line("applied: + source shop");
    assert_eq!((status("shop").await, status("github").await), (401, 202));

    save(".env", &format!("SHOP={:?}\n", super::GITHUB_SECRET));
    gateway.line(".env is applied");
    assert_eq!(status("shop").await, 202);
}

/// Reads the head of one request and returns the connection, so that the test can respond later.
async fn held(listener: TcpListener) -> TcpStream {
    let (mut stream, _) = listener.accept().await.expect("a connection");
    let mut head = Vec::new();
    while !head.windows(4).any(|four| four == b"\r\n\r\n") {
        assert!(stream.read_buf(&mut head).await.expect("read") > 0);
    }
    stream
}

/// When the terminal closes, the gateway may get SIGHUP from both the kernel and the shell, and nothing reads its
/// output any more. It must still shut down gracefully.
#[tokio::test(flavor = "multi_thread")]
async fn closing_the_terminal_shuts_dev_down_gracefully() {
    let database = database().await;
    let pool = database.pool().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let to = format!("http://{}/", listener.local_addr().expect("an address"));
    let terminal = Terminal::open();
    let mut gateway = Gateway::start(&database, &forward(&to), HEEDED, Some(&terminal));
    Signed::github("1", "issues", r#"{"action":"opened"}"#)
        .send(gateway.ingest)
        .await;
    let mut request = held(listener).await;
    drop(gateway.child.stderr.take());
    gateway.lines = channel().1;
    drop(terminal);
    eventually("it takes no more requests", false, async || {
        client()
            .get(format!("http://{}/", gateway.ingest))
            .send()
            .await
            .is_ok()
    })
    .await;
    gateway.signal(Signal::HUP);
    request
        .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")
        .await
        .expect("answered");
    assert_eq!(gateway.end(), Some(0));
    assert_eq!(
        (attempts(&pool).await, count(&pool, "jobs").await),
        (numbered_attempts(&["ok"]), 0)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_started_with_sighup_ignored_keeps_running_after_sighup() {
    let database = database().await;
    let mut gateway = Gateway::start(&database, "", IGNORED, Some(&Terminal::open()));
    gateway.signal(Signal::HUP);
    Signed::github("1", "push", "{}").send(gateway.ingest).await;
    gateway.line("received");
    gateway.signal(Signal::TERM);
    assert_eq!(gateway.end(), Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_without_a_terminal_reloads_on_sighup() {
    let database = database().await;
    let shop = "[source.shop]\nprovider = 'github'\nsecrets = [{ env = 'SHOP' }]\n";
    let mut gateway = Gateway::run("dev --env-file .env", &database, shop, HEEDED, None);
    let ingest = gateway.ingest;
    let status = async |secret: &str| {
        let mut headers = Headers::new();
        headers.push("x-github-event", "push");
        Signed::new("shop", "github", secret, headers, "1", b"{}".to_vec())
            .send(ingest)
            .await
            .status
    };
    assert_eq!(
        (status("the first one").await, status("another one").await),
        (202, 401)
    );
    let write = |file: &str, text: &str| {
        std::fs::write(gateway.folder.path().join(file), text).expect("written")
    };
    write(".env", "SHOP='another one'\n");
    gateway.signal(Signal::HUP);
    eventually("the new secret is in force", 202, async || {
        status("another one").await
    })
    .await;
    assert_eq!(status("the first one").await, 401);

    write("hookgate.toml", "[source");
    gateway.signal(Signal::HUP);
    let log = BufReader::new(gateway.child.stderr.take().expect("its log"));
    let refused = log
        .lines()
        .map_while(Result::ok)
        .find(|line| line.contains("config.reload_refused"));
    assert!(refused.expect("it says so").contains("hookgate.toml:1"));
    assert_eq!(status("another one").await, 202, "nothing changed");
    gateway.signal(Signal::TERM);
    assert_eq!(gateway.end(), Some(0));
}

#[test]
fn dev_says_how_to_change_a_busy_port() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let busy = listener.local_addr().expect("an address").to_string();
    let free = "127.0.0.1:0";

    for (ingest, operator, advice) in [
        (busy.as_str(), free, "hookgate dev --port"),
        (free, busy.as_str(), "HOOKGATE__SERVER__OPERATOR="),
    ] {
        let folder = super::folder();
        let config = format!("[server]\ningest = '{ingest}'\noperator = '{operator}'\n");
        std::fs::write(folder.path().join("hookgate.toml"), config).expect("written");

        let output = Command::new(env!("CARGO_BIN_EXE_hookgate"))
            .arg("dev")
            .current_dir(folder.path())
            .env_clear()
            .output()
            .expect("it starts");

        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{stderr}");
        assert!(stderr.contains(advice), "{stderr}");
    }
}
