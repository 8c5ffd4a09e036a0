//! Tests that a day leaves Postgres only when the archive has all of it, and that the archive has each delivery once.

mod erasing;
mod faults;
mod measure;
pub(crate) mod restoring;
mod retention;

use std::collections::BTreeMap;
use std::process::{Child, Command, Stdio};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use chrono::NaiveDate;
use hookgate::config::{Mode, Settings};
use hookgate::{Context, Gateway, Handler, HandlerError, Raw, Running, on};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use sqlx::PgPool;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::support::days::{day, id, old_day, tables};
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, enable_housekeeping, toml};
use crate::support::operator::{erase, get, post};
use crate::support::postgres::{TestDatabase, database, use_fresh_databases};
use crate::support::rows::count;
use crate::support::s3::{Action, Fault, S3};
use crate::support::work::{execute, unfinished};

pub(crate) const ARCHIVE: &str = "[archive]\nurl = 's3://hooks/archive'\n";

/// Starts a gateway, which makes a pass at once. `more` is TOML, such as [`ARCHIVE`].
pub(crate) async fn gateway(
    database: &TestDatabase,
    s3: &S3,
    more: &str,
    handlers: Vec<Handler>,
) -> Running {
    enable_housekeeping();
    let builder =
        Gateway::builder().settings(settings(database, &format!("{more}\n{}", s3.section())));
    handlers
        .into_iter()
        .fold(builder, |builder, handler| builder.handler(handler))
        .start()
        .await
        .unwrap()
}

fn settings(database: &TestDatabase, more: &str) -> Settings {
    // Maintenance gets one connection, so that a step which needs two fails.
    let text = format!("{}operator_connections = 1\n", toml(database, more));
    Settings::from_toml(&text, &BTreeMap::new(), Mode::Dev)
        .unwrap_or_else(|error| panic!("{error}"))
}

/// Stops a gateway, and lets the next one have the lease without waiting.
pub(crate) async fn stop(gateway: Running, pool: &PgPool) {
    gateway.shutdown().await;
    end_lease(pool).await;
}

async fn end_lease(pool: &PgPool) {
    execute(
        pool,
        "update hookgate.archive_writer set token = null, equipped_at = null",
    )
    .await;
}

/// A gateway in a process of its own. It is killed on drop.
struct Process {
    child: Child,
    _folder: tempfile::TempDir,
}

impl Process {
    fn start(database: &TestDatabase, more: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("hookgate.toml"), toml(database, more)).unwrap();
        let mut command = Command::new(crate::support::built::hookgate());
        command
            .current_dir(folder.path())
            .args(["dev", "--config", "hookgate.toml"])
            .env("HOOKGATE__LOG__LEVEL", "error");
        Self {
            child: command
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .spawn()
                .unwrap(),
            _folder: folder,
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Makes the empty partitions of an old day of the class `standard`.
async fn empty_day(pool: &PgPool, day: NaiveDate) {
    let id = old_day(pool, "standard", day).await;
    execute(
        pool,
        &format!("delete from hookgate.deliveries where id = '{id}'"),
    )
    .await;
    execute(
        pool,
        &format!("delete from hookgate.dead where delivery = '{id}'"),
    )
    .await;
}

/// Moves the recent deliveries to an old day, by changing their ids.
pub(crate) async fn age(pool: &PgPool, day: NaiveDate) {
    empty_day(pool, day).await;
    let (start, recent) = (
        id(day, 0).as_u128() >> 80,
        id(chrono::Utc::now().date_naive() - chrono::Days::new(1), 0),
    );
    let columns = [
        "attempts",
        "copies",
        "dead",
        "answers",
        "receipts",
        "published",
    ]
    .map(|table| (table, "delivery"));
    for (table, column) in columns.into_iter().chain([("deliveries", "id")]) {
        let hex = format!("replace({column}::text, '-', '')");
        let time = format!("('x' || left({hex}, 12))::bit(48)::bigint % 86400000 + {start}");
        let moved = format!("(lpad(to_hex({time}), 12, '0') || substr({hex}, 13))::uuid");
        execute(
            pool,
            &format!("update hookgate.{table} set {column} = {moved} where {column} > '{recent}'"),
        )
        .await;
    }
}

/// Stores the deliveries with these numbers in an old day. Each has its number as ordering key, and in its body.
async fn store(
    pool: &PgPool,
    day: NaiveDate,
    numbers: std::ops::RangeInclusive<u32>,
    source: &str,
) {
    let (prefix, first, last) = (
        &id(day, 0).to_string()[..24],
        numbers.start(),
        numbers.end(),
    );
    let insert = format!(
        "insert into hookgate.deliveries
                (retention, id, source, received_at, method, target, headers, body, secret, ordering_key)
         select 'standard', ('{prefix}' || lpad(to_hex(n), 12, '0'))::uuid, {source}, '{day}', 'POST', '/in/github', '',
                convert_to('body ' || n, 'UTF8'), 0, n from generate_series({first}, {last}) n"
    );
    execute(pool, &insert).await;
}

async fn attempt(pool: &PgPool, delivery: Uuid, run: i32) {
    let insert = format!(
        "insert into hookgate.attempts (retention, delivery, event, subscription, run, attempt, outcome, started_at, ended_at)
         values ('standard', '{delivery}', 0, 1, {run}, 1, 'ok', now(), now())"
    );
    execute(pool, &insert).await;
}

pub(crate) async fn is_dropped(pool: &PgPool, day: NaiveDate) {
    eventually("the day is dropped", 0, async || {
        tables(pool, "standard", day).await
    })
    .await;
    let unsettled = "archive_objects where state in ('writing', 'discarded')";
    eventually("nothing is left to delete", 0, async || {
        count(pool, unsettled).await
    })
    .await;
}

/// The lines of all objects under a prefix, by id. Each object must agree with its manifest.
pub(crate) fn lines(s3: &S3, prefix: &str) -> Vec<Value> {
    let names = s3.names(prefix);
    let mut lines = Vec::new();
    for stem in names
        .iter()
        .filter_map(|name| name.strip_suffix(".ndjson.zst"))
    {
        let manifest = s3
            .get(&format!("{stem}.manifest.json"))
            .expect("a manifest");
        lines.extend(opened(
            &s3.get(&format!("{stem}.ndjson.zst")).unwrap(),
            &manifest,
        ));
    }
    let of = |suffix| names.iter().filter(|name| name.ends_with(suffix)).count();
    assert_eq!(of(".ndjson.zst"), of(".manifest.json"), "{names:?}");
    lines.sort_by_key(|line| line["id"].to_string());
    lines
}

fn opened(object: &[u8], manifest: &[u8]) -> Vec<Value> {
    let manifest: Value = serde_json::from_slice(manifest).unwrap();
    let text = String::from_utf8(zstd::decode_all(object).unwrap()).unwrap();
    let lines: Vec<Value> = text
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let attempts: usize = lines
        .iter()
        .map(|line| line["attempts"].as_array().unwrap().len())
        .sum();
    assert_eq!(
        [
            "format",
            "deliveries",
            "attempts",
            "bytes",
            "sha256",
            "source"
        ]
        .map(|member| manifest[member].clone()),
        [
            json!(1),
            json!(lines.len()),
            json!(attempts),
            json!(object.len()),
            json!(hex::encode(Sha256::digest(object))),
            lines[0]["source"].clone()
        ]
    );
    lines
}

fn body(line: &Value) -> Vec<u8> {
    BASE64_STANDARD
        .decode(line["body"]["base64"].as_str().unwrap_or_default())
        .unwrap()
}

/// The numbers that [`store`] gave the archived deliveries.
fn numbers(s3: &S3, prefix: &str) -> Vec<u32> {
    lines(s3, prefix)
        .iter()
        .map(|line| {
            line["id"]
                .as_str()
                .unwrap()
                .parse::<Uuid>()
                .unwrap()
                .as_u128() as u32
        })
        .collect()
}

/// Lets the writing of manifests wait until the token is cancelled.
fn hold_manifests(s3: &S3) -> CancellationToken {
    let token = CancellationToken::new();
    let held = token.clone();
    s3.fault(move |it| {
        (it.action == Action::Put && it.name.ends_with(".json")).then(|| Fault::Hold(held.clone()))
    });
    token
}

async fn is_asked(s3: &S3, since: usize, action: Action, suffix: &str) {
    let asked = async || {
        s3.requests()[since..]
            .iter()
            .any(|it| it.action == action && it.name.ends_with(suffix))
    };
    eventually("the bucket is asked", true, asked).await;
}

async fn picky(raw: Raw, _: &mut Context) -> Result<(), HandlerError> {
    if raw.0.starts_with(b"{") {
        Ok(())
    } else {
        Err(HandlerError::because("not JSON").permanent())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archived_line_matches_the_api_and_contains_the_whole_request() {
    let (database, s3) = (database().await, S3::start().await);
    let pool = database.pool().await;
    let first = gateway(
        &database,
        &s3,
        "",
        vec![on("github", &["*"]).name("picky").run(picky)],
    )
    .await;
    let (to, binary) = (first.ingest_addr().unwrap(), vec![0, 0xff, b'\n', 0x80]);
    let plain = Signed::github("plain", "push", "{\"a\": \"é\\n\"}")
        .with("x-twice", "1")
        .with("x-twice", "2");
    for request in [
        &plain,
        &plain,
        &Signed::github("binary", "push", binary.clone()),
    ] {
        assert!(request.send(to).await.status < 300);
    }
    Signed::stripe_event("evt_1", "a.b", "alice").send(to).await;
    eventually("all jobs have ended", 0, async || unfinished(&pool).await).await;
    erase(&first, json!({"filter": {"source": "stripe"}})).await;
    execute(&pool, "update hookgate.dead set dismissed_at = now()").await;
    age(&pool, day(1)).await;
    let mut shown = BTreeMap::new();
    for item in get(&first, "deliveries").await["items"].as_array().unwrap() {
        let id = item["id"].as_str().unwrap();
        shown.insert(
            id.to_owned(),
            get(&first, &format!("deliveries/{id}")).await,
        );
    }
    first.shutdown().await;

    let second = gateway(&database, &s3, ARCHIVE, Vec::new()).await;
    is_dropped(&pool, day(1)).await;
    assert_eq!(
        (
            s3.names("archive/github/2025-01-01/").len(),
            s3.names("archive/stripe/2025-01-01/").len()
        ),
        (2, 2)
    );
    let lines = lines(&s3, "archive/");
    assert_eq!(lines.len(), 3);
    for (line, shown) in lines.iter().zip(shown.values()) {
        let shared = shown
            .as_object()
            .unwrap()
            .iter()
            .filter(|(member, _)| line.get(member).is_some());
        assert!(shared.clone().count() >= 27, "{line}");
        for (member, value) in
            shared.filter(|(member, _)| !["headers", "body", "attempts"].contains(&member.as_str()))
        {
            assert_eq!(&line[member], value, "{member}");
        }
        for (member, value) in shown["attempts"][0].as_object().into_iter().flatten() {
            assert_eq!(&line["attempts"][0][member], value, "{member}");
        }
    }
    let by_id = |id: &str| lines.iter().find(|line| line["provider_id"] == id).unwrap();
    assert_eq!(
        (body(by_id("plain")), body(by_id("binary"))),
        ("{\"a\": \"é\\n\"}".into(), binary)
    );
    assert_eq!(
        (
            &by_id("plain")["copies"],
            &by_id("binary")["dead"][0]["handler"]
        ),
        (&json!(1), &json!("picky"))
    );
    let headers = by_id("plain")["headers"].as_array().unwrap();
    assert_eq!(
        headers
            .iter()
            .filter(|header| header["name"] == "x-twice")
            .count(),
        2
    );
    assert_eq!(by_id("plain")["origins"].as_str().map(str::len), Some(24));
    assert!(
        by_id("evt_1")["body"]["base64"].is_null() && !by_id("evt_1").to_string().contains("alice")
    );
    assert_eq!(
        count(&pool, "archive_objects where state = 'stored'").await,
        2
    );
    second.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: puts the gateway under load"]
async fn two_gateways_cut_a_large_day_into_bounded_objects_and_copy_the_keys_of_sealed_payloads() {
    use_fresh_databases();
    let (database, s3) = (database().await, S3::start().await);
    let pool = database.pool().await;
    gateway(&database, &s3, "", Vec::new())
        .await
        .shutdown()
        .await;
    empty_day(&pool, day(1)).await;
    store(&pool, day(1), 1..=5010, "1 + (n % 1000 = 0)::int").await;
    let key = "insert into hookgate.data_keys (key_id, sealed, made_at) values ('12345678', 'wrapped', '2025-01-01')";
    execute(&pool, key).await;
    execute(
        &pool,
        "update hookgate.deliveries set data_key = 1, headers = 'head' where ordering_key = '1000'",
    )
    .await;
    let both = tokio::join!(
        gateway(&database, &s3, ARCHIVE, Vec::new()),
        gateway(&database, &s3, ARCHIVE, Vec::new())
    );
    is_dropped(&pool, day(1)).await;
    assert_eq!(numbers(&s3, "archive/"), Vec::from_iter(1..=5010));
    assert_eq!(s3.names("archive/github/").len(), 4);
    let sealed = &lines(&s3, "archive/standard/")[0];
    assert_eq!(
        sealed["sealed"],
        json!({"data_key": 1, "head": "aGVhZA==", "body": "Ym9keSAxMDAw"})
    );
    let manifest: Value =
        serde_json::from_slice(&s3.get(&s3.names("archive/standard/")[0]).unwrap()).unwrap();
    assert_eq!(
        manifest["data_keys"],
        json!([{"number": 1, "sealing_key": "MTIzNDU2Nzg=", "sealed": "d3JhcHBlZA=="}])
    );
    tokio::join!(both.0.shutdown(), both.1.shutdown());
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_during_or_after_archiving_a_day_are_archived_without_duplicates() {
    let (database, s3) = (database().await, S3::start().await);
    let pool = database.pool().await;
    empty_day(&pool, day(1)).await;
    store(&pool, day(1), 2..=5, "1").await;
    execute(
        &pool,
        &format!(
            "delete from hookgate.deliveries where id = '{}'",
            id(day(1), 3)
        ),
    )
    .await;
    let held = hold_manifests(&s3);
    let first = gateway(&database, &s3, ARCHIVE, Vec::new()).await;
    is_asked(&s3, 0, Action::Put, ".json").await;
    store(&pool, day(1), 3..=3, "1").await;
    attempt(&pool, id(day(1), 4), 1).await;
    let (_, erasure) = post(
        &first,
        "erasures",
        json!({"filter": {"ids": [id(day(1), 5)]}}),
    )
    .await;
    eventually("it is erased in Postgres", 1, async || {
        count(&pool, "deliveries where body = ''").await
    })
    .await;
    held.cancel();
    let state = async || get(&first, &format!("erasures/{}", erasure["id"])).await["state"].clone();
    eventually("the erasure is done", json!("done"), state).await;
    is_dropped(&pool, day(1)).await;
    let seen = || -> Vec<(String, usize)> {
        let seen = |line: &Value| {
            (
                String::from_utf8(body(line)).unwrap(),
                line["attempts"].as_array().unwrap().len(),
            )
        };
        lines(&s3, "archive/").iter().map(seen).collect()
    };
    let expected = |all: &[(&str, usize)]| {
        Vec::from_iter(
            all.iter()
                .map(|(body, attempts)| (body.to_string(), *attempts)),
        )
    };
    assert_eq!(
        seen(),
        expected(&[("body 2", 0), ("body 3", 0), ("body 4", 1), ("", 0)])
    );
    stop(first, &pool).await;

    // The day comes back, as with a restore or a backup, and an intake log adds a delivery to it.
    empty_day(&pool, day(1)).await;
    store(&pool, day(1), 1..=5, "1").await;
    attempt(&pool, id(day(1), 4), 2).await;
    let second = gateway(&database, &s3, ARCHIVE, Vec::new()).await;
    is_dropped(&pool, day(1)).await;
    assert_eq!(
        seen(),
        expected(&[
            ("body 1", 0),
            ("body 2", 0),
            ("body 3", 0),
            ("body 4", 2),
            ("", 0)
        ])
    );
    second.shutdown().await;
}
