//! Tests `hookgate serve` in outages of each kind: what it tells its log and its service manager, and how it ends.

use std::fs::File;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::net::{TcpListener, UnixDatagram};
use tokio::process::{Child, Command};

use super::Outage;
use crate::support::eventually::{TIME_LIMIT, eventually};
use crate::support::postgres::{TestDatabase, database, use_fresh_databases};
use crate::support::work::execute;

/// The program, under a service manager that the test plays.
struct Service {
    child: Child,
    manager: UnixDatagram,
    folder: TempDir,
}

impl Service {
    fn start(command: &str, url: &str, more: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let at = |name| folder.path().join(name);
        let file = format!("[server]\ningest = '127.0.0.1:0'\noperator = '127.0.0.1:0'\n{more}");
        std::fs::write(at("hookgate.toml"), file).unwrap();
        let manager = UnixDatagram::bind(at("manager")).unwrap();
        let mut program = Command::new(env!("CARGO_BIN_EXE_hookgate"));
        program
            .arg(command)
            .current_dir(&folder)
            .env_clear()
            .kill_on_drop(true);
        program
            .env("HOOKGATE__DATABASE__URL", url)
            .env("NOTIFY_SOCKET", at("manager"));
        program
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(at("log")).unwrap());
        Self {
            child: program.spawn().unwrap(),
            manager,
            folder,
        }
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.folder.path().join("log")).unwrap()
    }

    /// The notifications up to the first with these words.
    async fn told(&self, words: &str) -> String {
        let (mut all, mut message) = (String::new(), [0; 4096]);
        while !all.contains(words) {
            let length = tokio::time::timeout(TIME_LIMIT, self.manager.recv(&mut message)).await;
            let length = length
                .unwrap_or_else(|_| panic!("no {words} in {all}\n{}", self.log()))
                .unwrap();
            all += &String::from_utf8_lossy(&message[..length]);
        }
        all
    }

    fn signal(&self, signal: Signal) {
        kill_process(
            Pid::from_raw(self.child.id().unwrap() as i32).unwrap(),
            signal,
        )
        .unwrap();
    }

    async fn exit_code(&mut self) -> Option<i32> {
        tokio::time::timeout(TIME_LIMIT, self.child.wait())
            .await
            .expect("it ends")
            .unwrap()
            .code()
    }
}

/// A port at which connections are closed at once, as by a proxy without a server.
async fn hanging_up() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move { while listener.accept().await.is_ok() {} });
    port
}

#[tokio::test]
#[ignore = "system: waits through an outage"]
async fn serve_waits_unready_for_the_database_logs_the_host_once_and_stops_on_sigterm() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    for port in [1, hanging_up().await, silent.local_addr().unwrap().port()] {
        let url = format!("postgres://app@127.0.0.1:{port}/app?connect_timeout=2");
        let (mut service, host) = (
            Service::start("serve", &url, ""),
            format!("127.0.0.1:{port}"),
        );
        let mut told = service.told(&host).await;
        service.signal(Signal::HUP);
        eventually("a reload is refused", true, async || {
            service.log().contains("reload when it is back")
        })
        .await;
        service.signal(Signal::TERM);
        told += &service.told("STOPPING=1").await;
        assert!(
            told.contains("STATUS=waiting for the database") && !told.contains("READY"),
            "{told}"
        );
        assert_eq!(service.exit_code().await, Some(0));
        let log = service.log();
        assert_eq!(
            log.lines()
                .filter(|line| line.contains("start.waiting") && line.contains(&host))
                .count(),
            1,
            "{log}"
        );
    }
}

#[tokio::test]
#[ignore = "system: waits through an outage"]
async fn a_replicated_database_without_a_standby_is_waited_for() {
    let service = Service::start(
        "serve",
        &database().await.url(),
        "[database]\nreplicated = true",
    );
    let told = service.told("the database is not replicated").await;
    assert!(!told.contains("READY"), "{told}");
}

#[tokio::test]
#[ignore = "system: waits through an outage"]
async fn dev_and_migrate_do_not_wait() {
    for command in ["dev", "migrate"] {
        let mut program = Service::start(command, "postgres://app@127.0.0.1:1/app", "");
        assert_eq!(program.exit_code().await, Some(3), "{}", program.log());
    }
}

#[tokio::test]
#[ignore = "system: waits through an outage"]
async fn with_an_intake_log_serve_is_ready_at_once_and_exits_with_3_on_a_later_fatal_error() {
    use_fresh_databases();
    let outage = Outage::new().await;
    let url = outage
        .through
        .url()
        .replace(outage.through.name(), "mistyped");
    let mut late = Service::start("serve", &url, "[intake]\nlog = 'local'");
    assert!(
        late.told("STATUS=")
            .await
            .starts_with("READY=1\nSTATUS=buffering")
    );
    outage.proxy.open();
    let mut at_once = Service::start("serve", &url, "");
    assert_eq!(
        (late.exit_code().await, at_once.exit_code().await),
        (Some(3), Some(3))
    );
    assert!(
        at_once.log().contains("\"mistyped\" does not exist"),
        "{}",
        at_once.log()
    );
    assert_eq!(late.log().lines().last(), at_once.log().lines().last());
}

#[tokio::test]
#[ignore = "system: waits through an outage"]
async fn on_a_platform_serve_waits_for_a_connection_and_for_writes_and_then_migrates() {
    use_fresh_databases();
    let administrator = database().await;
    let (pool, name) = (administrator.pool().await, administrator.name());
    let role = format!("role_{name}");
    let limited = format!(
        "drop schema hookgate cascade; create role {role} login connection limit 0;
         grant create on database {name} to {role}; alter role {role} set default_transaction_read_only = on"
    );
    execute(&pool, &limited).await;
    let url = TestDatabase::at(name, administrator.options().username(&role)).url();
    let service = Service::start("serve", &url, "platform = true");
    let mut told = service.told("it has no free connection").await;
    execute(&pool, &format!("alter role {role} connection limit -1")).await;
    told += &service.told("takes no writes").await;
    assert!(!told.contains("READY"), "{told}");
    execute(
        &pool,
        &format!("alter role {role} reset default_transaction_read_only"),
    )
    .await;
    service.told("READY=1\nSTATUS=running").await;

    let full = format!(
        "alter role {role} connection limit 0;
         select pg_terminate_backend(pid) from pg_stat_activity where usename = '{role}'"
    );
    execute(&pool, &full).await;
    eventually("the log names the lack", true, async || {
        service.log().contains("database.full")
    })
    .await;
}

#[tokio::test]
#[ignore = "system: waits through an outage"]
async fn migrate_waits_for_a_free_connection() {
    use_fresh_databases();
    let administrator = database().await;
    let (pool, name) = (administrator.pool().await, administrator.name());
    let role = format!("migrator_{name}");
    let limited = format!(
        "drop schema hookgate cascade; create role {role} login connection limit 0;
         grant create on database {name} to {role}"
    );
    execute(&pool, &limited).await;
    let url = TestDatabase::at(name, administrator.options().username(&role)).url();

    let mut service = Service::start("migrate", &url, "");
    let early_exit = tokio::time::timeout(Duration::from_secs(2), service.child.wait()).await;
    assert!(early_exit.is_err(), "{}", service.log());

    execute(&pool, &format!("alter role {role} connection limit 2")).await;
    let status = service.child.wait().await.unwrap();
    assert!(status.success(), "{}", service.log());
}
