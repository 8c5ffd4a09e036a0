//! Tests that a handler which fails on everything is alerted, and one with bad events is not.

use hookgate::{HandlerError, Running, on};
use serde_json::Value;
use sqlx::PgPool;

use super::pager;
use crate::support::controlled_handler::controlled_handler;
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, client, shorten_intervals, start};
use crate::support::postgres::database;
use crate::support::recording_handler::failing_first;
use crate::support::rows::count;
use crate::support::work::{execute, make_jobs_due, number};

async fn send(gateway: &Running, id: &str, object: &str) {
    assert_eq!(
        Signed::stripe_event(id, "a.b", object)
            .send_with_retries(gateway.ingest_addr().unwrap())
            .await
            .status,
        202
    );
}

/// Waits until so many jobs have failed, and makes all that has happened older.
async fn age(pool: &PgPool, failed: i64) {
    eventually("failures", failed, async || {
        count(pool, "jobs where failing_since is not null").await
    })
    .await;
    let older = "update hookgate.jobs set failing_since = failing_since - interval '70s' where failing_since is not null;
                 update hookgate.streaks set succeeded_at = succeeded_at - interval '70s', failed_at = failed_at - interval '70s'";
    execute(pool, older).await;
}

async fn failing(gateway: &Running) -> Vec<String> {
    let found = findings(gateway, "handler.failing").await;
    let about = |found: &Value| found["about"].as_str().unwrap().to_owned();
    found.iter().map(about).collect()
}

async fn findings(gateway: &Running, kind: &str) -> Vec<Value> {
    let url = format!(
        "http://{}/api/v1/attention",
        gateway.operator_addr().unwrap()
    );
    let shown: Value = client()
        .get(url)
        .send()
        .await
        .unwrap()
        .json()
        .await
        .unwrap();
    let findings = shown["findings"].as_array().unwrap().iter();
    assert!(
        findings
            .clone()
            .all(|found| found["kind"] != "check.failing"),
        "{shown}"
    );
    findings
        .filter(|found| found["kind"] == kind)
        .cloned()
        .collect()
}

async fn forward(name: &str, status: u16, more: &str) -> String {
    let to = Destination::answering(&[status; 500]).await.url();
    format!(
        "[[forward]]\nname = '{name}'\nfrom = 'stripe'\nto = '{to}'\nsign = 'none'\nretry = ['1h']\n{more}\n"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_handler_failure_alerts_once_two_events_have_failed() {
    shorten_intervals();
    let database = database().await;
    let pool = database.pool().await;
    let mut alerts = Destination::answering(&[]).await;
    let mut config = pager(&alerts) + "events = ['handler.failing']\n";
    for status in [400, 401, 404] {
        config += &forward(&format!("app{status}"), status, "").await;
    }
    let (rust, _runs) = failing_first(on("stripe", &["*"]).name("rust"), u32::MAX, || {
        HandlerError::because("no")
    });
    let gateway = start(&database, &config, vec![rust]).await;
    send(&gateway, "evt_1", "a").await;
    age(&pool, 4).await;
    assert_eq!(failing(&gateway).await, [""; 0]);
    send(&gateway, "evt_2", "b").await;
    age(&pool, 8).await;
    assert_eq!(
        failing(&gateway).await,
        ["app400", "app401", "app404", "rust"]
    );
    let mut texts = String::new();
    for _ in 0..4 {
        texts += serde_json::from_slice::<Value>(&alerts.next().await.body).unwrap()["text"]
            .as_str()
            .unwrap();
    }
    assert!(
        texts.contains("(status 401): 2 events failed. For example, the event `a.b` `evt_")
            && texts.contains(". Check that the forward and its"),
        "{texts}"
    );
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn superseding_events_count_towards_a_failing_handler_but_blocked_ones_do_not() {
    shorten_intervals();
    let database = database().await;
    let pool = database.pool().await;
    let config = forward("lane", 401, "order = 'lane'\nblock_for = '2h'").await
        + &forward("latest", 401, "order = 'latest'").await;
    let gateway = start(&database, &config, Vec::new()).await;
    for (id, attempts) in [("evt_1", 2), ("evt_2", 3), ("evt_3", 4)] {
        send(&gateway, id, "same").await;
        eventually("attempts", attempts, async || {
            count(&pool, "attempts where outcome = 'failed'").await
        })
        .await;
    }
    eventually("they are noted", 2, async || {
        count(&pool, "streaks where failed_at is not null").await
    })
    .await;
    age(&pool, 2).await;
    assert_eq!(failing(&gateway).await, ["latest"]);
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_destination_that_always_returns_429_counts_as_failing() {
    let database = database().await;
    let gateway = start(&database, &forward("limited", 429, "").await, Vec::new()).await;
    send(&gateway, "evt_1", "a").await;
    send(&gateway, "evt_2", "b").await;
    let pool = database.pool().await;
    eventually("it is found", vec!["limited".to_owned()], async || {
        execute(
            &pool,
            "update hookgate.jobs set failing_since = now() - interval '70s' where failing_since is not null",
        )
        .await;
        failing(&gateway).await
    })
    .await;
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_recovery_old_failing_events_do_not_mark_the_handler_as_failing_again() {
    let database = database().await;
    let pool = database.pool().await;
    let (billing, mut calls) = controlled_handler(
        on("stripe", &["*"])
            .name("billing")
            .retry(&[std::time::Duration::from_secs(3600); 5]),
    );
    let gateway = start(
        &database,
        "breaker = { open_for = '200ms', longest = '200ms' }",
        vec![billing],
    )
    .await;
    send(&gateway, "evt_0", "a").await;
    calls.next().await.succeed();
    eventually("it is noted", 1, async || count(&pool, "streaks").await).await;
    for id in ["evt_1", "evt_2"] {
        send(&gateway, id, id).await;
        calls.next().await.fail();
    }
    age(&pool, 2).await;
    assert_eq!(failing(&gateway).await, ["billing"]);
    eventually("that is stored", 1, async || {
        count(&pool, "streaks where down_at is not null").await
    })
    .await;
    send(&gateway, "evt_3", "a").await;
    calls.next().await.succeed();
    eventually("it catches up", "catching_up".into(), async || {
        super::outages::state(&gateway, "billing").await
    })
    .await;
    eventually("that is stored", 1, async || {
        count(&pool, "streaks where recovered_at is not null").await
    })
    .await;
    make_jobs_due(&pool).await;
    calls.next().await.fail();
    calls.next().await.fail();
    eventually("both failed again", 2, async || {
        count(&pool, "jobs where failures = 2").await
    })
    .await;
    age(&pool, 2).await;
    assert_eq!(failing(&gateway).await, [""; 0]);
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handler_that_fails_most_events_is_reported_with_the_share() {
    let database = database().await;
    let pool = database.pool().await;
    let to = Destination::answering(&[500, 500, 500, 500, 200])
        .await
        .url();
    let config = format!(
        "[[forward]]\nname = 'app'\nfrom = 'stripe'\nto = '{to}'\nsign = 'none'\nretry = ['1h']\nconcurrency = 1"
    );
    let gateway = start(&database, &config, Vec::new()).await;
    for id in ["a", "b", "c", "d", "e"] {
        send(&gateway, id, id).await;
    }
    let counted = "select coalesce(sum(first_attempts), 0)::bigint from hookgate.handler_history where grain = 15";
    eventually("they are counted", 5, async || number(&pool, counted).await).await;
    assert_eq!(failing(&gateway).await, [""; 0], "it may be a burst");

    let two_minutes = "
        with counted as (delete from hookgate.handler_history where grain = 15 and first_attempts > 0 returning *)
        insert into hookgate.handler_history (grain, at, handler, first_attempts, first_failures)
        select 15, now() - ago, handler, sum(first_attempts), sum(first_failures)
          from counted, unnest(array[interval '0s', '61s']) as ago group by ago, handler";
    execute(&pool, two_minutes).await;
    let found = findings(&gateway, "handler.failing").await;
    assert_eq!(
        found[0]["summary"],
        "Handler app failed on 80% of the last minute's 5 events (status 500): 4 retrying, 0 waiting"
    );
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handler_that_is_behind_is_reported_with_its_response_time() {
    let database = database().await;
    let pool = database.pool().await;
    let (slow, mut calls) = controlled_handler(on("stripe", &["*"]).name("slow").concurrency(1));
    let gateway = start(&database, "", vec![slow]).await;
    send(&gateway, "evt_1", "a").await;
    let running = calls.next().await;
    send(&gateway, "evt_2", "b").await;

    // Bucket 59 of the histogram has the times from 23 to 28 seconds.
    let behind = "
        update hookgate.jobs set due = now() - interval '6 minutes';
        insert into hookgate.handler_history (grain, at, handler, response_times)
        select 60, now(), id, array_fill(0, array[59]) || 10 from hookgate.handlers";
    execute(&pool, behind).await;
    let found = findings(&gateway, "queue.old").await;
    let summary = found[0]["summary"].as_str().unwrap();
    assert!(
        summary.ends_with("It takes about 25s to respond"),
        "{summary}"
    );

    running.succeed();
    calls.next().await.succeed();
    gateway.shutdown().await;
}
