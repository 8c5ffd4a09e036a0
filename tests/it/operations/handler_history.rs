//! Tests the history of the backlog and the response times, and what the API says about a handler's outage.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use chrono::{DateTime, Utc};
use hookgate::Running;
use hookgate_store::histogram::Histogram;
use hookgate_store::sql::queue::history;
use http::StatusCode;
use serde_json::{Value, json};

use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, enable_housekeeping, start};
use crate::support::operator::{call, get, post};
use crate::support::ports::free_address;
use crate::support::postgres::database;
use crate::support::rows::count;
use crate::support::scripted_server::ScriptedServer;
use crate::support::work::{execute, unfinished};

fn forward(name: &str, application: &ScriptedServer, options: &str) -> String {
    format!(
        "[[forward]]\nname = '{name}'\nfrom = 'stripe'\nto = 'http://{}/'\nsign = 'none'\n{options}\n",
        application.addr
    )
}

async fn send(gateway: &Running, number: usize) {
    let event = Signed::stripe_event(&format!("evt_{number}"), "a.b", &format!("in_{number}"));
    let response = event
        .send_with_retries(gateway.ingest_addr().unwrap())
        .await;
    assert_eq!(response.status, 202);
}

/// The highest value of a field in any interval.
fn peak(history: &Value, field: &str) -> f64 {
    let items = history["items"].as_array().unwrap();
    let values = items.iter().filter_map(|item| item[field].as_f64());
    values.fold(0.0, f64::max)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_history_covers_all_gateways_and_survives_a_restart() {
    enable_housekeeping();
    let database = database().await;
    let application = ScriptedServer::start(|_| async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        StatusCode::OK
    })
    .await;
    let unreachable = format!(
        "[[forward]]\nname = 'down'\nfrom = 'stripe'\nto = 'http://{}/'\nsign = 'none'\nretry = ['1h']\n",
        free_address()
    );
    let config = forward("slow", &application, "") + &unreachable;
    let first = start(&database, &config, Vec::new()).await;
    let second = start(&database, &config, Vec::new()).await;
    send(&first, 1).await;
    send(&second, 2).await;

    eventually("both are recorded", (json!(2), true), async || {
        let all = get(&first, "handler-history").await;
        let down = get(&first, "handler-history?handler=down").await;
        (
            all["response_time"]["count"].clone(),
            peak(&down, "pending") > 0.0,
        )
    })
    .await;
    first.shutdown().await;
    second.shutdown().await;

    let restarted = start(&database, &config, Vec::new()).await;
    for step in ["15s", "24m", "12h"] {
        let slow = get(
            &restarted,
            &format!("handler-history?handler=slow&step={step}"),
        )
        .await;
        assert_eq!(slow["response_time"]["count"], 2, "{slow}");
        assert!(
            slow["response_time"]["p50_seconds"].as_f64() > Some(0.04),
            "{slow}"
        );

        let down = get(
            &restarted,
            &format!("handler-history?handler=down&step={step}"),
        )
        .await;
        assert_eq!(down["response_time"], Value::Null, "{down}");
        assert!(peak(&down, "pending") > 0.0, "{down}");
    }

    let status = async |query: &str| {
        call(&restarted, &format!("handler-history?{query}"), None)
            .await
            .0
    };
    assert_eq!(status("handler=unknown").await, 404);
    assert_eq!(status("step=20s").await, 400);
    restarted.shutdown().await;
}

#[tokio::test]
async fn samples_and_response_times_add_up_and_expire() {
    let database = database().await;
    let pool = database.pool().await;
    // The first delivery is a day old. Handler 2 only replays it.
    let rows = "\
        insert into hookgate.sources (name, provider, release) values ('stripe', 'stripe', 1);
        insert into hookgate.handlers (id, name, kind, sources, patterns, ordering, release) overriding system value
        select n, 'h' || n, 'forward', '*', '{*}', 'none', 1 from generate_series(1, 2) n;
        insert into hookgate.subscriptions (id, source, handler, patterns, ordering) overriding system value
        select h.id, s.id, h.id, '{*}', 'none' from hookgate.sources s, hookgate.handlers h;
        insert into hookgate.jobs (delivery, event, subscription, run, retention, class)
        select rpad(lpad(to_hex((extract(epoch from now() - age) * 1000)::bigint), 12, '0'), 32, '0')::uuid,
               0, subscription, run, 'standard', 0
          from (values (interval '1 day', 1, 0), ('1 minute', 1, 0), ('1 day', 2, 1)) jobs (age, subscription, run)";
    execute(&pool, rows).await;

    // All statements of a transaction write to the same intervals.
    let mut tx = pool.begin().await.unwrap();
    history::sample_backlog(&mut tx, &mut Default::default())
        .await
        .unwrap();
    let [short, long] = [vec![1], vec![2, 0, 3]].map(|counts| history::Attempts {
        response_times: Histogram(counts),
        ..Default::default()
    });
    for histograms in [vec![("h1", &short)], vec![("h1", &long), ("h2", &short)]] {
        history::add_attempts(&mut tx, &histograms).await.unwrap();
    }
    tx.commit().await.unwrap();

    let query = "\
        select distinct handler, pending, (oldest_seconds / 3600)::int, response_times
          from hookgate.handler_history order by handler";
    let stored: Vec<(i32, i64, i32, Vec<i64>)> =
        sqlx::query_as(query).fetch_all(&pool).await.unwrap();
    let expected = [
        (0, 3, 24, vec![4, 0, 3]),
        (1, 2, 24, vec![3, 0, 3]),
        (2, 1, 0, vec![1]),
    ];
    assert_eq!(stored, expected);

    for (age, rows_left) in [
        ("5 hours", 9),
        ("2 hours", 6),
        ("2 days", 3),
        ("33 days", 0),
    ] {
        let earlier = format!("update hookgate.handler_history set at = at - interval '{age}'");
        execute(&pool, &earlier).await;
        history::purge(&mut pool.acquire().await.unwrap())
            .await
            .unwrap();
        assert_eq!(count(&pool, "handler_history").await, rows_left, "{age}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn retrying_a_handler_that_is_down_starts_recovery_and_reports_progress() {
    let database = database().await;
    let pool = database.pool().await;
    let is_fixed = Arc::new(AtomicBool::new(false));
    let application = ScriptedServer::start({
        let is_fixed = Arc::clone(&is_fixed);
        move |_| {
            let is_fixed = is_fixed.load(Ordering::SeqCst);
            std::future::ready(if is_fixed {
                StatusCode::OK
            } else {
                StatusCode::NOT_FOUND
            })
        }
    })
    .await;
    // With its own schedule, the handler is never tested early, and the other jobs keep waiting after the fix.
    let config = forward("app", &application, "retry = ['1h']");
    let gateway = start(&database, &config, Vec::new()).await;
    let outage = async || get(&gateway, "handlers").await["items"][0]["outage"].clone();

    for number in 0..3 {
        send(&gateway, number).await;
    }
    eventually("all have failed", 3, async || {
        count(&pool, "jobs where state = 'waiting'").await
    })
    .await;
    execute(
        &pool,
        "update hookgate.jobs set failing_since = failing_since - interval '1 minute'",
    )
    .await;
    eventually("it is down", 1, async || {
        count(&pool, "streaks where down_at is not null").await
    })
    .await;

    let down = outage().await;
    assert_eq!(
        (&down["state"], &down["pending"]),
        (&json!("down"), &json!(3))
    );
    let next_test: DateTime<Utc> = down["next_test_at"].as_str().unwrap().parse().unwrap();
    assert!((next_test - Utc::now()).num_minutes() > 30, "{down}");

    // The extra attempt is not the job's last one.
    let (_, retry) = post(&gateway, "handlers/app/retry", json!({})).await;
    assert_eq!(retry, json!({"handler": "app", "retried": 1}));
    let waits_again = "jobs where attempt = 2 and state = 'waiting'";
    eventually("it has failed again", 1, async || {
        count(&pool, waits_again).await
    })
    .await;

    let sample = "\
        insert into hookgate.handler_history (grain, at, handler, pending)
        select 60, now() + interval '1 hour', id, 3 from hookgate.handlers";
    execute(&pool, sample).await;
    is_fixed.store(true, Ordering::SeqCst);
    post(&gateway, "handlers/app/retry", json!({})).await;
    eventually("there is an estimate", true, async || {
        outage().await["seconds_left"].is_number()
    })
    .await;

    let catching_up = outage().await;
    assert_eq!(catching_up["state"], "catching_up");
    assert_eq!(
        (&catching_up["pending"], &catching_up["peak_pending"]),
        (&json!(2), &json!(3))
    );
    assert_eq!(unfinished(&pool).await, 2);
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_ends_the_wait_of_an_open_breaker() {
    let database = database().await;
    let pool = database.pool().await;
    let mut application = Destination::answering(&[503]).await;
    let config = format!(
        "[[forward]]\nname = 'app'\nfrom = 'stripe'\nto = '{}'\nsign = 'none'\nattempts = 9\n\
         [breaker]\nfailures = 1\nopen_for = '1h'\nlongest = '1h'\n",
        application.url()
    );
    let gateway = start(&database, &config, Vec::new()).await;
    send(&gateway, 1).await;
    application.next().await;
    eventually("it has failed", 1, async || {
        count(
            &pool,
            "jobs, hookgate.breakers b where jobs.failures > 0 and b.state = 'open'",
        )
        .await
    })
    .await;
    execute(&pool, "update hookgate.jobs set due = now()").await;

    let (_, retry) = post(&gateway, "handlers/app/retry", json!({})).await;
    assert_eq!(retry["retried"], 1);
    eventually("it is delivered", 0, async || unfinished(&pool).await).await;

    let (_, retry) = post(&gateway, "handlers/app/retry", json!({})).await;
    assert_eq!(retry["retried"], 0);
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_behind_a_breaker_that_an_operator_opened_changes_nothing() {
    let database = database().await;
    let pool = database.pool().await;
    let application = ScriptedServer::start(|_| async { StatusCode::INTERNAL_SERVER_ERROR }).await;
    let config = forward("app", &application, "retry = ['1h']");
    let gateway = start(&database, &config, Vec::new()).await;
    send(&gateway, 1).await;
    let delayed = "jobs where state = 'waiting' and attempt = 1 and due > now()";
    eventually("it has failed", 1, async || count(&pool, delayed).await).await;
    post(&gateway, "breakers/open", json!({ "name": "app" })).await;

    let (_, retry) = post(&gateway, "handlers/app/retry", json!({})).await;
    assert_eq!(retry, json!({"handler": "app", "retried": 0}));
    assert_eq!(count(&pool, delayed).await, 1);
    gateway.shutdown().await;
}
