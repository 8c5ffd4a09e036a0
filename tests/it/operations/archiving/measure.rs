//! Measures with real payloads what encryption costs on disk, and the archive's size and memory against SeaweedFS.
//! `.ci/long archive` runs it, and docs/contributing/benchmarks/sizes.md has the figures.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use serde_json::Value;
use sqlx::PgPool;

use super::{ARCHIVE, Process, age, empty_day, end_lease};
use crate::edge::privacy_encryption::sealing;
use crate::support::days::{day, id, tables};
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, enable_housekeeping, start};
use crate::support::postgres::{TestDatabase, database, use_fresh_databases};
use crate::support::rows::count;
use crate::support::s3::Seaweed;
use crate::support::sealing::KEY;
use crate::support::work::{execute, number, unfinished};

const BYTES_OF_FIRST_DAY: &str = "select sum(pg_total_relation_size(oid))::bigint from pg_class
                                   where relkind = 'r' and relname ~ '^(deliveries|attempts)_standard_20250101$'";

/// The event and body of each example in `index.json` of the npm package `@octokit/webhooks-examples`. No body occurs
/// twice, because a repeat would cost the archive next to nothing.
fn payloads() -> Vec<(String, String)> {
    let file = std::env::var("HOOKGATE_GITHUB_EXAMPLES").expect("run `.ci/long archive`");
    let webhooks: Vec<Value> = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
    let examples = |webhook: &Value| {
        let event = webhook["name"].as_str().unwrap();
        Vec::from_iter(
            webhook["examples"]
                .as_array()
                .unwrap()
                .iter()
                .map(|body| (event.to_owned(), body.to_string())),
        )
    };
    let mut seen = BTreeSet::new();
    let mut all: Vec<_> = webhooks
        .iter()
        .flat_map(examples)
        .filter(|(_, body)| seen.insert(body.clone()))
        .collect();
    // A ping is a handshake, which is answered and not stored.
    all.retain(|(event, _)| event != "ping");
    // The package sorts them by event, which would put similar bodies side by side.
    all.sort_by_cached_key(|(_, body)| <sha2::Sha256 as sha2::Digest>::digest(body).to_vec());
    all
}

/// Sends the payloads to a gateway with these settings, which forwards each of them once.
async fn forward_all(
    database: &TestDatabase,
    pool: &PgPool,
    settings: &str,
    payloads: &[(String, String)],
) {
    let destination = Destination::answering(&[200]).await;
    let forward = format!(
        "{settings}[[forward]]\nname = 'app'\nfrom = 'github'\nevents = ['*']\nto = '{}'\nsign = 'none'\n",
        destination.url()
    );
    let gateway = start(database, &forward, Vec::new()).await;
    for (event, body) in payloads {
        let request = Signed::github(&uuid::Uuid::new_v4().to_string(), event, body.as_str());
        assert_eq!(
            request.send(gateway.ingest_addr().unwrap()).await.status,
            202
        );
    }
    eventually("all are forwarded", 0, async || unfinished(pool).await).await;
    gateway.shutdown().await;
}

/// The bytes that each event takes in Postgres.
async fn disk_per_event(settings: &str) -> i64 {
    let (database, payloads) = (database().await, payloads());
    let pool = database.pool().await;

    forward_all(&database, &pool, settings, &payloads).await;
    age(&pool, day(1)).await;
    number(&pool, BYTES_OF_FIRST_DAY).await / payloads.len() as i64
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long archive: needs a package from npm"]
async fn an_encrypted_event_takes_no_more_disk_than_an_unencrypted_one() {
    use_fresh_databases();
    enable_housekeeping();
    let unencrypted = disk_per_event("").await;
    let encrypted = disk_per_event(&sealing(&[KEY])).await;

    println!("bytes an event: {unencrypted} unencrypted, {encrypted} encrypted");
    assert!(encrypted <= unencrypted);
}

/// Lets a new process archive the day. Returns its peak memory in MB, and the seconds that it took.
async fn archive(database: &TestDatabase, pool: &PgPool, file: &str, of_month: u32) -> (u64, f64) {
    let (process, began) = (Process::start(database, file), Instant::now());
    while tables(pool, "standard", day(of_month)).await > 0 {
        assert_eq!(count(pool, "failing_steps").await, 0);
        assert!(
            began.elapsed() < Duration::from_secs(1800),
            "the day is not dropped"
        );
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    let status = std::fs::read_to_string(format!("/proc/{}/status", process.child.id())).unwrap();
    let peak = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB"))
        .unwrap();
    drop(process);
    end_lease(pool).await;
    (
        peak.parse::<u64>().unwrap() / 1000,
        began.elapsed().as_secs_f64(),
    )
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long archive: takes minutes, and needs a package from npm"]
async fn the_archive_takes_half_the_bytes_at_most_in_memory_that_does_not_grow() {
    use_fresh_databases();
    enable_housekeeping();
    let (database, seaweed, payloads) = (
        database().await,
        Seaweed::start().await.expect("SeaweedFS"),
        payloads(),
    );
    let (pool, file) = (
        database.pool().await,
        format!("{ARCHIVE}{}", seaweed.section()),
    );
    forward_all(&database, &pool, "", &payloads).await;
    execute(
        &pool,
        "create table public.examples as select * from hookgate.deliveries",
    )
    .await;
    age(&pool, day(1)).await;

    let (events, postgres) = (
        payloads.len() as i64,
        number(&pool, BYTES_OF_FIRST_DAY).await,
    );
    let rows = "select (select sum(pg_column_size(body) + pg_column_size(headers)) from hookgate.deliveries)::bigint";
    let (received, rows) = (
        payloads
            .iter()
            .map(|(_, body)| body.len() as i64)
            .sum::<i64>(),
        number(&pool, rows).await,
    );
    archive(&database, &pool, &file, 1).await;
    let mut bucket = number(
        &pool,
        "select sum(bytes)::bigint from hookgate.archive_objects",
    )
    .await;
    for name in seaweed
        .names("archive/")
        .await
        .iter()
        .filter(|name| name.ends_with(".json"))
    {
        bucket += seaweed
            .send(http::Method::GET, &format!("/hooks/{name}"), "")
            .await
            .unwrap()
            .len() as i64;
    }
    assert_eq!(
        count(
            &pool,
            &format!("archive_objects where deliveries = {events} and attempts = {events}")
        )
        .await,
        1
    );
    let [received, of_postgres, rows, of_bucket] =
        [received, postgres, rows, bucket].map(|bytes| bytes / events);
    println!(
        "{events} events of {received} bytes: Postgres {of_postgres} each (bodies and headers {rows}), archive {of_bucket}"
    );
    assert!(bucket * 2 <= postgres);

    // The bodies repeat here, which changes the objects' size but not what is read and compressed at once.
    let mut peaks = Vec::new();
    for (of_month, times) in [(2, 20), (3, 200)] {
        empty_day(&pool, day(of_month)).await;
        let fill = format!(
            "insert into hookgate.deliveries (retention, id, source, received_at, method, target, headers, body, secret)
             select retention, ('{}' || lpad(to_hex(row_number() over ()), 12, '0'))::uuid, source, received_at, method,
                    target, headers, body, secret
               from generate_series(1, {times}), public.examples",
            &id(day(of_month), 0).to_string()[..24]
        );
        execute(&pool, &fill).await;
        let (peak, seconds) = archive(&database, &pool, &file, of_month).await;
        println!(
            "a day of {} events: {peak} MB at most, {seconds:.0} s",
            events * times
        );
        peaks.push(peak);
    }
    assert!(peaks[1] < peaks[0] * 3 / 2, "{peaks:?}");
}
