//! Runs the Postgres server that all compared systems share. It is hookgate's embedded server, with fsync on, in a
//! temporary folder. Every system reaches it over TCP, as it would reach a database on another host.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use hookgate_embedded::{Embedded, Options};
use sqlx::postgres::{PgPool, PgPoolOptions};
use sqlx::{AssertSqlSafe, ConnectOptions};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

use crate::{BoxError, processor};

/// A running server and its folder.
#[derive(Debug)]
pub(crate) struct Postgres {
    server: Embedded,
    folder: PathBuf,
    pub(crate) pool: PgPool,
    programs: PathBuf,
    password: String,
}

impl Postgres {
    /// Starts a new Postgres cluster under `parent`, with production durability settings.
    pub(crate) async fn start(parent: &Path) -> Result<Self, BoxError> {
        Self::start_with(parent, |options| options).await
    }

    /// Starts a Postgres cluster with fsync off. It is meant for smoke runs, where timings don't matter.
    pub(crate) async fn start_without_durability(parent: &Path) -> Result<Self, BoxError> {
        Self::start_with(parent, Options::without_durability).await
    }

    async fn start_with(parent: &Path, change: fn(Options) -> Options) -> Result<Self, BoxError> {
        let folder = parent.join(format!("hookgate-bench-{}", std::process::id()));
        std::fs::create_dir_all(&folder)?;
        // If the benchmark runs as root, Postgres runs as another user, who needs access to the folder.
        std::fs::set_permissions(&folder, std::fs::Permissions::from_mode(0o755))?;
        let options = change(Options::new(folder.join("data")));
        let password = uuid::Uuid::new_v4().simple().to_string();
        open_to_tcp(Embedded::start(&options).await?, &password).await?;
        let server = Embedded::start(&options).await?;
        let pool = PgPoolOptions::new()
            .max_connections(2)
            .connect_with(server.connect_options())
            .await?;
        // Use the programs installed with the server, so that pgbench has the same version.
        let programs: String =
            sqlx::query_scalar("select setting from pg_config where name = 'BINDIR'")
                .fetch_one(&pool)
                .await?;
        Ok(Self {
            server,
            folder,
            pool,
            programs: programs.into(),
            password,
        })
    }

    /// The folder for scratch files. It is removed with the server.
    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    /// The URL for a gateway's `database.url`.
    pub(crate) fn url(&self) -> Result<String, BoxError> {
        self.url_of("hookgate")
    }

    /// Returns the URL of the named database on this server.
    pub(crate) fn url_of(&self, database: &str) -> Result<String, BoxError> {
        Ok(self.url_through(self.port(), database))
    }

    /// Like [`Self::url_of`], for a relay that listens on another port.
    pub(crate) fn url_through(&self, port: u16, database: &str) -> String {
        format!(
            "postgres://hookgate:{}@127.0.0.1:{port}/{database}?sslmode=disable",
            self.password
        )
    }

    /// Builds a command that runs the Postgres client program `name` against this server.
    pub(crate) fn client(&self, name: &str) -> Result<Command, BoxError> {
        let mut command = self.program(name)?;
        self.set_connection_env(&mut command);
        Ok(command)
    }

    /// Sets libpq's variables, which the peers' drivers read too.
    pub(crate) fn set_connection_env(&self, command: &mut Command) {
        command.envs([
            ("PGHOST", "127.0.0.1"),
            ("PGUSER", "hookgate"),
            ("PGSSLMODE", "disable"),
        ]);
        command
            .env("PGPORT", self.port().to_string())
            .env("PGPASSWORD", &self.password);
    }

    pub(crate) fn port(&self) -> u16 {
        self.server.connect_options().get_port()
    }

    fn program(&self, name: &str) -> Result<Command, BoxError> {
        let path = self.programs.join(name);
        if !path.exists() {
            return Err(format!(
                "{} is missing: install Postgres' client and contrib programs",
                path.display()
            )
            .into());
        }
        let mut command = Command::new(path);
        command
            .kill_on_drop(true)
            .current_dir(&self.folder)
            .stdin(Stdio::null());
        Ok(command)
    }

    /// Returns the CPU time of all server processes so far. The total is complete once all clients have disconnected.
    pub(crate) async fn used(&self) -> Result<Duration, BoxError> {
        Ok(processor::process_tree_cpu_time(self.pid().await?))
    }

    /// The id of the server's main process.
    pub(crate) async fn pid(&self) -> Result<u32, BoxError> {
        let file: String = sqlx::query_scalar("select pg_read_file('postmaster.pid')")
            .fetch_one(&self.pool)
            .await?;
        Ok(file.lines().next().unwrap_or_default().parse()?)
    }

    /// The speed of fdatasync on this disk, as pg_test_fsync prints it: "1234.5 ops/sec 810 usecs/op".
    pub(crate) async fn fdatasync(&self) -> Result<String, BoxError> {
        let mut command = self.program("pg_test_fsync")?;
        command
            .args(["-s", "1", "-f"])
            .arg(self.folder.join("fsync"))
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        let mut child = command.spawn()?;
        let mut lines =
            BufReader::new(child.stdout.take().ok_or("pg_test_fsync has no output")?).lines();
        let mut figure = String::from("not measured");
        while let Some(line) = lines.next_line().await? {
            // Use the first `fdatasync` result in the output. It measures a single 8 kB write, which resembles a
            // commit.
            if let Some(rest) = line.trim().strip_prefix("fdatasync")
                && rest.contains("ops/sec")
            {
                figure = rest.split_whitespace().collect::<Vec<_>>().join(" ");
                break;
            }
        }
        child.kill().await?;
        Ok(figure)
    }

    /// Stops the server and removes the folder.
    pub(crate) async fn remove(self) -> Result<(), BoxError> {
        self.pool.close().await;
        self.server.stop().await?;
        std::fs::remove_dir_all(&self.folder)?;
        Ok(())
    }
}

/// Stops the server, and lets its next start listen on a free port of the loopback address.
async fn open_to_tcp(server: Embedded, password: &str) -> Result<(), BoxError> {
    let port = std::net::TcpListener::bind("127.0.0.1:0")?
        .local_addr()?
        .port();
    let mut conn = server.connect_options().connect().await?;
    for statement in [
        "alter system set listen_addresses = '127.0.0.1'".to_owned(),
        format!("alter system set port = {port}"),
        format!("alter role hookgate password '{password}'"),
    ] {
        sqlx::query(AssertSqlSafe(statement))
            .execute(&mut conn)
            .await?;
    }
    let rules: String = sqlx::query_scalar("show hba_file")
        .fetch_one(&mut conn)
        .await?;
    std::fs::write(
        rules,
        "local all all trust\nhost all all 127.0.0.1/32 scram-sha-256\n",
    )?;
    drop(conn);
    Ok(server.stop().await?)
}
