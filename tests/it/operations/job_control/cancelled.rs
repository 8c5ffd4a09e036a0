//! Cancelled jobs stay visible, leave correct counters in their lanes, and run again when an operator asks for it.

use hookgate::{Order, on};
use serde_json::json;
use uuid::Uuid;

use super::{ask, audited, deliver, miscounted, post};
use crate::support::controlled_handler::controlled_handler;
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, start};
use crate::support::postgres::{each_case, use_fresh_databases};
use crate::support::work::{
    attempts, database_with_effects, dead_reasons, effects, execute, lanes, number, unfinished,
};

const ORDERS: [Order; 2] = [Order::None, Order::Lane];

#[tokio::test]
async fn all_queued_jobs_of_a_handler_can_be_cancelled_at_once_and_replayed() {
    for order in each_case(ORDERS) {
        let (database, pool) = database_with_effects().await;
        let (mail, mut calls) = controlled_handler(on("stripe", &["*"]).name("mail").order(order));
        let (other, mut other_calls) =
            controlled_handler(on("stripe", &["*"]).name("other").order(order));
        let gateway = start(&database, "", vec![mail, other]).await;
        post(&gateway, "pause", json!({"handler": "mail"})).await;
        let mut ids = Vec::new();
        for n in 1..=6 {
            ids.push(deliver(&gateway, n, &format!("in_{}", n % 2)).await);
            other_calls.next().await.succeed();
        }
        eventually("the other's end", 6, async || unfinished(&pool).await).await;
        let asked = json!({"handler": "mail", "source": "stripe", "reason": "sent by mistake"});
        let mut dry = asked.clone();
        dry["dry_run"] = json!(true);
        let answer = post(&gateway, "jobs/cancel", dry).await;
        assert_eq!(
            (&answer["cancelled"], unfinished(&pool).await),
            (&json!(6), 6),
            "{answer}"
        );
        let answer = post(&gateway, "jobs/cancel", asked).await;
        assert_eq!(
            (&answer["cancelled"], &answer["more"]),
            (&json!(6), &json!(false)),
            "{answer}"
        );
        assert_eq!((unfinished(&pool).await, miscounted(&pool).await), (0, 0));
        assert_eq!(dead_reasons(&pool).await, vec!["cancelled"; 6]);
        assert!(
            lanes(&pool)
                .await
                .iter()
                .all(|(_, state, pending)| (state.as_str(), *pending) == ("idle", 0))
        );
        let text = "select count(*) from hookgate.attempts a join hookgate.dead d using (delivery, event, subscription, run, attempt)
                     where a.outcome = 'cancelled' and a.error = 'cancelled by local: sent by mistake' and a.error = d.error";
        assert_eq!(number(&pool, text).await, 6);
        assert_eq!(audited(&pool, "jobs.cancel", "jobs").await, 1);

        // A redelivery by the sender does not revive a job that an operator cancelled. An operator's replay does.
        post(&gateway, "resume", json!({"handler": "mail"})).await;
        let again = Signed::stripe_event("evt_1", "a.b", "in_1")
            .send(gateway.ingest_addr().unwrap())
            .await;
        assert_eq!(
            (again.status, again.outcome(), unfinished(&pool).await),
            (202, "duplicate", 0)
        );
        let answer = post(
            &gateway,
            &format!("deliveries/{}/replay", ids[0]),
            json!({}),
        )
        .await;
        assert_eq!(answer["redriven"], json!(["mail"]), "{answer}");
        let call = calls.next().await;
        assert_eq!((call.attempt, call.object.as_str()), (2, "in_1"));
        call.succeed();
        eventually("no unfinished job", 0, async || unfinished(&pool).await).await;
        assert_eq!(
            (dead_reasons(&pool).await.len(), miscounted(&pool).await),
            (5, 0)
        );
        gateway.shutdown().await;
    }
}

#[tokio::test]
async fn cancelling_one_job_of_a_lane_keeps_the_others_in_order() {
    let (database, pool) = database_with_effects().await;
    let (mail, mut calls) =
        controlled_handler(on("stripe", &["*"]).name("mail").order(Order::Lane));
    let gateway = start(&database, "", vec![mail]).await;
    let mut ids = Vec::new();
    post(&gateway, "pause", json!({"all": true})).await;
    for n in 1..=4 {
        ids.push(deliver(&gateway, n, "in_1").await);
    }
    post(&gateway, "resume", json!({"all": true})).await;
    // The worker starts this job and has already claimed the lane's next job too.
    let running = calls.next().await;
    let answer = post(
        &gateway,
        "jobs/cancel",
        json!({"delivery": ids[1], "handler": "mail", "event": 0, "run": 0}),
    )
    .await;
    assert_eq!(
        (&answer["cancelled"], &answer["running"]),
        (&json!(1), &json!(0)),
        "{answer}"
    );
    let answer = post(&gateway, "jobs/cancel", json!({"delivery": ids[0]})).await;
    assert_eq!(
        (&answer["cancelled"], &answer["running"]),
        (&json!(0), &json!(1)),
        "{answer}"
    );
    let (status, answer) = ask(
        &gateway,
        "POST",
        "jobs/cancel",
        json!({"delivery": Uuid::now_v7()}),
    )
    .await;
    assert_eq!(status, 404, "{answer}");
    running.succeed();
    for id in [&ids[2], &ids[3]] {
        let call = calls.next().await;
        assert_eq!(&call.delivery.to_string(), id);
        call.succeed();
    }
    eventually("no unfinished job", 0, async || unfinished(&pool).await).await;
    assert_eq!(
        (dead_reasons(&pool).await, miscounted(&pool).await),
        (vec!["cancelled".to_owned()], 0)
    );
    assert_eq!(
        number(
            &pool,
            "select count(*) from hookgate.attempts where out_of_order"
        )
        .await,
        0
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn cancelling_a_running_job_discards_its_result_and_rolls_back_its_writes() {
    for order in each_case(ORDERS) {
        let (database, pool) = database_with_effects().await;
        let (mail, mut calls) = controlled_handler(on("stripe", &["*"]).name("mail").order(order));
        let gateway = start(&database, "", vec![mail]).await;
        let id = deliver(&gateway, 1, "in_1").await;
        let running = calls.next().await;
        running.write_effect().await;
        deliver(&gateway, 2, "in_1").await;
        if order == Order::None {
            calls.next().await.succeed();
            eventually("the other's end", 1, async || unfinished(&pool).await).await;
        }
        let answer = post(
            &gateway,
            "jobs/cancel",
            json!({"delivery": id, "running": true}),
        )
        .await;
        assert_eq!(
            (&answer["cancelled"], &answer["running"]),
            (&json!(1), &json!(0)),
            "{answer}"
        );
        assert_eq!(
            (dead_reasons(&pool).await, miscounted(&pool).await),
            (vec!["cancelled".to_owned()], 0)
        );
        if order == Order::Lane {
            // The lane's next job starts, although the cancelled job's handler is still running.
            calls.next().await.succeed();
        }
        eventually("no unfinished job", 0, async || unfinished(&pool).await).await;
        running.succeed();
        eventually("its transaction is over", 0, async || {
            let sql = "select count(*) from pg_stat_activity
                        where datname = current_database() and state like 'idle in transaction%'";
            number(&pool, sql).await
        })
        .await;
        assert_eq!(
            (effects(&pool, "in_1").await, miscounted(&pool).await),
            (0, 0)
        );
        let of_it = format!(
            "select count(*) from hookgate.attempts where delivery = '{id}' and outcome <> 'cancelled'"
        );
        assert_eq!(number(&pool, &of_it).await, 0);
        // After a replay, the job runs with a new attempt number.
        post(&gateway, &format!("deliveries/{id}/replay"), json!({})).await;
        let again = calls.next().await;
        assert_eq!(again.attempt, 2);
        again.succeed();
        eventually("no unfinished job", 0, async || unfinished(&pool).await).await;
        gateway.shutdown().await;
    }
}

#[tokio::test]
async fn a_failing_head_that_is_cancelled_frees_its_lane_at_once() {
    let (database, pool) = database_with_effects().await;
    let (mail, mut calls) =
        controlled_handler(on("stripe", &["*"]).name("mail").order(Order::Lane));
    let gateway = start(&database, "", vec![mail]).await;
    let id = deliver(&gateway, 1, "in_1").await;
    let later =
        hookgate::HandlerError::because("later").retry_after(std::time::Duration::from_secs(600));
    calls.next().await.end(later);
    eventually("it waits", 1, async || {
        number(
            &pool,
            "select count(*) from hookgate.jobs where state = 'waiting'",
        )
        .await
    })
    .await;
    let next = deliver(&gateway, 2, "in_1").await;
    post(&gateway, "jobs/cancel", json!({"delivery": id})).await;
    let call = calls.next().await;
    assert_eq!(call.delivery.to_string(), next);
    call.succeed();
    eventually("no unfinished job", 0, async || unfinished(&pool).await).await;
    assert_eq!(
        attempts(&pool).await.len(),
        3,
        "failed, cancelled, and the next one's ok"
    );
    let of_it = format!("select count(*) from hookgate.attempts where delivery = '{id}'");
    assert_eq!(number(&pool, &of_it).await, 2);
    gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: puts the gateway under load"]
async fn a_large_cancel_reports_more_and_keeps_lane_counts_correct() {
    use_fresh_databases();
    let (database, pool) = database_with_effects().await;
    let (mail, _calls) = controlled_handler(on("stripe", &["*"]).name("mail").order(Order::Lane));
    let gateway = start(&database, "", vec![mail]).await;
    post(&gateway, "pause", json!({"all": true})).await;
    deliver(&gateway, 1, "in_1").await;
    // Insert 21,000 jobs in 1,000 lanes. All jobs are replays of the same delivery. Both statements share a
    // transaction, because maintenance would reset the counter of a lane that has no jobs yet.
    execute(
        &pool,
        "insert into hookgate.lanes (lane, subscription, label, state, class, pending, next_seq, due)
         select decode(md5(k::text), 'hex'), (select id from hookgate.subscriptions limit 1), k::text, 'ready', 0, 21, 100, now()
           from generate_series(1, 1000) k;
         insert into hookgate.jobs (delivery, event, subscription, run, retention, class, lane, seq)
         select (select id from hookgate.deliveries), 0, (select subscription from hookgate.lanes limit 1), n, 'standard', 0,
                decode(md5((n % 1000 + 1)::text), 'hex'), n from generate_series(1, 21000) n",
    )
    .await;
    let mut cancelled = 0;
    let mut calls = 0;
    loop {
        let answer = post(&gateway, "jobs/cancel", json!({"handler": "mail"})).await;
        cancelled += answer["cancelled"].as_i64().unwrap();
        calls += 1;
        assert_eq!(miscounted(&pool).await, 0);
        if answer["more"] != true {
            break;
        }
    }
    assert_eq!((cancelled, calls, unfinished(&pool).await), (21_001, 2, 0));
    assert_eq!(
        number(
            &pool,
            "select count(*) from hookgate.dead where reason = 'cancelled'"
        )
        .await,
        21_001
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn cancelling_by_source_cancels_only_that_sources_jobs() {
    let (database, pool) = database_with_effects().await;
    let (mail, mut calls) = controlled_handler(on("*", &["*"]).name("mail"));
    let gateway = start(&database, "", vec![mail]).await;
    post(&gateway, "pause", json!({"all": true})).await;
    deliver(&gateway, 1, "in_1").await;
    deliver(&gateway, 2, "in_2").await;
    let other = Signed::github("gh-1", "push", "{}")
        .send(gateway.ingest_addr().unwrap())
        .await;
    let answer = post(&gateway, "jobs/cancel", json!({"source": "stripe"})).await;
    assert_eq!(
        (&answer["cancelled"], unfinished(&pool).await),
        (&json!(2), 1),
        "{answer}"
    );
    post(&gateway, "resume", json!({"all": true})).await;
    let left = calls.next().await;
    assert_eq!(left.delivery.to_string(), other.id());
    left.succeed();
    eventually("no unfinished job", 0, async || unfinished(&pool).await).await;
    gateway.shutdown().await;
}
