//! Runs a third-party server for a benchmark in a temporary folder, and stops its processes when it is dropped.

use std::net::TcpListener;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process_group};

use crate::BoxError;
use crate::compare::testbed::Testbed;

const TIME_LIMIT: Duration = Duration::from_secs(120);

/// Ends its processes when it is dropped.
pub(super) struct Daemon(Child);

impl Daemon {
    /// Runs a command in `folder` until it prints a whole line that has `ready`. Returns that line too.
    pub(super) async fn start(
        command: &mut Command,
        folder: &Path,
        ready: &str,
    ) -> Result<(Self, String), BoxError> {
        let (path, program) = (
            folder.join("log"),
            command.get_program().display().to_string(),
        );
        let log = std::fs::File::create(&path)?;
        command
            .current_dir(folder)
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(log.try_clone()?)
            .stderr(log);
        let mut daemon = Self(
            command
                .spawn()
                .map_err(|error| format!("{program} does not start: {error}"))?,
        );
        let began = Instant::now();
        loop {
            let has_ended = daemon.0.try_wait()?.is_some();
            let log = String::from_utf8_lossy(&std::fs::read(&path)?).into_owned();
            if has_ended || began.elapsed() > TIME_LIMIT {
                let what = if has_ended {
                    "has ended"
                } else {
                    "is not ready after two minutes"
                };
                return Err(format!(
                    "the server {what}: {}",
                    log.lines().last().unwrap_or_default()
                )
                .into());
            }
            if let Some(line) = log
                .split_inclusive('\n')
                .find(|line| line.contains(ready) && line.ends_with('\n'))
            {
                return Ok((daemon, line.trim().to_owned()));
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        kill_process_group(Pid::from_child(&self.0), Signal::KILL).ok();
        self.0.wait().ok();
    }
}

/// Makes a new folder with these files. It is removed with the benchmark's.
pub(super) fn folder(testbed: &Testbed<'_>, files: &[(&str, &str)]) -> Result<PathBuf, BoxError> {
    let folder = std::path::absolute(testbed.folder().join(uuid::Uuid::new_v4().to_string()))?;
    std::fs::create_dir(&folder)?;
    for (name, text) in files {
        std::fs::write(folder.join(name), text)?;
    }
    Ok(folder)
}

/// Different ports of loopback that are free now.
pub(super) fn ports<const N: usize>() -> Result<[u16; N], BoxError> {
    let (mut ports, mut held) = ([0; N], Vec::new());
    for port in &mut ports {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        *port = listener.local_addr()?.port();
        held.push(listener);
    }
    Ok(ports)
}

/// Finds a program in this folder, or else in `PATH`.
pub(super) fn installed(program: &str, folder: &str) -> Result<PathBuf, BoxError> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut places = std::iter::once(PathBuf::from(folder))
        .chain(std::env::split_paths(&path))
        .map(|it| it.join(program));
    Ok(places
        .find(|place| place.is_file())
        .ok_or_else(|| format!("{program} is not installed"))?)
}
