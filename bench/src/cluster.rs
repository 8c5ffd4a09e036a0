//! Drives the cluster of `deploy/cluster/run`, which alone knows how its servers are installed and set up.

use std::ffi::OsStr;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};

use crate::{BoxError, documents};

const RUN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/cluster/run");

/// The variable in which the gateways find [`documents::SECRET`].
pub(crate) const SECRET: &str = "BENCH_SECRET";

/// A running cluster. It removes itself when this is dropped, and when this process dies.
#[derive(Debug)]
pub(crate) struct Cluster {
    run: Child,
    folder: PathBuf,
    started: Started,
}

#[derive(Debug, Deserialize)]
struct Started {
    gateways: Vec<Gateway>,
    s3_section: String,
}

/// One of the cluster's gateways. It keeps its ports when it restarts.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Gateway {
    pub(crate) name: String,
    ingest_port: u16,
    operator_port: u16,
}

impl Gateway {
    pub(crate) fn ingest(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.ingest_port).into()
    }

    pub(crate) fn operator(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.operator_port).into()
    }
}

impl Cluster {
    /// Installs the programs that the machine lacks.
    pub(crate) async fn install(only_bucket: bool) -> Result<(), BoxError> {
        output_of(
            Command::new(RUN)
                .arg("install")
                .args(only_bucket.then_some("--only-bucket")),
        )
        .await
        .map(drop)
    }

    /// Starts only the S3 server, with the bucket `hooks`.
    pub(crate) async fn bucket_only(parent: &Path) -> Result<Self, BoxError> {
        Self::start(parent, &["--only-bucket".as_ref()], "").await
    }

    /// Starts a cluster in a new folder under `parent`, with these arguments of `run`. `sources` is appended to the
    /// gateways' configuration.
    pub(crate) async fn start(
        parent: &Path,
        arguments: &[&OsStr],
        sources: &str,
    ) -> Result<Self, BoxError> {
        let folder = parent.join(format!("hookgate-bench-cluster-{}", std::process::id()));
        let mut command = Command::new(RUN);
        command
            .args(["--json", "--sources", "/dev/stdin", "--folder"])
            .arg(&folder)
            .args(arguments);
        command
            .env(SECRET, documents::SECRET)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true);
        let mut run = command.spawn().map_err(not_run)?;
        run.stdin
            .take()
            .ok_or("the cluster has no input")?
            .write_all(sources.as_bytes())
            .await?;
        let mut line = String::new();
        BufReader::new(run.stdout.as_mut().ok_or("the cluster has no output")?)
            .read_line(&mut line)
            .await?;
        let started = serde_json::from_str(&line)
            .map_err(|_| "the cluster did not start: see the error above")?;
        Ok(Self {
            run,
            folder,
            started,
        })
    }

    /// The table `[s3]` of a gateway's configuration.
    pub(crate) fn section(&self) -> &str {
        &self.started.s3_section
    }

    pub(crate) fn gateways(&self) -> &[Gateway] {
        &self.started.gateways
    }

    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Carries out a command such as `kill primary`, and returns the name of the server that it met.
    pub(crate) async fn act(&self, command: &str, server: &str) -> Result<String, BoxError> {
        #[derive(Deserialize)]
        struct Met {
            name: String,
        }
        Ok(self.ask::<Met>(&[command, server]).await?.name)
    }

    /// Waits until there is a primary, and every other running node is its standby.
    pub(crate) async fn primary(&self) -> Result<Primary, BoxError> {
        self.ask(&["wait"]).await
    }

    async fn ask<T: DeserializeOwned>(&self, words: &[&str]) -> Result<T, BoxError> {
        let output = output_of(
            Command::new(RUN)
                .args(words)
                .arg("--json")
                .arg("--folder")
                .arg(&self.folder),
        )
        .await?;
        Ok(serde_json::from_slice(&output)?)
    }

    /// Ends all servers and removes the folder.
    pub(crate) async fn stop(mut self) -> Result<(), BoxError> {
        if let Some(pid) = self
            .run
            .id()
            .and_then(|pid| rustix::process::Pid::from_raw(pid.cast_signed()))
        {
            rustix::process::kill_process(pid, rustix::process::Signal::TERM)?;
        }
        self.run.wait().await?;
        Ok(())
    }
}

/// The Postgres node that takes writes.
#[derive(Debug, Deserialize)]
pub(crate) struct Primary {
    pub(crate) name: String,
    pub(crate) url: String,
}

async fn output_of(command: &mut Command) -> Result<Vec<u8>, BoxError> {
    let output = command
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output()
        .await
        .map_err(not_run)?;
    if output.status.success() {
        return Ok(output.stdout);
    }
    Err(String::from_utf8_lossy(&output.stderr)
        .trim()
        .trim_start_matches("error: ")
        .into())
}

fn not_run(error: std::io::Error) -> BoxError {
    format!("{RUN} can't be run ({error}): the benchmark needs the checkout that it was built in")
        .into()
}
