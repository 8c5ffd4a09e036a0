//! Starts and controls a benchmark subprocess: a gateway, the destination of its forwards, or a competing system.
//!
//! The subprocess reports on stdout. It first prints its address. It may then print progress lines (`ran N FIRST`) and
//! one completion line (`all FIRST LAST`), as described in `tally.rs`. On SIGTERM, it may print its job statistics.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::timeout;

use crate::BoxError;
use crate::tally::FinalCounts;

/// The longest time a process may take to start or to end.
const TIME_LIMIT: Duration = Duration::from_secs(60);

/// A running process.
#[derive(Debug)]
pub(crate) struct Runner {
    child: Child,
    output: BufReader<ChildStdout>,
    log: PathBuf,
}

/// How far a subprocess has got with its jobs.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Progress {
    /// The time when the first job started, in microseconds since the Unix epoch, or 0 if no job has started.
    pub(crate) first: u64,
    /// Whether all jobs were started.
    pub(crate) all: bool,
}

/// Timeouts for waiting until a process has run all its jobs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TimeLimits {
    /// The longest time to wait without any progress.
    pub(crate) stalled: Duration,
    /// The overall timeout.
    pub(crate) longest: Duration,
}

impl TimeLimits {
    /// Returns zero timeouts, so that the caller does not wait.
    pub(crate) fn over(self) -> Self {
        Self {
            stalled: Duration::ZERO,
            longest: Duration::ZERO,
        }
    }
}

impl Runner {
    /// Starts a process and redirects its stderr to a log file in `folder`. Errors about the process include the log's
    /// last lines.
    pub(crate) fn start(mut command: Command, folder: &Path) -> Result<Self, BoxError> {
        let log = folder.join(format!("{}.log", uuid::Uuid::new_v4()));
        command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(std::fs::File::create(&log)?);
        let mut child = command.kill_on_drop(true).spawn()?;
        let output = BufReader::new(child.stdout.take().ok_or("the process has no output")?);
        Ok(Self { child, output, log })
    }

    /// `None` once the process has ended.
    pub(crate) fn pid(&self) -> Option<u32> {
        self.child.id()
    }

    /// Reads the next line of the process's output.
    pub(crate) async fn line(&mut self) -> Result<String, BoxError> {
        let mut line = String::new();
        timeout(TIME_LIMIT, self.output.read_line(&mut line))
            .await
            .map_err(|_| self.failed("did not start in time"))??;
        if line.is_empty() {
            Err(self.failed("did not start"))
        } else {
            Ok(line.trim().to_owned())
        }
    }

    /// Reads a JSON value from the process's output. The value may span several lines.
    pub(crate) async fn json(&mut self) -> Result<Value, BoxError> {
        let mut text = String::new();
        loop {
            text += &self.line().await?;
            if let Ok(value) = serde_json::from_str(&text) {
                return Ok(value);
            }
        }
    }

    /// Waits until all jobs have started or progress has stalled.
    pub(crate) async fn progress(&mut self, time_limits: TimeLimits) -> Result<Progress, BoxError> {
        let began = Instant::now();
        let mut progress = Progress::default();
        loop {
            let left = time_limits.longest.saturating_sub(began.elapsed());
            let mut line = String::new();
            let Ok(read) = timeout(
                left.min(time_limits.stalled),
                self.output.read_line(&mut line),
            )
            .await
            else {
                return Ok(progress);
            };
            if read? == 0 {
                return Err(self.failed("exited unexpectedly"));
            }
            let words: Vec<&str> = line.split_ascii_whitespace().collect();
            match words[..] {
                ["ran", _, first] => progress.first = first.parse()?,
                ["all", first, _] => {
                    return Ok(Progress {
                        first: first.parse()?,
                        all: true,
                    });
                }
                _ => {}
            }
        }
    }

    /// Sends SIGTERM, waits for the process to exit, and returns the last line that it printed.
    async fn end(mut self) -> Result<String, BoxError> {
        let pid = self
            .child
            .id()
            .and_then(|pid| rustix::process::Pid::from_raw(pid.cast_signed()));
        rustix::process::kill_process(
            pid.ok_or("the process has ended")?,
            rustix::process::Signal::TERM,
        )?;
        let mut rest = String::new();
        let ended = timeout(TIME_LIMIT, async {
            self.output.read_to_string(&mut rest).await?;
            self.child.wait().await
        });
        ended
            .await
            .map_err(|_| self.failed("did not end in time"))??;
        Ok(rest.lines().last().unwrap_or_default().to_owned())
    }

    /// Ends the process gracefully.
    pub(crate) async fn stop(self) -> Result<(), BoxError> {
        self.end().await.map(drop)
    }

    /// Stops the process gracefully and returns the job statistics that it prints on exit.
    pub(crate) async fn books(self) -> Result<FinalCounts, BoxError> {
        let log = self.log.clone();
        serde_json::from_str(&self.end().await?).map_err(|_| failed("printed no results", &log))
    }

    /// Ends the process at once, as a crash does.
    pub(crate) async fn kill(mut self) -> Result<(), BoxError> {
        Ok(self.child.kill().await?)
    }

    /// Whether the process has ended by itself.
    pub(crate) fn has_ended(&mut self) -> Result<bool, BoxError> {
        Ok(self.child.try_wait()?.is_some())
    }

    /// An error about this process, with the end of its log.
    pub(crate) fn failed(&self, what: &str) -> BoxError {
        failed(what, &self.log)
    }
}

/// An error with the last lines of the log.
fn failed(what: &str, log: &Path) -> BoxError {
    let log = std::fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<&str> = log.lines().collect();
    format!(
        "a process {what}: {}",
        lines[lines.len().saturating_sub(5)..].join(" | ")
    )
    .into()
}
