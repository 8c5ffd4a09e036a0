//! What packages and service managers ask of the program: its version, completions, manual page and notifications.

#[cfg(target_os = "linux")]
mod kept_socket;

use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::support::postgres::{Watchdog, fresh_folder};
use crate::support::skipped::skipped;

const PROGRAM: &str = env!("CARGO_BIN_EXE_hookgate");
const LISTENERS: &str = "[server]\ningest = '127.0.0.1:0'\noperator = '127.0.0.1:0'\n";

/// The output of a command that must succeed and warn of nothing.
fn output(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(
        output.status.success() && output.stderr.is_empty(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn the_version_names_the_commit() {
    let version = output(Command::new(PROGRAM).arg("--version"));
    let rest = version
        .strip_prefix(concat!("hookgate ", env!("CARGO_PKG_VERSION")))
        .unwrap();
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    if root.join(".git").exists() && std::env::var_os("HOOKGATE_COMMIT").is_none() {
        let head = output(
            Command::new("git")
                .current_dir(root)
                .args(["rev-parse", "HEAD"]),
        );
        assert_eq!(rest, format!(" ({})\n", &head[..12]));
    }
}

#[test]
fn bash_completes_commands_and_options() {
    let completed = |words: &str| {
        let script = format!(
            "eval \"$(\"$0\" completions bash)\"; COMP_WORDS=(hookgate {words}); COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1))
             _hookgate hookgate \"${{COMP_WORDS[COMP_CWORD]}}\" \"${{COMP_WORDS[COMP_CWORD - 1]}}\"; echo \"${{COMPREPLY[*]}}\""
        );
        output(Command::new("bash").args(["-c", &script, PROGRAM]))
    };
    assert_eq!(completed("deliv"), "deliveries\n");
    assert_eq!(completed("legal-holds add --rea"), "--reason\n");
    for shell in ["zsh", "fish", "elvish", "powershell"] {
        assert!(
            output(Command::new(PROGRAM).args(["completions", shell])).contains("legal-holds"),
            "{shell}"
        );
    }
}

#[test]
#[ignore = "system: needs groff"]
fn the_manual_page_is_shown_without_warnings() {
    if Command::new("groff").arg("--version").output().is_err() {
        return skipped("groff is not installed");
    }
    let page = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&page, output(Command::new(PROGRAM).arg("man"))).unwrap();
    let shown = output(
        Command::new("groff")
            .args(["-man", "-ww", "-Tutf8", "-P-cbou"])
            .arg(page.path()),
    );
    for part in [
        "hookgate legal-holds add",
        "--token-env",
        "[default: 50]",
        "EXIT STATUS",
    ] {
        assert!(shown.contains(part), "{part} is missing in:\n{shown}");
    }
}

#[test]
fn a_closed_stdout_pipe_is_not_an_error() {
    for line in [&["man"][..], &["completions", "zsh"], &["--version"]] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        output(Command::new(PROGRAM).args(line).stdout(writer));
    }
}

/// A gateway with its own Postgres, under a service manager that the test plays. Killed when dropped.
struct Service {
    child: Child,
    socket: UnixDatagram,
}

impl Service {
    fn start(folder: &Path, socket: UnixDatagram, name: &str) -> Self {
        socket
            .set_read_timeout(Some(Duration::from_secs(60)))
            .unwrap();
        let mut serve = Command::new(PROGRAM);
        serve
            .arg("serve")
            .current_dir(folder)
            .env("NOTIFY_SOCKET", name)
            .env_remove("HOOKGATE_CONFIG");
        Self {
            child: serve
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
                .unwrap(),
            socket,
        }
    }

    fn next(&self) -> String {
        let mut message = [0; 4096];
        // A socket with a timeout can be interrupted when a child process exits.
        let length = loop {
            match self.socket.recv(&mut message) {
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                received => break received.expect("a notification"),
            }
        };
        String::from_utf8(message[..length].to_vec()).unwrap()
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// Asks for a reload as `Type=notify-reload` does, and returns the notification that ends it.
    fn reload(&self) -> String {
        let now = || {
            sd_notify::NotifyState::monotonic_usec_now()
                .unwrap()
                .to_string()
        };
        let time = |text: &str| {
            text.split_once("MONOTONIC_USEC=")
                .unwrap()
                .1
                .trim()
                .parse::<u64>()
                .unwrap()
        };
        let before = time(&now());
        self.signal(Signal::HUP);
        let begun = self.next();
        assert!(
            begun.starts_with("RELOADING=1\n") && (before..=time(&now())).contains(&time(&begun)),
            "{begun}"
        );
        self.next()
    }

    /// Checks that nothing else has sent a notification.
    fn is_silent(&self) -> bool {
        self.socket.set_nonblocking(true).unwrap();
        self.socket.recv(&mut [0; 4096]).is_err()
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Debian's Postgres sends notifications of its own if it finds the variable. Any user can reach an abstract socket.
#[cfg(target_os = "linux")]
#[test]
#[ignore = "system: kills processes"]
fn systemd_is_notified_of_start_reload_and_stop_only_by_the_gateway() {
    use std::os::linux::net::SocketAddrExt;

    let folder = fresh_folder();
    let _watchdog = Watchdog::over(&folder);
    let file = folder.join("hookgate.toml");
    std::fs::write(&file, LISTENERS).unwrap();
    let name = format!("hookgate-test-{}", uuid::Uuid::new_v4());
    let socket = UnixDatagram::bind_addr(
        &std::os::unix::net::SocketAddr::from_abstract_name(&name).unwrap(),
    )
    .unwrap();
    let mut service = Service::start(&folder, socket, &format!("@{name}"));
    assert_eq!(service.next(), "READY=1\nSTATUS=running\n");

    std::fs::write(
        &file,
        format!("{LISTENERS}[worker]\nlease = '40s'\npoll = '3s'\n[log]\nformat = 'text'"),
    )
    .unwrap();
    let refused = service.reload();
    assert!(
        refused.starts_with("READY=1\n") && refused.contains("`worker.lease` changed"),
        "{refused}"
    );
    assert_eq!(refused.lines().count(), 2, "{refused}");
    std::fs::write(&file, format!("{LISTENERS}[breaker]\nfailures = 3\n")).unwrap();
    assert_eq!(service.reload(), "READY=1\nSTATUS=running\n");

    service.signal(Signal::TERM);
    assert!(service.next().starts_with("STOPPING=1\n"));
    assert!(service.child.wait().unwrap().success() && service.is_silent());
}

#[tokio::test]
async fn systemd_gets_ready_only_if_the_gateway_starts_successfully() {
    let (folder, database) = (
        tempfile::tempdir().unwrap(),
        crate::support::postgres::database().await,
    );
    let start = |name: &str, ingest: &str| {
        let text = format!(
            "{}[database]\nurl = {{ file = 'url' }}",
            LISTENERS.replacen("127.0.0.1:0", ingest, 1)
        );
        std::fs::write(folder.path().join("hookgate.toml"), text).unwrap();
        std::fs::write(folder.path().join("url"), database.url()).unwrap();
        let path = folder.path().join(name);
        Service::start(
            folder.path(),
            UnixDatagram::bind(&path).unwrap(),
            path.to_str().unwrap(),
        )
    };
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut failing = start("failing", &taken.local_addr().unwrap().to_string());
    assert!(!failing.child.wait().unwrap().success() && failing.is_silent());
    assert!(
        start("working", "127.0.0.1:0")
            .next()
            .starts_with("READY=1\n")
    );
}
