//! Runs the job queues in Node.js and Go that hookgate is compared with.

use std::net::SocketAddr;

use tokio::process::Command;

use super::hookgate::Drained;
use super::testbed::{Testbed, emptied};
use crate::peers::Peers;
use crate::runner::Runner;
use crate::{BoxError, documents};

/// A job queue to benchmark, with the SQL query that counts its unfinished jobs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Queue {
    script: &'static str,
    pub(crate) unfinished: &'static str,
    /// The number of named queues, each of which runs one job at a time. 0 means no named queues.
    pub(crate) queues: usize,
}

pub(crate) const GRAPHILE: Queue = Queue {
    script: "graphile.mjs",
    unfinished: "select count(*) from graphile_worker._private_jobs",
    queues: 0,
};

pub(crate) const PG_BOSS: Queue = Queue {
    script: "pgboss.mjs",
    unfinished: "select count(*) from pgboss.job where name = 'nothing' and state < 'completed'",
    queues: 0,
};

pub(crate) const RIVER: Queue = Queue {
    script: "river",
    unfinished: "select count(*) from river_job where state in ('available', 'retryable', 'running', 'scheduled')",
    queues: 0,
};

impl Queue {
    /// Sets the number of named queues. Jobs are spread over them in turn.
    pub(crate) fn with_queues(self, queues: usize) -> Self {
        Self { queues, ..self }
    }

    /// Creates the backlog with the job queue's own function for bulk inserts.
    pub(crate) async fn fill(&self, testbed: &Testbed<'_>, database: &str) -> Result<(), BoxError> {
        testbed.create(database).await?;
        let made = self
            .command("fill", testbed, database)
            .await?
            .output()
            .await?;
        if !made.status.success() {
            return Err(
                format!("{}: {}", self.script, String::from_utf8_lossy(&made.stderr)).into(),
            );
        }
        testbed.vacuum_analyze(database).await
    }

    /// Drains a copy of the backlog.
    pub(crate) async fn drain(
        &self,
        testbed: &Testbed<'_>,
        backlog: &str,
    ) -> Result<Drained, BoxError> {
        testbed.copy(backlog, "leg").await?;
        let pool = testbed.connect("leg").await?;
        let mut worker = Runner::start(
            self.command("work", testbed, "leg").await?,
            testbed.folder(),
        )?;
        worker.line().await?;
        let progress = worker.progress(testbed.peers).await?;
        // If the worker did not start all its jobs, the queue won't become empty. Count the remaining jobs without
        // waiting.
        let time_limits = if progress.all {
            testbed.peers
        } else {
            testbed.peers.over()
        };
        let emptied = emptied(&pool, self.unfinished, 0, time_limits).await?;
        worker.stop().await?;
        pool.close().await;
        testbed.remove("leg").await?;
        Ok(Drained {
            done: (testbed.jobs as u64).saturating_sub(emptied.left),
            seconds: emptied.at.saturating_sub(progress.first) as f64 / 1e6,
            left: emptied.left,
            ..Drained::default()
        })
    }

    async fn command(
        &self,
        what: &str,
        testbed: &Testbed<'_>,
        database: &str,
    ) -> Result<Command, BoxError> {
        let mut command = program(self.script, testbed, database).await?;
        command
            .arg(what)
            .env("BENCH_JOBS", testbed.jobs.to_string());
        command
            .env("BENCH_QUEUES", self.queues.to_string())
            .env("BENCH_DOCUMENTS", "documents.json");
        Ok(command)
    }
}

/// Starts a receiver and its queue on a new database. They forward to the address `to`. If `grouped`, concurrent
/// requests share a commit.
pub(crate) async fn start_receiver(
    script: &str,
    testbed: &Testbed<'_>,
    database: &str,
    to: &str,
    grouped: bool,
) -> Result<(Runner, SocketAddr), BoxError> {
    testbed.create(database).await?;
    let mut command = program(script, testbed, database).await?;
    command
        .arg("serve")
        .env("NODE_ENV", "production")
        .env("BENCH_GROUPED", if grouped { "yes" } else { "" })
        .env("BENCH_SECRET", documents::SECRET)
        .env("BENCH_TO", format!("http://{to}/0"));
    let mut runner = Runner::start(command, testbed.folder())?;
    let address = runner.line().await?.parse()?;
    Ok((runner, address))
}

/// The version of Node.js, on which the peers' speed depends.
pub(crate) async fn version() -> Option<String> {
    let said = Command::new("node")
        .arg("--version")
        .output()
        .await
        .ok()?
        .stdout;
    Some(String::from_utf8(said).ok()?.trim().to_owned())
}

async fn program(script: &str, testbed: &Testbed<'_>, database: &str) -> Result<Command, BoxError> {
    let (mut command, folder) = if script == RIVER.script {
        let folder = Peers::folder()?.river().await?;
        (Command::new(folder.join(script)), folder)
    } else {
        let mut node = Command::new("node");
        node.arg(script);
        (node, Peers::folder()?.node().await?)
    };
    command
        .current_dir(folder)
        .kill_on_drop(true)
        .env("BENCH_PLACES", testbed.places.to_string());
    testbed
        .postgres
        .set_connection_env(command.env("PGDATABASE", database));
    Ok(command)
}
