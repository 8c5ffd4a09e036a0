//! Runs the installed PgBouncer in transaction mode in front of a test's Postgres server.

use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use super::postgres::{TestDatabase, fresh_folder};
use super::skipped::skipped;

/// Returns a handle that connects to `database` through PgBouncer. If PgBouncer is not installed, prints a notice and
/// returns `None`.
pub fn before(database: &TestDatabase) -> Option<TestDatabase> {
    static SHARED: OnceLock<Option<PgBouncer>> = OnceLock::new();
    let options = database.options();
    let socket = options.get_socket().expect("a Unix socket");
    let shared = SHARED.get_or_init(|| PgBouncer::start(socket, options.get_port(), options.get_username(), ""));
    shared.as_ref().map(|pooler| database.through(&pooler.folder))
}

/// A running PgBouncer. Ends with this process, or when dropped.
#[derive(Debug)]
pub struct PgBouncer {
    shell: Child,
    pub folder: PathBuf,
}

impl PgBouncer {
    /// Starts PgBouncer for the server whose socket is in the folder `socket`. PgBouncer rotates through a few
    /// sessions, so that two statements of a client rarely run in the same session. `more` are further settings.
    pub fn start(socket: &Path, port: u16, user: &str, more: &str) -> Option<Self> {
        let Some(program) = program() else {
            skipped("no PgBouncer is installed (apt-get install pgbouncer)");
            return None;
        };
        let folder = fresh_folder();
        let (file, users) = (folder.join("pgbouncer.ini"), folder.join("users.txt"));
        std::fs::write(&users, format!("\"{user}\" \"\"\n")).expect("write the users");
        let settings = format!(
            "[databases]\n\
             * = host={} port={port}\n\
             [pgbouncer]\n\
             pool_mode = transaction\n\
             server_round_robin = 1\n\
             default_pool_size = 12\n\
             max_client_conn = 2000\n\
             auth_type = trust\n\
             auth_file = {}\n\
             listen_addr =\n\
             listen_port = {port}\n\
             unix_socket_dir = {}\n\
             logfile = {}\n\
             {more}\n",
            socket.display(),
            users.display(),
            folder.display(),
            folder.join("log").display(),
        );
        std::fs::write(&file, settings).expect("write the settings");
        // If the tests run as root, run PgBouncer as the user who runs Postgres. PgBouncer refuses to run as root, and
        // other users can't access the Postgres socket.
        let owner = std::fs::metadata(socket).expect("the socket's folder");
        let mut shell = Command::new("sh");
        if rustix::process::geteuid().is_root() {
            chown(&folder, Some(owner.uid()), Some(owner.gid())).expect("give the folder away");
            shell.uid(owner.uid()).gid(owner.gid());
        }
        std::fs::set_permissions(&folder, PermissionsExt::from_mode(0o755)).expect("open the folder");
        // The shell waits until its standard input closes, which happens when this process ends for any reason. The
        // shell then stops PgBouncer with KILL. QUIT would not work, because a shell's background processes ignore it.
        // TERM would not work either, because PgBouncer 1.23 and later then waits for its clients to disconnect.
        let script = r#""$0" -q "$1" & server=$!; cat >/dev/null; kill -KILL $server; rm -rf "${1%/*}""#;
        shell.args(["-c", script]).args([program, file]).current_dir("/").process_group(0);
        let shell = shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let pooler = Self { shell: shell.expect("start PgBouncer"), folder };
        let until = Instant::now() + Duration::from_secs(10);
        while UnixStream::connect(pooler.folder.join(format!(".s.PGSQL.{port}"))).is_err() {
            let log = || std::fs::read_to_string(pooler.folder.join("log")).unwrap_or_default();
            assert!(Instant::now() < until, "PgBouncer does not listen: {}", log());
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
    folders.map(|folder| folder.join("pgbouncer")).find(|program| program.is_file())
}
