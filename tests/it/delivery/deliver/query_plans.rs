//! Tests that frequent queries read few rows, regardless of planner statistics. `auto_explain` logs their plans while
//! the tables hold 100,000 unrelated rows.

use std::collections::BTreeMap;
use std::path::Path;

use hookgate::{Context, Handler, HandlerError, Order, Raw, Running, on};
use serde_json::Value;
use sqlx::PgPool;

use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, enable_housekeeping, start};
use crate::support::plans::{plans, stage};
use crate::support::postgres::TestDatabase;
use crate::support::work::{execute, number};

/// The most rows that one query may read. Claiming ten jobs or lanes needs far fewer, and a full table scan needs far
/// more.
const MAX_ROWS: u64 = 600;
const JOBS_DONE: i64 = 200;

/// Returns a fast handler that opens a transaction for every second event. This covers both ways to store a result: in
/// the handler's transaction, and in a batch with other results.
fn briefly(name: &str, order: Order) -> Handler {
    on("stripe", &["*"])
        .name(name)
        .order(order)
        .concurrency(4)
        .run(async |_: Raw, cx: &mut Context| {
            if cx.delivery().event().is_multiple_of(2) {
                cx.tx().await?;
            }
            Ok::<_, HandlerError>(())
        })
}

async fn working(database: &TestDatabase) -> Running {
    start(
        database,
        "",
        vec![briefly("lane", Order::Lane), briefly("alone", Order::None)],
    )
    .await
}

async fn done(pool: &PgPool) -> i64 {
    number(pool, "select count(*) from hookgate.attempts").await
}

/// Inserts 100,000 jobs with one ordering key, 100,000 with distinct keys, 100,000 retries that are not due, and some
/// due jobs. All jobs refer to the same stored delivery, so each has a payload to run with.
async fn crowd(pool: &PgPool) {
    let of = |name: &str| {
        format!(
            "(select u.id from hookgate.subscriptions u join hookgate.handlers h on h.id = u.handler where h.name = '{name}')"
        )
    };
    let (lane, alone) = (of("lane"), of("alone"));
    let delivery = "(select id from hookgate.deliveries limit 1)";
    // The statements are sent as one query and so share a transaction. A running gateway sees all rows or none.
    let rows = [
        format!(
            "insert into hookgate.lanes (lane, subscription, label, state, class, pending, next_seq, due)
             select decode(md5('hot'), 'hex'), {lane}, 'hot', 'ready', 0, 100000, 1000000, now() + interval '1 hour'
              union all
             select decode(md5('k' || i), 'hex'), {lane}, 'k' || i, 'ready', 0, 1, 2, now() - i * interval '1 ms'
               from generate_series(1, 100000) i"
        ),
        format!(
            "insert into hookgate.jobs (delivery, event, subscription, run, retention, class, lane, seq, state, due)
             select {delivery}, 1000000 + i, {lane}, 0, 'standard', 1, decode(md5('hot'), 'hex'), i, 'waiting', now() + interval '1 hour'
               from generate_series(1, 100000) i
              union all
             select {delivery}, i, {lane}, 0, 'standard', 0, decode(md5('k' || i), 'hex'), 1, 'ready', now()
               from generate_series(1, 100000) i"
        ),
        format!(
            "insert into hookgate.jobs (delivery, event, subscription, run, retention, class, state, due)
             select {delivery}, i, {alone}, 0, 'standard', 1, 'waiting', now() + interval '1 hour'
               from generate_series(1, 100000) i
              union all
             select {delivery}, 1000000 + i, {alone}, 0, 'standard', 0, 'ready', now()
               from generate_series(1, 1000) i"
        ),
    ];
    execute(pool, &rows.join(";")).await;
}

/// Every node of a plan that reads jobs or lanes, as (kind, relation, rows read over all loops).
fn reads(node: &Value, found: &mut Vec<(String, String, u64)>) {
    let number = |name: &str| node[name].as_f64().unwrap_or_default();
    if let Some(relation @ ("jobs" | "lanes")) = node["Relation Name"].as_str()
        && node["Node Type"] != "ModifyTable"
    {
        let rows =
            (number("Actual Rows") + number("Rows Removed by Filter")) * number("Actual Loops");
        found.push((
            node["Node Type"].as_str().unwrap_or_default().to_owned(),
            relation.to_owned(),
            rows as u64,
        ));
    }
    for child in node["Plans"].as_array().into_iter().flatten() {
        reads(child, found);
    }
}

/// Prefixes of the statements that may scan whole tables. They belong to the test itself, maintenance, metrics, health
/// checks, crash recovery, and the repair of timestamps after the database's clock was set back.
const LOOK_AT_ALL: [&str; 13] = [
    "update hookgate.jobs j set due = case",
    "update hookgate.lanes l set due = now(), touched_at",
    "insert into hookgate.lanes (lane, subscription, label",
    "select count(*) from hookgate.jobs",
    "delete from hookgate.lanes",
    "with counted as materialized",
    "-- Hashes the state that findings and gauges depend on.",
    "with by_subscription as ( select subscription, count(*) as pending",
    "select h.name as handler, w.state",
    "with counted as ( select j.subscription",
    "select h.name as handler, h.sources = $1 as takes_alerts, l.state",
    "select state, count(*) from hookgate.lanes",
    "(select id from hookgate.workers",
];

/// The gateway's frequent SQL statements, as pairs of a name and a substring that identifies the statement in the log.
const FREQUENT: [(&str, &str); 5] = [
    (
        "claiming lanes",
        "update hookgate.lanes l set state = 'claimed'",
    ),
    (
        "claiming jobs",
        "update hookgate.jobs j set state = 'running', worker",
    ),
    ("a lane's heads", "cross join lateral ( select j.delivery"),
    ("waiting for a lane", "may update hookgate.lanes"),
    ("moving on", "with step as materialized ("),
];

/// The plans in `log`, each with its statement on one line, so that indentation does not affect matching.
fn plans_by_statement(log: &str) -> Vec<(String, Value)> {
    let on_one_line = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    plans(log)
        .into_iter()
        .map(|(text, plan)| (on_one_line(&text), plan))
        .collect()
}

/// The first frequent statement that has fewer than five plans in `log`.
fn too_rare(log: &str) -> Option<&'static str> {
    let plans = plans_by_statement(log);
    let seen = |sign: &str| plans.iter().filter(|(text, _)| text.contains(sign)).count();
    FREQUENT
        .into_iter()
        .find(|(_, sign)| seen(sign) < 5)
        .map(|(name, _)| name)
}

/// Checks the query plans in `log`. Statements not listed in `LOOK_AT_ALL` must not scan the large backlog in `jobs`
/// and `lanes`.
fn judge(log: &str, when: &str) {
    let plans = plans_by_statement(log);
    let mut read_the_crowd = BTreeMap::new();
    for (text, plan) in plans
        .iter()
        .filter(|(text, _)| !LOOK_AT_ALL.iter().any(|start| text.starts_with(start)))
    {
        let mut found = Vec::new();
        reads(plan, &mut found);
        if let Some(read) = found.into_iter().find(|(_, _, rows)| *rows > MAX_ROWS) {
            read_the_crowd.insert(text, (read, plan));
        }
    }
    assert!(read_the_crowd.is_empty(), "{when}: {read_the_crowd:#?}");
}

async fn all_done(pool: &PgPool) {
    eventually("all is done", 0, async || {
        number(pool, "select count(*) from hookgate.jobs").await
    })
    .await;
}

/// Waits until the gateway has finished more jobs and repeated each frequent statement. Returns the part of the
/// server's log after offset `from`.
async fn logged(log: &Path, from: usize, pool: &PgPool, gateway: Running) -> String {
    let before = done(pool).await;
    eventually("enough was done", true, async || {
        done(pool).await > before + JOBS_DONE
    })
    .await;
    let lines =
        || String::from_utf8_lossy(&std::fs::read(log).expect("read the log")[from..]).into_owned();
    eventually("no frequent statement is missing", None, async || {
        too_rare(&lines())
    })
    .await;
    gateway.shutdown().await;
    lines()
}

fn length(log: &Path) -> usize {
    std::fs::metadata(log).expect("the log").len() as usize
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn query_plans_stay_efficient_on_large_tables_before_and_after_analyze() {
    enable_housekeeping();
    let Some((server, _watchdog, database, pool)) = stage().await else {
        return;
    };
    let log = server.data_folder().join("postgres.log");
    let gateway = working(&database).await;
    Signed::stripe_event("evt_1", "a.b", "in_1")
        .send(gateway.ingest_addr().unwrap())
        .await;
    all_done(&pool).await;
    gateway.shutdown().await;
    crowd(&pool).await;
    for when in ["nothing was analysed since the rows came", "just analysed"] {
        let from = length(&log);
        let gateway = working(&database).await;
        judge(&logged(&log, from, &pool, gateway).await, when);
        execute(&pool, "analyze").await;
    }
    pool.close().await;
    server.stop().await.expect("stop Postgres");
}

/// Postgres may cache a query plan while the tables are empty. The cached plan must stay efficient after a burst of new
/// rows.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn query_plans_cached_on_empty_tables_stay_efficient_on_large_ones() {
    enable_housekeeping();
    let Some((server, _watchdog, database, pool)) = stage().await else {
        return;
    };
    let log = server.data_folder().join("postgres.log");
    let gateway = working(&database).await;
    for round in 0..2 {
        // Run the statements often enough that every session caches a generic plan.
        for n in 0..100 {
            let event =
                Signed::stripe_event(&format!("evt_{round}_{n}"), "a.b", &format!("in_{}", n % 5));
            assert_eq!(event.send(gateway.ingest_addr().unwrap()).await.status, 202);
        }
        all_done(&pool).await;
        if round == 0 {
            execute(&pool, "vacuum hookgate.jobs").await;
        }
    }
    let from = length(&log);
    crowd(&pool).await;
    for n in 0..10 {
        let copy = Signed::stripe_event(&format!("evt_1_{n}"), "a.b", &format!("in_{}", n % 5));
        assert_eq!(copy.send(gateway.ingest_addr().unwrap()).await.status, 202);
    }
    judge(
        &logged(&log, from, &pool, gateway).await,
        "planned while there was nothing",
    );
    pool.close().await;
    server.stop().await.expect("stop Postgres");
}
