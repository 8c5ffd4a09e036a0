//! Tests that legal holds protect the deliveries they cover, and no others, from erasure and expiry.

use hookgate::on;
use http::StatusCode;
use serde_json::json;

use crate::support::controlled_handler::controlled_handler;
use crate::support::days::{day, id, maintained, old_day, tables};
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, enable_housekeeping, start};
use crate::support::operator::{erase, get, post};
use crate::support::postgres::database;
use crate::support::rows::count;
use crate::support::work::{execute, number, unfinished};

#[tokio::test]
async fn an_erasure_leaves_held_deliveries_alone_until_the_hold_is_released() {
    enable_housekeeping();
    let database = database().await;
    let pool = database.pool().await;
    let (handler, mut calls) = controlled_handler(on("stripe", &["*"]).name("billing"));
    let gateway = start(&database, "", vec![handler]).await;
    for (id, key) in [("evt_1", "cus_1"), ("evt_2", "cus_2"), ("evt_3", "cus_1")] {
        let to = gateway.ingest_addr().expect("listens");
        if id == "evt_3" {
            // The hold also covers deliveries that arrive later.
            let asked = json!({"filter": {"ordering_key": "cus_1"}, "reason": "case 12"});
            let (status, hold) = post(&gateway, "legal-holds", asked).await;
            assert_eq!(
                (status, &hold["reason"]),
                (StatusCode::CREATED, &json!("case 12")),
                "{hold}"
            );
        }
        assert_eq!(
            Signed::stripe_event(id, "a.b", key).send(to).await.status,
            202
        );
        calls.next().await.succeed();
    }
    eventually("all is done", 0, async || unfinished(&pool).await).await;
    let all = json!({"filter": {"source": "stripe"}, "unfinished": true});
    let erasure = erase(&gateway, all.clone()).await;
    assert_eq!(
        (&erasure["erased"], &erasure["left_held"]),
        (&json!(1), &json!(2)),
        "{erasure}"
    );
    assert_eq!(count(&pool, "deliveries where body <> ''").await, 2);

    let number_of = get(&gateway, "legal-holds").await["items"][0]["id"].clone();
    let (status, released) = post(
        &gateway,
        &format!("legal-holds/{number_of}/release"),
        json!({}),
    )
    .await;
    assert!(
        status == StatusCode::OK && released["released_by"] == "local",
        "{released}"
    );
    assert_eq!(erase(&gateway, all).await["erased"], 2);
    let trail = "select count(*) from hookgate.audit where action in ('legal_hold.add', 'legal_hold.release')";
    assert_eq!(number(&pool, trail).await, 2);

    let unknown = json!({"filter": {"ids": [uuid::Uuid::nil()]}, "reason": "case 13"});
    assert_eq!(
        post(&gateway, "legal-holds", unknown).await.0,
        StatusCode::NOT_FOUND
    );
    let without_a_reason = json!({"filter": {"source": "stripe"}});
    assert_eq!(
        post(&gateway, "legal-holds", without_a_reason).await.0,
        StatusCode::BAD_REQUEST
    );
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_delivery_survives_retention_while_the_rest_of_its_day_is_deleted() {
    enable_housekeeping();
    let database = database().await;
    let pool = database.pool().await;
    let held = old_day(&pool, "short", day(1)).await;
    old_day(&pool, "short", day(2)).await;
    let other = id(day(1), 99);
    execute(
        &pool,
        &format!(
            "insert into hookgate.deliveries (retention, id, source, received_at, method, target, headers, body, secret)
             values ('short', '{other}', 1, now(), 'POST', '/in/github', '', 'other', 0);
             insert into hookgate.answers (retention, delivery, event, subscription, status, headers, body)
             values ('short', '{other}', 0, 1, 200, '', ''), ('short', '{held}', 0, 1, 200, '', 'kept');
             insert into hookgate.durable_steps (key, owner, delivery, name, busy_until, ended_at, result)
             values ('{other}', '{other}', '{other}', 'a', now(), now(), 'other'), ('{held}', '{held}', '{held}', 'a', now(), now(), 'kept');
             insert into hookgate.legal_holds (made_by, reason, filter, ids, after, last)
             values ('test', 'case 12', '{{}}', array['{held}'::uuid], '00000000-0000-0000-0000-000000000000', '{held}')"
        ),
    )
    .await;
    let gateway = maintained(&database).await;
    eventually("the other delivery is gone", 0, async || {
        count(&pool, &format!("deliveries where id = '{other}'")).await
    })
    .await;
    eventually("the day without a hold is gone", 0, async || {
        tables(&pool, "short", day(2)).await
    })
    .await;
    eventually("its step is gone", 1, async || {
        count(&pool, "durable_steps").await
    })
    .await;
    assert_eq!(tables(&pool, "short", day(1)).await, 3);
    assert_eq!(
        count(
            &pool,
            &format!("deliveries where id = '{held}' and body = 'old'")
        )
        .await,
        1
    );
    assert_eq!(
        (
            count(&pool, "dead").await,
            count(&pool, "answers where body = 'kept'").await
        ),
        (1, 1)
    );
    assert_eq!(
        (
            count(&pool, "answers").await,
            count(&pool, "durable_steps where result = 'kept'").await
        ),
        (1, 1)
    );
    gateway.shutdown().await;

    execute(
        &pool,
        "update hookgate.legal_holds set released_at = now(), released_by = 'test'",
    )
    .await;
    let gateway = maintained(&database).await;
    eventually("then it goes", 0, async || {
        tables(&pool, "short", day(1)).await
    })
    .await;
    gateway.shutdown().await;
}
