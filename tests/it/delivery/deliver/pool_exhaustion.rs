//! Tests that all jobs finish even when more jobs are running than there are database connections.

use std::time::Duration;

use hookgate::{Context, Handler, HandlerError, Order, Raw, Running, on};
use sqlx::PgPool;

use crate::support::controlled_handler::controlled_handler;
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{
    SHORT_LEASE, Signed, config, enable_housekeeping, start, start_with,
};
use crate::support::postgres::{each_case, use_fresh_databases};
use crate::support::work::{database_with_effects, effects, execute, number, unfinished};

/// The number of concurrent jobs. It exceeds the number of database connections that a gateway has by default.
const RUNNING: usize = 60;
const EACH: usize = 3;

const PAUSE: &str = "update hookgate.subscriptions set paused = true";
const RESUME: &str = "update hookgate.subscriptions set paused = false";

/// Makes a backlog of [`EACH`] events for each key.
async fn backlog(gateway: &Running, pool: &PgPool, keys: usize) {
    execute(pool, PAUSE).await;
    for n in 0..keys * EACH {
        let event = Signed::stripe_event(&format!("evt_{n}"), "a.b", &format!("in_{}", n % keys));
        assert_eq!(event.send(gateway.ingest_addr().unwrap()).await.status, 202);
    }
    execute(pool, RESUME).await;
}

async fn all_end(pool: &PgPool) {
    eventually("no unfinished job", 0, async || unfinished(pool).await).await;
    let failed = "select count(*) from hookgate.attempts where outcome <> 'ok' or attempt > 1";
    assert_eq!(number(pool, failed).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: puts the gateway under load"]
async fn all_jobs_finish_when_a_handler_runs_at_high_concurrency() {
    use_fresh_databases();
    enable_housekeeping();
    for order in [Order::Lane, Order::None] {
        let (database, pool) = database_with_effects().await;
        let (handler, mut calls) = controlled_handler(
            on("stripe", &["*"])
                .name("many")
                .order(order)
                .concurrency(RUNNING),
        );
        let gateway = start(&database, "", vec![handler]).await;
        backlog(&gateway, &pool, RUNNING).await;
        // Keep every job running until the handler reaches its concurrency limit.
        let mut running = Vec::new();
        for _ in 0..RUNNING {
            running.push(calls.next().await);
        }
        running.into_iter().for_each(|call| call.succeed());
        for _ in RUNNING..RUNNING * EACH {
            calls.next().await.succeed();
        }
        all_end(&pool).await;
        gateway.shutdown().await;
    }
}

fn writing(name: &str, order: Order) -> Handler {
    on("stripe", &["*"])
        .name(name)
        .order(order)
        .concurrency(RUNNING)
        .run(async |_: Raw, cx: &mut Context| {
            sqlx::query("insert into effect values ('written', 1)")
                .execute(cx.tx().await?)
                .await?;
            Ok::<_, HandlerError>(())
        })
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: puts the gateway under load"]
async fn handlers_that_write_finish_a_backlog_with_only_two_connections() {
    use_fresh_databases();
    enable_housekeeping();
    let (database, pool) = database_with_effects().await;
    let handlers = vec![writing("lane", Order::Lane), writing("alone", Order::None)];
    let mut config = config(&database, "");
    config.database.worker_connections = 2;
    let gateway = start_with(config, handlers).await;
    backlog(&gateway, &pool, RUNNING).await;
    all_end(&pool).await;
    assert_eq!(effects(&pool, "written").await, (2 * RUNNING * EACH) as i64);
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: puts the gateway under load"]
async fn ordered_forwards_with_default_settings_work_off_a_backlog_beside_handlers() {
    use_fresh_databases();
    enable_housekeeping();
    let (database, pool) = database_with_effects().await;
    let destination = Destination::answering(&[]).await;
    let forward = |n| {
        format!(
            "[[forward]]\nname = 'f{n}'\nfrom = 'stripe'\nto = '{}/{n}'\nsign = 'none'\norder = 'lane'\n",
            destination.url()
        )
    };
    let toml: String = (0..8).map(forward).collect();
    let gateway = start(&database, &toml, vec![writing("lane", Order::Lane)]).await;
    backlog(&gateway, &pool, RUNNING).await;
    all_end(&pool).await;
    let arrived = "select count(*) from hookgate.attempts a join hookgate.subscriptions s on s.id = a.subscription
                     join hookgate.handlers h on h.id = s.handler where h.kind = 'forward' and a.outcome = 'ok'";
    assert_eq!(number(&pool, arrived).await, (8 * RUNNING * EACH) as i64);
    gateway.shutdown().await;
}

/// Jobs that a crash interrupted are retried concurrently, because usually none of them caused the crash.
#[tokio::test(flavor = "multi_thread")]
async fn jobs_interrupted_by_a_crash_are_retried_concurrently() {
    let (database, pool) = database_with_effects().await;
    let (handler, mut calls) = controlled_handler(
        on("stripe", &["*"])
            .name("slow")
            .order(Order::None)
            .concurrency(8),
    );
    let mut config = config(&database, "");
    config.worker.lease = SHORT_LEASE;
    let gateway = start_with(config, vec![handler]).await;
    let mut held = Vec::new();
    for n in 0..8 {
        Signed::stripe_event(&format!("evt_{n}"), "a.b", "in_1")
            .send(gateway.ingest_addr().unwrap())
            .await;
        held.push(calls.next().await);
    }
    // Simulate a crash by assigning all running jobs to a worker that does not exist.
    execute(
        &pool,
        "update hookgate.jobs set worker = '00000000-0000-4000-8000-000000000001'",
    )
    .await;
    held.into_iter().for_each(|call| call.succeed());
    let mut again = Vec::new();
    for _ in 0..8 {
        again.push(calls.next().await);
    }
    assert!(again.iter().all(|call| call.attempt == 2));
    again.into_iter().for_each(|call| call.succeed());
    eventually("no unfinished job", 0, async || unfinished(&pool).await).await;
    gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: puts the gateway under load"]
async fn a_new_event_does_not_wait_for_the_whole_backlog() {
    for order in each_case([Order::None, Order::Lane]) {
        let (database, pool) = database_with_effects().await;
        let (handler, mut calls) =
            controlled_handler(on("stripe", &["*"]).name("one").order(order).concurrency(1));
        let gateway = start(&database, "", vec![handler]).await;
        backlog(&gateway, &pool, 5).await;
        let first = calls.next().await;
        execute(
            &pool,
            "update hookgate.jobs set due = due - interval '10 minutes'; update hookgate.lanes set due = due - interval '10 minutes'",
        )
        .await;
        first.succeed();
        let mut running = calls.next().await;
        Signed::stripe_event("evt_live", "a.b", "live")
            .send(gateway.ingest_addr().unwrap())
            .await;
        let mut before = 0;
        while running.object != "live" {
            before += 1;
            running.succeed();
            running = calls.next().await;
        }
        // The new event need not run next, because a lane that is already claimed may run all three of its jobs first.
        // So allow up to half of the 14 older jobs to run before it.
        assert!(before <= 7, "{before} jobs of 14 ran before it");
        running.succeed();
        while unfinished(&pool).await > 0 {
            if let Ok(call) = tokio::time::timeout(Duration::from_millis(100), calls.next()).await {
                call.succeed();
            }
        }
        gateway.shutdown().await;
    }
}

#[tokio::test]
async fn heartbeats_go_on_while_the_operator_pool_is_occupied() {
    use_fresh_databases();
    let (database, pool) = database_with_effects().await;
    let mut config = config(&database, "");
    config.database.operator_connections = 1;
    let gateway = start_with(config, vec![writing("any", Order::None)]).await;
    execute(
        &pool,
        "create function note() returns trigger language plpgsql as $$ begin
             insert into effect values (current_setting('application_name'), 0);
             return new;
         end $$;
         create trigger note before update on hookgate.workers for each row execute function note()",
    )
    .await;
    // Heartbeats normally use the operator pool, which has one connection here. The poll for bulk replays uses that
    // pool too. Block this poll with a lock, so that it keeps the connection. Heartbeats must then fall back to the
    // engine's pool, whose sessions are named `hookgate worker`.
    let mut lock = pool.begin().await.unwrap();
    sqlx::raw_sql("lock table hookgate.bulk_replays")
        .execute(&mut *lock)
        .await
        .unwrap();
    eventually("heartbeats use the engine's pool", true, async || {
        effects(&pool, "hookgate worker").await >= 2
    })
    .await;
    lock.rollback().await.unwrap();
    gateway.shutdown().await;
}
