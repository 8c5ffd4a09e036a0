//! Passes a database and its open sessions from one test to the next.

use std::cell::RefCell;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use sqlx::ConnectOptions;

use super::session_pool::{Listener, SessionPool};
use super::{TestDatabase, cluster, copy_template, drop_later};

/// The settings of the session that cleans a database. A replica runs no triggers, and checks no foreign keys.
const CLEANING: [(&str, &str); 3] = [("session_replication_role", "replica"), ("lock_timeout", "1s"), ("jit", "off")];

/// The leases of finished tests.
static RETURNED: Mutex<Vec<Lease>> = Mutex::new(Vec::new());

thread_local! {
    static HELD: RefCell<Held> = const { RefCell::new(Held(Vec::new())) };
}

/// The leases of the current test. They are returned when its thread ends.
struct Held(Vec<Lease>);

impl Drop for Held {
    fn drop(&mut self) {
        RETURNED.lock().expect("no thread panicked").append(&mut self.0);
    }
}

/// One test's use of a database. Each lease has its own socket, so nothing that a test leaves running can reconnect.
struct Lease {
    database: TestDatabase,
    sessions: Arc<SessionPool>,
    listener: Listener,
}

/// Returns a database with the schema and rows of a newly migrated one.
pub async fn database() -> TestDatabase {
    let lease = loop {
        let returned = RETURNED.lock().expect("no thread panicked").pop();
        let Some(returned) = returned else {
            let server_folder = cluster().server.connect_options().get_socket().expect("a socket").clone();
            break Lease::new(&copy_template().await, SessionPool::new(server_folder.join(socket_name())));
        };

        if let Some(lease) = returned.renew().await {
            break lease;
        }
    };

    hold(lease)
}

/// Treats the current test's last database as if the test had ended. Returns what the next test would get of it.
pub async fn renew_last() -> Option<TestDatabase> {
    let lease = HELD.with_borrow_mut(|held| held.0.pop()).expect("the test has a database");
    lease.renew().await.map(hold)
}

fn hold(lease: Lease) -> TestDatabase {
    let database = lease.database.clone();
    HELD.with_borrow_mut(|held| held.0.push(lease));
    database
}

impl Lease {
    fn new(name: &str, sessions: Arc<SessionPool>) -> Self {
        static LEASES: AtomicUsize = AtomicUsize::new(0);
        let folder = cluster().sockets.join(LEASES.fetch_add(1, Ordering::Relaxed).to_string());
        std::fs::create_dir(&folder).expect("create a folder for the socket");

        let listener = sessions.listen(&folder.join(socket_name()));
        let database = TestDatabase::at(name, cluster().options.clone().socket(folder).database(name));
        Self { database, sessions, listener }
    }

    /// Prepares the database for another test. If that is not possible, the database is dropped.
    async fn renew(self) -> Option<Self> {
        if self.listener.close() {
            let next = Self::new(&self.database.name, self.sessions);
            if matches!(next.clean().await, Ok(true)) {
                return Some(next);
            }
            next.listener.close();
        }

        drop_later(self.database.name);
        None
    }

    async fn clean(&self) -> sqlx::Result<bool> {
        let mut connection = self.database.options().options(CLEANING).connect().await?;

        // A client that has bypassed the pool might still write.
        let others =
            "select count(*) from pg_stat_activity where datname = current_database() and pid <> pg_backend_pid()";
        let others: i64 = sqlx::query_scalar(others).fetch_one(&mut connection).await?;
        if usize::try_from(others) != Ok(self.sessions.idle_sessions()) {
            return Ok(false);
        }

        let baseline = &cluster().baseline;
        let dropped = baseline.undo_schema_changes(&mut connection).await?;
        if !dropped.is_empty() {
            self.sessions.forget_statements_on(&dropped);
        }
        baseline.restore_rows(&mut connection).await
    }
}

fn socket_name() -> String {
    format!(".s.PGSQL.{}", cluster().options.get_port())
}
