//! Tests `hookgate backup` and `hookgate restore` as processes. `HOOKGATE_RESTORE_PG_BIN` names a later Postgres to
//! restore with: see `.ci/postgres-versions`.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt, chown};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use hookgate_embedded::Embedded;
use serde_json::Value;
use sqlx::postgres::PgConnectOptions;
use sqlx::{AssertSqlSafe, ConnectOptions, Executor, Row};

use super::{Place, is_root, is_running, postmaster_pid, rows_kept, write_a_row};
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{STRIPE_SECRET, Signed};
use crate::support::skipped::skipped;

impl Place {
    fn hookgate(&self, line: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_hookgate"));
        command
            .current_dir(&self.folder)
            .args(line.split_whitespace())
            .env_remove("HOOKGATE_CONFIG");
        command.env("HOOKGATE__DATABASE__DATA", "data");
        if let Some(later) = std::env::var_os("HOOKGATE_RESTORE_PG_BIN")
            && (line.starts_with("restore") || self.has("restored"))
        {
            command.env("HOOKGATE_PG_BIN", later);
        }
        command
    }

    fn done(&self, line: &str) -> Value {
        let ended = self.hookgate(line).arg("--json").output().unwrap();
        assert!(
            ended.status.success(),
            "{line}: {}",
            String::from_utf8_lossy(&ended.stderr)
        );
        if line.starts_with("restore") {
            fs::write(self.folder.join("restored"), "").unwrap();
        }
        serde_json::from_slice(&ended.stdout).unwrap()
    }

    #[track_caller]
    fn refused(&self, line: &str, why: &str) {
        let ended = self.hookgate(line).output().unwrap();
        let said = String::from_utf8_lossy(&ended.stderr);
        assert!(
            ended.status.code() == Some(1) && said.contains(why),
            "{line}: {}, {said}",
            ended.status
        );
    }

    fn has(&self, path: &str) -> bool {
        self.folder.join(path).exists()
    }

    /// The entries of the data folder that have to do with clusters.
    fn clusters(&self) -> Vec<String> {
        let names = fs::read_dir(self.folder.join("data"))
            .unwrap()
            .map(|entry| entry.unwrap().file_name());
        let names = names.map(|name| name.into_string().unwrap());
        let is_other = |name: &str| {
            name.ends_with(".lock")
                || name.ends_with(".log")
                || ["socket", ".gitignore"].contains(&name)
        };
        names.filter(|name| !is_other(name)).collect()
    }

    fn serve(&self) -> Served {
        let mut child = self
            .hookgate("serve")
            .env("STRIPE_SECRET", STRIPE_SECRET)
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap())
            .read_line(&mut line)
            .unwrap();
        Served {
            ingest: line
                .split('/')
                .nth(2)
                .expect("the gateway starts")
                .parse()
                .unwrap(),
            child,
        }
    }

    async fn server(&self) -> Embedded {
        Embedded::start_existing(&self.options()).await.unwrap()
    }

    /// A migrated database with one row of the user's, after these statements.
    async fn with_a_row(statements: &str) -> Self {
        let place = Self::new();
        place.done("migrate");
        let server = place.server().await;
        write_a_row(&server).await;
        execute(&server.connect_options(), statements).await;
        server.stop().await.unwrap();
        place
    }
}

/// A gateway that is killed when dropped, so that its Postgres keeps running.
struct Served {
    child: Child,
    ingest: SocketAddr,
}

impl Drop for Served {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

async fn execute(options: &PgConnectOptions, statements: &str) {
    options
        .connect()
        .await
        .unwrap()
        .execute(AssertSqlSafe(statements))
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: starts or restores a Postgres of its own"]
async fn restoring_a_live_backup_keeps_receipts_downstream_keys_and_user_tables() {
    let (place, mut destination) = (Place::new(), Destination::answering(&[]).await);
    let toml = format!(
        "[server]\ningest = '127.0.0.1:0'\noperator = '127.0.0.1:0'\n\
         [source.stripe]\nprovider = 'stripe'\nsecrets = [{{ env = 'STRIPE_SECRET' }}]\n\
         [[forward]]\nname = 'app'\nfrom = 'stripe'\nto = '{}'\nsign = 'none'\n",
        destination.url()
    );
    fs::write(place.folder.join("hookgate.toml"), toml).unwrap();
    let [before, after] =
        ["1", "2"].map(|n| Signed::stripe_event(&format!("evt_{n}"), "a.b", &format!("in_{n}")));
    let gateway = place.serve();
    assert_eq!(before.send(gateway.ingest).await.outcome(), "accepted");
    destination.next().await;
    let server = place.server().await;
    write_a_row(&server).await;
    let unfinished = async || -> i64 {
        let mut connection = server.connect_options().connect().await.unwrap();
        connection
            .fetch_one("select count(*) from hookgate.jobs")
            .await
            .unwrap()
            .get(0)
    };
    eventually("the job's result is stored", 0, unfinished).await;
    let pid = postmaster_pid(&server);
    server.stop().await.unwrap();

    let backup = place.done("backup b.dump");
    let file = fs::metadata(place.folder.join("b.dump")).unwrap();
    assert_eq!(
        (file.mode() & 0o777, file.nlink(), Some(file.len())),
        (0o600, 1, backup["bytes"].as_u64())
    );
    assert_eq!(
        after.send(gateway.ingest).await.outcome(),
        "accepted",
        "the gateway keeps its server"
    );
    let key = destination.next().await.header("idempotency-key").unwrap();
    place.refused("restore --replace b.dump", "running gateway");
    drop(gateway);
    place.refused("restore b.dump", "--replace");

    let restored = place.done("restore --replace b.dump");
    assert!(
        !is_running(pid) && restored["taken_at"].is_string(),
        "{restored}"
    );
    assert!(place.has(&format!(
        "{}/PG_VERSION",
        restored["set_aside"].as_str().unwrap()
    )));
    assert_eq!(place.clusters().len(), 2, "{:?}", place.clusters());
    if std::env::var_os("HOOKGATE_RESTORE_PG_BIN").is_some() {
        assert!(
            restored["postgres"].as_u64() > backup["postgres"].as_u64(),
            "{backup} {restored}"
        );
    }
    let gateway = place.serve();
    assert_eq!(before.send(gateway.ingest).await.outcome(), "duplicate");
    assert_eq!(after.send(gateway.ingest).await.outcome(), "accepted");
    assert_eq!(
        destination.next().await.header("idempotency-key"),
        Some(key)
    );
    assert_eq!(rows_kept(&place.server().await).await, 1);
}

#[test]
#[ignore = "slow: .ci/long slow"]
fn backup_and_restore_create_nothing_without_a_local_cluster_or_a_valid_dump() {
    let place = Place::new();
    place.refused("backup b.dump", "holds no database");
    fs::write(place.folder.join("notes"), "select 1;").unwrap();
    place.refused("restore notes", "is no backup of hookgate");
    assert!(!place.has("data") && !place.has("b.dump"));
    fs::write(
        place.folder.join("hookgate.toml"),
        "[database]\nurl = 'postgres://app@127.0.0.1:1/app'",
    )
    .unwrap();
    place.refused("backup b.dump", "pg_dump");
    place.refused("restore notes", "pg_restore");
}

#[tokio::test]
#[ignore = "slow: .ci/long slow"]
async fn an_existing_file_a_truncated_dump_or_a_killed_restore_loses_no_data() {
    let place = Place::with_a_row("select").await;
    fs::write(place.folder.join("b.dump"), "earlier").unwrap();
    place.refused("backup b.dump", "--overwrite");
    assert_eq!(fs::read(place.folder.join("b.dump")).unwrap(), b"earlier");
    place.done("backup --overwrite b.dump");
    assert!(
        !place.has("data/postgres/postmaster.pid"),
        "the server that it started is stopped"
    );

    let whole = fs::read(place.folder.join("b.dump")).unwrap();
    for length in [100, whole.len() - 3] {
        fs::write(place.folder.join("short.dump"), &whole[..length]).unwrap();
        place.refused("restore --replace short.dump", "cut short");
        assert_eq!(place.clusters(), ["postgres"]);
    }

    // Killed while its own server runs.
    let mut restore = place.hookgate("restore --replace b.dump").spawn().unwrap();
    let pid = || {
        let unfinished = place
            .clusters()
            .into_iter()
            .find(|name| name.starts_with("restoring-"))?;
        let file = fs::read_to_string(
            place
                .folder
                .join(format!("data/{unfinished}/postgres/postmaster.pid")),
        )
        .ok()?;
        file.lines().next()?.parse::<i32>().ok()
    };
    eventually("the new cluster runs", true, async || pid().is_some()).await;
    let pid = pid().unwrap();
    restore.kill().unwrap();
    restore.wait().unwrap();
    eventually("nothing is left", (false, 1), async || {
        (is_running(pid), place.clusters().len())
    })
    .await;

    // Killed between setting the previous cluster aside and moving the new one into place.
    fs::rename(
        place.folder.join("data/postgres"),
        place.folder.join("data/postgres.restored"),
    )
    .unwrap();
    assert_eq!(rows_kept(&place.server().await).await, 1);
    assert_eq!(place.clusters(), ["postgres"]);
}

#[tokio::test]
#[ignore = "system: starts or restores a Postgres of its own"]
async fn an_older_schema_is_backed_up_as_it_is_and_migrated_by_the_restore() {
    let place = Place::with_a_row(
        "drop table hookgate.failing_steps; delete from hookgate.migrations where version = 36",
    )
    .await;
    let has_table = async || -> bool {
        let server = place.server().await;
        let query = "select to_regclass('hookgate.failing_steps') is not null";
        let found = server
            .connect_options()
            .connect()
            .await
            .unwrap()
            .fetch_one(query)
            .await
            .unwrap()
            .get(0);
        server.stop().await.unwrap();
        found
    };
    place.done("backup b.dump");
    assert!(!has_table().await);
    fs::remove_dir_all(place.folder.join("data")).unwrap();
    assert_eq!(place.done("restore b.dump")["set_aside"], Value::Null);
    assert!(has_table().await);
}

#[tokio::test]
#[ignore = "slow: .ci/long slow"]
async fn a_restore_by_root_into_a_users_folder_is_owned_by_that_user() {
    if !is_root() {
        return skipped("only root can act for another user");
    }
    // `daemon` on Debian, Fedora and macOS, and not a user that root would choose for Postgres.
    const USER: u32 = 1;
    let (source, place) = (Place::with_a_row("select").await, Place::new());
    source.done("backup b.dump");
    chown(&place.folder, Some(USER), Some(USER)).unwrap();
    place.done(&format!("restore {}/b.dump", source.folder.display()));

    // The user may have no access to the build folder.
    let program = place.folder.join("hookgate");
    let copied = Command::new("cp")
        .arg(env!("CARGO_BIN_EXE_hookgate"))
        .arg(&program)
        .status()
        .unwrap();
    assert!(copied.success());
    let mut backup = Command::new(program);
    backup
        .current_dir(&place.folder)
        .args(["backup", "b.dump"])
        .env("HOOKGATE__DATABASE__DATA", "data");
    let ended = backup.uid(USER).gid(USER).output().unwrap();
    assert!(ended.status.success() && place.has("b.dump"), "{ended:?}");
}
