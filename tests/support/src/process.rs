//! Runs `examples/ledger.rs` as a separate gateway process, which tests can kill and suspend.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use sqlx::PgPool;

use super::built::example;
use super::eventually::eventually;
use super::gateway::{SHORT_LEASE, speedup_environment, toml};
use super::postgres::{TestDatabase, database, fresh_folder};
use super::work::{execute, number};

/// A database with the ledger's tables.
pub async fn database_with_ledger() -> (TestDatabase, PgPool) {
    let database = database().await;
    let pool = database.pool().await;
    execute(
        &pool,
        "create table ledger (payment text not null, amount bigint not null, attempt int not null);
         create table drill_reached (payment text not null, step text not null, attempt int not null);
         create table drill_gate (payment text not null, step text not null);",
    )
    .await;
    (database, pool)
}

/// A running process of the `ledger` example. It is killed on drop.
#[derive(Debug)]
pub struct Ledger {
    child: Child,
    folder: PathBuf,
    ingest: Option<SocketAddr>,
}

impl Ledger {
    /// Starts a gateway with all roles, and waits until it accepts requests.
    pub fn start(database: &TestDatabase) -> Self {
        Self::start_with(database, r#"["ingest", "worker", "operator"]"#, &[])
    }

    /// Starts a gateway that only runs handlers.
    pub fn start_worker(database: &TestDatabase) -> Self {
        Self::start_with(database, r#"["worker"]"#, &[])
    }

    /// Starts a gateway with these roles and settings. Settings are named like `HOOKGATE__SECTION__KEY`.
    pub fn start_with(database: &TestDatabase, roles: &str, settings: &[(&str, &str)]) -> Self {
        let folder = fresh_folder();
        let file = folder.join("hookgate.toml");
        std::fs::write(&file, toml(database, "")).expect("write the configuration");
        let mut child = Command::new(program())
            .arg(&file)
            .env("HOOKGATE__SERVER__ROLES", roles)
            .env(
                "HOOKGATE__WORKER__LEASE",
                hookgate_config::show_duration(SHORT_LEASE),
            )
            .env(
                "HOOKGATE__LOG__LEVEL",
                "info,hookgate::telemetry::outage=debug",
            )
            .envs(speedup_environment())
            .envs(settings.iter().copied())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(File::create(folder.join("log")).expect("make the log"))
            .spawn()
            .expect("start the ledger");
        let mut line = String::new();
        BufReader::new(child.stdout.take().expect("its output"))
            .read_line(&mut line)
            .expect("read its output");
        let ledger = Self {
            child,
            ingest: line
                .trim()
                .strip_prefix("ready: ")
                .and_then(|at| at.parse().ok()),
            folder,
        };
        assert!(
            line.starts_with("ready"),
            "the ledger did not start: {}",
            ledger.log()
        );
        ledger
    }

    /// The gateway's log so far.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.folder.join("log")).expect("read the log")
    }

    pub fn ingest(&self) -> SocketAddr {
        self.ingest.expect("this ledger receives")
    }

    /// Kills the process with SIGKILL, as the out-of-memory killer would, and waits for it to exit.
    pub fn kill(&mut self) {
        self.signal(Signal::KILL);
        self.child.wait().expect("its end");
    }

    /// Sends SIGTERM, and waits for the end of the process.
    pub fn terminate(&mut self) {
        self.signal(Signal::TERM);
        self.child.wait().expect("its end");
    }

    /// Waits until the process ends by itself.
    pub fn wait(&mut self) {
        self.child.wait().expect("its end");
    }

    /// Whether the process has ended by itself.
    pub fn has_ended(&mut self) -> bool {
        self.child.try_wait().expect("its state").is_some()
    }

    /// Suspends the process with SIGSTOP.
    pub fn stop(&self) {
        self.signal(Signal::STOP);
        // Wait until the process has stopped. Its threads keep running until one of them handles the signal.
        waitid(
            WaitId::Pid(Pid::from_child(&self.child)),
            WaitIdOptions::STOPPED,
        )
        .expect("see it stop");
    }

    /// Resumes the process with SIGCONT.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    fn signal(&self, signal: Signal) {
        let pid = Pid::from_child(&self.child);
        kill_process(pid, signal).expect("signal the ledger");
    }
}

impl Drop for Ledger {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}

fn program() -> &'static PathBuf {
    static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
    PROGRAM.get_or_init(|| example("ledger"))
}

/// Waits until handler calls for `payment` have reached the checkpoint `step` a total of `times` times.
pub async fn reached(pool: &PgPool, payment: &str, step: &str, times: i64) {
    let sql = format!(
        "select count(*) from drill_reached where payment = '{payment}' and step = '{step}'"
    );
    eventually(&format!("{payment} {step}"), times, async || {
        number(pool, &sql).await
    })
    .await;
}

/// Unblocks all handler calls for `payment` that wait at the checkpoint `step`, now or later.
pub async fn open_gate(pool: &PgPool, payment: &str, step: &str) {
    execute(
        pool,
        &format!("insert into drill_gate values ('{payment}', '{step}')"),
    )
    .await;
}

/// How many times a payment was booked.
pub async fn booked(pool: &PgPool, payment: &str) -> i64 {
    number(
        pool,
        &format!("select count(*) from ledger where payment = '{payment}'"),
    )
    .await
}
