//! Measures the database cost of storing one delivery for one handler. The test counts rows, index entries and WAL
//! bytes to catch regressions such as an extra index.

use hookgate::{Order, on};
use sqlx::{AssertSqlSafe, PgPool};

use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, enable_housekeeping, start, start_receiving};
use crate::support::postgres::{database, server_of_its_own};
use crate::support::recording_handler::recording_handler;

const TUPLES: i64 = 4;
const INDEX_ENTRIES: i64 = 7;
/// The WAL budget per delivery, which normally needs about 2.3 kB. A full-page image per delivery, or a second copy of
/// the body, would exceed the budget.
const WAL_BYTES: i64 = 4096;

/// The rows that were written to the tables of our schema and to their TOAST tables.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Written {
    tuples: i64,
    index_entries: i64,
}

impl Written {
    async fn so_far(pool: &PgPool) -> Self {
        let tables: Vec<(String, i64, i64)> = sqlx::query_as(
            "select format('%I.%I', schemaname, relname), n_tup_ins + n_tup_upd, n_tup_upd - n_tup_hot_upd
               from pg_stat_all_tables
              where n_tup_ins + n_tup_upd > 0
                and relid in (select unnest(array[oid, reltoastrelid]) from pg_class
                               where relnamespace = 'hookgate'::regnamespace
                                 -- These are written at a start or every few seconds, and not once per delivery.
                                 and relname not in ('secret_uses', 'streaks', 'guard_horizon', 'processes', 'marks',
                                                     'configuration', 'api_versions', 'handler_history', 'files_seen'))",
        )
        .fetch_all(pool)
        .await
        .expect("read the statistics");
        let mut written = Self {
            tuples: 0,
            index_entries: 0,
        };
        for (table, tuples, moved) in tables {
            written.tuples += tuples;
            written.index_entries += index_entries(pool, &table, moved).await;
        }
        written
    }
}

/// Computes how many entries were added to all indexes of a table. Each index has one entry for each row that matches
/// its predicate, and one more for each update that was not heap-only (HOT). `moved` is the number of such updates.
/// Counting the existing rows is enough, because the test deletes none.
async fn index_entries(pool: &PgPool, table: &str, moved: i64) -> i64 {
    let predicates: Vec<Option<String>> = sqlx::query_scalar(
        "select pg_get_expr(indpred, indrelid) from pg_index where indrelid = $1::regclass",
    )
    .bind(table)
    .fetch_all(pool)
    .await
    .expect("list the indexes");
    let mut entries = moved * predicates.len() as i64;
    for predicate in predicates {
        let sql = format!(
            "select count(*) from {table} where {}",
            predicate.as_deref().unwrap_or("true")
        );
        entries += sqlx::query_scalar::<_, i64>(AssertSqlSafe(sql))
            .fetch_one(pool)
            .await
            .expect("count rows");
    }
    entries
}

async fn wal(pool: &PgPool) -> i64 {
    let sql = "select (pg_current_wal_insert_lsn() - '0/0')::bigint";
    sqlx::query_scalar(sql)
        .fetch_one(pool)
        .await
        .expect("read the WAL's position")
}

/// Waits until the gateway's sessions have ended and their statistics are complete.
async fn sessions_ended(pool: &PgPool) {
    eventually("the gateway's sessions end", 0i64, async || {
        let sql = "select count(*) from pg_stat_activity where application_name like 'hookgate %'";
        sqlx::query_scalar(sql)
            .fetch_one(pool)
            .await
            .expect("read the sessions")
    })
    .await;
    // In Postgres 14 a separate process collects them, and shows them up to half a second later:
    // https://www.postgresql.org/docs/14/monitoring-stats.html#MONITORING-STATS-VIEWS
    eventually("the statistics count every receipt", 0i64, async || {
        let sql =
            "select (select count(*) from hookgate.receipts) - coalesce(sum(n_tup_ins), 0)::bigint
                     from pg_stat_all_tables
                    where relid = 'hookgate.receipts'::regclass
                       or relid in (select relid from pg_partition_tree('hookgate.receipts'))";
        sqlx::query_scalar(sql)
            .fetch_one(pool)
            .await
            .expect("read the statistics")
    })
    .await;
}

/// 2 kB of JSON about one of many invoices. It compresses to a half or a third, as real events do.
fn document(event: usize, invoice: usize) -> Signed {
    let mut seed = event as u64 + 1;
    let mut next = || {
        // A linear congruential generator is enough, because the bodies only have to differ.
        seed = seed
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        seed >> 16
    };
    let lines: Vec<_> = (0..11)
        .map(|line| {
            serde_json::json!({
                "id": format!("il_{:012x}", next()), "object": "line_item", "amount": next() % 100_000,
                "currency": "eur", "description": format!("Seat {line}"), "price": format!("price_{:012x}", next()),
                "period": {"start": next() % 1_000_000, "end": next() % 1_000_000},
            })
        })
        .collect();
    let body = serde_json::json!({
        "id": format!("evt_{event}"), "object": "event", "type": "invoice.paid", "created": 1_700_000_000 + event,
        "data": {"object": {"id": format!("in_{invoice}"), "object": "invoice", "lines": lines}},
    });
    let body = body.to_string();
    assert!(
        (1_900..2_300).contains(&body.len()),
        "{} bytes are no 2 kB",
        body.len()
    );
    Signed::stripe(body)
}

/// Measures the rows, index entries and WAL bytes written per delivery. Deliveries are sent sequentially, so each has
/// its own commit. If `known` is true, their lanes already exist.
async fn cost(order: Order, known: bool) -> (Written, i64) {
    const SENT: usize = 50;
    let (server, watchdog, database) = server_of_its_own().await;
    let pool = database.pool().await;
    // Register the handler but run no worker, so that only the writes for storing webhooks are measured.
    let (handler, _) = recording_handler(on("stripe", &["*"]).name("bill").order(order));
    start(&database, "", vec![handler]).await.shutdown().await;
    let gateway = start_receiving(&database, "").await;
    for n in 0..SENT {
        let invoice = if known { n } else { SENT + n };
        document(n, invoice)
            .send(gateway.ingest_addr().expect("an address"))
            .await;
    }
    gateway.shutdown().await;
    sessions_ended(&pool).await;
    let before = Written::so_far(&pool).await;

    let gateway = start_receiving(&database, "").await;
    let wal_before = wal(&pool).await;
    for n in 0..SENT {
        let answer = document(SENT + n, n)
            .send(gateway.ingest_addr().expect("an address"))
            .await;
        assert_eq!(answer.outcome(), "accepted");
    }
    let wal_bytes = wal(&pool).await - wal_before;
    gateway.shutdown().await;
    sessions_ended(&pool).await;

    let after = Written::so_far(&pool).await;
    pool.close().await;
    server.stop().await.expect("stop Postgres");
    drop(watchdog);
    let each = |before: i64, after: i64| {
        assert_eq!(
            (after - before) % SENT as i64,
            0,
            "{before} … {after}: not each delivery costs the same"
        );
        (after - before) / SENT as i64
    };
    let written = Written {
        tuples: each(before.tuples, after.tuples),
        index_entries: each(before.index_entries, after.index_entries),
    };
    (written, wal_bytes / SENT as i64)
}

#[tokio::test]
#[ignore = "slow: .ci/long slow"]
async fn one_delivery_for_one_handler_costs_at_most_four_tuples_and_seven_index_entries() {
    enable_housekeeping();
    let cases = [
        (
            "unordered",
            Order::None,
            false,
            Written {
                tuples: 3,
                index_entries: 5,
            },
        ),
        (
            "ordered, a new lane",
            Order::Lane,
            false,
            Written {
                tuples: 4,
                index_entries: 7,
            },
        ),
        // The lane's row is updated in place, so its indexes do not change.
        (
            "ordered, a known lane",
            Order::Lane,
            true,
            Written {
                tuples: 4,
                index_entries: 5,
            },
        ),
    ];
    for (case, order, known, expected) in cases {
        let (written, wal_bytes) = cost(order, known).await;
        println!("{case}: {written:?}, {wal_bytes} bytes of WAL for 2 kB of JSON");
        assert!(expected.tuples <= TUPLES && expected.index_entries <= INDEX_ENTRIES);
        assert_eq!(written, expected, "{case}");
        assert!(wal_bytes < WAL_BYTES, "{case}: {wal_bytes} bytes of WAL");
    }
}

#[tokio::test]
async fn every_partition_compresses_bodies_with_lz4_whatever_the_servers_default() {
    let database = database().await;
    start_receiving(&database, "").await.shutdown().await;
    let query = "select distinct attcompression::text from pg_partition_tree('hookgate.deliveries')
                   join pg_attribute on attrelid = relid and attname = 'body' where isleaf";
    let pool = database.pool().await;
    let methods: Vec<String> = sqlx::query_scalar(query).fetch_all(&pool).await.unwrap();
    // A server that was built without lz4 keeps its default.
    let has_lz4 =
        "select 'lz4' = any(enumvals) from pg_settings where name = 'default_toast_compression'";
    let has_lz4: bool = sqlx::query_scalar(has_lz4).fetch_one(&pool).await.unwrap();
    assert_eq!(methods, [if has_lz4 { "l" } else { "" }]);
}
