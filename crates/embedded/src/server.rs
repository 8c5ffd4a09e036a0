//! Starts the server process, attaches to it, recovers it and stops it.
//!
//! `pg_ctl` puts the server into a separate Unix session, so the server keeps running after a ctrl-C in the terminal or
//! a crash of the gateway.

use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use sqlx::{Connection, PgConnection};

use super::account::{Account, run};
use super::find::Binaries;
use super::folder::{Folder, reject_if_owned_by_root};
use super::{EmbeddedError, connect_options, lock, settings, socket};

/// The timeout for starting Postgres. Crash recovery replays up to `max_wal_size` of WAL, which takes minutes on slow
/// disks.
const START_TIMEOUT: Duration = Duration::from_secs(600);
/// The timeout for stopping Postgres, which may have to write all dirty pages in a checkpoint first.
const STOP_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a running server may refuse connections before the gateway gives up waiting for it.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long one attempt to connect may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// SQLSTATE of a server that is starting, recovering or shutting down.
const CANNOT_CONNECT_NOW: &str = "57P03";
/// How long to wait for the backend processes of a killed Postgres server to exit. They don't notice the kill at once.
/// Until they exit, they hold the old server's shared memory, and a new server refuses to start.
const LEFTOVER_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY: Duration = Duration::from_millis(100);
/// The size above which the log file is rotated. Rotation happens only at server start.
const LOG_BYTES: u64 = 16 * 1024 * 1024;

/// A server process, as its `postmaster.pid` describes it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Running {
    pid: i32,
    pub(super) port: u16,
    pub(super) socket: PathBuf,
}

/// Starts Postgres unless it is already running, and waits until it accepts connections. The returned flag is true if
/// it was already running. The caller must hold `starting.lock`.
pub(super) async fn start_or_attach(
    durable: bool,
    folder: &Folder,
    binaries: &Binaries,
    account: Account,
) -> Result<(Running, bool), EmbeddedError> {
    let cluster = folder.cluster();
    reject_if_owned_by_root(folder.path(), &cluster, account)?;
    account.check_owner(&cluster)?;
    let mut started = false;
    let mut refused_since = None;
    loop {
        let Some(running) = postmaster(&cluster) else {
            started = start(durable, folder, binaries, account).await?;
            continue;
        };
        let refusal = match try_connect(&running).await {
            Ok(()) => return Ok((running, !started)),
            Err(refusal) => refusal,
        };
        // Keep trying until the timeout. If the server is shutting down, a later iteration finds it gone and restarts
        // it.
        let limit = if refusal.recovering {
            START_TIMEOUT
        } else {
            RESPONSE_TIMEOUT
        };
        if refused_since.get_or_insert_with(Instant::now).elapsed() > limit {
            return Err(EmbeddedError::NotAnswering {
                pid: running.pid,
                folder: cluster,
                reason: refusal.reason,
            });
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Starts the server again if it was killed or ended by itself. Recovery restores everything that it had committed.
pub(super) async fn restart_if_gone(
    durable: bool,
    folder: &Folder,
    binaries: &Binaries,
    account: Account,
) -> Result<(), EmbeddedError> {
    if postmaster(&folder.cluster()).is_some() {
        return Ok(());
    }
    tracing::error!("embedded.gone: Postgres has stopped; restarting it");
    let _starting = lock::exclusive(&folder.starting_lock()).await?;
    start_or_attach(durable, folder, binaries, account).await?;
    tracing::info!("embedded.restarted");
    Ok(())
}

struct ConnectFailure {
    reason: String,
    /// The server answers, but can't accept connections yet, for instance while it replays WAL.
    recovering: bool,
}

/// Tries to connect. The timeout is needed because a suspended server (SIGSTOP) accepts connections but never responds.
async fn try_connect(running: &Running) -> Result<(), ConnectFailure> {
    let connecting = async {
        let mut connection =
            PgConnection::connect_with(&connect_options(&running.socket, running.port)).await?;
        connection.ping().await?;
        connection.close().await
    };
    match tokio::time::timeout(CONNECT_TIMEOUT, connecting).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(error)) => {
            let code = error.as_database_error().and_then(|refused| refused.code());
            Err(ConnectFailure {
                recovering: code.as_deref() == Some(CANNOT_CONNECT_NOW),
                reason: error.to_string(),
            })
        }
        Err(_) => Err(ConnectFailure {
            reason: "the connection timed out".to_owned(),
            recovering: false,
        }),
    }
}

/// Starts Postgres. Returns `false` if another process turns out to have started it already.
async fn start(
    durable: bool,
    folder: &Folder,
    binaries: &Binaries,
    account: Account,
) -> Result<bool, EmbeddedError> {
    let socket = socket::prepare(folder, account)?;
    settings::write(durable, folder, &socket, binaries, account).await?;
    remove_misleading_pid(&folder.cluster())?;
    prepare_log(&folder.log(), account)?;

    let since = Instant::now();
    loop {
        let logged = fs::metadata(folder.log()).map(|log| log.len()).unwrap_or(0);
        let mut pg_ctl = pg_ctl(folder, binaries, account, START_TIMEOUT);
        pg_ctl.arg("-l").arg(folder.log()).arg("start");
        if !durable {
            // A test cluster plans many large statements. Let glibc keep the planner's memory instead of returning it
            // to the kernel each time: https://man7.org/linux/man-pages/man3/mallopt.3.html
            pg_ctl.env("MALLOC_TOP_PAD_", "4194304");
        }
        let Err(failure) = run(pg_ctl).await else {
            return Ok(true);
        };
        // The start may have failed because a server is already running. This happens if another gateway launched one
        // and was then killed. If that server had not finished writing its pid file, `start_or_attach` concluded that
        // no server was running. So read the pid file again.
        if postmaster(&folder.cluster()).is_some() {
            return Ok(false);
        }
        let said = log_since(&folder.log(), logged);
        if !held_by_leftovers(&said) || since.elapsed() > LEFTOVER_TIMEOUT {
            let output = if said.is_empty() {
                failure.to_string()
            } else {
                said
            };
            return Err(EmbeddedError::Program {
                program: format!("starting Postgres {}", binaries.major()),
                output,
            });
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Stops the server if it is running.
pub(super) async fn stop(
    folder: &Folder,
    binaries: &Binaries,
    account: Account,
) -> Result<(), EmbeddedError> {
    if postmaster(&folder.cluster()).is_none() {
        return Ok(());
    }
    let mut pg_ctl = pg_ctl(folder, binaries, account, STOP_TIMEOUT);
    pg_ctl.args(["-m", "fast", "stop"]);
    run(pg_ctl).await.map(drop)
}

/// Stops the server, if it is running, without `pg_ctl`: the programs of its version may be gone. SIGINT asks for a fast
/// shutdown, and SIGQUIT for an immediate one: <https://www.postgresql.org/docs/current/server-shutdown.html>
pub(super) async fn signal_and_wait(folder: &Folder, signal: Signal) -> Result<(), EmbeddedError> {
    let cluster = folder.cluster();
    let Some(running) =
        postmaster(&cluster).filter(|running| serves_cluster(running.pid, &cluster))
    else {
        return Ok(());
    };
    if let Some(pid) = Pid::from_raw(running.pid) {
        kill_process(pid, signal)
            .map_err(|error| EmbeddedError::io("stop the server of", &cluster)(error.into()))?;
    }
    let since = Instant::now();
    while postmaster(&cluster).is_some() {
        if since.elapsed() > STOP_TIMEOUT {
            let reason = "it does not shut down".to_owned();
            return Err(EmbeddedError::NotAnswering {
                pid: running.pid,
                folder: cluster,
                reason,
            });
        }
        tokio::time::sleep(RETRY).await;
    }
    Ok(())
}

/// Whether this is the server of `cluster`. A copy of a running cluster has the pid file of the original.
fn serves_cluster(pid: i32, cluster: &Path) -> bool {
    let named = || {
        Some(PathBuf::from(
            fs::read_to_string(pid_file(cluster)).ok()?.lines().nth(1)?,
        ))
    };
    let folder = fs::read_link(format!("/proc/{pid}/cwd"))
        .ok()
        .or_else(named);
    folder.and_then(|folder| folder.canonicalize().ok()) == cluster.canonicalize().ok()
}

fn pg_ctl(
    folder: &Folder,
    binaries: &Binaries,
    account: Account,
    limit: Duration,
) -> tokio::process::Command {
    let mut command = account.command(&binaries.program("pg_ctl"));
    command
        .arg("-D")
        .arg(folder.cluster())
        .args(["-w", "-s", "-t", &limit.as_secs().to_string()]);
    command
}

/// Returns the cluster's running server. Returns `None` if the pid in the pid file is unused, or belongs to a zombie or
/// another program. Pids are reused when a container restarts.
fn postmaster(cluster: &Path) -> Option<Running> {
    let running = parse(&fs::read_to_string(pid_file(cluster)).ok()?)?;
    is_postgres(running.pid).then_some(running)
}

fn pid_file(cluster: &Path) -> PathBuf {
    cluster.join("postmaster.pid")
}

/// Parses `postmaster.pid`. Its first five lines are the pid, data folder, start time, port and socket folder.
fn parse(pid_file: &str) -> Option<Running> {
    let lines: Vec<_> = pid_file.lines().collect();
    Some(Running {
        pid: lines.first()?.trim().parse().ok()?,
        port: lines.get(3)?.trim().parse().ok()?,
        socket: PathBuf::from(lines.get(4)?),
    })
}

fn is_postgres(pid: i32) -> bool {
    if !exists(pid) {
        return false;
    }
    match fs::read(format!("/proc/{pid}/cmdline")) {
        Ok(words) => words
            .split(|byte| *byte == 0)
            .next()
            .is_some_and(is_server_program),
        // `/proc` is missing or hides other users' processes. The pid exists, so assume that it is Postgres.
        Err(_) => true,
    }
}

/// Returns whether a process's `argv[0]` looks like Postgres: the binary's path, or a title such as `postgres: …`. A
/// zombie's command line is empty and does not match.
fn is_server_program(word: &[u8]) -> bool {
    let name = word.rsplit(|byte| *byte == b'/').next().unwrap_or(word);
    name.starts_with(b"postgres") || name == b"postmaster"
}

/// Returns whether the process exists, even if we lack permission to signal it.
fn exists(pid: i32) -> bool {
    match Pid::from_raw(pid) {
        Some(pid) => !matches!(test_kill_process(pid), Err(rustix::io::Errno::SRCH)),
        None => false,
    }
}

/// Removes a pid file whose pid now belongs to another program or a zombie. Postgres removes an old pid file itself
/// only if no process has that pid, and otherwise refuses to start. Removing the file is safe, because Postgres also
/// detects a running server by its shared memory.
fn remove_misleading_pid(cluster: &Path) -> Result<(), EmbeddedError> {
    let path = pid_file(cluster);
    let Some(stale) = fs::read_to_string(&path)
        .ok()
        .and_then(|text| text.lines().next()?.trim().parse().ok())
    else {
        return Ok(());
    };
    if exists(stale) && !is_postgres(stale) {
        fs::remove_file(&path).map_err(EmbeddedError::io("remove the stale", &path))?;
    }
    Ok(())
}

/// Whether the start failed because of a killed server's lock files or shared memory. A killed process keeps its pid
/// until it is reaped. Until then, Postgres treats the lock files of the cluster and of the socket as in use.
fn held_by_leftovers(log: &str) -> bool {
    let is_locked =
        |line: &str| line.contains("lock file \"") && line.contains("\" already exists");
    log.contains("pre-existing shared memory block") || log.lines().any(is_locked)
}

fn prepare_log(log: &Path, account: Account) -> Result<(), EmbeddedError> {
    if fs::metadata(log).is_ok_and(|found| found.len() > LOG_BYTES) {
        let _ = fs::rename(log, log.with_extension("log.old"));
    }
    OpenOptions::new()
        .create(true)
        .append(true)
        .open(log)
        .map_err(EmbeddedError::io("open", log))?;
    account.set_owner(log, 0o600)
}

fn log_since(log: &Path, offset: u64) -> String {
    let bytes = fs::read(log).unwrap_or_default();
    let fresh = bytes
        .get(usize::try_from(offset).unwrap_or(usize::MAX)..)
        .unwrap_or_default();
    String::from_utf8_lossy(fresh).trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pid_file_gives_the_port_and_socket_unless_it_is_incomplete() {
        let whole = "12\n/d/postgres\n1700000000\n5432\n/d/socket\n\n 1 2\nready   \n";
        assert_eq!(
            parse(whole),
            Some(Running {
                pid: 12,
                port: 5432,
                socket: "/d/socket".into()
            })
        );
        assert_eq!(parse("12\n/d/postgres\n"), None);
        assert_eq!(parse(""), None);
    }

    #[test]
    fn leftover_lock_file_is_distinguished_from_a_permission_error() {
        assert!(held_by_leftovers(
            "FATAL:  lock file \"postmaster.pid\" already exists\n"
        ));
        assert!(held_by_leftovers(
            "LOG:  starting\nFATAL:  lock file \"/d/socket/.s.PGSQL.5432.lock\" already exists\n"
        ));
        assert!(!held_by_leftovers(
            "FATAL:  could not create lock file \"postmaster.pid\": Permission denied\n"
        ));
    }

    #[test]
    fn zombie_or_other_program_is_not_recognised_as_postgres() {
        assert!(is_server_program(b"/usr/lib/postgresql/15/bin/postgres"));
        assert!(is_server_program(b"postgres: checkpointer "));
        assert!(!is_server_program(b""));
        assert!(!is_server_program(b"/usr/bin/sh"));
    }
}
