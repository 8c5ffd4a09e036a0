//! Passes a database and its open sessions from one test to the next.

use std::cell::RefCell;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use sqlx::postgres::PgConnectOptions;
use sqlx::{ConnectOptions, PgConnection};

use super::baseline::{Baseline, NotReusable};
use super::cluster::{Cluster, TEMPLATE};
use super::session_pool::{Listener, SessionPool};
use super::{TestDatabase, Watchdog, folder_in};

/// The settings of the session that cleans a database. A replica runs no triggers, and checks no foreign keys.
const CLEANING: [(&str, &str); 4] = [
    ("session_replication_role", "replica"),
    ("lock_timeout", "1s"),
    ("jit", "off"),
    ("plan_cache_mode", "force_generic_plan"),
];

/// Some tests use many databases at once. Those above this number are dropped afterwards, because their idle sessions
/// take memory and count against `max_connections`.
const MAX_DATABASES: usize = 10;

/// Reused databases have a cluster of their own. All databases of a cluster share one queue of catalog changes. If a
/// test's migrations overflow it, the sessions of every database lose their query plans.
/// <https://github.com/postgres/postgres/blob/REL_15_STABLE/src/backend/storage/ipc/sinvaladt.c>
static SHARED: LazyLock<Shared> = LazyLock::new(Shared::start);

struct Shared {
    cluster: Cluster,
    baseline: Baseline,
    /// The folder for the session pools' sockets.
    sockets: PathBuf,
    _watchdog: Watchdog,
}

impl Shared {
    fn start() -> Self {
        let cluster = Cluster::start();
        let template = cluster.over_tcp().database(TEMPLATE);
        let reading = std::thread::spawn(move || read_baseline(&template));
        // The path of a socket is limited to about 100 bytes, and `TMPDIR` may be long.
        let sockets = folder_in(Path::new("/tmp"));
        Self {
            cluster,
            baseline: reading.join().expect("read the baseline"),
            _watchdog: Watchdog::over(&sockets),
            sockets,
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn read_baseline(template: &PgConnectOptions) -> Baseline {
    let mut connection = template.connect().await.expect("connect to the template");
    Baseline::read(&mut connection)
        .await
        .expect("read the template")
}

pub(super) fn cluster() -> &'static Cluster {
    &SHARED.cluster
}

/// Whether a session pool has its socket in this folder.
pub(super) fn is_socket_folder(folder: &Path) -> bool {
    LazyLock::get(&SHARED).is_some_and(|shared| folder.starts_with(&shared.sockets))
}

/// How many databases are held or returned.
static DATABASES: AtomicUsize = AtomicUsize::new(0);

/// The leases of finished tests.
static RETURNED: Mutex<Vec<Lease>> = Mutex::new(Vec::new());

thread_local! {
    static HELD: RefCell<Held> = const { RefCell::new(Held(Vec::new())) };
}

/// The leases of the current test. They are returned when its thread ends.
struct Held(Vec<Lease>);

impl Drop for Held {
    fn drop(&mut self) {
        RETURNED
            .lock()
            .expect("no thread panicked")
            .append(&mut self.0);
    }
}

/// One test's use of a database. Each lease has its own socket, so nothing that a test leaves running can reconnect.
struct Lease {
    database: TestDatabase,
    sessions: Arc<SessionPool>,
    listener: Listener,
    /// The name of the test.
    test: String,
}

/// Returns a database with the schema and rows of a newly migrated one.
pub async fn database() -> TestDatabase {
    drop_surplus();

    let lease = loop {
        let returned = RETURNED.lock().expect("no thread panicked").pop();
        let Some(returned) = returned else {
            let server_folder = cluster()
                .on_the_socket()
                .get_socket()
                .expect("a socket")
                .clone();
            DATABASES.fetch_add(1, Ordering::Relaxed);
            break Lease::new(
                &cluster().copy_template().await,
                SessionPool::new(server_folder.join(socket_name())),
            );
        };

        if let Some(lease) = returned.renew().await {
            break lease;
        }
    };

    hold(lease)
}

/// Iterates over the cases of a test. The databases that a case has taken are returned when it ends, instead of when the
/// test ends. Otherwise, each further case would have to create a database and open new sessions.
pub fn each_case<T>(cases: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
    let held_before = HELD.with_borrow(|held| held.0.len());
    let mut cases = cases.into_iter();

    std::iter::from_fn(move || {
        let finished = HELD.with_borrow_mut(|held| held.0.split_off(held_before));
        drop(Held(finished));
        cases.next()
    })
}

/// Treats the current test's last database as if the test had ended. Returns what the next test would get of it.
pub async fn renew_last() -> Option<TestDatabase> {
    let lease = HELD
        .with_borrow_mut(|held| held.0.pop())
        .expect("the test has a database");
    lease.renew().await.map(hold)
}

fn drop_surplus() {
    let mut returned = RETURNED.lock().expect("no thread panicked");
    while DATABASES.load(Ordering::Relaxed) > MAX_DATABASES && returned.len() > 1 {
        // Keep the databases whose sessions will save later tests the most work.
        returned.sort_by_cached_key(|lease| lease.sessions.prepared_statements());
        let lease = returned.remove(0);
        lease.listener.close();
        discard(lease.database, &lease.test, "there are too many databases");
    }
}

fn discard(database: TestDatabase, test: &str, reason: &str) {
    if std::env::var_os("HOOKGATE_TEST_SHOW_DISCARDS").is_some() {
        // The test harness would hide the output of `eprintln!`.
        let _ = writeln!(
            std::io::stderr(),
            "discarded the database of {test}: {reason}"
        );
    }

    DATABASES.fetch_sub(1, Ordering::Relaxed);
    cluster().drop_later(database.name);
}

fn hold(lease: Lease) -> TestDatabase {
    let database = lease.database.clone();
    HELD.with_borrow_mut(|held| held.0.push(lease));
    database
}

impl Lease {
    fn new(name: &str, sessions: Arc<SessionPool>) -> Self {
        static LEASES: AtomicUsize = AtomicUsize::new(0);
        let folder = SHARED
            .sockets
            .join(LEASES.fetch_add(1, Ordering::Relaxed).to_string());
        std::fs::create_dir(&folder).expect("create a folder for the socket");

        let listener = sessions.listen(&folder.join(socket_name()));
        let database = TestDatabase::at(name, cluster().over_tcp().socket(folder).database(name));
        Self {
            database,
            sessions,
            listener,
            test: std::thread::current().name().unwrap_or_default().to_owned(),
        }
    }

    /// Prepares the database for another test. If that is not possible, the database is dropped.
    async fn renew(self) -> Option<Self> {
        if !self.listener.close() {
            discard(self.database, &self.test, "a statement is still running");
            return None;
        }

        let next = Self::new(&self.database.name, self.sessions);
        match next.clean().await {
            Ok(()) => Some(next),
            Err(reason) => {
                next.listener.close();
                discard(self.database, &self.test, &reason.to_string());
                None
            }
        }
    }

    /// Whether a client has bypassed the pool, and might still write. A closed session takes a moment to disappear.
    async fn has_other_clients(&self, connection: &mut PgConnection) -> sqlx::Result<bool> {
        let query = "select count(*) - 1 from pg_stat_activity where datname = current_database()";
        for _ in 0..40 {
            let sessions: i64 = sqlx::query_scalar(query)
                .fetch_one(&mut *connection)
                .await?;
            if usize::try_from(sessions) == Ok(self.sessions.idle_sessions()) {
                return Ok(false);
            }
            tokio::time::sleep(Duration::from_millis(25)).await;
        }
        Ok(true)
    }

    async fn clean(&self) -> Result<(), NotReusable> {
        let mut connection = self.database.options().options(CLEANING).connect().await?;

        if self.has_other_clients(&mut connection).await? {
            return Err("a client has bypassed the session pool".into());
        }

        let baseline = &SHARED.baseline;
        let dropped = baseline.undo_schema_changes(&mut connection).await?;
        if !dropped.is_empty() {
            self.sessions.forget_statements_on(&dropped);
        }
        self.sessions.shrink();
        baseline.restore_rows(&mut connection).await
    }
}

fn socket_name() -> String {
    format!(".s.PGSQL.{}", cluster().over_tcp().get_port())
}
