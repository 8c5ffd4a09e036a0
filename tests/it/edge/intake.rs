//! The fixture for tests of intake logs, and the tests of a local log. `intake_conformance.rs` tests both kinds.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use hookgate::config::{Mode, Settings, Severity};
use hookgate::{Handler, Order, Running, on};
use serde_json::json;
use sqlx::PgPool;
use uuid::Uuid;

use crate::support::eventually::eventually;
use crate::support::gateway::{
    GatewayResponse, Signed, config, enable_housekeeping, gateway_builder, start, start_receiving,
    toml,
};
use crate::support::operator::get;
use crate::support::postgres::{TestDatabase, database, fresh_folder, use_fresh_databases};
use crate::support::proxy::Proxy;
use crate::support::recording_handler::{Runs, recording_handler};
use crate::support::rows::{count, recorded};
use crate::support::s3::S3;

pub(super) const SEALING_KEY: &str = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Log {
    Local,
    Bucket,
}

/// A test fixture with a database behind a proxy, and a folder or a bucket for the intake log.
pub(super) struct Site {
    pub(super) database: TestDatabase,
    pub(super) pool: PgPool,
    pub(super) proxy: Proxy,
    pub(super) through: TestDatabase,
    pub(super) folder: PathBuf,
    s3: Option<S3>,
}

impl Site {
    pub(super) async fn new() -> Self {
        Self::with(Log::Local).await
    }

    pub(super) async fn with(log: Log) -> Self {
        let database = database().await;
        let pool = database.pool().await;
        let (proxy, through) = Proxy::before(&database).await;
        let s3 = if log == Log::Bucket {
            Some(S3::start().await)
        } else {
            None
        };
        Self {
            database,
            pool,
            proxy,
            through,
            folder: fresh_folder(),
            s3,
        }
    }

    pub(super) fn s3(&self) -> &S3 {
        self.s3.as_ref().expect("a log in a bucket")
    }

    /// The names of the objects that wait in the bucket.
    pub(super) fn waiting(&self) -> Vec<String> {
        self.s3().names("intake/waiting/")
    }

    pub(super) async fn bucket_empties(&self) {
        eventually("no object waits", Vec::new(), async || self.waiting()).await;
    }

    /// The configuration of the log. `more` continues the table `[intake]`.
    pub(super) fn settings(&self, more: &str) -> String {
        match &self.s3 {
            None => format!(
                "[intake]\nlog = \"local\"\nfolder = {:?}\n{more}",
                self.folder
            ),
            Some(s3) => format!(
                "{}[secrets]\nsealing_key = {SEALING_KEY:?}\n[intake]\nlog = 's3'\nurl = 's3://hooks/intake'\n{more}",
                s3.section()
            ),
        }
    }

    pub(super) fn loaded(
        &self,
        database: &TestDatabase,
        more: &str,
        variables: &[(&str, &str)],
    ) -> Settings {
        let variables = variables
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        Settings::from_toml(&toml(database, &self.settings(more)), &variables, Mode::Dev)
            .expect("the settings")
    }

    /// Starts a gateway that has the intake log enabled, with these variables in its environment.
    pub(super) async fn start_on(
        &self,
        database: &TestDatabase,
        more: &str,
        variables: &[(&str, &str)],
        handlers: Vec<Handler>,
    ) -> Running {
        let builder = gateway_builder().settings(self.loaded(database, more, variables));
        handlers
            .into_iter()
            .fold(builder, |builder, handler| builder.handler(handler))
            .start()
            .await
            .expect("it starts")
    }

    /// Starts a gateway that has the intake log enabled and connects to the database through the proxy.
    pub(super) async fn start(&self, more: &str, handlers: Vec<Handler>) -> Running {
        self.start_on(&self.through, more, &[], handlers).await
    }

    /// Leaves an accepted event in the intake log of a stopped gateway, and returns its id.
    pub(super) async fn left_in_log(&self) -> Uuid {
        let gateway = self.start("", Vec::new()).await;
        self.proxy.cut();
        let answer = event("in_1", 1)
            .send(gateway.ingest_addr().expect("an address"))
            .await;
        assert_spooled(&answer);
        gateway.shutdown().await;
        assert_eq!(recorded(&self.pool).await.1, 0);
        answer.id().parse().expect("an id")
    }

    pub(super) async fn the_next_start_records(&self, id: Uuid) {
        self.proxy.open();
        let gateway = self.start("", Vec::new()).await;
        let here = format!("deliveries where id = '{id}'");
        eventually("it is recorded", 1, async || count(&self.pool, &here).await).await;
        // If an operator has requested the delivery's erasure, the gateway records it, erases it, and only then removes
        // it from the intake log. So wait until the log is empty. Stopping earlier could postpone the erasure until the
        // next start.
        eventually("the log is empty", json!(0), async || {
            get(&gateway, "intake").await["deliveries"].clone()
        })
        .await;
        gateway.shutdown().await;
    }

    pub(super) async fn all_done(&self, deliveries: i64) {
        eventually("all is recorded", deliveries, async || {
            count(&self.pool, "deliveries").await
        })
        .await;
        eventually("all is handled", 0, async || {
            count(&self.pool, "jobs").await
        })
        .await;
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}

pub(crate) fn event(key: &str, n: i64) -> Signed {
    let body = serde_json::json!({
        "id": format!("evt_{key}_{n}"), "type": "invoice.paid", "created": n, "data": {"object": {"id": key}}
    });
    Signed::stripe(body.to_string())
}

pub(super) fn assert_spooled(answer: &GatewayResponse) {
    assert_eq!(
        (answer.status, answer.outcome()),
        (202, "spooled"),
        "{}",
        answer.text
    );
    assert_eq!(answer.headers["hookgate-delivery-id"], answer.id());
}

/// Checks that each key's events ran once and in order, and that only some went through the intake log. For each key,
/// `sent` lists the delivery ids and whether the response said `spooled`.
pub(crate) fn ran_as_sent(runs: &mut Runs, sent: &[Vec<(String, bool)>]) {
    let ran: Vec<String> = std::iter::from_fn(|| runs.try_next()).collect();
    assert_eq!(
        ran.len(),
        sent.iter().map(Vec::len).sum::<usize>(),
        "each ran once"
    );
    let spooled = sent
        .iter()
        .flatten()
        .filter(|(_, spooled)| *spooled)
        .count();
    assert!(
        (1..ran.len()).contains(&spooled),
        "{spooled} of {} went through the log",
        ran.len()
    );
    for (key, sent) in sent.iter().enumerate() {
        let sent: Vec<&String> = sent.iter().map(|(id, _)| id).collect();
        let ran: Vec<&String> = ran.iter().filter(|id| sent.contains(id)).collect();
        assert_eq!(
            ran, sent,
            "key {key} ran as it was sent, under the ids it was answered with"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn after_an_outage_is_detected_requests_are_spooled_without_waiting() {
    use_fresh_databases();
    enable_housekeeping();
    let site = Site::new().await;
    let gateway = site.start("", Vec::new()).await;
    let to = gateway.ingest_addr().expect("an address");
    site.proxy.silence();

    let began = Instant::now();
    assert_spooled(&event("in_1", 1).send(to).await);
    let found_out = began.elapsed();
    let began = Instant::now();
    // The first request had to wait before the gateway detected the outage. Later requests must be spooled without that
    // wait, even for a source that has no entries in the intake log yet.
    assert_spooled(&Signed::github("1", "push", "{}").send(to).await);
    assert!(
        began.elapsed() < found_out / 2,
        "{:?} after {found_out:?}",
        began.elapsed()
    );
    gateway.shutdown().await;
}

/// A small file system that is unmounted when dropped.
pub(super) struct SmallDisk<'f>(&'f Path);

impl<'f> SmallDisk<'f> {
    /// Mounts a 3 MiB tmpfs at `folder`. Returns `None` if mounting fails, as it does without root privileges.
    pub(super) fn at(folder: &'f Path) -> Option<Self> {
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", "size=3m", "tmpfs"])
            .arg(folder)
            .output();
        mounted
            .is_ok_and(|done| done.status.success())
            .then_some(Self(folder))
    }
}

impl Drop for SmallDisk<'_> {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(self.0).output();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn a_full_intake_disk_gives_503_and_the_log_still_drains() {
    let site = Site::new().await;
    let Some(_disk) = SmallDisk::at(&site.folder) else {
        println!("not tried: it takes root to make a small disk");
        return;
    };
    let gateway = site.start("", Vec::new()).await;
    let to = gateway.ingest_addr().expect("an address");
    let large = |n: i64| {
        let body =
            serde_json::json!({"id": format!("evt_{n}"), "type": "big", "pad": "x".repeat(30_000)});
        Signed::stripe(body.to_string())
    };
    site.proxy.cut();
    let mut spooled = 0;
    while large(spooled).send(to).await.status == 202 {
        spooled += 1;
    }
    assert!((10..100).contains(&spooled), "{spooled} of 30 kB on 3 MB");

    site.proxy.open();
    eventually("all of it is recorded", true, async || {
        count(&site.pool, "deliveries").await >= spooled
    })
    .await;
    eventually("the log is left", "unrouted".to_owned(), async || {
        large(1000)
            .send(to)
            .await
            .outcome()
            .replace("duplicate", "unrouted")
    })
    .await;
    site.proxy.cut();
    eventually("it takes requests again", 202, async || {
        large(1001).send(to).await.status
    })
    .await;
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_gateway_cannot_use_the_same_intake_folder() {
    let site = Site::new().await;
    let gateway = site.start("", Vec::new()).await;
    let second = config(&site.through, &site.settings(""));
    let error = gateway_builder()
        .settings(second)
        .start()
        .await
        .expect_err("it is in use")
        .to_string();
    assert!(
        error.contains("another process uses it") && error.contains("intake.folder"),
        "{error}"
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_provider_that_never_retries_causes_a_note_without_an_intake_log() {
    let site = Site::new().await;
    let is_noted = |settings: &str| {
        let found = config(&site.database, settings).contradictions();
        found.iter().any(|problem| {
            problem.severity == Severity::Note && problem.sentence.contains("`intake.log`")
        })
    };
    assert!(is_noted(""));
    assert!(!is_noted(&site.settings("")));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_event_drained_late_from_the_intake_log_does_not_run_after_a_newer_one() {
    let site = Site::new().await;
    let (handler, mut runs) =
        recording_handler(on("stripe", &["*"]).name("newest").order(Order::Latest));
    let near = start(&site.database, "", vec![handler]).await;
    let cut_off = start_receiving(&site.through, &site.settings("")).await;
    site.proxy.cut();
    let old = event("in_1", 1)
        .send(cut_off.ingest_addr().expect("an address"))
        .await;
    assert_spooled(&old);
    let new = event("in_1", 2)
        .send(near.ingest_addr().expect("an address"))
        .await;
    assert_eq!(runs.next().await, new.id());

    site.proxy.open();
    site.all_done(2).await;
    assert_eq!(
        runs.try_next(),
        None,
        "the older version came later and is not handled"
    );
    let late = "deliveries where recorded_at > (select recorded_at from hookgate.deliveries order by id desc limit 1)";
    assert_eq!(
        count(&site.pool, late).await,
        1,
        "the first by its id was recorded last"
    );
    near.shutdown().await;
    cut_off.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_that_waited_ten_days_in_the_intake_log_gets_its_partition() {
    let site = Site::new().await;
    let id = site.left_in_log().await;
    // Backdate the event by subtracting ten days from the timestamp in its UUID.
    let old = Uuid::from_u128(id.as_u128() - ((10 * 86_400_000) << 80));
    replace_in_log(&site.folder, &id.to_string(), &old.to_string()).await;
    site.the_next_start_records(old).await;
}

/// Replaces `from` with `to` in the intake log's only entry.
pub(super) async fn replace_in_log(folder: &Path, from: &str, to: &str) {
    const BYTES: redb::TableDefinition<u64, &[u8]> = redb::TableDefinition::new("bytes");
    // A process that another test is starting holds this one's files, and their locks, for a moment.
    let log = std::sync::OnceLock::new();
    let open = || redb::Database::open(folder.join("intake.redb"));
    eventually("the log is free", true, async || {
        open().is_ok_and(|opened| log.set(opened).is_ok())
    })
    .await;
    let log = log.get().expect("the log");
    let tx = log.begin_write().expect("begin");
    {
        let mut table = tx.open_table(BYTES).expect("its entries");
        let (position, entry) = table
            .pop_first()
            .expect("read")
            .map(|(at, entry)| (at.value(), entry.value().to_vec()))
            .expect("one");
        let at = entry
            .windows(from.len())
            .position(|text| text == from.as_bytes())
            .expect("its id");
        let changed = [&entry[..at], to.as_bytes(), &entry[at + from.len()..]].concat();
        table.insert(position, changed.as_slice()).expect("write");
    }
    tx.commit().expect("commit");
}
