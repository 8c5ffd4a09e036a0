//! Postgres for the tests: one database for each test, in a cluster that belongs to the test process.
//!
//! Most integration tests reuse the database and the sessions of an earlier test: see [`database`]. All other tests get
//! a fresh database and reach it over TCP, so that their gateways use the relay, as for any database on a network.

mod baseline;
mod cluster;
mod message;
pub mod reuse;
mod session;
mod session_pool;
mod snapshot;

use std::cell::{Cell, RefCell};
use std::fs::Permissions;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;

use hookgate_embedded::Embedded;
use sqlx::PgPool;
use sqlx::postgres::{PgConnectOptions, PgPoolOptions, PgSslMode};
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio_util::either::Either;

use self::cluster::{Cluster, TEMPLATE, migrate, options_for};
pub use self::reuse::each_case;

/// The cluster of the fresh databases.
static CLUSTER: LazyLock<Cluster> = LazyLock::new(Cluster::start);

/// A migrated database for one test. It is reused or dropped after the test's thread has ended.
#[derive(Debug, Clone)]
pub struct TestDatabase {
    name: String,
    options: PgConnectOptions,
}

impl TestDatabase {
    /// A database that exists already.
    pub fn at(name: &str, options: PgConnectOptions) -> Self {
        Self {
            name: name.to_owned(),
            options,
        }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn options(&self) -> PgConnectOptions {
        self.options.clone()
    }

    /// The URL for a gateway's `database.url`.
    pub fn url(&self) -> String {
        // The slashes of a socket's folder must be escaped.
        let host = self.host().replace('/', "%2F");
        let port = self.options.get_port();
        format!(
            "postgres://{}@{host}:{port}/{}?sslmode=disable",
            self.options.get_username(),
            self.name
        )
    }

    /// The server's address, or the folder of its Unix socket.
    pub fn host(&self) -> String {
        self.options
            .get_socket()
            .map_or(self.options.get_host().into(), |folder| {
                folder.display().to_string()
            })
    }

    /// Returns a handle that connects to this database through a port of loopback, such as a pooler's.
    pub fn through(&self, port: u16) -> Self {
        Self::at(&self.name, over_tcp(&self.options, port))
    }

    /// Returns a handle that connects to this database through its cluster's Unix socket.
    pub fn on_the_socket(&self) -> Self {
        let cluster = if self.is_reused() {
            reuse::cluster()
        } else {
            &CLUSTER
        };
        Self::at(&self.name, cluster.on_the_socket().database(&self.name))
    }

    /// Starts a proxy, which ends with the test, and returns a handle that connects through it. `carry` gets each
    /// client, and this database to [`dial`](Self::dial).
    pub fn proxied<F>(&self, carry: impl Fn(TcpStream, Self) -> F + Send + 'static) -> Self
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("listen");
        let port = listener.local_addr().expect("its address").port();
        listener
            .set_nonblocking(true)
            .expect("listen without blocking");
        let listener = TcpListener::from_std(listener).expect("a runtime");
        let database = self.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                // This fails only if the client has gone.
                let _ = client.set_nodelay(true);
                tokio::spawn(carry(client, database.clone()));
            }
        });
        self.through(port)
    }

    /// Opens a connection to the server, and sends nothing.
    pub async fn dial(&self) -> io::Result<Either<TcpStream, UnixStream>> {
        if let Some(folder) = self.options.get_socket() {
            let socket = folder.join(format!(".s.PGSQL.{}", self.options.get_port()));
            return UnixStream::connect(socket).await.map(Either::Right);
        }
        let stream = TcpStream::connect(self.address()).await?;
        stream.set_nodelay(true)?;
        Ok(Either::Left(stream))
    }

    /// The address of a server that listens on TCP.
    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.options.get_port()).into()
    }

    /// Whether this handle connects through the sessions that tests pass on to each other.
    pub fn is_reused(&self) -> bool {
        self.options
            .get_socket()
            .is_some_and(|folder| reuse::is_socket_folder(folder))
    }

    /// A small pool bound to the calling test's runtime.
    pub async fn pool(&self) -> PgPool {
        // The check costs a round trip. Tests that close connections or restart the server don't use reused databases.
        let pool = PgPoolOptions::new()
            .max_connections(8)
            .test_before_acquire(!self.is_reused());
        pool.connect_with(self.options())
            .await
            .expect("connect to the test's database")
    }
}

/// Options with the same user and database, for a port of loopback. sqlx has no way to take a socket back.
fn over_tcp(options: &PgConnectOptions, port: u16) -> PgConnectOptions {
    PgConnectOptions::new_without_pgpass()
        .host(&Ipv4Addr::LOCALHOST.to_string())
        .port(port)
        .username(options.get_username())
        .database(options.get_database().expect("a database"))
        .ssl_mode(PgSslMode::Disable)
        .application_name(options.get_application_name().unwrap_or_default())
}

/// The user and the group that run Postgres, which does not run as root.
pub fn owner() -> (u32, u32) {
    let data =
        std::fs::metadata(CLUSTER.data_folder().join("postgres")).expect("the cluster's folder");
    (data.uid(), data.gid())
}

/// The names of the databases that the current test created. They are tracked per thread, because each test has its own
/// thread.
struct Made(Vec<String>);

impl Drop for Made {
    fn drop(&mut self) {
        for name in self.0.drain(..) {
            CLUSTER.drop_later(name);
        }
    }
}

thread_local! {
    static MADE: RefCell<Made> = const { RefCell::new(Made(Vec::new())) };
    static NEEDS_FRESH: Cell<bool> = const { Cell::new(false) };
}

/// Gives the current test databases that no test has used, with direct connections over TCP. A test needs this if it
/// counts, terminates or freezes sessions, reads statistics or query plans, changes the settings of new sessions, or
/// uses PgBouncer. It should also call this if it generates load or alters hookgate's tables, because that would cost
/// the next test its warm sessions.
pub fn use_fresh_databases() {
    NEEDS_FRESH.set(true);
}

/// Returns a migrated database without data, which no other running test uses.
///
/// The tests in `tests/it` reuse databases, except for those that call [`use_fresh_databases`].
/// `HOOKGATE_TEST_FRESH_DATABASES=1` turns reuse off.
pub async fn database() -> TestDatabase {
    let program = std::env::current_exe().expect("this program");
    let is_integration_test = program
        .file_name()
        .is_some_and(|name| name.as_encoded_bytes().starts_with(b"it-"));
    let needs_fresh =
        NEEDS_FRESH.get() || std::env::var_os("HOOKGATE_TEST_FRESH_DATABASES").is_some();
    if is_integration_test && !needs_fresh {
        return Box::pin(reuse::database()).await;
    }

    let name = CLUSTER.copy_template().await;
    MADE.with_borrow_mut(|made| made.0.push(name.clone()));
    TestDatabase {
        options: CLUSTER.over_tcp().database(&name),
        name,
    }
}

/// A server and a migrated database that no other test uses, for tests that read counters of the whole server.
pub async fn server_of_its_own() -> (Embedded, Watchdog, TestDatabase) {
    let folder = fresh_folder();
    let watchdog = Watchdog::over(&folder);
    let has_template = snapshot::restore(&folder);
    let server = Embedded::start(&options_for(&folder))
        .await
        .expect("start Postgres");

    let mut options = server.connect_options();
    if has_template {
        options = options.database(TEMPLATE);
    } else {
        migrate(&options).await;
    }
    let name = options.get_database().expect("a database").to_owned();
    (server, watchdog, TestDatabase { options, name })
}

/// Creates a temporary folder that other users can access, because Postgres runs as another user when the tests run as
/// root.
pub fn fresh_folder() -> PathBuf {
    folder_in(&std::env::temp_dir())
}

/// Like [`fresh_folder`], for a server without fsync. Each database is about 800 files, which cost less to create and
/// delete in memory. So the folder is in `/dev/shm` if that has room, unless `TMPDIR` names another place.
pub fn volatile_folder() -> PathBuf {
    const MEMORY: &str = "/dev/shm";
    const ROOM: u64 = 4 << 30;
    let has_room =
        rustix::fs::statvfs(MEMORY).is_ok_and(|memory| memory.f_bavail * memory.f_frsize >= ROOM);
    if has_room && std::env::var_os("TMPDIR").is_none() {
        folder_in(Path::new(MEMORY))
    } else {
        fresh_folder()
    }
}

fn folder_in(parent: &Path) -> PathBuf {
    let folder = tempfile::Builder::new()
        .prefix("hookgate-it-")
        .tempdir_in(parent)
        .expect("a temporary folder")
        .keep();
    std::fs::set_permissions(&folder, Permissions::from_mode(0o755)).expect("open the folder");
    folder
}

/// Stops all servers in a folder and removes the folder, when dropped or when this process ends. To detect that, a shell
/// reads from a pipe that only this process holds open.
pub struct Watchdog(Child);

impl Watchdog {
    const SCRIPT: &str = r#"
        cat >/dev/null
        for file in $(find "$0" -name postmaster.pid); do
            kill -QUIT "$(head -n 1 "$file")" 2>/dev/null || continue
            # A test may have left the server frozen.
            first=$(head -n 1 "$file")
            kill -CONT $first $(grep -ls "^PPid:.$first\$" /proc/[0-9]*/status | cut -d/ -f3) 2>/dev/null
            tries=0
            while [ -e "$file" ] && [ $tries -lt 100 ]; do tries=$((tries + 1)); sleep 0.1; done
        done
        # An initdb that outlived us may still be adding files.
        tries=0
        until rm -rf "$0" || [ $tries -gt 50 ]; do tries=$((tries + 1)); sleep 0.1; done
    "#;

    /// Starts a watchdog shell for `folder`. Call this before the server starts, so that the server is never without a
    /// watchdog. The shell has its own process group, so it survives a ctrl-C that ends the tests, and can clean up.
    pub fn over(folder: &Path) -> Self {
        let mut shell = Command::new("sh");
        shell
            .args(["-c", Self::SCRIPT])
            .arg(folder)
            .current_dir("/")
            .process_group(0);
        shell
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        Self(shell.spawn().expect("start the watchdog"))
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        let _ = self.0.wait();
    }
}
