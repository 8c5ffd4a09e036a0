//! Runs an external server, such as a message broker, in a temporary folder. Its processes are stopped when the
//! [`Daemon`] is dropped, or when the test process ends for any reason.

use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use socket2::{Domain, Socket, Type};

use crate::postgres::fresh_folder;

pub struct Daemon {
    pub folder: PathBuf,
    /// Bound sockets keep other tests from taking the server's ports.
    ports: Vec<Socket>,
    shell: Option<Child>,
}

impl Daemon {
    /// The shell leads a process group of its own, and reads from a pipe that only this process holds open.
    const WATCH: &str = r#"
        sh -c "$1" >log 2>&1 &
        cat >/dev/null
        trap '' TERM
        kill -s TERM 0
        rm -rf "$0"
        kill -s KILL 0
    "#;

    pub fn new() -> Self {
        Self {
            folder: fresh_folder(),
            ports: Vec::new(),
            shell: None,
        }
    }

    /// A free port on loopback.
    pub fn port(&mut self) -> u16 {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket
            .bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into())
            .unwrap();
        socket.set_reuse_address(true).unwrap();
        let port = socket.local_addr().unwrap().as_socket().unwrap().port();
        // Only Linux lets the server listen on a port that is bound already.
        self.ports
            .extend(cfg!(target_os = "linux").then_some(socket));
        port
    }

    /// Writes `key.pem` and `certificate.pem`, for 127.0.0.1. Returns the setting with which a forward trusts them.
    pub fn certify(&self) -> String {
        let pair = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        self.write("key.pem", &pair.signing_key.serialize_pem());
        format!(
            "tls.ca = {{ file = {:?} }}",
            self.write("certificate.pem", &pair.cert.pem())
        )
    }

    pub fn write(&self, name: &str, text: &str) -> PathBuf {
        std::fs::write(self.folder.join(name), text).unwrap();
        self.folder.join(name)
    }

    /// Runs a shell script in the folder, and waits until it has printed `ready`.
    pub fn start(&mut self, script: &str, ready: &str) {
        let mut shell = Command::new("sh");
        shell
            .args(["-c", Self::WATCH])
            .arg(&self.folder)
            .arg(script)
            .current_dir(&self.folder)
            .process_group(0);
        self.shell = Some(
            shell
                .stdin(Stdio::piped())
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
                .unwrap(),
        );
        let log = || std::fs::read_to_string(self.folder.join("log")).unwrap_or_default();
        let began = Instant::now();
        while !log().contains(ready) {
            assert!(
                began.elapsed() < Duration::from_secs(180),
                "the server does not start:\n{}",
                log()
            );
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        if let Some(shell) = &mut self.shell {
            drop(shell.stdin.take());
            let _ = shell.wait();
        }
    }
}

/// Finds a program in one of these folders, or else in `PATH`.
pub fn installed(program: &str, folders: &[&str]) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = folders
        .iter()
        .map(|folder| Path::new(folder).to_owned())
        .chain(std::env::split_paths(&path));
    folders
        .map(|folder| folder.join(program))
        .find(|program| program.is_file())
}
