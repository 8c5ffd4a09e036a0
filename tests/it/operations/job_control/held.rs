//! Tests jobs that are held for manual approval. Each hold can be approved or rejected only once.

use std::time::Duration;

use hookgate::{Order, on};
use serde_json::{Value, json};
use sqlx::PgPool;

use super::{ask, audited, deliver, get, miscounted, post};
use crate::support::controlled_handler::controlled_handler;
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{shorten_intervals, start};
use crate::support::postgres::{each_case, use_fresh_databases};
use crate::support::work::{
    SIMULATE_RESTORE, attempts, database_with_effects, dead_reasons, execute, job, jobs,
    last_error, make_jobs_due, number, numbered_attempts, unfinished,
};

/// How many jobs are held now.
async fn held(pool: &PgPool) -> i64 {
    number(
        pool,
        "select count(*) from hookgate.jobs where state = 'held'",
    )
    .await
}

/// Returns the newest job that is waiting for approval.
async fn newest(gateway: &hookgate::Running) -> Value {
    get(gateway, "held").await["items"][0].clone()
}

#[tokio::test]
async fn a_held_job_runs_after_approval_and_its_retries_need_no_new_approval() {
    for order in each_case([Order::None, Order::Lane, Order::Latest]) {
        let (database, pool) = database_with_effects().await;
        let (payout, mut calls) =
            controlled_handler(on("stripe", &["*"]).name("payout").order(order).hold());
        let gateway = start(&database, "", vec![payout]).await;
        let delivery = deliver(&gateway, 1, "in_1").await;
        eventually("it is held", 1, async || held(&pool).await).await;
        make_jobs_due(&pool).await;
        assert_eq!(
            (job(&pool).await.attempt, attempts(&pool).await),
            (0, vec![]),
            "nothing ran"
        );
        let waiting = newest(&gateway).await;
        assert_eq!(
            (
                &waiting["handler"],
                &waiting["event_type"],
                &waiting["delivery"]
            ),
            (&json!("payout"), &json!("a.b"), &json!(delivery))
        );
        let listed = get(&gateway, "deliveries?held=true").await;
        assert_eq!(
            (&listed["items"][0]["id"], &listed["items"][0]["state"]),
            (&json!(delivery), &json!("pending"))
        );
        assert_eq!(
            get(&gateway, "deliveries?held=false").await["items"],
            json!([])
        );
        assert_eq!(
            get(&gateway, "jobs?state=held").await["items"][0]["delivery"],
            json!(delivery)
        );

        let approve = format!("held/{}/approve", waiting["id"]);
        for reason in [json!({}), json!({ "reason": " " })] {
            assert_eq!(
                ask(&gateway, "POST", &approve, reason).await.0,
                400,
                "a reason is needed"
            );
        }
        post(&gateway, &approve, json!({ "reason": "agreed by phone" })).await;
        let call = calls.next().await;
        assert_eq!(call.attempt, 1);
        call.fail();
        eventually(
            "its failure is stored",
            numbered_attempts(&["failed"]),
            async || attempts(&pool).await,
        )
        .await;
        make_jobs_due(&pool).await;
        calls.next().await.succeed();
        eventually("it is done", 0, async || unfinished(&pool).await).await;
        assert_eq!(attempts(&pool).await, numbered_attempts(&["failed", "ok"]));
        let decided = get(&gateway, "held?state=approved").await["items"][0].clone();
        assert_eq!(
            (&decided["decided_by"], &decided["reason"]),
            (&json!("local"), &json!("agreed by phone"))
        );
        assert_eq!(audited(&pool, "job.approve", &delivery).await, 1);
        gateway.shutdown().await;
    }
}

#[tokio::test]
async fn only_one_of_concurrent_decisions_on_a_held_job_succeeds() {
    let (database, pool) = database_with_effects().await;
    let (payout, mut calls) = controlled_handler(
        on("stripe", &["*"])
            .name("payout")
            .order(Order::Lane)
            .hold(),
    );
    let gateway = start(&database, "", vec![payout]).await;
    for n in 1..=8 {
        deliver(&gateway, n, &format!("in_{n}")).await;
        eventually("it is held", 1, async || held(&pool).await).await;
        let id = newest(&gateway).await["id"].clone();
        let decide = async |verb: &str| {
            ask(
                &gateway,
                "POST",
                &format!("held/{id}/{verb}"),
                json!({ "reason": "so it is" }),
            )
            .await
        };
        let (one, two, three, four) = tokio::join!(
            decide("approve"),
            decide("reject"),
            decide("approve"),
            decide("reject")
        );
        let mut statuses = [one.0, two.0, three.0, four.0];
        let was_approved = one.0 == 200 || three.0 == 200;
        statuses.sort_unstable();
        assert_eq!(
            statuses,
            [200, 409, 409, 409],
            "{one:?} {two:?} {three:?} {four:?}"
        );
        let refused = [one, two, three, four]
            .into_iter()
            .find(|(status, _)| *status == 409)
            .unwrap()
            .1;
        let word = if was_approved {
            "approved by local"
        } else {
            "rejected by local"
        };
        assert!(
            refused["detail"]
                .as_str()
                .is_some_and(|detail| detail.contains(word)),
            "{refused}"
        );
        if was_approved {
            calls.next().await.succeed();
        }
        eventually("it is over", 0, async || unfinished(&pool).await).await;
        assert!(!calls.has_more());
        assert_eq!(
            number(&pool, "select count(*) from hookgate.dead").await,
            i64::from(!was_approved)
        );
        execute(&pool, "delete from hookgate.dead").await;
    }
    assert_eq!(miscounted(&pool).await, 0);
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_held_job_expires() {
    shorten_intervals();
    let (database, pool) = database_with_effects().await;
    let week = Duration::from_secs(7 * 86_400);
    let (payout, mut calls) =
        controlled_handler(on("stripe", &["*"]).name("payout").hold().hold_for(week));
    let gateway = start(&database, "", vec![payout]).await;
    let delivery = deliver(&gateway, 1, "in_1").await;
    eventually("it is held", 1, async || held(&pool).await).await;
    let days = "select round(extract(epoch from expires_at - held_at) / 86400)::bigint from hookgate.holds";
    assert_eq!(number(&pool, days).await, 7);
    execute(&pool, "update hookgate.holds set expires_at = now()").await;
    eventually("it is rejected", vec!["cancelled".to_owned()], async || {
        dead_reasons(&pool).await
    })
    .await;
    assert_eq!(
        last_error(&pool).await,
        "rejected by hookgate: nobody decided in time"
    );
    let expired = get(&gateway, "held?state=expired").await["items"][0].clone();
    assert_eq!(expired["delivery"], json!(delivery));
    let late = ask(
        &gateway,
        "POST",
        &format!("held/{}/approve", expired["id"]),
        json!({ "reason": "late" }),
    )
    .await;
    assert_eq!(late.0, 409, "{}", late.1);

    // A replay requeues the job, but does not count as an approval.
    post(
        &gateway,
        &format!("deliveries/{delivery}/replay"),
        json!({}),
    )
    .await;
    eventually("it is held again", 1, async || held(&pool).await).await;
    post(
        &gateway,
        &format!("deliveries/{delivery}/replay"),
        json!({}),
    )
    .await;
    assert_eq!(held(&pool).await, 1);
    let id = newest(&gateway).await["id"].clone();
    post(
        &gateway,
        &format!("held/{id}/approve"),
        json!({ "reason": "in time" }),
    )
    .await;
    calls.next().await.succeed();
    eventually("it is done", 0, async || unfinished(&pool).await).await;
    gateway.shutdown().await;
}

#[tokio::test]
async fn approving_an_outdated_hold_gets_404_and_leaves_the_newer_hold() {
    let (database, pool) = database_with_effects().await;
    let (payout, mut calls) = controlled_handler(on("stripe", &["*"]).name("payout").hold());
    let gateway = start(&database, "", vec![payout]).await;
    let delivery = deliver(&gateway, 1, "in_1").await;
    eventually("it is held", 1, async || held(&pool).await).await;
    let old = newest(&gateway).await["id"].clone();
    post(&gateway, "jobs/cancel", json!({"delivery": delivery})).await;
    post(
        &gateway,
        &format!("deliveries/{delivery}/replay"),
        json!({}),
    )
    .await;
    eventually("it is held again", 1, async || held(&pool).await).await;
    let late = ask(
        &gateway,
        "POST",
        &format!("held/{old}/approve"),
        json!({"reason": "late"}),
    )
    .await;
    assert_eq!(
        (late.0, held(&pool).await, calls.has_more()),
        (404, 1, false),
        "{}",
        late.1
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_lane_waits_behind_its_held_job_and_no_other_lane_does() {
    let (database, pool) = database_with_effects().await;
    let (payout, mut calls) = controlled_handler(
        on("stripe", &["*"])
            .name("payout")
            .order(Order::Lane)
            .hold(),
    );
    let gateway = start(&database, "", vec![payout]).await;
    let first = deliver(&gateway, 1, "in_1").await;
    eventually("it is held", 1, async || held(&pool).await).await;
    let second = deliver(&gateway, 2, "in_1").await;
    deliver(&gateway, 3, "in_2").await;
    eventually("the other lane asks, too", 2, async || held(&pool).await).await;
    make_jobs_due(&pool).await;
    assert_eq!(
        jobs(&pool)
            .await
            .iter()
            .filter(|job| job.state == "ready")
            .count(),
        1,
        "the second waits for the first"
    );
    let all = get(&gateway, "held").await;
    let of = |delivery: &str| {
        all["items"]
            .as_array()
            .unwrap()
            .iter()
            .find(|job| job["delivery"] == delivery)
            .unwrap()["id"]
            .clone()
    };
    post(
        &gateway,
        &format!("held/{}/reject", of(&first)),
        json!({ "reason": "fraud" }),
    )
    .await;
    eventually("the next one asks", 2, async || held(&pool).await).await;
    let id = newest(&gateway).await;
    let next = get(&gateway, "held").await["items"]
        .as_array()
        .unwrap()
        .iter()
        .any(|job| job["delivery"] == json!(second));
    assert!(next, "{id}");
    assert_eq!(
        (last_error(&pool).await.as_str(), miscounted(&pool).await),
        ("rejected by local: fraud", 0)
    );
    assert!(!calls.has_more());
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_forward_with_hold_sends_nothing_before_it_is_approved() {
    let (database, pool) = database_with_effects().await;
    let mut destination = Destination::answering(&[]).await;
    let forward = format!(
        "[[forward]]\nname = 'payout'\nfrom = 'stripe'\nto = '{}'\nsign = 'none'\nhold = true\nhold_for = '7d'\n",
        destination.url()
    );
    let gateway = start(&database, &forward, vec![]).await;
    deliver(&gateway, 1, "in_1").await;
    eventually("it is held", 1, async || held(&pool).await).await;
    assert!(!destination.has_more());
    let id = newest(&gateway).await["id"].clone();
    post(
        &gateway,
        &format!("held/{id}/approve"),
        json!({ "reason": "agreed" }),
    )
    .await;
    destination.next().await;
    eventually("it is done", 0, async || unfinished(&pool).await).await;
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_database_restore_invalidates_a_held_jobs_approval() {
    use_fresh_databases();
    let (database, pool) = database_with_effects().await;
    let mut destination = Destination::answering(&[]).await;
    let forward = format!(
        "[[forward]]\nname = 'payout'\nfrom = 'stripe'\nto = '{}'\nsign = 'none'\nhold = true\n",
        destination.url()
    );
    let gateway = start(&database, &forward, vec![]).await;
    deliver(&gateway, 1, "in_1").await;
    eventually("it is held", 1, async || held(&pool).await).await;
    let restore = async || execute(&pool, SIMULATE_RESTORE).await;
    let is_warned = async || {
        newest(&gateway).await["why"]
            .as_str()
            .is_some_and(|why| why.contains("restored"))
    };
    assert!(!is_warned().await);
    restore().await;
    assert!(is_warned().await);
    post(&gateway, "pause", json!({"handler": "payout"})).await;
    post(
        &gateway,
        &format!("held/{}/approve", newest(&gateway).await["id"]),
        json!({"reason": "agreed"}),
    )
    .await;
    restore().await;
    post(&gateway, "resume", json!({"handler": "payout"})).await;
    eventually("it is held again", true, is_warned).await;
    post(
        &gateway,
        &format!("held/{}/confirm", newest(&gateway).await["id"]),
        json!({"reason": "it was paid"}),
    )
    .await;
    assert_eq!(
        (
            unfinished(&pool).await,
            dead_reasons(&pool).await.len(),
            destination.has_more()
        ),
        (0, 0, false)
    );
    gateway.shutdown().await;
}
