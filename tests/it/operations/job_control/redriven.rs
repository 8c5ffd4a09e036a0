//! Tests moving a renamed or removed handler's jobs to another handler. Each job moves once, keeps its order, and moves
//! only if the new handler accepts the event.

use hookgate::{HandlerError, Order, on};
use serde_json::json;

use super::{ask, audited, deliver, get, handler, miscounted, post};
use crate::support::controlled_handler::controlled_handler;
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, start};
use crate::support::postgres::{each_case, use_fresh_databases};
use crate::support::work::{database_with_effects, dead_reasons, execute, number, unfinished};

#[tokio::test]
async fn a_redrive_moves_each_queued_or_dead_job_once_in_received_order() {
    for order in [Order::None, Order::Lane] {
        for new_order in each_case([Order::None, Order::Lane]) {
            let (database, pool) = database_with_effects().await;
            let (old, mut calls) =
                controlled_handler(on("stripe", &["*"]).name("old").order(order));
            let before = start(&database, "", vec![old]).await;
            let mut ids = vec![deliver(&before, 1, "in_1").await];
            calls
                .next()
                .await
                .end(HandlerError::because("hopeless").permanent());
            eventually("a dead job", 1, async || dead_reasons(&pool).await.len()).await;
            post(&before, "pause", json!({"all": true})).await;
            for n in 2..=5 {
                ids.push(deliver(&before, n, "in_1").await);
            }
            post(&before, "jobs/cancel", json!({"delivery": ids[4]})).await;
            before.shutdown().await;

            let (new, mut calls) = controlled_handler(
                on("stripe", &["*"])
                    .name("new")
                    .order(new_order)
                    .concurrency(1),
            );
            let gateway = start(&database, "", vec![new]).await;
            let dry = post(
                &gateway,
                "handlers/old/redrive",
                json!({"to": "new", "dry_run": true}),
            )
            .await;
            assert_eq!(
                (&dry["moved"], &dry["made"]),
                (&json!(5), &json!(0)),
                "{dry}"
            );
            assert_eq!(dry["attempted"], 1);
            // Send three concurrent redrive requests.
            let click = || post(&gateway, "handlers/old/redrive", json!({"to": "new"}));
            let (a, b, c) = tokio::join!(click(), click(), click());
            let sum = |key: &str| {
                [&a, &b, &c]
                    .iter()
                    .map(|answer| answer[key].as_i64().unwrap())
                    .sum::<i64>()
            };
            assert_eq!((sum("moved"), sum("made")), (5, 5), "{a} {b} {c}");
            assert_eq!((unfinished(&pool).await, miscounted(&pool).await), (5, 0));
            // Unordered jobs with the same due time would start in the order of their rows on disk.
            let tied =
                "select count(*) - count(distinct due) from hookgate.jobs where lane is null";
            assert_eq!(number(&pool, tied).await, 0);
            let told = "select count(*) from hookgate.dead where reason = 'cancelled' and redriven_to = 'new'";
            assert_eq!(
                (dead_reasons(&pool).await.len(), number(&pool, told).await),
                (5, 5)
            );
            let shown = get(&gateway, "dead?handler=old").await;
            assert_eq!(shown["items"][0]["redriven_to"], "new", "{shown}");
            assert!(audited(&pool, "handler.redrive", "old").await >= 1);
            // Neither a redelivery nor a replay brings the old jobs back.
            let again = Signed::stripe_event("evt_1", "a.b", "in_1")
                .send(gateway.ingest_addr().unwrap())
                .await;
            assert_eq!(again.outcome(), "duplicate");
            let replay = post(
                &gateway,
                &format!("deliveries/{}/replay", ids[0]),
                json!({}),
            )
            .await;
            assert_eq!(replay["redriven"], json!([]), "{replay}");
            assert_eq!(unfinished(&pool).await, 5);

            post(&gateway, "resume", json!({"all": true})).await;
            for id in &ids {
                let call = calls.next().await;
                assert_eq!(&call.delivery.to_string(), id);
                assert_eq!((call.attempt, call.replay), (1, false));
                call.succeed();
            }
            eventually("no unfinished job", 0, async || unfinished(&pool).await).await;
            // Repeating the redrive after the jobs have finished must do nothing.
            let late = post(&gateway, "handlers/old/redrive", json!({"to": "new"})).await;
            assert_eq!(
                (&late["moved"], &late["made"]),
                (&json!(0), &json!(0)),
                "{late}"
            );
            assert!(!calls.has_more());
            let states = get(&gateway, "deliveries?state=done").await;
            assert_eq!(
                states["items"].as_array().unwrap().len(),
                5,
                "what was handed over is not dead: {states}"
            );
            gateway.shutdown().await;
        }
    }
}

#[tokio::test]
async fn a_redrive_skips_events_that_the_target_already_has_and_can_be_undone() {
    let (database, pool) = database_with_effects().await;
    let (old, _old_calls) = controlled_handler(on("stripe", &["*"]).name("old"));
    let (new, mut calls) = controlled_handler(on("stripe", &["*"]).name("new"));
    let (third, _third_calls) =
        controlled_handler(on("stripe", &["a.*"]).name("third").order(Order::Lane));
    let gateway = start(&database, "", vec![old, new, third]).await;
    for name in ["old", "third"] {
        post(&gateway, "pause", json!({"handler": name})).await;
    }
    deliver(&gateway, 1, "in_1").await;
    calls.next().await.succeed();
    eventually("the new one is done", 2, async || unfinished(&pool).await).await;
    // The new handler already received this event, so the redrive ends the old job without creating a new job.
    let done = post(&gateway, "handlers/old/redrive", json!({"to": "new"})).await;
    assert_eq!(
        (&done["moved"], &done["made"]),
        (&json!(1), &json!(0)),
        "{done}"
    );
    // A handler can't take over its own jobs.
    let (status, answer) = ask(
        &gateway,
        "POST",
        "handlers/third/redrive",
        json!({"to": "third"}),
    )
    .await;
    assert_eq!(status, 400, "{answer}");
    post(&gateway, "jobs/cancel", json!({"handler": "third"})).await;
    let other = Signed::stripe_event("evt_2", "x.y", "in_2")
        .send(gateway.ingest_addr().unwrap())
        .await;
    calls.next().await.succeed();
    assert_eq!(other.status, 202);
    eventually("the old one's", 1, async || unfinished(&pool).await).await;
    // If the target handler does not subscribe to the event's type, the job stays with the old handler.
    let left = post(&gateway, "handlers/old/redrive", json!({"to": "third"})).await;
    assert_eq!(
        (&left["moved"], &left["left"]),
        (&json!(0), &json!(1)),
        "{left}"
    );
    let there = post(&gateway, "handlers/third/redrive", json!({"to": "old"})).await;
    assert_eq!(
        (&there["moved"], &there["made"]),
        (&json!(1), &json!(1)),
        "its own was handed over: {there}"
    );
    let back = post(&gateway, "handlers/old/redrive", json!({"to": "third"})).await;
    assert_eq!(
        (&back["moved"], &back["made"]),
        (&json!(1), &json!(1)),
        "{back}"
    );
    let numbered = "select count(*) from hookgate.jobs j where attempt = 1 and lane is not null
                      and not exists (select from hookgate.dead d
                                       where (d.delivery, d.subscription) = (j.delivery, j.subscription))";
    assert_eq!(
        (number(&pool, numbered).await, miscounted(&pool).await),
        (1, 0)
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_redrive_is_rejected_if_the_target_does_not_subscribe_to_the_jobs_source() {
    let (database, pool) = database_with_effects().await;
    let (old, _calls) = controlled_handler(on("*", &["*"]).name("old"));
    let (new, _new_calls) = controlled_handler(on("standard", &["*"]).name("new"));
    let gateway = start(&database, "", vec![old, new]).await;
    post(&gateway, "pause", json!({"all": true})).await;
    deliver(&gateway, 1, "in_1").await;
    let (status, answer) = ask(
        &gateway,
        "POST",
        "handlers/old/redrive",
        json!({"to": "new"}),
    )
    .await;
    let detail = answer["detail"].as_str().unwrap();
    assert!(
        status == 400 && detail.contains("stripe") && !detail.contains("github"),
        "{answer}"
    );
    assert_eq!(
        (unfinished(&pool).await, dead_reasons(&pool).await.len()),
        (1, 0)
    );
    for (path, body) in [
        ("handlers/nobody/redrive", json!({"to": "new"})),
        ("handlers/old/redrive", json!({"to": "x"})),
    ] {
        assert_eq!(ask(&gateway, "POST", path, body).await.0, 404);
    }
    assert!(handler(&gateway, "old").await["retired_at"].is_null());
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_redrive_leaves_unapproved_jobs_and_jobs_with_compensations() {
    let (database, pool) = database_with_effects().await;
    let (old, _old_calls) =
        controlled_handler(on("stripe", &["*"]).name("old").order(Order::None).hold());
    let before = start(&database, "", vec![old]).await;
    for n in 1..=4 {
        deliver(&before, n, "in_1").await;
    }
    let held = "select count(*) from hookgate.jobs where state = 'held'";
    eventually("all are held", 4, async || number(&pool, held).await).await;
    post(&before, "pause", json!({"handler": "old"})).await;
    let ids: Vec<i64> = sqlx::query_scalar("select id from hookgate.holds order by id")
        .fetch_all(&pool)
        .await
        .unwrap();
    for (id, decision) in [(ids[0], "reject"), (ids[1], "approve"), (ids[2], "approve")] {
        post(
            &before,
            &format!("held/{id}/{decision}"),
            json!({"reason": "so it is"}),
        )
        .await;
    }
    // Give the third job a compensation, as if it had made an external call. The redrive must not move such a job.
    let sql = format!(
        "insert into hookgate.compensations
                (delivery, event, subscription, run, step, message, topic, ordering_key, payload, operation)
         select delivery, event, subscription, run, gen_random_uuid(), gen_random_uuid(), 'compensate.undo', '', '{{}}', 'x'
           from hookgate.holds where id = {}",
        ids[2]
    );
    execute(&pool, &sql).await;
    before.shutdown().await;

    let (new, mut calls) = controlled_handler(on("stripe", &["*"]).name("new"));
    let gateway = start(&database, "", vec![new]).await;
    let done = post(&gateway, "handlers/old/redrive", json!({"to": "new"})).await;
    assert_eq!(
        (&done["moved"], &done["left"]),
        (&json!(1), &json!(3)),
        "{done}"
    );
    calls.next().await.succeed();
    eventually("the held one and the one with a call stay", 2, async || {
        unfinished(&pool).await
    })
    .await;
    assert!(!calls.has_more());
    gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: puts the gateway under load"]
async fn a_redrive_scans_past_more_unmovable_jobs_than_its_batch_limit() {
    use_fresh_databases();
    let (database, pool) = database_with_effects().await;
    let (old, new) = (
        controlled_handler(on("stripe", &["*"]).name("old")).0,
        controlled_handler(on("stripe", &["a.*"]).name("new")).0,
    );
    let gateway = start(&database, "", vec![old, new]).await;
    post(&gateway, "pause", json!({"all": true})).await;
    assert_eq!(
        Signed::stripe_event("evt_0", "x.y", "in_1")
            .send(gateway.ingest_addr().unwrap())
            .await
            .status,
        202
    );
    execute(
        &pool,
        "insert into hookgate.jobs (delivery, event, subscription, run, retention, class)
         select delivery, 0, subscription, n, retention, class from hookgate.jobs, generate_series(1, 4000) n",
    )
    .await;
    deliver(&gateway, 1, "in_1").await;
    let done = post(&gateway, "handlers/old/redrive", json!({"to": "new"})).await;
    assert_eq!(
        (&done["moved"], &done["left"], &done["more"]),
        (&json!(1), &json!(4001), &json!(false))
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn moved_jobs_run_before_the_newer_events_of_their_object() {
    let (database, pool) = database_with_effects().await;
    let send = async |gateway: &hookgate::Running, n: i64| {
        let event = json!({
            "id": format!("evt_{n}"), "object": "event", "type": "invoice.updated", "created": 1_700_000_000 + n,
            "data": {"object": {"id": "in_1", "object": "invoice"}},
        });
        let answer = Signed::stripe(event.to_string())
            .send(gateway.ingest_addr().unwrap())
            .await;
        answer.id().to_owned()
    };

    let (old, _calls) = controlled_handler(on("stripe", &["*"]).name("old"));
    let before = start(&database, "", vec![old]).await;
    post(&before, "pause", json!({"all": true})).await;
    let mut ids = vec![send(&before, 1).await, send(&before, 2).await];
    before.shutdown().await;

    let (new, mut calls) = controlled_handler(on("stripe", &["*"]).name("new"));
    let gateway = start(&database, "", vec![new]).await;
    ids.push(send(&gateway, 3).await);
    post(&gateway, "handlers/old/redrive", json!({"to": "new"})).await;
    let lanes = get(&gateway, "lanes?handler=new").await;
    assert_eq!(lanes["items"].as_array().unwrap().len(), 1, "{lanes}");

    post(&gateway, "resume", json!({"all": true})).await;
    for id in &ids {
        let call = calls.next().await;
        assert_eq!(&call.delivery.to_string(), id);
        call.succeed();
    }
    eventually("no unfinished job", 0, async || unfinished(&pool).await).await;
    // A moved job leaves no gap in its old lane.
    assert_eq!(get(&gateway, "lanes").await["items"], json!([]));
    gateway.shutdown().await;
}
