//! If no live worker runs a handler, its jobs wait. Operators can see this, and it is reported once.

use hookgate::{Order, on};
use serde_json::json;
use sqlx::PgPool;

use super::{deliver, handler};
use crate::support::controlled_handler::controlled_handler;
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, enable_housekeeping, start, start_receiving};
use crate::support::gateway_with_log::GatewayWithLog;
use crate::support::metric::{counter, counting};
use crate::support::postgres::each_case;
use crate::support::rows::count;
use crate::support::work::{attempts, database_with_effects, execute, number, unfinished};

/// Simulates that the handler has had no live worker for a minute.
async fn a_minute_passes(pool: &PgPool) {
    eventually("it is noted", true, async || {
        number(
            pool,
            "select count(*) from hookgate.handlers where unserved_since is not null",
        )
        .await
            == 1
    })
    .await;
    execute(
        pool,
        "update hookgate.handlers set unserved_since = unserved_since - interval '61 seconds'",
    )
    .await;
}

#[tokio::test]
async fn jobs_of_an_unserved_handler_wait_without_attempts_and_are_reported() {
    enable_housekeeping();
    for order in each_case([Order::None, Order::Lane]) {
        counting();
        let name = format!(
            "unserved-{}",
            if order == Order::Lane { "lane" } else { "none" }
        );
        let (database, pool) = database_with_effects().await;
        let named = || controlled_handler(on("stripe", &["*"]).name(&name).order(order));
        let before = start(&database, "", vec![named().0]).await;
        before.shutdown().await;
        // The handler was renamed or removed. No process has it any more, but it is still subscribed.
        let gateway = start(&database, "", vec![]).await;
        for n in 1..=3 {
            deliver(&gateway, n, "in_1").await;
        }
        assert!(
            handler(&gateway, &name).await["handler_unserved"].is_null(),
            "a deploy may take a minute"
        );
        a_minute_passes(&pool).await;
        let row = handler(&gateway, &name).await;
        assert_eq!(
            (&row["handler_unserved"]["jobs"], &row["live_workers"]),
            (&json!(3), &json!(0)),
            "{row}"
        );
        assert!(row["handler_unserved"]["since"].is_string());
        // Start another gateway, because a gateway with the `operator` role updates `hookgate_unserved_jobs` at
        // startup.
        let sampling = start(&database, "", vec![]).await;
        let gauge = format!("hookgate_unserved_jobs{{handler=\"{name}\"}}");
        eventually("the gauge", 3, async || counter(&gauge)).await;
        assert_eq!(
            (unfinished(&pool).await, attempts(&pool).await.len()),
            (3, 0)
        );
        // Once a gateway runs the handler again, it processes all the waiting jobs.
        let (back, mut calls) = named();
        let worker = start(&database, "", vec![back]).await;
        for _ in 0..3 {
            calls.next().await.succeed();
        }
        eventually("no unfinished job", 0, async || unfinished(&pool).await).await;
        eventually("it is served", true, async || {
            handler(&gateway, &name).await["handler_unserved"].is_null()
        })
        .await;
        for running in [worker, sampling, gateway] {
            running.shutdown().await;
        }
    }
}

#[tokio::test]
async fn an_unserved_handler_is_logged_once_across_gateways() {
    let (database, pool) = database_with_effects().await;
    let handlers = [("first", "a.b"), ("second", "a.b"), ("jobless", "c.d")];
    let handlers =
        handlers.map(|(name, event)| controlled_handler(on("stripe", &[event]).name(name)).0);
    start(&database, "", handlers.into()).await.shutdown().await;
    // Stop this gateway before a warning is due, because the test can read only the logs of child processes.
    let receiving = start_receiving(&database, "").await;
    let answer = Signed::stripe_event("evt_1", "a.b", "in_1")
        .send(receiving.ingest_addr().unwrap())
        .await;
    assert_eq!(answer.outcome(), "accepted");
    receiving.shutdown().await;

    let gateways = [
        GatewayWithLog::start(&database),
        GatewayWithLog::start(&database),
    ];
    let warnings = |handler: &str| {
        let logs = gateways.iter().map(GatewayWithLog::log).collect::<String>();
        logs.lines()
            .filter(|line| line.contains("handler.unserved") && line.contains(handler))
            .count()
    };
    eventually("both gateways run", 2, async || {
        count(&pool, "workers").await
    })
    .await;
    eventually("all are noted", 3, async || {
        count(&pool, "handlers where unserved_since is not null").await
    })
    .await;
    // The warning about the second handler proves that a later check ran, which could have repeated the first warning.
    for name in ["first", "second"] {
        let aged = format!(
            "update hookgate.handlers set unserved_since = now() - interval '61 s' where name in ('{name}', 'jobless')"
        );
        execute(&pool, &aged).await;
        eventually("the warning is logged", true, async || warnings(name) > 0).await;
    }
    assert_eq!(["first", "second", "jobless"].map(warnings), [1, 1, 0]);
}
