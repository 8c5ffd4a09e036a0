//! Runs the installed PgBouncer in transaction mode in front of a test's Postgres server.

use std::net::TcpStream;
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use super::eventually::TIME_LIMIT;
use super::ports::free_port;
use super::postgres::{TestDatabase, fresh_folder, owner};
use super::skipped::skipped;

/// Returns a handle that connects to `database` through PgBouncer. If PgBouncer is not installed, prints a notice and
/// returns `None`.
pub fn before(database: &TestDatabase) -> Option<TestDatabase> {
    static SHARED: OnceLock<Option<PgBouncer>> = OnceLock::new();
    SHARED
        .get_or_init(|| PgBouncer::start(database, ""))
        .as_ref()
        .map(|pooler| database.through(pooler.port))
}

/// A running PgBouncer. Ends with this process, or when dropped.
#[derive(Debug)]
pub struct PgBouncer {
    shell: Child,
    pub port: u16,
}

impl PgBouncer {
    /// Starts PgBouncer for the server and the user of `database`. PgBouncer rotates through a few sessions, so that
    /// two statements of a client rarely run in the same session. `more` are further settings.
    pub fn start(database: &TestDatabase, more: &str) -> Option<Self> {
        assert!(
            !database.is_reused(),
            "a test with PgBouncer must call use_fresh_databases() first"
        );
        let Some(program) = program() else {
            skipped("no PgBouncer is installed (apt-get install pgbouncer)");
            return None;
        };
        let folder = fresh_folder();
        let server = database.options();
        let user = server.get_username();
        let port = free_port();
        let (file, users) = (folder.join("pgbouncer.ini"), folder.join("users.txt"));
        std::fs::write(&users, format!("\"{user}\" \"\"\n")).expect("write the users");
        let settings = format!(
            "[databases]\n\
             * = host={} port={}\n\
             [pgbouncer]\n\
             pool_mode = transaction\n\
             server_round_robin = 1\n\
             default_pool_size = 12\n\
             max_client_conn = 2000\n\
             auth_type = trust\n\
             auth_file = {}\n\
             listen_addr = 127.0.0.1\n\
             listen_port = {port}\n\
             unix_socket_dir =\n\
             logfile = {}\n\
             {more}\n",
            database.host(),
            server.get_port(),
            users.display(),
            folder.join("log").display(),
        );
        std::fs::write(&file, settings).expect("write the settings");
        // If the tests run as root, run PgBouncer as the user who runs Postgres. PgBouncer refuses to run as root, and
        // other users can't access the Postgres socket.
        let (uid, gid) = owner();
        let mut shell = Command::new("sh");
        if rustix::process::geteuid().is_root() {
            chown(&folder, Some(uid), Some(gid)).expect("give the folder away");
            shell.uid(uid).gid(gid);
        }
        std::fs::set_permissions(&folder, PermissionsExt::from_mode(0o755))
            .expect("open the folder");
        // The shell waits until its standard input closes, which happens when this process ends for any reason. The
        // shell then stops PgBouncer with KILL. QUIT would not work, because a shell's background processes ignore it.
        // TERM would not work either, because PgBouncer 1.23 and later then waits for its clients to disconnect.
        let script =
            r#""$0" -q "$1" & server=$!; cat >/dev/null; kill -KILL $server; rm -rf "${1%/*}""#;
        shell
            .args(["-c", script])
            .args([program, file])
            .current_dir("/")
            .process_group(0);
        let shell = shell
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        let pooler = Self {
            shell: shell.expect("start PgBouncer"),
            port,
        };
        let until = Instant::now() + TIME_LIMIT;
        while TcpStream::connect(database.through(port).address()).is_err() {
            let log = || std::fs::read_to_string(folder.join("log")).unwrap_or_default();
            assert!(
                Instant::now() < until,
                "PgBouncer does not listen: {}",
                log()
            );
            std::thread::sleep(Duration::from_millis(20));
        }
        Some(pooler)
    }
}

impl Drop for PgBouncer {
    fn drop(&mut self) {
        drop(self.shell.stdin.take());
        let _ = self.shell.wait();
    }
}

fn program() -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    // Debian installs PgBouncer in `/usr/sbin`, which is normally only in root's `PATH`.
    let folders = std::env::split_paths(&path).chain([PathBuf::from("/usr/sbin")]);
    folders
        .map(|folder| folder.join("pgbouncer"))
        .find(|program| program.is_file())
}
