//! Tests that a failing event which keeps later events waiting is reported once, with a command that skips it.

use hookgate::Running;
use http::StatusCode;
use serde_json::{Value, json};
use sqlx::PgPool;

use super::outages::fail_for_twenty_minutes;
use super::{incident_types, looked_again, pager, skip_alert_delays, skip_resolution_delays};
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, shorten_intervals, start};
use crate::support::operator::{command, get, post};
use crate::support::postgres::database;
use crate::support::rows::count;
use crate::support::scripted_server::ScriptedServer;
use crate::support::work::{execute, make_jobs_due};

const SUCCEEDED: &str = "attempts where outcome = 'ok' and subscription in \
                         (select id from hookgate.subscriptions where ordering = 'lane')";

/// An application that responds with 500 if the body contains `bad`.
async fn application() -> ScriptedServer {
    ScriptedServer::start(|request| async move {
        if String::from_utf8_lossy(&request.body).contains("bad") {
            StatusCode::INTERNAL_SERVER_ERROR
        } else {
            StatusCode::OK
        }
    })
    .await
}

fn forward(source: &str, application: &ScriptedServer) -> String {
    format!(
        "[[forward]]\nname = 'app'\nfrom = '{source}'\nto = 'http://{}/'\nsign = 'none'\norder = 'lane'\nblock_for = '72h'\n",
        application.addr
    )
}

async fn send(gateway: &Running, event: Signed) {
    let to = gateway.ingest_addr().unwrap();
    assert_eq!(event.send_with_retries(to).await.status, 202);
}

fn invoice_event(id: &str, invoice: &str) -> Signed {
    let object = json!({"object": "invoice", "id": invoice});
    let event = json!({"id": id, "type": "invoice.updated", "data": {"object": object}});
    Signed::stripe(event.to_string())
}

async fn wait_for_failure(pool: &PgPool) {
    eventually("an event fails", true, async || {
        count(pool, "jobs where failures > 0").await > 0
    })
    .await;
}

async fn pass_six_minutes(pool: &PgPool) {
    let travel = "\
        update hookgate.jobs
           set failing_since = failing_since - interval '6 minutes',
               due = case when failures = 0 then due - interval '6 minutes' else due end";
    execute(pool, travel).await;
}

/// The arguments of the command that `text` offers for skipping an event.
fn skip_command(text: &str) -> &str {
    let start = text.find("jobs cancel").expect(text);
    text[start..].split('`').next().unwrap()
}

fn assert_mentions(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is missing from: {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_blocking_event_raises_one_alert_whose_command_skips_it() {
    let database = database().await;
    let pool = database.pool().await;
    let (application, mut alerts) = (application().await, Destination::answering(&[]).await);
    let config = forward("stripe", &application) + &pager(&alerts);
    let gateway = start(&database, &config, Vec::new()).await;
    send(&gateway, invoice_event("evt_bad", "in_1")).await;
    send(&gateway, invoice_event("evt_later", "in_1")).await;
    wait_for_failure(&pool).await;

    let (exit, status) = command(&gateway, "status").await;
    assert_eq!(exit, Some(0), "a deploy may explain it so far: {status}");

    shorten_intervals();
    pass_six_minutes(&pool).await;
    eventually("the alert", false, async || {
        skip_alert_delays(&pool).await;
        incident_types(&pool).await.is_empty()
    })
    .await;
    let alert: Value = serde_json::from_slice(&alerts.next().await.body).unwrap();
    let alert_text = alert["text"].as_str().unwrap();

    let (exit, status) = command(&gateway, "status").await;
    assert_eq!(exit, Some(1), "{status}");
    let (_, failing) = command(&gateway, "deliveries show evt_bad").await;
    let (_, waiting) = command(&gateway, "deliveries show evt_later").await;
    for text in [alert_text, &status, &failing, &waiting] {
        println!("{text}\n");
        let event = "`invoice.updated` `evt_bad`";
        assert_mentions(text, &[event, "1 later event"]);
        assert_eq!(
            text.contains("`invoice in_1`"),
            text != alert_text,
            "{text}"
        );
        assert_eq!(skip_command(text), skip_command(alert_text));
    }

    let long_failing = "update hookgate.jobs set failures = 9, failing_since = now() - interval '1 hour' where failures > 0";
    execute(&pool, long_failing).await;
    looked_again(&pool).await;
    skip_alert_delays(&pool).await;
    looked_again(&pool).await;
    let triggers =
        "deliveries where event_type in ('job.retrying', 'queue.old', 'handler.failing')";
    assert_eq!(count(&pool, triggers).await, 1);

    let (exit, said) = command(&gateway, skip_command(alert_text)).await;
    assert_eq!(exit, Some(0), "{said}");
    eventually("the later event runs", 1, async || {
        count(&pool, SUCCEEDED).await
    })
    .await;
    skip_resolution_delays(&pool).await;
    let resolution: Value = serde_json::from_slice(&alerts.next().await.body).unwrap();
    assert_eq!(resolution["type"], "incident.resolved");

    // Someone else may act on the same alert later.
    send(&gateway, invoice_event("evt_also_bad", "in_1")).await;
    wait_for_failure(&pool).await;
    command(&gateway, skip_command(alert_text)).await;
    assert_eq!(count(&pool, "jobs where failures > 0").await, 1);
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocking_event_is_named_by_its_object_and_can_be_skipped_while_it_hangs() {
    let database = database().await;
    let pool = database.pool().await;
    let application = ScriptedServer::start(|request| async move {
        match request.index {
            _ if !String::from_utf8_lossy(&request.body).contains("bad") => StatusCode::OK,
            0 => StatusCode::INTERNAL_SERVER_ERROR,
            _ => std::future::pending().await,
        }
    })
    .await;
    let gateway = start(&database, &forward("github", &application), Vec::new()).await;
    for (id, comment) in [("bad", 71), ("second", 72), ("third", 73)] {
        let body = json!({
            "action": "created", "repository": {"id": 5}, "issue": {"id": 6}, "comment": {"id": comment, "body": id},
        });
        send(
            &gateway,
            Signed::github(id, "issue_comment", body.to_string()),
        )
        .await;
    }
    wait_for_failure(&pool).await;
    eventually("its retry hangs", 1, async || {
        make_jobs_due(&pool).await;
        count(&pool, "jobs where state = 'running' and failures > 0").await
    })
    .await;

    let (_, shown) = command(&gateway, "deliveries show bad").await;
    assert_mentions(&shown, &["`issue_comment 71`", "2 later events"]);
    command(&gateway, skip_command(&shown)).await;
    eventually("the later events run", 2, async || {
        count(&pool, SUCCEEDED).await
    })
    .await;
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn blocked_lanes_add_no_alert_to_an_outage() {
    shorten_intervals();
    let database = database().await;
    let pool = database.pool().await;
    let (application, alerts) = (application().await, Destination::answering(&[]).await);
    let config = forward("stripe", &application) + &pager(&alerts);
    let gateway = start(&database, &config, Vec::new()).await;
    for number in 0..6 {
        let (id, invoice) = (format!("evt_bad_{number}"), format!("in_{}", number % 2));
        send(&gateway, invoice_event(&id, &invoice)).await;
    }

    fail_for_twenty_minutes(&pool, 1).await;
    eventually("the alert", false, async || {
        incident_types(&pool).await.is_empty()
    })
    .await;
    looked_again(&pool).await;
    skip_alert_delays(&pool).await;
    looked_again(&pool).await;

    let types = Vec::from_iter(incident_types(&pool).await);
    assert_eq!(types, ["handler.failing"]);
    let attention = get(&gateway, "attention").await.to_string();
    assert!(!attention.contains("jobs cancel"), "{attention}");
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incident_stays_open_if_only_one_of_two_blocking_events_is_skipped() {
    let database = database().await;
    let pool = database.pool().await;
    let application = application().await;
    // The worker checks the handler's state every two seconds, so the skip usually comes between two checks.
    let config = forward("stripe", &application)
        + "backoff_base = '10h'\nbackoff_cap = '10h'\n[breaker]\nlongest = '8s'\n";
    let gateway = start(&database, &config, Vec::new()).await;
    for number in 1..=2 {
        let invoice = format!("in_{number}");
        send(
            &gateway,
            invoice_event(&format!("evt_bad_{number}"), &invoice),
        )
        .await;
        send(
            &gateway,
            invoice_event(&format!("evt_later_{number}"), &invoice),
        )
        .await;
        eventually("it fails", number, async || {
            count(&pool, "jobs where failures > 0").await
        })
        .await;
    }
    let is_open = async || {
        let attention = get(&gateway, "attention").await;
        attention["incidents"][0]["id"] == "handler_failing:app"
    };

    let earlier = "update hookgate.jobs set failing_since = failing_since - interval '1 minute'";
    execute(&pool, earlier).await;
    eventually("the incident opens", true, is_open).await;

    let second_lane = "select encode(lane, 'hex') from hookgate.jobs where failures > 0 order by delivery desc limit 1";
    let lane: String = sqlx::query_scalar(second_lane)
        .fetch_one(&pool)
        .await
        .unwrap();
    eventually(
        "it is skipped between two attempts",
        StatusCode::OK,
        async || {
            post(&gateway, &format!("lanes/{lane}/skip"), json!({}))
                .await
                .0
        },
    )
    .await;

    eventually("the handler has caught up", 1, async || {
        let caught_up = count(&pool, "streaks where caught_up_at is not null").await;
        assert!(is_open().await, "the other event still fails");
        caught_up
    })
    .await;
    assert_eq!(count(&pool, SUCCEEDED).await, 1);
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_alert_for_a_handler_whose_only_lane_is_blocked_has_the_skip_command() {
    shorten_intervals();
    let database = database().await;
    let pool = database.pool().await;
    let (application, mut alerts) = (application().await, Destination::answering(&[]).await);
    let config = forward("stripe", &application) + &pager(&alerts);
    let gateway = start(&database, &config, Vec::new()).await;
    for id in ["evt_bad", "evt_2", "evt_3", "evt_4"] {
        send(&gateway, invoice_event(id, "in_1")).await;
    }
    wait_for_failure(&pool).await;
    pass_six_minutes(&pool).await;

    eventually("the alert", false, async || {
        skip_alert_delays(&pool).await;
        incident_types(&pool).await.is_empty()
    })
    .await;
    let alert: Value = serde_json::from_slice(&alerts.next().await.body).unwrap();
    let text = alert["text"].as_str().unwrap();
    println!("{text}");
    assert_mentions(text, &["`evt_bad`", "3 later events"]);

    command(&gateway, skip_command(text)).await;
    eventually("the later events run", 3, async || {
        count(&pool, SUCCEEDED).await
    })
    .await;
    gateway.shutdown().await;
}
