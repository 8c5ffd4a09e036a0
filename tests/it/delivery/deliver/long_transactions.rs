//! Tests queue performance while a long-running transaction prevents Postgres from removing dead rows
//! (E11 in docs/CASES.md).

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use hookgate::{Context, HandlerError, Order, Raw, on};
use sqlx::{Connection, Executor, PgConnection, PgPool};

use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, enable_housekeeping, start};
use crate::support::postgres::server_of_its_own;
use crate::support::work::{execute, number};

/// The number of lanes whose jobs have all finished.
const DONE: i64 = 100_000;
/// The number of lanes with one pending job each. At a concurrency of four, the worker needs about 200 queries to claim
/// them.
const TO_DO: i64 = 600;

/// Returns how many entries were read from the index of ready lanes. The count may lag, because a Postgres session
/// publishes its statistics with a delay. It is complete once the sessions have ended.
async fn entries_read(pool: &PgPool) -> i64 {
    number(
        pool,
        "select idx_tup_read from pg_stat_user_indexes where indexrelname = 'lanes_ready'",
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn polls_do_not_rescan_finished_jobs_while_an_old_snapshot_is_held() {
    enable_housekeeping();
    let (server, _watchdog, database) = server_of_its_own().await;
    let pool = database.pool().await;
    let done = Arc::new(AtomicI64::new(0));
    let handler = |done: &Arc<AtomicI64>| {
        let done = Arc::clone(done);
        on("stripe", &["*"])
            .name("lane")
            .order(Order::Lane)
            .concurrency(4)
            .run(move |_: Raw, _: &mut Context| {
                done.fetch_add(1, Ordering::Relaxed);
                async { Ok::<_, HandlerError>(()) }
            })
    };
    let gateway = start(&database, "", vec![handler(&done)]).await;
    Signed::stripe_event("evt_1", "a.b", "in_1")
        .send(gateway.ingest_addr().unwrap())
        .await;
    eventually("it is done", 1, async || done.load(Ordering::Relaxed)).await;
    gateway.shutdown().await;

    let lanes = |name: &str, count: i64, ago: &str| {
        format!(
            "insert into hookgate.lanes (lane, subscription, label, state, class, pending, next_seq, due)
             select decode(md5('{name}' || i), 'hex'), (select id from hookgate.subscriptions), '{name}' || i, 'ready', 0, 1, 2,
                    now() - interval '{ago}'
               from generate_series(1, {count}) i"
        )
    };
    execute(&pool, &lanes("done", DONE, "2 minutes")).await;
    let mut holder = PgConnection::connect_with(&database.options())
        .await
        .expect("a connection");
    holder
        .execute("begin isolation level repeatable read; select from hookgate.lanes limit 1")
        .await
        .expect("a snapshot");
    execute(
        &pool,
        "update hookgate.lanes set state = 'idle', pending = 0",
    )
    .await;
    execute(&pool, &lanes("to do", TO_DO, "1 minute")).await;
    let jobs = "insert into hookgate.jobs (delivery, event, subscription, run, retention, class, lane, seq, due)
                select (select id from hookgate.deliveries order by id limit 1), row_number() over (), subscription, 0,
                       'standard', 0, lane, 1, due
                  from hookgate.lanes where state = 'ready'";
    execute(&pool, jobs).await;
    let before = entries_read(&pool).await;

    let gateway = start(&database, "", vec![handler(&done)]).await;
    eventually("all is done", 0, async || {
        number(&pool, "select count(*) from hookgate.jobs").await
    })
    .await;
    gateway.shutdown().await;
    let read = entries_read(&pool).await - before;
    assert!(read > 0, "the sessions have said what they read");
    assert!(
        read < 40 * DONE,
        "{read} entries were read for {TO_DO} lanes"
    );

    // New events set a mark, which the head scan keeps alive. A lane that appears before it still runs.
    let gateway = start(&database, "", vec![handler(&done)]).await;
    for id in ["evt_2", "evt_3"] {
        Signed::stripe_event(id, "a.b", "in_1")
            .send(gateway.ingest_addr().unwrap())
            .await;
        eventually("it is done", 0, async || {
            number(&pool, "select count(*) from hookgate.jobs").await
        })
        .await;
    }
    execute(
        &pool,
        &format!("{}; {jobs}", lanes("late", 1, "90 seconds")),
    )
    .await;
    eventually("the late lane has run", TO_DO + 4, async || {
        done.load(Ordering::Relaxed)
    })
    .await;
    gateway.shutdown().await;
    holder.execute("commit").await.expect("the end");
    pool.close().await;
    server.stop().await.expect("stop Postgres");
}
