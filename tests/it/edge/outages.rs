//! Tests every kind of database outage. Only stored events may be acknowledged, and none may be stored partially.
//! Senders must get a response in time, and the gateway must recover by itself.

use std::collections::BTreeSet;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use hookgate::{Order, Running, on};
use hookgate_config::ProcessRole;
use sqlx::PgPool;

use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, client, config, enable_housekeeping, start, start_with};
use crate::support::postgres::{
    TestDatabase, Watchdog, database, fresh_folder, use_fresh_databases,
};
use crate::support::process::{Ledger, database_with_ledger};
use crate::support::proxy::Proxy;
use crate::support::recording_handler::recording_handler;
use crate::support::rows::recorded;
use crate::support::server::{Database, Stop};
use crate::support::work::{execute, number};

/// The time limit for a response. The gateway must respond within three seconds, if only with an error that makes the
/// sender retry. The fourth second allows for a busy test machine.
const IN_TIME: Duration = Duration::from_secs(4);
/// How soon the gateway must work again when the database is back.
const SOON: Duration = Duration::from_secs(10);
/// The duration of each outage. It is long enough for two requests in a row to time out. Two are needed, because the
/// first may have started before the outage.
const LASTS: Duration = Duration::from_secs(6);

fn event(n: usize) -> Signed {
    Signed::stripe_event(&format!("evt_{n}"), "a.b", &format!("in_{n}"))
}

/// A test fixture with a gateway and a simulated provider that resends each event until it is acknowledged.
struct OutageFixture {
    gateway: Running,
    pool: PgPool,
    acknowledged: BTreeSet<usize>,
    waiting: BTreeSet<usize>,
}

impl OutageFixture {
    /// Registers a handler, then starts a gateway without workers. Jobs therefore stay queued, and tests can count
    /// them.
    async fn over(database: &TestDatabase) -> Self {
        start(
            database,
            "",
            vec![recording_handler(on("stripe", &["*"]).name("all")).0],
        )
        .await
        .shutdown()
        .await;
        let mut config = config(database, "");
        config.server.roles = [ProcessRole::Ingest, ProcessRole::Operator].into();
        let gateway = start_with(config, Vec::new()).await;
        Self {
            gateway,
            pool: database.pool().await,
            acknowledged: BTreeSet::new(),
            waiting: BTreeSet::new(),
        }
    }

    /// Sends three new events and all that were refused before. Returns how many were acknowledged.
    async fn send(&mut self) -> usize {
        let sent = self.acknowledged.len() + self.waiting.len();
        self.waiting.extend(sent..sent + 3);
        let to = self.gateway.ingest_addr().expect("an address");
        let answers = self.waiting.iter().map(async |n| {
            let asked = Instant::now();
            (*n, event(*n).send(to).await, asked.elapsed())
        });
        let mut taken = 0;
        for (n, answer, after) in join_all(answers).await {
            assert!(
                after < IN_TIME,
                "answered {} after {after:?}",
                answer.status
            );
            match answer.status {
                202 => {
                    taken += 1;
                    self.waiting.remove(&n);
                    self.acknowledged.insert(n);
                }
                503 => assert!(answer.headers.contains_key("retry-after")),
                other => panic!("{other}: {}", answer.text),
            }
        }
        taken
    }

    async fn is_ready(&self) -> bool {
        let asked = Instant::now();
        let url = format!(
            "http://{}/readyz",
            self.gateway.operator_addr().expect("an address")
        );
        let answer = client().get(url).send().await.expect("an answer");
        assert!(
            asked.elapsed() < IN_TIME / 2,
            "readiness took {:?}",
            asked.elapsed()
        );
        answer.status() == 200
    }

    /// Sends events during the outage that `trouble` causes, and retries until all are acknowledged. Asserts that some
    /// were refused at first.
    async fn through(&mut self, name: &str, trouble: impl Future<Output = ()> + Send + 'static) {
        assert!(
            self.refused_in(name, trouble).await > 0,
            "{name}: nothing was proved, all were acknowledged"
        );
    }

    /// Sends rounds of events during the outage that `trouble` causes. Returns the number of rounds in which no event
    /// was acknowledged.
    async fn refused_in(
        &mut self,
        name: &str,
        trouble: impl Future<Output = ()> + Send + 'static,
    ) -> usize {
        eventually("it is ready", true, async || self.is_ready().await).await;
        let mut trouble = tokio::spawn(trouble);
        let mut refused = 0;
        while !trouble.is_finished() {
            if self.send().await == 0 {
                refused += 1;
                if self.is_ready().await {
                    let over = tokio::time::timeout(Duration::from_secs(1), &mut trouble).await;
                    over.unwrap_or_else(|_| panic!("{name}: ready, though nothing is recorded"))
                        .expect("no panic");
                    break;
                }
            }
        }
        let over = Instant::now();
        while !self.waiting.is_empty() {
            assert!(
                over.elapsed() < SOON,
                "{name}: {} are still refused",
                self.waiting.len()
            );
            self.send().await;
        }
        println!(
            "{name}: {refused} rounds refused, all acknowledged {:?} after its end",
            over.elapsed()
        );
        eventually("it is ready again", true, async || self.is_ready().await).await;
        let all = self.acknowledged.len() as i64;
        assert_eq!(recorded(&self.pool).await, (all, all, all), "{name}");
        refused
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn a_postgres_restart_crash_freeze_or_full_disk_causes_only_timely_503s() {
    enable_housekeeping();
    let folder = fresh_folder();
    let _watchdog = Watchdog::over(&folder);
    let server = Arc::new(Database::start(&folder).await);
    let mut fixture = OutageFixture::over(&server.as_test_database()).await;
    for (name, how) in [("a restart", Stop::Fast), ("SIGKILL", Stop::Kill)] {
        let server = Arc::clone(&server);
        fixture
            .through(name, async move { server.restart(how, LASTS).await })
            .await;
    }
    let (frozen, full, read_only) = (
        Arc::clone(&server),
        Arc::clone(&server),
        Arc::clone(&server),
    );
    fixture
        .through("SIGSTOP", async move { frozen.freeze(LASTS).await })
        .await;
    // This outage may cause no refusal, because the gateway may get a connection before the test has taken them all. So
    // call `refused_in`, which unlike `through` does not require a refusal.
    fixture
        .refused_in("no connection is free", async move {
            full.fill_slots(LASTS).await
        })
        .await;
    fixture
        .through("read-only", async move { read_only.read_only(LASTS).await })
        .await;
    let pool = fixture.pool.clone();
    let no_standby = async move {
        execute(
            &pool,
            "alter system set synchronous_standby_names = 'nobody'",
        )
        .await;
        execute(&pool, "select pg_reload_conf()").await;
        tokio::time::sleep(LASTS).await;
        execute(&pool, "alter system reset synchronous_standby_names").await;
        execute(&pool, "select pg_reload_conf()").await;
    };
    fixture
        .through("no standby confirms a commit", no_standby)
        .await;
    let disk = SmallDisk::of_the_owner_of(&folder).map(Arc::new);
    if let Some(disk) = disk.clone() {
        let today = chrono::Utc::now().format("%Y%m%d");
        execute(
            &fixture.pool,
            &format!("create tablespace small location '{}'", disk.0.display()),
        )
        .await;
        let moved =
            format!("alter table hookgate.deliveries_standard_{today} set tablespace small");
        execute(&fixture.pool, &moved).await;
        let full = async move {
            disk.fill();
            tokio::time::sleep(LASTS).await;
            disk.clear();
        };
        fixture.through("the disk is full", full).await;
    }
    fixture.gateway.shutdown().await;
    server.stop().await;
    // The disk stays mounted until the server has stopped.
    drop(disk);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn a_short_outage_leaves_a_notice_only_if_a_webhook_was_rejected() {
    enable_housekeeping();
    let folder = fresh_folder();
    let _watchdog = Watchdog::over(&folder);
    let server = Arc::new(Database::start(&folder).await);
    let mut fixture = OutageFixture::over(&server.as_test_database()).await;
    let notices = "select count(*) from hookgate.notices where kind = 'database.outage'";

    // A notice would be stored at most nine seconds after the outage.
    server.read_only(LASTS).await;
    tokio::time::sleep(SOON).await;
    assert_eq!(number(&fixture.pool, notices).await, 0);

    let read_only = Arc::clone(&server);
    fixture
        .through("read-only", async move { read_only.read_only(LASTS).await })
        .await;
    eventually("the outage has a notice", 1, async || {
        number(&fixture.pool, notices).await
    })
    .await;
    let unbuffered = "select count(*) from hookgate.notices where kind = 'intake.unbuffered'";
    assert_eq!(number(&fixture.pool, unbuffered).await, 1);

    fixture.gateway.shutdown().await;
    server.stop().await;
}

/// A 1 MiB tmpfs mount for simulating a full disk.
struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Mounts the disk. If this user may not mount file systems, prints the reason and returns `None`.
    fn of_the_owner_of(folder: &Path) -> Option<Self> {
        let disk = fresh_folder();
        let mount = Command::new("mount")
            .args(["-t", "tmpfs", "-o", "size=1m", "tmpfs"])
            .arg(&disk)
            .status();
        if !mount.is_ok_and(|status| status.success()) {
            eprintln!("skipped: a full disk, since this user may not mount one");
            return None;
        }
        let owner = std::fs::metadata(folder.join("postgres")).expect("the server's folder");
        chown(&disk, Some(owner.uid()), Some(owner.gid())).expect("give the server its disk");
        Some(Self(disk))
    }

    fn fill(&self) {
        let written = std::fs::write(self.0.join("ballast"), vec![0; 1 << 20]);
        written.expect_err("more than there is room for");
    }

    fn clear(&self) {
        std::fs::remove_file(self.0.join("ballast")).expect("remove the ballast");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
        let _ = std::fs::remove_dir(&self.0);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn a_locked_table_slow_disk_or_write_error_causes_only_timely_503s() {
    use_fresh_databases();
    enable_housekeeping();
    let database = database().await;
    let mut fixture = OutageFixture::over(&database).await;
    let pool = fixture.pool.clone();
    let locked = async move {
        let mut lock = pool.begin().await.expect("begin");
        sqlx::query("lock table hookgate.lanes, hookgate.receipts")
            .execute(&mut *lock)
            .await
            .expect("lock");
        tokio::time::sleep(LASTS).await;
        lock.rollback().await.expect("unlock");
    };
    fixture.through("a table is locked", locked).await;
    execute(
        &fixture.pool,
        "create table trouble (sql text);
         create function trouble() returns trigger language plpgsql as $$
            declare trouble text;
            begin
                for trouble in select sql from trouble loop execute trouble; end loop;
                return new;
            end $$;
         create trigger trouble before insert on hookgate.jobs for each row execute function trouble();",
    )
    .await;
    let raise = |code: &str| {
        format!("do $do$ begin raise 'as the test told it' using errcode = '{code}'; end $do$")
    };
    for (name, sql) in [
        ("a slow disk", "select pg_sleep(10)".to_owned()),
        ("a refusing disk", raise("disk_full")),
        ("no memory", raise("out_of_memory")),
    ] {
        let pool = fixture.pool.clone();
        let trouble = async move {
            sqlx::query("insert into trouble values ($1)")
                .bind(sql)
                .execute(&pool)
                .await
                .expect("begin");
            tokio::time::sleep(LASTS).await;
            execute(&pool, "truncate trouble").await;
        };
        fixture.through(name, trouble).await;
    }
    fixture.gateway.shutdown().await;
}

/// After a failover, pooled connections may still lead to the old primary, which is now a read-only standby. The
/// gateway must reconnect to reach the new primary.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn connections_to_a_read_only_standby_are_replaced_to_reach_the_new_primary() {
    use_fresh_databases();
    enable_housekeeping();
    for order in [Order::None, Order::Lane] {
        let database = database().await;
        let pool = database.pool().await;
        let (handler, mut runs) = recording_handler(on("stripe", &["*"]).name("all").order(order));
        let gateway = start(&database, "", vec![handler]).await;
        let to = gateway.ingest_addr().unwrap();
        assert_eq!(event(1).send(to).await.status, 202);
        runs.next().await;

        // Simulate a standby: make new sessions read-only, and end the gateway's sessions so that it reconnects. The
        // new sessions stay read-only even after the setting is reverted.
        let name = database.name();
        execute(
            &pool,
            &format!("alter database {name} set default_transaction_read_only = on"),
        )
        .await;
        let sessions = "pg_stat_activity where datname = current_database() and application_name like 'hookgate %'";
        execute(
            &pool,
            &format!("select pg_terminate_backend(pid) from {sessions}"),
        )
        .await;
        assert_eq!(event(2).send(to).await.status, 503);
        let url = format!("http://{}/readyz", gateway.operator_addr().unwrap());
        assert_eq!(
            client().get(url).send().await.expect("an answer").status(),
            503
        );
        let silent = "select count(*) from hookgate.workers where heartbeat_at < clock_timestamp() - interval '2 s'";
        eventually("its worker tried again and again", 1, async || {
            number(&pool, silent).await
        })
        .await;
        execute(&pool, &format!("begin read write; alter database {name} reset default_transaction_read_only; commit"))
            .await;

        let over = Instant::now();
        eventually("it is recorded", 202, async || {
            event(2).send(to).await.status
        })
        .await;
        runs.next().await;
        assert!(over.elapsed() < SOON, "after {:?}", over.elapsed());
        gateway.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn a_database_outage_is_logged_at_its_start_and_end_and_not_for_every_failure() {
    use_fresh_databases();
    let (database, _) = database_with_ledger().await;
    let (proxy, through) = Proxy::before(&database).await;
    let gateway = Ledger::start(&through);
    assert_eq!(event(0).send(gateway.ingest()).await.status, 202);
    let before = gateway.log().len();
    proxy.cut();
    let began = Instant::now();
    for n in 1.. {
        assert_eq!(event(n).send(gateway.ingest()).await.status, 503);
        if began.elapsed() > LASTS {
            break;
        }
    }
    proxy.open();
    eventually("it says that it is over", true, async || {
        gateway.log().contains("database.back")
    })
    .await;
    let log = gateway.log().split_off(before);
    // sqlx logs one line for each connection that was in use when the proxy closed it. Count those lines separately.
    let (cut, lines): (Vec<&str>, Vec<&str>) = log
        .lines()
        .filter(|line| !line.contains("DEBUG"))
        .partition(|line| line.contains("on-release"));
    assert!(lines.len() < 5 && cut.len() <= 10, "{log}");
    assert_eq!(
        lines
            .iter()
            .filter(|line| line.contains("database.away"))
            .count(),
        1,
        "{log}"
    );
}
