//! Creates Postgres clusters and standbys in a temporary folder, for tests that need their own servers on TCP, such as
//! those of failover. It also runs Postgres' command-line tools against them.

use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::ports::free_port;
use super::postgres::{Watchdog, database, owner, volatile_folder};

/// A folder for servers and their files. All of them end with it.
pub struct PostgresClusters {
    pub folder: PathBuf,
    pub programs: PathBuf,
    owner: (u32, u32),
    _watchdog: Watchdog,
}

impl PostgresClusters {
    pub async fn new() -> Self {
        let shared = database().await;
        let query =
            sqlx::query_scalar::<_, String>("select setting from pg_config where name = 'BINDIR'");
        let programs = query.fetch_one(&shared.pool().await).await.unwrap().into();
        let folder = volatile_folder();
        let owner = owner();
        chown(&folder, Some(owner.0), Some(owner.1)).unwrap();
        Self {
            _watchdog: Watchdog::over(&folder),
            folder,
            programs,
            owner,
        }
    }

    /// Runs shell commands in the folder as the servers' user, and returns their output.
    pub fn run(&self, script: &str) -> String {
        let path = format!(
            "{}:{}",
            self.programs.display(),
            std::env::var("PATH").unwrap()
        );
        let mut shell = Command::new("sh");
        shell
            .args(["-ec", script])
            .env_clear()
            .env("PATH", path)
            .current_dir(&self.folder);
        let output = shell.uid(self.owner.0).gid(self.owner.1).output().unwrap();
        assert!(
            output.status.success(),
            "{script}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    /// Makes a cluster whose superuser is `postgres`.
    pub fn create(&self, name: &str) {
        self.run(&format!(
            "initdb -D {name} -U postgres -A trust -E UTF8 --locale=C --no-sync"
        ));
    }

    /// Starts a cluster on a free port, which it returns. Its socket is in the site's folder.
    pub fn start(&self, name: &str, settings: &str) -> u16 {
        let port = free_port();
        let folder = self.folder.display();
        self.run(&format!(
            "cat >>{name}/postgresql.conf <<END\nport = {port}\nlisten_addresses = '127.0.0.1,::1'\nfsync = off\n\
             unix_socket_directories = '{folder}'\n{settings}\nEND\npg_ctl -D {name} -l {name}.log -w start"
        ));
        port
    }

    /// Starts a standby of the server at `port`, and returns its port. `more` are options of `pg_basebackup`.
    pub fn follow(&self, port: u16, name: &str, more: &str) -> u16 {
        self.run(&format!(
            "pg_basebackup -h \"$PWD\" -p {port} -U postgres -D {name} -R -c fast --no-sync {more}"
        ));
        self.start(name, &format!("cluster_name = {name}"))
    }

    /// A shell command, for the site's folder, that sends a signal to all processes of a cluster.
    pub fn signalling(&self, name: &str, signal: &str) -> String {
        format!(
            "first=$(head -n 1 {name}/postmaster.pid); kill -{signal} $first; \
             kill -{signal} $(grep -ls \"^PPid:.$first\\$\" /proc/[0-9]*/status | cut -d/ -f3) 2>/dev/null || true"
        )
    }

    pub fn signal(&self, name: &str, signal: &str) {
        self.run(&self.signalling(name, signal));
    }

    pub fn sql(&self, port: u16, sql: &str) -> String {
        self.run(&format!(
            "psql -XAtq -v ON_ERROR_STOP=1 -h \"$PWD\" -p {port} -U postgres <<'END'\n{sql}\nEND"
        ))
    }

    /// A command that sees only these variables, and has the site as its home.
    pub fn command(&self, program: impl AsRef<Path>, variables: &[(&str, &str)]) -> Command {
        let mut command = Command::new(program.as_ref());
        command
            .env_clear()
            .env("HOME", &self.folder)
            .envs(variables.iter().copied())
            .current_dir(&self.folder);
        command
    }
}
