//! Tests `.compensate`. If a job is dead or rejected, its completed steps are undone once each, in reverse order.

use std::time::Duration;

use hookgate::{
    Builder, Compensation, Context, Fail, Handler, HandlerError, Named, Order, Raw, Running,
    compensation, on,
};
use serde_json::json;

use super::bank::{Bank, bank};
use super::deliver;
use crate::support::eventually::eventually;
use crate::support::gateway::{
    client, config, enable_housekeeping, gateway_builder, shorten_intervals,
};
use crate::support::operator::erase;
use crate::support::postgres::{TestDatabase, each_case};
use crate::support::rows::count;
use crate::support::work::{
    database_with_effects, dead_reasons, execute, last_error, make_jobs_due, number,
};

fn quick(named: Named) -> Named {
    named.backoff(Duration::from_millis(10), 1, Duration::from_millis(10))
}

async fn start(database: &TestDatabase, bank: Bank, handlers: Vec<Handler>) -> Running {
    let builder = gateway_builder().settings(config(database, "")).state(bank);
    handlers
        .into_iter()
        .fold(builder, Builder::handler)
        .start()
        .await
        .expect("start")
}

async fn undo(undo: Compensation<String, i64>, cx: &mut Context) -> Result<(), HandlerError> {
    let Compensation {
        step,
        result,
        payload,
        ..
    } = undo;
    let bank = cx.state::<Bank>()?;
    bank.charge(format!(
        "{} undoes {step} {result} of {payload}",
        cx.idempotency_key()
    ))
    .await
    .map(|_| ())
}

/// Two steps succeed, and the third one is refused.
async fn order(_: Raw, cx: &mut Context) -> Result<(), HandlerError> {
    for step in ["reserve", "charge"] {
        let _: i64 = cx
            .step(step, async |key| cx.state::<Bank>()?.charge(key).await)
            .compensate("undo", "order 17")
            .await?;
    }
    cx.step("ship", async |key| {
        cx.state::<Bank>()?.charge(key).await.permanent()
    })
    .compensate("undo", "order 17")
    .await
    .map(|_: i64| ())
}

fn after_key(text: &str) -> &str {
    text.split_once(' ').map_or("", |(_, rest)| rest)
}

#[tokio::test]
async fn the_finished_steps_of_a_dead_job_are_undone_in_reverse_order_and_stay_undone() {
    let (database, pool) = database_with_effects().await;
    let (bank, mut calls) = bank();
    let handlers = vec![
        quick(on("stripe", &["*"]).name("order")).run(order),
        quick(compensation("undo")).run(undo),
    ];
    let gateway = start(&database, bank, handlers).await;
    let delivery = deliver(&gateway, "evt_1", "in_1").await;
    calls.next().await.succeed(1);
    calls.next().await.succeed(2);
    calls.next().await.end(Err("sold out".into()));
    let last = calls.next().await;
    assert_eq!(after_key(&last.key), "undoes charge 2 of order 17");
    // Undoing the first step must wait until the second step is undone, even if that takes retries.
    let key = last.key.clone();
    last.end(Err("the bank is busy".into()));
    make_jobs_due(&pool).await;
    let again = calls.next().await;
    assert_eq!(again.key, key, "the same key, so the bank undoes it once");
    again.succeed(0);
    let first = calls.next().await;
    assert_eq!(after_key(&first.key), "undoes reserve 1 of order 17");
    first.succeed(0);
    eventually("both are done", 0, async || count(&pool, "jobs").await).await;
    assert!(!calls.has_more());

    // The job's steps were undone, so a replay can't reuse their results.
    let url = format!(
        "http://{}/api/v1/deliveries/{delivery}/replay",
        gateway.operator_addr().unwrap()
    );
    assert!(
        client()
            .post(url)
            .json(&json!({}))
            .send()
            .await
            .unwrap()
            .status()
            .is_success()
    );
    eventually("it ran again", 2, async || {
        count(&pool, "attempts where outcome = 'permanent'").await
    })
    .await;
    assert!(
        last_error(&pool)
            .await
            .contains("step `reserve` was undone"),
        "{}",
        last_error(&pool).await
    );
    assert_eq!((count(&pool, "outbox").await, calls.has_more()), (0, false));
    gateway.shutdown().await;
}

/// Charges once per order, however many events refer to it. Fails for some of the events.
async fn pay(event: serde_json::Value, cx: &mut Context) -> Result<(), HandlerError> {
    let _: i64 = cx
        .step("charge", async |key| cx.state::<Bank>()?.charge(key).await)
        .for_key("order", "17")
        .compensate("undo", "order 17")
        .await?;
    if event["data"]["object"]["id"] == "bad" {
        Err("hopeless".permanent())
    } else {
        Ok(())
    }
}

#[tokio::test]
async fn a_step_that_another_job_relies_on_is_not_undone() {
    let (database, pool) = database_with_effects().await;
    let (bank, mut calls) = bank();
    let handlers = vec![
        quick(on("stripe", &["*"]).name("pay")).run(pay),
        compensation("undo").run(undo),
    ];
    let gateway = start(&database, bank, handlers).await;
    deliver(&gateway, "evt_1", "good").await;
    calls.next().await.succeed(7);
    eventually("it is done", 0, async || count(&pool, "jobs").await).await;
    deliver(&gateway, "evt_2", "bad").await;
    eventually("it is dead", vec!["permanent".to_owned()], async || {
        dead_reasons(&pool).await
    })
    .await;
    assert_eq!(
        (
            count(&pool, "outbox").await,
            count(&pool, "durable_steps where undone_at is not null").await
        ),
        (0, 0)
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn two_dead_jobs_that_share_a_step_compensate_it_once() {
    let (database, pool) = database_with_effects().await;
    let (bank, mut calls) = bank();
    let handlers = vec![
        quick(on("stripe", &["*"]).name("pay").order(Order::None)).run(pay),
        compensation("undo").run(undo),
    ];
    let gateway = start(&database, bank, handlers).await;
    deliver(&gateway, "evt_1", "bad").await;
    let charge = calls.next().await;
    deliver(&gateway, "evt_2", "bad").await;
    eventually("the other waits", 1, async || {
        count(&pool, "attempts where outcome = 'snoozed'").await
    })
    .await;
    charge.succeed(7);
    let undone = calls.next().await;
    assert_eq!(after_key(&undone.key), "undoes charge 7 of order 17");
    undone.succeed(0);
    make_jobs_due(&pool).await;
    eventually("both are dead", 2, async || dead_reasons(&pool).await.len()).await;
    eventually("it is undone", 0, async || count(&pool, "jobs").await).await;
    assert_eq!(
        number(
            &pool,
            "select count(*) from hookgate.deliveries where event_type = 'compensate.undo'"
        )
        .await,
        1
    );
    assert!(!calls.has_more());
    gateway.shutdown().await;
}

/// A handler that completes the `charge` step and then fails with a retryable error.
async fn unlucky(_: Raw, cx: &mut Context) -> Result<(), HandlerError> {
    let call = cx
        .step("charge", async |key| cx.state::<Bank>()?.charge(key).await)
        .compensate("undo", "order 17");
    let _: i64 = call.await?;
    Err(HandlerError::because("the stock does not answer"))
}

#[tokio::test]
async fn steps_of_a_job_that_ended_without_its_compensations_are_undone_later() {
    enable_housekeeping();
    let (database, pool) = database_with_effects().await;
    let (bank, mut calls) = bank();
    let handlers = || {
        vec![
            on("stripe", &["*"]).name("pay").run(unlucky),
            compensation("undo").run(undo),
        ]
    };
    let gateway = start(&database, bank.clone(), handlers()).await;
    deliver(&gateway, "evt_1", "in_1").await;
    calls.next().await.succeed(7);
    eventually("it waits", 1, async || {
        count(&pool, "jobs where state = 'waiting'").await
    })
    .await;
    // Mark the job dead without publishing its compensation, as a gateway of an earlier release would do.
    execute(
        &pool,
        "with gone as (delete from hookgate.jobs returning *)
         insert into hookgate.dead (delivery, event, subscription, run, retention, attempt, reason)
         select delivery, event, subscription, run, retention, attempt, 'exhausted' from gone",
    )
    .await;
    // Start another gateway to trigger the check for missed compensations, which runs at startup and then once a
    // minute.
    let other = start(&database, bank, handlers()).await;
    let undone = calls.next().await;
    assert_eq!(after_key(&undone.key), "undoes charge 7 of order 17");
    undone.succeed(0);
    eventually("it is undone", 0, async || count(&pool, "jobs").await).await;
    other.shutdown().await;
    gateway.shutdown().await;
}

#[tokio::test]
async fn an_erasure_skips_a_job_whose_step_may_need_compensation() {
    let (database, pool) = database_with_effects().await;
    let (bank, mut calls) = bank();
    let handlers = vec![
        on("stripe", &["*"]).name("pay").run(unlucky),
        compensation("undo").run(undo),
    ];
    let gateway = start(&database, bank, handlers).await;
    deliver(&gateway, "evt_1", "in_1").await;
    calls.next().await.succeed(7);
    eventually("it waits", 1, async || {
        count(&pool, "jobs where state = 'waiting'").await
    })
    .await;
    let erasure = erase(
        &gateway,
        json!({ "filter": { "source": "stripe" }, "unfinished": true }),
    )
    .await;
    assert_eq!(
        (&erasure["erased"], &erasure["left_unfinished"]),
        (&json!(0), &json!(1)),
        "{erasure}"
    );
    assert_eq!(
        (count(&pool, "jobs").await, dead_reasons(&pool).await),
        (1, vec![])
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_job_that_relies_on_an_erased_step_is_dead_at_once() {
    let (database, pool) = database_with_effects().await;
    let (bank, mut calls) = bank();
    let handlers = vec![
        on("stripe", &["*"]).name("pay").run(pay),
        compensation("undo").run(undo),
    ];
    let gateway = start(&database, bank, handlers).await;
    deliver(&gateway, "evt_1", "good").await;
    calls.next().await.succeed(7);
    eventually("it is done", 0, async || count(&pool, "jobs").await).await;
    execute(
        &pool,
        "update hookgate.durable_steps set name = '', result = '', data_key = null",
    )
    .await;
    deliver(&gateway, "evt_2", "good").await;
    eventually("it is dead", vec!["permanent".to_owned()], async || {
        dead_reasons(&pool).await
    })
    .await;
    assert!(
        last_error(&pool).await.contains("was erased"),
        "{}",
        last_error(&pool).await
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_step_without_a_handler_for_its_compensation_fails_before_its_call() {
    let (database, pool) = database_with_effects().await;
    let (bank, calls) = bank();
    let gateway = start(
        &database,
        bank,
        vec![on("stripe", &["*"]).name("pay").run(pay)],
    )
    .await;
    deliver(&gateway, "evt_1", "good").await;
    eventually("it is dead", vec!["permanent".to_owned()], async || {
        dead_reasons(&pool).await
    })
    .await;
    assert!(
        last_error(&pool).await.contains("compensation(\"undo\")"),
        "{}",
        last_error(&pool).await
    );
    assert!(!calls.has_more());
    gateway.shutdown().await;
}

async fn read(_: Raw, _: &mut Context) -> Result<(), HandlerError> {
    Ok(())
}

#[tokio::test]
async fn a_handler_that_may_have_to_undo_steps_is_retired_only_by_force() {
    shorten_intervals();
    let (database, pool) = database_with_effects().await;
    let (bank, mut calls) = bank();
    let pager = on("hookgate", &["*"]).name("pager").run(read);
    let handlers = vec![
        on("stripe", &["*"]).name("order").run(order),
        compensation("undo").run(undo),
        pager,
    ];
    let gateway = start(&database, bank, handlers).await;
    let retire = async |force: bool| {
        let url = format!(
            "http://{}/api/v1/handlers/undo/retire",
            gateway.operator_addr().unwrap()
        );
        client()
            .post(url)
            .json(&json!({ "force": force }))
            .send()
            .await
            .unwrap()
            .status()
            .as_u16()
    };
    deliver(&gateway, "evt_1", "in_1").await;
    calls.next().await.succeed(1);
    let second = calls.next().await;
    assert_eq!(
        retire(false).await,
        409,
        "the first step may have to be undone"
    );
    second.succeed(2);
    calls.next().await.end(Err("sold out".into()));
    let undoing = calls.next().await;
    assert_eq!(retire(false).await, 409, "its compensation runs");
    undoing.end(Err("the bank is busy".into()));
    eventually("it waits", 1, async || {
        count(&pool, "jobs where state = 'waiting'").await
    })
    .await;
    assert_eq!(retire(true).await, 200);
    // Cancelling a compensation leaves the original side effect in place, so it must raise an incident.
    let told = "deliveries, hookgate.open_incidents i where event_type = 'compensation.dead' and i.id = 'dead_jobs:undo'";
    eventually("it is told", 1, async || count(&pool, told).await).await;
    gateway.shutdown().await;
}

/// A handler whose jobs all share one `charge` step. The event's object id controls whether the job registers a
/// compensation and whether it fails.
async fn share(event: serde_json::Value, cx: &mut Context) -> Result<(), HandlerError> {
    let plan = event["data"]["object"]["id"].as_str().unwrap();
    let step = cx.step("charge", async |_| Ok(7)).for_key("order", "17");
    let _: i64 = if plan.contains("undoes") {
        step.compensate("undo", "order 17")
    } else {
        step
    }
    .await?;
    if plan.contains("waits") {
        cx.state::<Bank>()?
            .charge(plan.to_owned())
            .await
            .permanent()?;
    }
    if plan.contains("dies") {
        Err("hopeless".permanent())
    } else {
        Ok(())
    }
}

#[tokio::test]
async fn a_shared_step_waits_for_a_job_without_a_compensation_of_its_own() {
    for (makes_the_call, succeeds) in each_case([(true, true), (false, true), (false, false)]) {
        let (database, pool) = database_with_effects().await;
        let (bank, mut calls) = bank();
        let handlers = vec![
            on("stripe", &["*"]).name("pay").run(share),
            compensation("undo").run(undo),
        ];
        let gateway = start(&database, bank, handlers).await;
        let undone = async || count(&pool, "durable_steps where undone_at is not null").await;
        if !makes_the_call {
            deliver(&gateway, "evt_0", "dies").await;
            eventually("it is dead", 1, async || dead_reasons(&pool).await.len()).await;
            assert_eq!(undone().await, 0, "no job has named a compensation");
        }
        deliver(&gateway, "evt_1", "waits").await;
        let waiting = calls.next().await;
        deliver(&gateway, "evt_2", "undoes, dies").await;
        eventually(
            "the other is dead",
            if makes_the_call { 1 } else { 2 },
            async || dead_reasons(&pool).await.len(),
        )
        .await;
        assert_eq!(undone().await, 0);
        if succeeds {
            waiting.succeed(0);
        } else {
            waiting.end(Err("sold out".into()));
            let refund = calls.next().await;
            assert_eq!(after_key(&refund.key), "undoes charge 7 of order 17");
            refund.succeed(0);
        }
        eventually("all have ended", 0, async || count(&pool, "jobs").await).await;
        assert_eq!(undone().await, i64::from(!succeeds));
        gateway.shutdown().await;
    }
}
