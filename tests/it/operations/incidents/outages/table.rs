//! Crosses each kind of failure with each kind of handler, with busy and rare traffic, and with one or two gateways.

use std::collections::BTreeSet;
use std::sync::Arc;

use hookgate::Running;
use serde_json::{Value, json};
use sqlx::{FromRow, PgPool};
use uuid::Uuid;

use super::application::{Application, Fault};
use super::{QUICK_TESTS, fail_for_twenty_minutes, send, wait_for_alerts};
use crate::destination::forwards::tls::Authority;
use crate::operations::incidents::{
    looked_again, pager, skip_alert_delays, skip_resolution_delays,
};
use crate::support::destination::Destination;
use crate::support::endpoints::start;
use crate::support::eventually::eventually;
use crate::support::gateway::{client, enable_housekeeping};
use crate::support::postgres::{database, use_fresh_databases};
use crate::support::rows::count;

const HANDLERS: [(&str, &str); 4] = [
    ("unordered", "order = 'none'"),
    ("ordered", ""),
    ("latest", "order = 'latest'"),
    (
        "batch",
        "order = 'lane'\nblock_for = '15m'\nbatch = { events = 4, wait = '10ms' }",
    ),
];

const PULL: &str =
    "[[pull]]\nname = 'ordered-pull'\nfrom = 'stripe'\norder = 'lane'\nblock_for = '15m'\n";
const EVENTS_PER_KEY: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Traffic {
    /// Enough failures to open a breaker.
    Busy,
    Rare,
}

struct Case {
    handler: String,
    cause: String,
    application: Arc<Application>,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: waits for alerts"]
async fn every_outage_alerts_once_and_drains_in_order_with_busy_traffic_and_two_gateways() {
    run(Traffic::Busy, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits for alerts"]
async fn every_outage_alerts_once_and_drains_in_order_with_rare_traffic_and_one_gateway() {
    run(Traffic::Rare, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: waits for alerts"]
async fn every_outage_alerts_once_and_drains_in_order_with_busy_traffic_and_one_gateway() {
    run(Traffic::Busy, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: waits for alerts"]
async fn every_outage_alerts_once_and_drains_in_order_with_rare_traffic_and_two_gateways() {
    run(Traffic::Rare, 2).await;
}

async fn run(traffic: Traffic, gateway_count: usize) {
    use_fresh_databases();
    enable_housekeeping();
    let database = database().await;
    let pool = database.pool().await;
    let mut pager_destination = Destination::answering(&[]).await;
    let folder = tempfile::tempdir().unwrap();
    let (mut cases, forwards) = start_applications(folder.path()).await;

    let (keys, failures) = match traffic {
        Traffic::Busy => (12, 10),
        Traffic::Rare => (2, 100_000),
    };
    let config = format!(
        "{forwards}{PULL}{}[breaker]\nfailures = {failures}\n{QUICK_TESTS}",
        pager(&pager_destination)
    );
    let mut gateways = Vec::new();
    for _ in 0..gateway_count {
        gateways.push(start(&database, &config, Vec::new()).await);
    }

    // The pull worker passes its jobs on to an application, and reports what that responds.
    let application = Application::start(Fault::Status(500), &Authority::new("unused")).await;
    let pull_worker = tokio::spawn(work(pull_url(&gateways[0]), application.url()));
    cases.push(Case {
        handler: "ordered-pull".to_owned(),
        cause: "the handler returned an error".to_owned(),
        application,
    });

    // The applications have worked before. An event of a type that never has would let later ones pass.
    let has_worked = "\
        insert into hookgate.streaks (handler, accepted_types) select name, '{a.b}' from hookgate.handlers
            on conflict (handler) do update set accepted_types = excluded.accepted_types";
    sqlx::raw_sql(has_worked).execute(&pool).await.unwrap();

    for number in 0..EVENTS_PER_KEY {
        for key in 0..keys {
            send(&gateways[key % gateway_count], key, number).await;
        }
    }
    fail_for_twenty_minutes(&pool, cases.len()).await;

    wait_for_alerts(&pool, cases.len()).await;
    // The consequences of the outage are now old enough for alerts of their own.
    skip_alert_delays(&pool).await;
    looked_again(&pool).await;

    for case in &cases {
        case.application.fix().await;
    }
    let unfinished = async || count(&pool, "jobs").await;
    eventually("the backlogs drain", 0, unfinished).await;
    skip_resolution_delays(&pool).await;
    wait_for_alerts(&pool, 2 * cases.len()).await;

    let mut alerts: Vec<Value> = Vec::new();
    while alerts.len() < 2 * cases.len() {
        alerts.push(serde_json::from_slice(&pager_destination.next().await.body).unwrap());
    }
    for case in &cases {
        assert_alerted_once(case, &alerts);
        for key in 0..keys {
            assert_delivered_in_order(&pool, case, key).await;
        }
    }
    assert!(!pager_destination.has_more());

    pull_worker.abort();
    for gateway in gateways {
        gateway.shutdown().await;
    }
}

/// Returns a case for each fault and kind of handler, and their forwards.
async fn start_applications(folder: &std::path::Path) -> (Vec<Case>, String) {
    let authority = Authority::new("ours");
    let ca = folder.join("ca.pem");
    std::fs::write(&ca, authority.pem()).unwrap();

    let mut cases = Vec::new();
    let mut forwards = String::new();
    for (index, fault) in Fault::ALL.into_iter().enumerate() {
        for (kind, options) in HANDLERS {
            let application = Application::start(fault, &authority).await;
            let handler = format!("{kind}-{index}");
            forwards += &format!(
                "[[forward]]\nname = '{handler}'\nfrom = 'stripe'\nto = '{}'\nsign = 'none'\n{options}\n",
                application.url()
            );
            match fault {
                Fault::Timeout => forwards += "timeout = '3s'\n",
                Fault::ExpiredCertificate => forwards += &format!("tls.ca.file = {ca:?}\n"),
                _ => {}
            }
            cases.push(Case {
                handler,
                cause: fault.cause(),
                application,
            });
        }
    }
    (cases, forwards)
}

fn pull_url(gateway: &Running) -> String {
    let operator = gateway.operator_addr().unwrap();
    format!("http://{operator}/api/v1/pull/ordered-pull")
}

async fn work(pull_url: String, application_url: String) {
    let client = client();
    loop {
        let claim = Uuid::new_v4();
        let request = client.post(format!("{pull_url}/claim"));
        let request = request.header("prefer", "wait=5");
        let response = request.json(&json!({ "claim": claim, "max": 10 })).send();
        let claimed: Value = response.await.unwrap().json().await.unwrap();

        for job in claimed["jobs"].as_array().into_iter().flatten() {
            let body = job["body"].as_str().unwrap().to_owned();
            let response = client.post(&application_url).body(body).send().await;
            let is_success = response.unwrap().status().is_success();

            let result = if is_success { "ack" } else { "nack" };
            let report = client.post(format!("{pull_url}/{result}"));
            let report = report.json(&json!({ "claim": claim, "job": job["job"] }));
            report.send().await.unwrap().error_for_status().unwrap();
        }
    }
}

fn assert_alerted_once(case: &Case, alerts: &[Value]) {
    let incident = format!("handler_failing:{}", case.handler);
    let own: Vec<&Value> = alerts
        .iter()
        .filter(|alert| alert["incident"]["id"] == incident)
        .collect();

    let types: Vec<&Value> = own.iter().map(|alert| &alert["type"]).collect();
    assert_eq!(types, ["handler.failing", "incident.resolved"], "{own:?}");

    let text = own[0]["text"].as_str().unwrap().to_lowercase();
    assert!(text.contains(&case.cause), "{text}");
}

async fn assert_delivered_in_order(pool: &PgPool, case: &Case, key: usize) {
    let Case { handler, .. } = case;
    let sent: Vec<String> = (0..EVENTS_PER_KEY)
        .map(|number| format!("evt_{key}_{number}"))
        .collect();
    let mut received = case.application.accepted();
    received.retain(|id| sent.contains(id));

    let attempts = attempts(pool, handler, &sent).await;
    let has_block_for = handler.starts_with("batch") || handler == "ordered-pull";
    let overtaken = if has_block_for {
        overtaken_at_the_fix(&attempts, &sent)
    } else {
        &[]
    };
    let flagged: BTreeSet<&String> = attempts
        .iter()
        .filter_map(|attempt| attempt.out_of_order.then_some(&attempt.event))
        .collect();
    assert_eq!(flagged, BTreeSet::from_iter(overtaken), "{handler}");

    if handler.starts_with("latest") {
        assert_eq!(received, sent[EVENTS_PER_KEY - 1..], "{handler}");
        return;
    }
    if handler.starts_with("unordered") || !overtaken.is_empty() {
        received.sort();
    }
    assert_eq!(received, sent, "{handler}");
}

#[derive(Debug, FromRow)]
struct Attempt {
    event: String,
    is_success: bool,
    out_of_order: bool,
}

async fn attempts(pool: &PgPool, handler: &str, events: &[String]) -> Vec<Attempt> {
    let query = "\
        select d.provider_id as event, a.outcome = 'ok' as is_success, a.out_of_order
          from hookgate.attempts a
          join hookgate.deliveries d on d.id = a.delivery
          join hookgate.subscriptions u on u.id = a.subscription
          join hookgate.handlers h on h.id = u.handler
         where h.name = $1 and d.provider_id = any($2)
         order by a.started_at, a.seq";
    let query = sqlx::query_as(query).bind(handler).bind(events);
    query.fetch_all(pool).await.unwrap()
}

/// After `block_for`, a later event is tried straight after a failing one. If the fix lands between these two attempts,
/// the later event goes first. Returns the events that were overtaken, and fails if it happened in any other way.
fn overtaken_at_the_fix<'a>(attempts: &[Attempt], sent: &'a [String]) -> &'a [String] {
    let first_success = attempts.iter().position(|it| it.is_success).unwrap();
    let overtaken = &sent[..sent.binary_search(&attempts[first_success].event).unwrap()];
    assert!(
        overtaken.is_empty() || overtaken.contains(&attempts[first_success - 1].event),
        "{attempts:#?}"
    );
    overtaken
}
