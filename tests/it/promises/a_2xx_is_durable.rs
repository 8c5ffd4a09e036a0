//! Promise: a 2xx is sent only after the delivery, its receipts and its jobs are committed in one transaction.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use hookgate::config::Settings;
use hookgate::{Order, Running, on};
use hookgate_config::ProcessRole;
use sqlx::{AssertSqlSafe, PgPool};

use crate::support::eventually::eventually;
use crate::support::gateway::{
    GatewayResponse, Signed, config, enable_housekeeping, start, start_with,
};
use crate::support::postgres::{TestDatabase, database, use_fresh_databases};
use crate::support::proxy::Proxy;
use crate::support::recording_handler::recording_handler;
use crate::support::rows::{count, deliveries, every_count, recorded};

/// The deadline for responding with an error, so that the sender knows to retry.
const PROMPTLY: Duration = Duration::from_secs(3);

/// Registers a handler, then starts a gateway without workers. Jobs therefore stay queued, and tests can count them.
async fn receiving_for(
    database: &TestDatabase,
    seen_through: &TestDatabase,
    order: Order,
) -> Running {
    receiving_with(database, config(seen_through, ""), order).await
}

/// Like [`receiving_for`], but with a short `recorder.timeout`, so that even a busy machine responds within
/// [`PROMPTLY`]. Any request may then get 503, so tests must retry requests that they need stored.
async fn impatient(database: &TestDatabase, seen_through: &TestDatabase) -> Running {
    let mut config = config(seen_through, "");
    assert!(
        config.recorder.timeout < PROMPTLY,
        "the default timeout is too long"
    );
    config.recorder.timeout = Duration::from_millis(500);
    receiving_with(database, config, Order::None).await
}

async fn receiving_with(database: &TestDatabase, mut config: Settings, order: Order) -> Running {
    let (handler, _) = recording_handler(on("*", &["*"]).name("all").order(order));
    start(database, "", vec![handler]).await.shutdown().await;
    config.server.roles = [ProcessRole::Ingest].into();
    start_with(config, Vec::new()).await
}

async fn run(pool: &PgPool, sql: &str) {
    sqlx::raw_sql(AssertSqlSafe(sql))
        .execute(pool)
        .await
        .unwrap_or_else(|error| panic!("{sql}: {error}"));
}

/// Makes Postgres refuse every job with this version. SQLSTATE 22023 means that the row itself is invalid.
async fn poison(pool: &PgPool, version: i64) {
    let sql = format!(
        "create function hookgate.poison() returns trigger language plpgsql as $$
         begin raise exception 'poison' using errcode = '22023'; end $$;
         create trigger poison before insert on hookgate.jobs
            for each row when (new.version = {version}) execute function hookgate.poison();"
    );
    run(pool, &sql).await;
}

async fn cure(pool: &PgPool) {
    run(pool, "drop trigger poison on hookgate.jobs").await;
}

fn event(n: i64) -> Signed {
    let body = serde_json::json!({
        "id": format!("evt_{n}"), "type": "invoice.paid", "created": n, "data": {"object": {"id": format!("in_{n}")}}
    });
    Signed::stripe(body.to_string())
}

fn assert_come_again(answer: &GatewayResponse) {
    assert_eq!(answer.status, 503, "{}", answer.text);
    assert!(
        answer.headers["retry-after"]
            .to_str()
            .expect("text")
            .parse::<u32>()
            .expect("seconds")
            > 0
    );
}

async fn nothing_stays_of_a_delivery_whose_job_fails(order: Order) {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = receiving_for(&database, &database, order).await;
    let to = gateway.ingest_addr().expect("an address");
    let before = every_count(&pool).await;
    poison(&pool, 666).await;

    assert_come_again(&event(666).send(to).await);
    assert_eq!(every_count(&pool).await, before, "all or nothing");

    cure(&pool).await;
    assert_eq!(
        event(666).send(to).await.outcome(),
        "accepted",
        "not a duplicate of what was never stored"
    );
    assert_eq!(recorded(&pool).await, (1, 1, 1));
    gateway.shutdown().await;
}

/// If inserting a job fails, the whole delivery is rolled back, and the provider's retry counts as a new event
/// (C01 in docs/CASES.md).
#[tokio::test]
async fn a_failed_job_insert_rolls_back_the_delivery_and_its_retry_is_a_new_event() {
    nothing_stays_of_a_delivery_whose_job_fails(Order::None).await;
}

#[tokio::test]
async fn a_failed_lane_job_insert_rolls_back_the_delivery_and_its_retry_is_a_new_event() {
    nothing_stays_of_a_delivery_whose_job_fails(Order::Lane).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_poison_row_in_a_batch_does_not_fail_its_neighbours() {
    let database = database().await;
    let pool = database.pool().await;
    let mut patient = config(&database, "");
    // If a batch has an invalid row, the gateway needs several transactions to identify that row. Raise the timeout, so
    // that the batch's other requests don't time out meanwhile.
    patient.recorder.timeout = Duration::from_secs(20);
    let gateway = receiving_with(&database, patient, Order::None).await;
    let to = gateway.ingest_addr().expect("an address");
    poison(&pool, 17).await;

    let answers = join_all((0..100).map(async |n| (n, event(n).send(to).await))).await;

    for (n, answer) in answers {
        if n == 17 {
            assert_come_again(&answer);
        } else {
            assert_eq!(
                (answer.status, answer.outcome()),
                (202, "accepted"),
                "event {n}"
            );
        }
    }
    assert_eq!(recorded(&pool).await, (99, 99, 99));
    let commits: i64 =
        sqlx::query_scalar("select count(distinct xmin::text) from hookgate.deliveries")
            .fetch_one(&pool)
            .await
            .unwrap();
    assert!(
        commits < 99,
        "nothing was proved: no two deliveries shared a commit"
    );
    gateway.shutdown().await;
}

async fn send_until_acknowledged(to: SocketAddr, n: i64) {
    eventually("the event is acknowledged", 202, async || {
        event(n).send(to).await.status
    })
    .await;
}

async fn asked_promptly(to: SocketAddr, n: i64) -> GatewayResponse {
    let asked = Instant::now();
    let answer = event(n).send(to).await;
    assert!(
        asked.elapsed() < PROMPTLY,
        "answered after {:?}",
        asked.elapsed()
    );
    answer
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_get_a_timely_503_while_postgres_is_unavailable_and_202_afterwards() {
    let database = database().await;
    let pool = database.pool().await;
    let (proxy, through) = Proxy::before(&database).await;
    let gateway = receiving_for(&database, &through, Order::None).await;
    let to = gateway.ingest_addr().expect("an address");
    assert_eq!(event(1).send(to).await.status, 202);

    proxy.cut();
    for n in 2..5 {
        assert_come_again(&asked_promptly(to, n).await);
    }
    assert_eq!(recorded(&pool).await, (1, 1, 1));

    proxy.open();
    eventually("it accepts again", 202, async || {
        event(2).send(to).await.status
    })
    .await;
    assert_eq!(recorded(&pool).await, (2, 2, 2));
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_get_a_timely_503_while_postgres_is_unresponsive() {
    let database = database().await;
    let pool = database.pool().await;
    let (proxy, through) = Proxy::before(&database).await;
    let gateway = impatient(&database, &through).await;
    let to = gateway.ingest_addr().expect("an address");
    send_until_acknowledged(to, 1).await;

    proxy.silence();
    for answer in join_all((2..40).map(|n| asked_promptly(to, n))).await {
        assert_come_again(&answer);
    }

    // An event whose sender got an error may still be committed once the proxy passes data again. The sender's retry is
    // then a duplicate, so each event is stored only once.
    proxy.open();
    for n in 2..40 {
        eventually("it accepts again", 202, async || {
            event(n).send(to).await.status
        })
        .await;
    }
    assert_eq!(recorded(&pool).await, (39, 39, 39));
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn ingest_recovers_when_its_pooled_connections_stop_responding_permanently() {
    use_fresh_databases();
    enable_housekeeping();
    let database = database().await;
    let pool = database.pool().await;
    let (proxy, through) = Proxy::before(&database).await;
    let gateway = impatient(&database, &through).await;
    let to = gateway.ingest_addr().unwrap();
    // Use every pooled connection just before the outage. The pool tests a connection before use only if it has been
    // idle, so it will hand out these connections without noticing that they are dead.
    join_all((1..40).chain(1..40).map(|n| send_until_acknowledged(to, n))).await;

    proxy.abandon_connections();
    join_all((1..80).map(|n| asked_promptly(to, n))).await;

    for n in [1, 80] {
        eventually("it accepts again", 202, async || {
            event(n).send(to).await.status
        })
        .await;
    }
    // Resending an event that was delayed by the unresponsive connections must not store it twice.
    for n in 40..80 {
        eventually("it accepts again", 202, async || {
            event(n).send(to).await.status
        })
        .await;
    }
    assert_eq!(recorded(&pool).await, (80, 80, 80));
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn killing_database_connections_loses_and_duplicates_no_acknowledged_event() {
    const SENT: i64 = 200;
    use_fresh_databases();
    enable_housekeeping();
    let database = database().await;
    let pool = database.pool().await;
    let gateway = receiving_for(&database, &database, Order::Lane).await;
    let to = gateway.ingest_addr().expect("an address");

    let killer = pool.clone();
    let killing = tokio::spawn(async move {
        let mut pace = tokio::time::interval(Duration::from_millis(5));
        let mut killed = 0i64;
        loop {
            pace.tick().await;
            killed += sqlx::query_scalar::<_, i64>(
                "select count(*) from (
                     select pg_terminate_backend(pid) from pg_stat_activity
                      where datname = current_database() and application_name = 'hookgate ingest' and state = 'active') k",
            )
            .fetch_one(&killer)
            .await
            .unwrap();
            if killed >= 20 {
                return;
            }
        }
    });
    let mut acknowledged = BTreeSet::new();
    let mut refused = 0;
    // Send all events again and again, until enough sessions have been killed and every event is acknowledged.
    let mut round = 0..;
    while !killing.is_finished() || acknowledged.len() < SENT as usize {
        assert!(
            round.next().unwrap() < 500,
            "{} of {SENT} acknowledged",
            acknowledged.len()
        );
        for (n, answer) in join_all((0..SENT).map(async |n| (n, event(n).send(to).await))).await {
            match (answer.status, answer.outcome()) {
                (202, "accepted" | "duplicate") => {
                    acknowledged.insert(n);
                    let id = answer.id();
                    assert_eq!(
                        count(&pool, &format!("deliveries where id = '{id}'")).await,
                        1,
                        "{id} is not stored"
                    );
                }
                _ => {
                    refused += 1;
                    assert_come_again(&answer);
                }
            }
        }
    }
    killing.await.unwrap();
    println!("200 events, 20 connections killed in mid-statement, {refused} requests refused");
    assert_eq!(recorded(&pool).await, (SENT, SENT, SENT));
    gateway.shutdown().await;
}

/// The process id of a gateway's session that waits for a lock, if there is one.
async fn waiting_session(pool: &PgPool) -> Option<i32> {
    let sql = "select pid from pg_stat_activity
                where datname = current_database() and application_name = 'hookgate ingest' and wait_event_type = 'Lock'";
    sqlx::query_scalar(sql)
        .fetch_optional(pool)
        .await
        .expect("look at the sessions")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_still_gets_202_if_its_database_connection_is_lost_while_recording() {
    use_fresh_databases();
    let database = database().await;
    let pool = database.pool().await;
    let gateway = receiving_for(&database, &database, Order::None).await;
    let to = gateway.ingest_addr().expect("an address");
    let mut held = pool.begin().await.unwrap();
    sqlx::query("lock table hookgate.receipts")
        .execute(&mut *held)
        .await
        .unwrap();
    let sending = tokio::spawn(async move { event(1).send(to).await });
    eventually("it is recording", true, async || {
        waiting_session(&pool).await.is_some()
    })
    .await;

    let waiting = waiting_session(&pool).await;
    sqlx::query("select pg_terminate_backend($1)")
        .bind(waiting)
        .execute(&pool)
        .await
        .unwrap();
    held.rollback().await.unwrap();

    let answer = sending.await.unwrap();
    assert_eq!(
        (answer.status, answer.outcome()),
        (202, "accepted"),
        "{}",
        answer.text
    );
    assert_eq!(recorded(&pool).await, (1, 1, 1));
    gateway.shutdown().await;
}

async fn missing_partitions_are_made(of: &str, expected: usize) {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = receiving_for(&database, &database, Order::None).await;
    let today: Vec<String> = sqlx::query_scalar(
        "select 'hookgate.' || relname from pg_class
          where relnamespace = 'hookgate'::regnamespace and relkind = 'r'
            and relname like $1 || '\\_%\\_' || to_char(now() at time zone 'utc', 'YYYYMMDD')",
    )
    .bind(of)
    .fetch_all(&pool)
    .await
    .expect("list the partitions");
    assert_eq!(today.len(), expected, "{today:?}");
    run(&pool, &format!("drop table {}", today.join(", "))).await;

    let answer = event(1)
        .send(gateway.ingest_addr().expect("an address"))
        .await;

    assert_eq!(
        (answer.status, answer.outcome()),
        (202, "accepted"),
        "{}",
        answer.text
    );
    assert_eq!(deliveries(&pool).await.len(), 1);
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_delivery_creates_the_partitions_of_a_day_that_has_none() {
    use_fresh_databases();
    missing_partitions_are_made("%", 9).await;
}

#[tokio::test]
async fn a_delivery_creates_the_missing_partitions_of_a_day_that_has_only_some() {
    use_fresh_databases();
    missing_partitions_are_made("deliveries", 3).await;
}
