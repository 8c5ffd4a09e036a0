//! `storage`: measures the bytes that an event leaves in Postgres, for capacity planning.

use super::hookgate::Hookgate;
use super::outcome::Outcome;
use super::race::check;
use super::testbed::Testbed;
use crate::feed::Feed;
use crate::{BoxError, documents};

const DATABASE: &str = "storage";
const KEYS: usize = 200;

/// The sizes of the tables in `$1`, with their partitions, indexes and TOAST tables.
const SIZE: &str = "select coalesce(sum(pg_total_relation_size(oid)), 0)::bigint
                      from pg_class
                     where relnamespace = 'hookgate'::regnamespace and relkind = 'r'
                       and coalesce(pg_partition_root(oid), oid) = any($1::text[]::regclass[])";
/// What is kept for the retention of the source's class.
const HISTORY: &[&str] = &[
    "hookgate.deliveries",
    "hookgate.attempts",
    "hookgate.copies",
];
/// What is kept for `retention.receipts`.
const RECEIPTS: &[&str] = &["hookgate.receipts", "hookgate.contents"];

/// Sends events to a gateway with one ordered handler, and divides the growth of the database by their number.
pub(crate) async fn run(testbed: &Testbed<'_>) -> Result<Outcome, BoxError> {
    let gateway = Hookgate::idle_handler(testbed.jobs, KEYS);
    gateway.declare(testbed, DATABASE).await?;
    let pool = testbed.connect(DATABASE).await?;
    let before = sizes(&pool).await?;

    let mut running = gateway
        .start(testbed, DATABASE, r#"["ingest", "worker"]"#)
        .await?;
    let address = running
        .address
        .ok_or("the gateway has no ingest listener")?;
    Feed {
        keys: KEYS,
        ..Feed::new(testbed.jobs)
    }
    .send(address)
    .await?;
    let progress = running.progress(testbed).await?;
    let mut drained = gateway.drained(testbed, &pool, progress).await?;
    drained.books = running.books().await?;

    let mut outcome = Outcome {
        name: "storage",
        ..Outcome::default()
    };
    check(&mut outcome, true, &drained);
    let names = ["history_bytes", "receipt_bytes", "wal_bytes"];
    for ((name, after), before) in names.into_iter().zip(sizes(&pool).await?).zip(before) {
        outcome
            .ours
            .figure(name, (after - before) as f64 / testbed.jobs as f64);
    }
    let bodies = documents::all();
    outcome.ours.figure(
        "body_bytes",
        bodies.iter().map(String::len).sum::<usize>() as f64 / bodies.len() as f64,
    );
    pool.close().await;
    testbed.remove(DATABASE).await?;
    Ok(outcome)
}

/// The bytes of history, of receipts, and of all WAL written so far.
async fn sizes(pool: &sqlx::PgPool) -> Result<[i64; 3], BoxError> {
    Ok([
        sqlx::query_scalar(SIZE)
            .bind(HISTORY)
            .fetch_one(pool)
            .await?,
        sqlx::query_scalar(SIZE)
            .bind(RECEIPTS)
            .fetch_one(pool)
            .await?,
        sqlx::query_scalar("select (pg_current_wal_insert_lsn() - '0/0')::bigint")
            .fetch_one(pool)
            .await?,
    ])
}
