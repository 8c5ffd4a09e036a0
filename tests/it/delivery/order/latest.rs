//! `order = "latest"`: the newest version of a key is handled, and no older version runs after it.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use hookgate::{HandlerError, Order, Running, on};
use serde_json::json;
use uuid::Uuid;

use super::{OrderFixture, outcomes};
use crate::support::controlled_handler::controlled_handler;
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, enable_housekeeping, start};
use crate::support::postgres::use_fresh_databases;
use crate::support::work::{
    database_with_effects, dead_reasons, execute, jobs, make_jobs_due, number, unfinished,
};

const FIVE_MINUTES: Duration = Duration::from_secs(300);

async fn latest() -> OrderFixture {
    // The handler's timeout must outlast sending 1,000 events on a busy machine.
    OrderFixture::new(|handler| handler.order(Order::Latest).timeout(2 * FIVE_MINUTES)).await
}

async fn expect_outcomes(fixture: &OrderFixture, delivery: Uuid, expected: &[&str]) {
    let expected: Vec<String> = expected
        .iter()
        .map(|outcome| (*outcome).to_owned())
        .collect();
    eventually("what became of it", expected, async || {
        outcomes(&fixture.pool, delivery).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: puts the gateway under load"]
async fn of_a_thousand_updates_that_come_while_the_handler_runs_only_the_newest_is_handled() {
    use_fresh_databases();
    enable_housekeeping();
    let mut fixture = latest().await;
    let first = fixture.send("evt_0", "hot", 0).await;
    let running = fixture.calls.next().await;
    // Shuffle the versions. 7919 and 1000 have no common factor, so each version occurs once.
    let versions: Vec<i64> = (0..1000).map(|n| 1 + n * 7919 % 1000).collect();
    let sent: Vec<(i64, Uuid)> = stream::iter(versions)
        .map(|version| {
            let fixture = &fixture;
            async move {
                (
                    version,
                    fixture
                        .send(&format!("evt_{version}"), "hot", version)
                        .await,
                )
            }
        })
        .buffer_unordered(32)
        .collect()
        .await;
    let newest = sent.iter().max().unwrap().1;
    assert!(
        !fixture.calls.has_more(),
        "the running one is not disturbed"
    );
    running.succeed();
    let next = fixture.calls.next().await;
    assert_eq!(next.delivery, newest);
    eventually("the others are superseded", 999, async || {
        number(
            &fixture.pool,
            "select count(*) from hookgate.attempts where outcome = 'superseded'",
        )
        .await
    })
    .await;
    fixture.lane_is("claimed", 1).await;
    next.succeed();
    expect_outcomes(&fixture, first, &["ok"]).await;
    expect_outcomes(&fixture, newest, &["ok"]).await;
    let shown = fixture
        .read(&format!("deliveries/{}/jobs", sent[0].1))
        .await;
    assert!(
        ["superseded", "done"].contains(&shown["items"][0]["state"].as_str().unwrap()),
        "{shown}"
    );
    fixture.all_done().await;
}

#[tokio::test]
async fn an_older_version_that_comes_later_is_stale_and_never_applied() {
    let mut fixture = latest().await;
    fixture.send("evt_9", "hot", 9).await;
    fixture.calls.next().await.succeed();
    fixture.lane_is("idle", 0).await;
    let late = fixture.send("evt_3", "hot", 3).await;
    expect_outcomes(&fixture, late, &["stale"]).await;
    let newer = fixture.send("evt_10", "hot", 10).await;
    let next = fixture.calls.next().await;
    assert_eq!(next.delivery, newer);
    next.succeed();
    // Versions are tracked per ordering key, so a low version still runs for a different key.
    fixture.send("evt_other", "other", 1).await;
    fixture.calls.next().await.succeed();
    assert!(!fixture.calls.has_more());
    fixture.all_done().await;
}

#[tokio::test]
async fn a_failed_job_does_not_make_older_versions_stale() {
    let mut fixture = latest().await;
    let nine = fixture.send("evt_9", "hot", 9).await;
    let running = fixture.calls.next().await;
    let three = fixture.send("evt_3", "hot", 3).await;
    running.end(HandlerError::because("hopeless").permanent());
    // The job for version 9 failed, so the older version 3 is not stale and must run.
    let next = fixture.calls.next().await;
    assert_eq!(next.delivery, three);
    next.succeed();
    fixture.lane_is("idle", 0).await;
    let listed = fixture.read("lanes?state=unapplied").await;
    assert_eq!(
        listed["items"][0]["unapplied"],
        nine.to_string(),
        "{listed}"
    );

    let (status, replayed) = fixture
        .post(&format!("deliveries/{nine}/replay"), json!({}))
        .await;
    assert_eq!(
        (status, &replayed["redriven"]),
        (202, &json!(["ordered"])),
        "{replayed}"
    );
    let again = fixture.calls.next().await;
    assert_eq!((again.delivery, again.attempt), (nine, 2));
    again.succeed();
    fixture.lane_is("idle", 0).await;
    expect_outcomes(&fixture, nine, &["permanent", "ok"]).await;
    assert_eq!(
        fixture.read("lanes?state=unapplied").await["items"],
        json!([])
    );
    fixture.all_done().await;
}

#[tokio::test]
async fn a_replayed_dead_job_is_stale_if_a_newer_version_has_run() {
    let mut fixture = latest().await;
    let three = fixture.send("evt_3", "hot", 3).await;
    fixture
        .calls
        .next()
        .await
        .end(HandlerError::because("hopeless").permanent());
    eventually("it is dead", 1, async || {
        dead_reasons(&fixture.pool).await.len()
    })
    .await;
    fixture.send("evt_9", "hot", 9).await;
    fixture.calls.next().await.succeed();
    fixture.lane_is("idle", 0).await;
    assert_eq!(
        fixture.read("lanes?state=unapplied").await["items"],
        json!([]),
        "nine covers it"
    );
    fixture
        .post(&format!("deliveries/{three}/replay"), json!({}))
        .await;
    expect_outcomes(&fixture, three, &["permanent", "stale"]).await;
    assert!(!fixture.calls.has_more());
    fixture.all_done().await;
}

#[tokio::test]
async fn with_equal_versions_the_later_event_wins_and_both_are_marked_ambiguous() {
    let mut fixture = latest().await;
    fixture.send("evt_0", "hot", 1).await;
    let running = fixture.calls.next().await;
    let earlier = fixture.send("evt_a", "hot", 5).await;
    let later = fixture.send("evt_b", "hot", 5).await;
    running.succeed();
    let next = fixture.calls.next().await;
    assert_eq!(next.delivery, later);
    next.succeed();
    expect_outcomes(&fixture, earlier, &["superseded?"]).await;
    expect_outcomes(&fixture, later, &["ok?"]).await;
    // This event has the same version as the last handled event. It arrived later, so it runs and is marked as
    // ambiguous.
    let third = fixture.send("evt_c", "hot", 5).await;
    fixture.calls.next().await.succeed();
    expect_outcomes(&fixture, third, &["ok?"]).await;
    fixture.all_done().await;
}

#[tokio::test]
async fn a_newer_event_supersedes_a_waiting_retry_but_an_older_event_waits() {
    let mut fixture = latest().await;
    let five = fixture.send("evt_5", "hot", 5).await;
    fixture
        .calls
        .next()
        .await
        .end(HandlerError::because("later").retry_after(FIVE_MINUTES));
    eventually("it waits", true, async || {
        jobs(&fixture.pool).await[0].state == "waiting"
    })
    .await;
    let four = fixture.send("evt_4", "hot", 4).await;
    eventually("four was looked at and left", true, async || {
        number(
            &fixture.pool,
            "select extract(epoch from due - now())::bigint from hookgate.lanes",
        )
        .await
            > 200
    })
    .await;
    assert!(!fixture.calls.has_more());
    assert_eq!(
        unfinished(&fixture.pool).await,
        2,
        "nothing is superseded by what has not started"
    );
    let six = fixture.send("evt_6", "hot", 6).await;
    let next = fixture.calls.next().await;
    assert_eq!(next.delivery, six);
    next.succeed();
    expect_outcomes(&fixture, five, &["failed", "superseded"]).await;
    expect_outcomes(&fixture, four, &["superseded"]).await;
    fixture.all_done().await;
}

#[tokio::test]
async fn a_failed_job_is_superseded_at_once_by_a_newer_queued_event() {
    let mut fixture = latest().await;
    let five = fixture.send("evt_5", "hot", 5).await;
    let running = fixture.calls.next().await;
    let six = fixture.send("evt_6", "hot", 6).await;
    running.end(HandlerError::because("later").retry_after(FIVE_MINUTES));
    let next = fixture.calls.next().await;
    assert_eq!(next.delivery, six);
    next.succeed();
    expect_outcomes(&fixture, five, &["failed", "superseded"]).await;
    fixture.all_done().await;
}

#[tokio::test]
async fn a_failing_newest_event_stays_in_its_lane_however_long_it_fails() {
    enable_housekeeping();
    let mut fixture = latest().await;
    fixture.send("evt_5", "hot", 5).await;
    fixture
        .calls
        .next()
        .await
        .end(HandlerError::because("later").retry_after(FIVE_MINUTES));
    eventually("it waits", true, async || {
        jobs(&fixture.pool).await[0].state == "waiting"
    })
    .await;
    execute(
        &fixture.pool,
        "update hookgate.jobs set failing_since = now() - interval '1 day'",
    )
    .await;
    make_jobs_due(&fixture.pool).await;
    fixture
        .calls
        .next()
        .await
        .end(HandlerError::because("later").retry_after(FIVE_MINUTES));
    eventually("it failed twice", 2, async || {
        jobs(&fixture.pool).await[0].failures
    })
    .await;
    assert!(jobs(&fixture.pool).await[0].in_lane);
    make_jobs_due(&fixture.pool).await;
    fixture.calls.next().await.succeed();
    fixture.all_done().await;
}

#[tokio::test]
async fn a_snoozed_job_is_superseded_by_a_newer_event_but_not_by_an_older_one() {
    let mut fixture = latest().await;
    let five = fixture.send("evt_5", "hot", 5).await;
    fixture
        .calls
        .next()
        .await
        .end(HandlerError::snooze(FIVE_MINUTES));
    eventually("it stands aside", 300_000, async || {
        jobs(&fixture.pool).await[0].snoozed_ms
    })
    .await;
    let four = fixture.send("evt_4", "hot", 4).await;
    assert!(unfinished(&fixture.pool).await == 2 && !fixture.calls.has_more());
    let six = fixture.send("evt_6", "hot", 6).await;
    let next = fixture.calls.next().await;
    assert_eq!(next.delivery, six);
    next.succeed();
    expect_outcomes(&fixture, five, &["snoozed", "superseded"]).await;
    expect_outcomes(&fixture, four, &["superseded"]).await;
    fixture.all_done().await;
}

#[tokio::test]
async fn a_forced_replay_of_an_older_event_runs_and_does_not_lower_the_watermark() {
    let mut fixture = latest().await;
    let three = fixture.send("evt_3", "hot", 3).await;
    fixture.calls.next().await.succeed();
    fixture.lane_is("idle", 0).await;
    fixture.send("evt_9", "hot", 9).await;
    fixture.calls.next().await.succeed();
    fixture.lane_is("idle", 0).await;
    fixture
        .post(
            &format!("deliveries/{three}/replay"),
            json!({"force": true}),
        )
        .await;
    let replayed = fixture.calls.next().await;
    assert_eq!((replayed.delivery, replayed.replay), (three, true));
    replayed.succeed();
    fixture.lane_is("idle", 0).await;
    expect_outcomes(&fixture, three, &["ok", "ok!"]).await;
    assert_eq!(
        number(&fixture.pool, "select version from hookgate.lanes").await,
        9
    );
    let late = fixture.send("evt_4", "hot", 4).await;
    expect_outcomes(&fixture, late, &["stale"]).await;
    assert!(!fixture.calls.has_more());
    fixture.all_done().await;
}

#[tokio::test]
async fn a_queued_newer_event_runs_after_the_forced_replay_of_an_older_one() {
    let mut fixture = latest().await;
    let three = fixture.send("evt_3", "hot", 3).await;
    fixture.calls.next().await.succeed();
    fixture.lane_is("idle", 0).await;
    fixture.send("evt_9", "hot", 9).await;
    let running = fixture.calls.next().await;
    let ten = fixture.send("evt_10", "hot", 10).await;
    fixture
        .post(
            &format!("deliveries/{three}/replay"),
            json!({"force": true}),
        )
        .await;
    running.succeed();
    for expected in [three, ten] {
        let next = fixture.calls.next().await;
        assert_eq!(next.delivery, expected);
        next.succeed();
    }
    fixture.lane_is("idle", 0).await;
    assert_eq!(
        number(&fixture.pool, "select version from hookgate.lanes").await,
        10
    );
    fixture.all_done().await;
}

#[tokio::test]
#[ignore = "system: waits through an outage"]
async fn a_job_is_stale_and_rolled_back_if_the_watermark_passes_it_while_it_runs() {
    let mut fixture = latest().await;
    fixture.send("evt_5", "hot", 5).await;
    let running = fixture.calls.next().await;
    running.write_effect().await;
    // While the handler runs, change the object's mark to say that a newer version was already handled. This needs SQL,
    // because no worker could cause this state.
    let mark = "select hookgate.raise_mark(lane, object, subscription, 6, seq, delivery, null) from hookgate.jobs";
    execute(&fixture.pool, mark).await;
    running.succeed();
    eventually("it ends stale", 1, async || {
        number(
            &fixture.pool,
            "select count(*) from hookgate.attempts where outcome = 'stale'",
        )
        .await
    })
    .await;
    assert_eq!(
        crate::support::work::effects(&fixture.pool, "hot").await,
        0,
        "its effects are rolled back"
    );
    fixture.all_done().await;
}

#[tokio::test]
async fn events_without_a_version_supersede_each_other_in_arrival_order() {
    let (handler, calls) = crate::support::controlled_handler::controlled_handler(
        hookgate::on("standard", &["*"])
            .name("ordered")
            .order(Order::Latest)
            .ordering_key(&["json:/type"]),
    );
    let mut fixture = OrderFixture::with(handler, calls, "").await;
    let to = fixture.gateway.ingest_addr().unwrap();
    let send = async |id: &str| {
        let answer = crate::support::gateway::Signed::standard(id, r#"{"type":"a.b"}"#)
            .send(to)
            .await;
        answer.id().parse::<Uuid>().unwrap()
    };
    send("msg_1").await;
    let running = fixture.calls.next().await;
    let (second, third) = (send("msg_2").await, send("msg_3").await);
    running.succeed();
    let next = fixture.calls.next().await;
    assert_eq!(next.delivery, third);
    next.succeed();
    expect_outcomes(&fixture, second, &["superseded"]).await;
    fixture.all_done().await;
}

#[tokio::test]
async fn an_idle_lanes_watermark_is_kept_as_long_as_receipts() {
    enable_housekeeping();
    let mut fixture = latest().await;
    fixture.send("evt_9", "hot", 9).await;
    fixture.calls.next().await.succeed();
    fixture.lane_is("idle", 0).await;
    let age = async |interval: &str| {
        execute(
            &fixture.pool,
            &format!("update hookgate.lanes set touched_at = now() - interval '{interval}'"),
        )
        .await;
    };
    let (pool, database) = (fixture.pool.clone(), &fixture._database);
    age("99 days").await;
    fixture.gateway.shutdown().await;
    let restart = async || {
        let (handler, _calls) = crate::support::controlled_handler::controlled_handler(
            hookgate::on("stripe", &["*"])
                .name("ordered")
                .order(Order::Latest),
        );
        crate::support::gateway::start(database, "", vec![handler]).await
    };
    // Insert an idle lane that is old enough to be purged. Its deletion tells the test that the purge has run.
    let other =
        "insert into hookgate.lanes (lane, subscription, label, state, class, pending, next_seq, due, touched_at)
                 select decode(md5('other'), 'hex'), id, 'other', 'idle', 0, 0, 1, now(), now() - interval '2 hours'
                   from hookgate.subscriptions limit 1";
    execute(&pool, other).await;
    let gateway = restart().await;
    eventually("the purge was there", 1, async || {
        number(&pool, "select count(*) from hookgate.lanes").await
    })
    .await;
    assert_eq!(number(&pool, "select version from hookgate.lanes").await, 9);
    gateway.shutdown().await;
    execute(
        &pool,
        "update hookgate.lanes set touched_at = now() - interval '101 days'",
    )
    .await;
    let gateway = restart().await;
    eventually("it is gone", 0, async || {
        number(&pool, "select count(*) from hookgate.lanes").await
    })
    .await;
    gateway.shutdown().await;
}

/// Changes to patterns, conditions and order apply only to events that are recorded afterwards.
#[tokio::test]
async fn jobs_queued_before_a_change_to_order_latest_all_still_run() {
    let (database, pool) = database_with_effects().await;
    let ordered = |order| controlled_handler(on("stripe", &["*"]).name("ordered").order(order));
    let gateway = start(&database, "", vec![ordered(Order::Lane).0]).await;
    execute(&pool, "update hookgate.subscriptions set paused = true").await;
    let send = async |gateway: &Running, id: &str, version: i64| -> Uuid {
        let body =
            json!({"id": id, "type": "a.b", "created": version, "data": {"object": {"id": "hot"}}});
        Signed::stripe(body.to_string())
            .send(gateway.ingest_addr().unwrap())
            .await
            .id()
            .parse()
            .unwrap()
    };
    let mut queued = Vec::new();
    for version in [5, 3, 4] {
        queued.push(send(&gateway, &format!("evt_{version}"), version).await);
    }
    gateway.shutdown().await;

    let (handler, mut calls) = ordered(Order::Latest);
    let gateway = start(&database, "", vec![handler]).await;
    let mut later = Vec::new();
    for version in [6, 8, 7] {
        later.push(send(&gateway, &format!("evt_{version}"), version).await);
    }
    execute(&pool, "update hookgate.subscriptions set paused = false").await;
    for delivery in queued.into_iter().chain([later[1]]) {
        let call = calls.next().await;
        assert_eq!(call.delivery, delivery);
        call.succeed();
    }
    eventually("all is done", 0, async || unfinished(&pool).await).await;
    assert!(
        !calls.has_more(),
        "of what came after the change only the newest runs"
    );
    // This event is older than the one that was handled.
    let stale = send(&gateway, "evt_2", 2).await;
    eventually("it is stale", vec!["stale".to_owned()], async || {
        outcomes(&pool, stale).await
    })
    .await;
    gateway.shutdown().await;
}
