//! A pull worker publishes messages with its `ack`.

use serde_json::{Value, json};
use sqlx::PgPool;

use super::{AGENT, age_leases, ask, deliver, next, report, start_short};
use crate::support::eventually::eventually;
use crate::support::gateway::start;
use crate::support::postgres::database;
use crate::support::rows::count;
use crate::support::work::{dead_reasons, execute, unfinished};

/// The recorded messages as `TOPIC KEY PAYLOAD`, once the outbox is empty.
async fn recorded(pool: &PgPool) -> Vec<String> {
    eventually("the outbox is empty", 0, async || {
        count(pool, "outbox").await
    })
    .await;
    let sql = "select concat_ws(' ', event_type, ordering_key, convert_from(body, 'UTF8'))
                 from hookgate.deliveries d join hookgate.sources s on s.id = d.source where s.name = '@outbox' order by d.id";
    sqlx::query_scalar(sql).fetch_all(pool).await.unwrap()
}

fn one(payload: &str) -> Value {
    json!({ "publish": [{ "topic": "done", "payload": payload }] })
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_are_published_once_under_repeated_acks_and_a_replay() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, AGENT, Vec::new()).await;
    deliver(&gateway, "evt_1", "in_1").await;
    let job = next(&gateway, "first").await;
    for (topic, id) in [("a b", None), ("compensate.refund", None), ("a", Some(""))] {
        let bad = json!({ "publish": [{ "topic": "fine", "payload": 1 }, { "topic": topic, "payload": 1, "id": id }] });
        assert_eq!(
            report(&gateway, "ack", "first", &job, bad).await,
            400,
            "{topic}"
        );
    }
    let messages = |run: u32| {
        let item = json!({ "topic": "item", "payload": null });
        json!({ "publish": [item, item, { "topic": "sum", "payload": run, "key": "own", "id": "total" }] })
    };
    let ack = async || report(&gateway, "ack", "first", &job, messages(1)).await;
    assert_eq!(tokio::join!(ack(), ack()), (200, 200));
    assert_eq!(
        report(&gateway, "ack", "first", &job, one("too late")).await,
        200
    );
    let expected = ["item in_1 null", "item in_1 null", "sum own 1"];
    assert_eq!(recorded(&pool).await, expected);

    let replay = format!("deliveries/{}/replay", job["delivery"].as_str().unwrap());
    assert!(ask(&gateway, &replay, json!({ "force": true })).await.0 < 300);
    let again = next(&gateway, "second").await;
    assert_eq!(
        report(&gateway, "ack", "second", &again, messages(2)).await,
        200
    );
    assert_eq!(recorded(&pool).await, expected);
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_commit_with_the_result_and_not_under_a_lost_claim() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start_short(&database).await;
    deliver(&gateway, "evt_1", "in_1").await;
    let slow = next(&gateway, "slow").await;
    age_leases(&pool, 20).await;
    let quick = next(&gateway, "quick").await;
    assert_eq!(
        report(&gateway, "ack", "slow", &slow, one("slow")).await,
        409
    );

    execute(
        &pool,
        "alter table hookgate.outbox add constraint broken check (false)",
    )
    .await;
    assert!(report(&gateway, "ack", "quick", &quick, one("quick")).await >= 500);
    assert_eq!(
        unfinished(&pool).await,
        1,
        "the job is not done without its message"
    );
    execute(&pool, "alter table hookgate.outbox drop constraint broken").await;
    assert_eq!(
        report(&gateway, "ack", "quick", &quick, one("quick")).await,
        200
    );
    assert_eq!(recorded(&pool).await, ["done in_1 \"quick\""]);
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_that_consumes_its_own_messages_is_stopped_after_16_hops() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, &AGENT.replace("stripe", "@outbox"), Vec::new()).await;
    execute(&pool, "select hookgate.publish('done', '1')").await;
    for n in 1..=16 {
        let claim = n.to_string();
        let job = next(&gateway, &claim).await;
        assert_eq!(
            report(&gateway, "ack", &claim, &job, one("again")).await,
            if n < 16 { 200 } else { 409 }
        );
    }
    assert_eq!(
        (dead_reasons(&pool).await, recorded(&pool).await.len()),
        (vec!["permanent".to_owned()], 16)
    );
    gateway.shutdown().await;
}
