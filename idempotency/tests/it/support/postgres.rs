//! Provides Postgres for the tests: one cluster per process, and one migrated database per test.
//!
//! A watchdog shell script stops the server and removes its folder after the test process exits.

use std::fs::Permissions;
use std::io::PipeWriter;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;

use hookgate_embedded::{Embedded, Options};
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use sqlx::{AssertSqlSafe, ConnectOptions, Executor, PgPool};

/// A shell script that cleans up Postgres after the test process exits. It detects the exit by waiting for EOF on a
/// pipe from that process.
const WATCHDOG: &str = r#"
    cat >/dev/null
    for file in $(find "$0" -name postmaster.pid); do
        kill -QUIT "$(head -n 1 "$file")" 2>/dev/null || continue
        tries=0
        while [ -e "$file" ] && [ $tries -lt 100 ]; do tries=$((tries + 1)); sleep 0.1; done
    done
    rm -rf "$0"
"#;

struct Cluster {
    options: PgConnectOptions,
    _server: Embedded,
    _watchdog: (Child, PipeWriter),
}

/// A pool of `connections` on a migrated database that no other test uses.
pub(crate) async fn database(connections: u32) -> PgPool {
    let pool = pool_on(&new_database().await, connections).await;
    hookgate_idempotency::migrate(&pool).await.expect("migrate");
    pool
}

/// An empty database.
pub(crate) async fn new_database() -> PgConnectOptions {
    static CLUSTER: OnceLock<Cluster> = OnceLock::new();
    // Use a separate thread and runtime, because the cluster must outlive the runtime of the first test.
    let cluster = CLUSTER.get_or_init(|| {
        std::thread::spawn(start)
            .join()
            .expect("start the test cluster")
    });
    let name = format!("test_{}", uuid::Uuid::now_v7().simple());
    let mut connection = cluster
        .options
        .connect()
        .await
        .expect("connect to the test cluster");
    connection
        .execute(AssertSqlSafe(format!("create database {name}")))
        .await
        .expect("create the database");
    cluster.options.clone().database(&name)
}

/// Opens another pool on the same database, to simulate a second process of the service.
pub(crate) async fn pool_on(options: &PgConnectOptions, connections: u32) -> PgPool {
    PgPoolOptions::new()
        .max_connections(connections)
        .connect_with(options.clone())
        .await
        .expect("connect")
}

#[tokio::main(flavor = "current_thread")]
async fn start() -> Cluster {
    let folder = tempfile::Builder::new()
        .prefix("hookgate-idempotency-")
        .tempdir()
        .expect("a folder")
        .keep();
    // If the tests run as root, the server runs as another user, who needs access to the folder.
    std::fs::set_permissions(&folder, Permissions::from_mode(0o755)).expect("open the folder");
    let watchdog = watch(&folder);
    let server = Embedded::start(&Options::new(&folder).without_durability())
        .await
        .expect("start Postgres");
    Cluster {
        options: server.connect_options(),
        _server: server,
        _watchdog: watchdog,
    }
}

/// Starts the watchdog that cleans up Postgres after the tests. Call this before starting Postgres, so that a crash
/// can't leak the server. The watchdog has its own process group, so Ctrl-C does not kill it.
fn watch(folder: &Path) -> (Child, PipeWriter) {
    let (reader, writer) = std::io::pipe().expect("a pipe");
    let mut shell = Command::new("sh");
    shell
        .args(["-c", WATCHDOG])
        .arg(folder)
        .current_dir("/")
        .process_group(0);
    shell
        .stdin(reader)
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    (shell.spawn().expect("start the watchdog"), writer)
}
