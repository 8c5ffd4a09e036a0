//! A cluster that the tests of one process share.
//!
//! It is hookgate's embedded Postgres, without fsync, in a temporary folder. A [`Watchdog`] stops it when this process
//! ends for any reason.

use std::path::{Path, PathBuf};
use std::sync::Mutex;

use hookgate_embedded::{Embedded, Options};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use sqlx::{AssertSqlSafe, ConnectOptions, Executor};

use super::{Watchdog, over_tcp, snapshot, volatile_folder};
use crate::ports::free_port;

/// The migrated database that each test's database is a copy of.
pub(super) const TEMPLATE: &str = "hookgate_template";
const OPEN_FILES: u64 = 8192;

const SETTINGS: &[&str] = &[
    "listen_addresses = '127.0.0.1'",
    // Autovacuum would only cost time: no database lives for long.
    "autovacuum = off",
    // Reused databases keep their idle sessions.
    "max_connections = 800",
];

pub(super) struct Cluster {
    server: Embedded,
    port: u16,
    /// The databases of finished tests, waiting to be dropped. If they were kept, a test run would fill several gigabytes.
    finished: Mutex<Vec<String>>,
    _watchdog: Watchdog,
}

impl Cluster {
    /// Uses a thread and a runtime of its own. Otherwise the cluster would stop with the first test's runtime.
    pub(super) fn start() -> Self {
        std::thread::spawn(start)
            .join()
            .expect("start the test cluster")
    }

    pub(super) fn data_folder(&self) -> &Path {
        self.server.data_folder()
    }

    pub(super) fn on_the_socket(&self) -> PgConnectOptions {
        self.server.connect_options()
    }

    pub(super) fn over_tcp(&self) -> PgConnectOptions {
        over_tcp(&self.on_the_socket(), self.port)
    }

    pub(super) fn drop_later(&self, name: String) {
        self.finished.lock().expect("no thread panicked").push(name);
    }

    /// Creates a database from the migrated template, and returns its name.
    pub(super) async fn copy_template(&self) -> String {
        let name = format!("test_{}", uuid::Uuid::now_v7().simple());
        let mut connection = self
            .over_tcp()
            .connect()
            .await
            .expect("connect to the test cluster");
        let finished = std::mem::take(&mut *self.finished.lock().expect("no thread panicked"));
        for name in finished {
            // Ignore errors. If the database can't be dropped now, it is deleted with the cluster at the end.
            let _ = connection
                .execute(AssertSqlSafe(format!("drop database {name} with (force)")))
                .await;
        }
        // Use `file_copy`, because the default strategy also writes every page to the WAL:
        // https://www.postgresql.org/docs/15/sql-createdatabase.html
        let strategy = if connection.server_version_num() >= Some(150_000) {
            "strategy file_copy"
        } else {
            ""
        };
        let create = format!("create database {name} template {TEMPLATE} {strategy}");
        connection
            .execute(AssertSqlSafe(create))
            .await
            .expect("create the test's database");
        name
    }
}

/// `HOOKGATE_PG_BIN` chooses the tests' Postgres, as it does a gateway's.
pub(super) fn options_for(folder: &Path) -> Options {
    let mut options = Options::new(folder);
    options.pg_bin = std::env::var_os("HOOKGATE_PG_BIN").map(PathBuf::from);
    options
}

/// Creates the template's schema, as `hookgate migrate` does.
pub(super) async fn migrate(options: &PgConnectOptions) {
    let pool = PgPoolOptions::new().connect_lazy_with(options.clone());
    hookgate_store::database::migrate(&pool)
        .await
        .expect("migrate the template");
    pool.close().await;
}

#[tokio::main(flavor = "current_thread")]
async fn start() -> Cluster {
    // Idle sessions could exceed the usual soft limit of 1,024 open files. If it can't be raised, it may still suffice.
    let limit = getrlimit(Resource::Nofile);
    let raised = limit.maximum.unwrap_or(OPEN_FILES).min(OPEN_FILES);
    let _ = setrlimit(
        Resource::Nofile,
        Rlimit {
            current: limit.current.map(|current| current.max(raised)),
            ..limit
        },
    );

    let folder = volatile_folder();
    let watchdog = Watchdog::over(&folder);
    let embedded = options_for(&folder).without_durability();
    let data_folder = if snapshot::restore(&folder) {
        folder
    } else {
        create_cluster(&embedded).await
    };

    let port = free_port();
    let settings = data_folder.join("postgres/postgresql.auto.conf");
    let text = format!("{}\nport = {port}\n", SETTINGS.join("\n"));
    std::fs::write(settings, text).expect("write the settings");
    let rules = data_folder.join("postgres/pg_hba.conf");
    let text = "local all all trust\nhost all all 127.0.0.1/32 trust\n";
    std::fs::write(rules, text).expect("admit loopback");

    let server = Embedded::start(&embedded)
        .await
        .expect("start Postgres on TCP");
    Cluster {
        server,
        port,
        finished: Mutex::default(),
        _watchdog: watchdog,
    }
}

/// Creates a cluster with the migrated template, and stops it. Returns its data folder.
async fn create_cluster(embedded: &Options) -> PathBuf {
    let server = Embedded::start(embedded).await.expect("start Postgres");
    let options = server.connect_options();
    execute(&options, &format!("create database {TEMPLATE}")).await;

    let template = options.database(TEMPLATE);
    migrate(&template).await;
    compact_catalog(&template).await;

    let data_folder = server.data_folder().to_owned();
    server.stop().await.expect("stop Postgres");
    snapshot::save(&data_folder);
    data_folder
}

/// Removes the dead rows that the migrations have left in the catalog, which every new session would have to skip.
/// hookgate's own tables are left alone, because a vacuum would change their query plans.
async fn compact_catalog(options: &PgConnectOptions) {
    let tables = "pg_class, pg_attribute, pg_attrdef, pg_index, pg_inherits, pg_constraint, pg_type, pg_proc, pg_depend";
    execute(options, &format!("vacuum (full) {tables}")).await;
    execute(options, &format!("vacuum (freeze, analyze) {tables}")).await;
}

async fn execute(options: &PgConnectOptions, sql: &str) {
    let mut connection = options
        .connect()
        .await
        .expect("connect to the test cluster");
    connection
        .execute(AssertSqlSafe(sql))
        .await
        .expect("run the statement");
}
