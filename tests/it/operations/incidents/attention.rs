//! Tests that `status`, the API, the metric and the alert events give the same answer to "what needs attention".

use std::collections::BTreeSet;
use std::process::Stdio;

use hookgate::{HandlerError, Running, on};
use hookgate_config::ProcessRole;
use hookgate_store::sql::queue::unserved;
use serde_json::{Value, json};
use tokio::process::Command;

use super::{incident_types, skip_alert_delays};
use crate::operations::quarantine::{WRONG, order, shop};
use crate::support::controlled_handler::controlled_handler;
use crate::support::eventually::eventually;
use crate::support::gateway::{
    Signed, client, config, enable_housekeeping, start, start_with, toml,
};
use crate::support::operator::get;
use crate::support::postgres::{TestDatabase, database, use_fresh_databases};
use crate::support::recording_handler::recording_handler;
use crate::support::rows::count;
use crate::support::work::execute;

const BILLING: &str = "[[pull]]\nname = \"billing\"\nfrom = \"stripe\"\n";

fn api(gateway: &Running) -> String {
    format!("http://{}", gateway.operator_addr().unwrap())
}

fn hookgate() -> Command {
    let mut command = Command::new(crate::support::built::hookgate());
    command
        .env_remove("HOOKGATE_CONFIG")
        .env_remove("HOOKGATE_TOKEN")
        .kill_on_drop(true);
    command
}

/// Returns the exit code of `status --json`, and the kinds of its findings. Leaves out the notice that every restart gives.
async fn status(gateway: &Running) -> (i32, BTreeSet<String>) {
    let output = hookgate()
        .args(["status", "--json", "--api", &api(gateway)])
        .output()
        .await
        .unwrap();
    let shown: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(shown["ok"], output.status.success(), "{shown}");
    let kinds = shown["findings"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|found| found["kind"] != "source.short_gap")
        .map(|found| found["kind"].as_str().unwrap().into());
    (output.status.code().unwrap(), kinds.collect())
}

fn answer(code: i32, kinds: &[&str]) -> (i32, BTreeSet<String>) {
    (code, kinds.iter().map(|kind| (*kind).to_owned()).collect())
}

async fn post(gateway: &Running, path: &str, body: Value) {
    let answer = client()
        .post(format!("{}/api/v1/{path}", api(gateway)))
        .json(&body)
        .send()
        .await
        .unwrap();
    assert!(
        answer.status().is_success(),
        "{path}: {}",
        answer.text().await.unwrap()
    );
}

async fn send(gateway: &Running, id: &str) -> String {
    Signed::stripe_event(id, "a.b", id)
        .send(gateway.ingest_addr().unwrap())
        .await
        .id()
        .to_owned()
}

async fn without_worker(database: &TestDatabase, more: &str) -> Running {
    let mut config = config(database, more);
    config.server.roles = [ProcessRole::Ingest, ProcessRole::Operator].into();
    start_with(config, Vec::new()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn late_jobs_without_a_worker_are_in_the_status_the_metric_and_the_alerts() {
    enable_housekeeping();
    let database = database().await;
    let pool = database.pool().await;
    let settings = format!(
        "{}[[pull]]\nname = \"pager\"\nfrom = \"hookgate\"\n",
        BILLING.replace("billing", "lonely")
    );
    // Only a worker registers handlers.
    start(&database, &settings, Vec::new())
        .await
        .shutdown()
        .await;
    let gateway = without_worker(&database, &settings).await;
    assert_eq!(status(&gateway).await, answer(1, &["workers.none"]));
    send(&gateway, "evt_1").await;
    gateway.shutdown().await;
    execute(
        &pool,
        "update hookgate.jobs set due = now() - interval '3 hours'",
    )
    .await;
    execute(
        &pool,
        "update hookgate.handlers set unserved_since = now() - interval '3 hours'",
    )
    .await;

    let gateway = without_worker(&database, &settings).await;
    assert_eq!(
        status(&gateway).await,
        answer(1, &["handler.unserved", "queue.old", "workers.none"])
    );
    eventually(
        "alerts",
        answer(1, &["handler.unserved", "queue.old", "workers.none"]).1,
        async || {
            skip_alert_delays(&pool).await;
            incident_types(&pool).await
        },
    )
    .await;
    assert_eq!(count(&pool, "open_incidents").await, 1);
    let series = r#"hookgate_attention{kind="queue.old",about="lonely",severity="warning"} 1"#;
    let metrics = async || {
        client()
            .get(format!("{}/metrics", api(&gateway)))
            .send()
            .await
            .unwrap()
            .text()
            .await
    };
    eventually("the metric", true, async || {
        metrics().await.unwrap().contains(series)
    })
    .await;
    gateway.shutdown().await;
}

/// Otherwise the end of `workers.none` would leave `handler.unserved` to open a second incident.
#[tokio::test(flavor = "multi_thread")]
async fn a_handler_is_served_as_soon_as_a_worker_returns() {
    let database = database().await;
    let pool = database.pool().await;
    start(&database, BILLING, Vec::new()).await.shutdown().await;
    let gateway = without_worker(&database, BILLING).await;
    send(&gateway, "evt_1").await;
    let age = "update hookgate.handlers set unserved_since = now() - interval '2 minutes'";
    eventually(
        "the handler has no worker",
        answer(1, &["handler.unserved", "workers.none"]),
        async || {
            execute(&pool, age).await;
            status(&gateway).await
        },
    )
    .await;

    // The lock keeps maintenance from noting that the worker is back.
    let mut lock = pool.begin().await.unwrap();
    sqlx::query("select from hookgate.handlers for no key update")
        .execute(&mut *lock)
        .await
        .unwrap();
    let add_worker = "
        insert into hookgate.workers (id, host, release, config_hash, handlers, heartbeat_at, schema_version)
        select gen_random_uuid(), 'worker', 1, '', '{billing}', now() + interval '1 hour', max(version)
          from hookgate.migrations";
    execute(&pool, add_worker).await;

    assert_eq!(status(&gateway).await, answer(0, &[]));
    let handlers = get(&gateway, "handlers").await;
    let billing = &handlers["items"][0];
    assert_eq!(
        (&billing["name"], &billing["handler_unserved"]),
        (&json!("billing"), &Value::Null)
    );
    let in_gauge = unserved::names(&mut lock).await.unwrap();
    assert!(in_gauge.is_empty(), "{in_gauge:?}");

    lock.rollback().await.unwrap();
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_and_erased_jobs_need_no_attention() {
    enable_housekeeping();
    let database = database().await;
    let pool = database.pool().await;
    let (mail, mut calls) = controlled_handler(on("stripe", &["*"]).name("mail"));
    let gateway = start(&database, BILLING, vec![mail]).await;
    let id = send(&gateway, "evt_1").await;
    let call = calls.next().await;
    post(
        &gateway,
        "jobs/cancel",
        json!({ "delivery": id, "handler": "billing" }),
    )
    .await;
    assert_eq!(count(&pool, "dead").await, 1);
    assert_eq!(status(&gateway).await, answer(0, &[]));

    call.end(HandlerError::because("hopeless").permanent());
    eventually("it is dead", 2, async || count(&pool, "dead").await).await;
    execute(
        &pool,
        "update hookgate.dead set died_at = now() - interval '2 days'",
    )
    .await;
    assert_eq!(status(&gateway).await, answer(1, &["job.dead"]));
    post(
        &gateway,
        "incidents/mute",
        json!({ "id": "dead_jobs:mail", "for": "1h" }),
    )
    .await;
    assert_eq!(status(&gateway).await, answer(0, &["job.dead"]));
    post(
        &gateway,
        "incidents/unmute",
        json!({ "id": "dead_jobs:mail" }),
    )
    .await;
    post(
        &gateway,
        "incidents/acknowledge",
        json!({ "id": "dead_jobs:mail" }),
    )
    .await;
    assert_eq!(status(&gateway).await, answer(1, &["job.dead"]));
    assert_eq!(
        count(&pool, "audit where action like 'incident.%'").await,
        3
    );
    crate::support::operator::erase(&gateway, json!({ "filter": { "source": "stripe" } })).await;
    assert_eq!(status(&gateway).await, answer(0, &[]));
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn status_reports_a_parked_delivery_until_it_is_replayed() {
    let database = database().await;
    let pool = database.pool().await;
    let (mail, _runs) = recording_handler(on("stripe", &["*"]).name("mail"));
    let gateway = start(&database, "", vec![mail]).await;
    send(&gateway, "evt_1").await;
    Signed::stripe_event("evt_1", "a.c", "other")
        .send(gateway.ingest_addr().unwrap())
        .await;
    assert_eq!(
        status(&gateway).await,
        answer(1, &["delivery.conflict", "delivery.parked"])
    );
    let parked = "select id::text from hookgate.deliveries where conflict_with is not null";
    let id: String = sqlx::query_scalar(parked).fetch_one(&pool).await.unwrap();
    post(&gateway, &format!("deliveries/{id}/replay"), json!({})).await;
    assert_eq!(status(&gateway).await, answer(0, &["delivery.conflict"]));
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unsigned_events_open_an_incident_only_if_no_signed_ones_arrive() {
    let database = database().await;
    let pool = database.pool().await;
    let (mail, _runs) = recording_handler(on("stripe", &["*"]).name("mail"));
    let gateway = start(&database, "", vec![mail]).await;
    let url = format!("http://{}/in/stripe", gateway.ingest_addr().unwrap());
    let send_unsigned = async |total: i64| {
        let response = client()
            .post(&url)
            .json(&json!({"id": "evt_0", "type": "a.b"}))
            .send()
            .await
            .unwrap();
        assert_eq!(response.status(), 401);
        eventually("it is quarantined", total, async || {
            count(&pool, "refusals").await
        })
        .await;
    };

    send_unsigned(1).await;
    send(&gateway, "evt_1").await;
    send_unsigned(2).await;
    send_unsigned(3).await;
    assert_eq!(status(&gateway).await, answer(0, &[]));

    send_unsigned(4).await;
    assert_eq!(status(&gateway).await, answer(1, &["request.refused"]));
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn status_reports_rejected_requests_even_with_quarantine_disabled() {
    let gateway = start(
        &database().await,
        &shop(WRONG, "quarantine = false"),
        Vec::new(),
    )
    .await;
    assert_eq!(
        order("evt_1")
            .send(gateway.ingest_addr().unwrap())
            .await
            .status,
        401
    );
    assert_eq!(status(&gateway).await, answer(1, &["request.refused"]));
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_with_an_inactive_config_is_only_a_notice() {
    let database = database().await;
    let gateway = start(
        &database,
        "[retention]\nlong = \"400d\"\nreceipts = \"500d\"",
        Vec::new(),
    )
    .await;
    assert_eq!(status(&gateway).await, answer(0, &[]));
    let mut other = config(&database, "");
    other.server.roles = [ProcessRole::Operator].into();
    let other = start_with(other, Vec::new()).await;
    eventually("it is named", true, async || {
        status(&gateway).await.1.contains("config.not_in_force")
    })
    .await;
    assert_eq!(status(&other).await, answer(0, &["config.not_in_force"]));
    other.shutdown().await;
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_that_fails_is_a_finding_and_hides_no_other() {
    use_fresh_databases();
    let database = database().await;
    let gateway = start(&database, BILLING, Vec::new()).await;
    post(&gateway, "pause", json!({ "all": true })).await;
    execute(
        &database.pool().await,
        "alter table hookgate.conflicts rename to hidden",
    )
    .await;
    assert_eq!(
        status(&gateway).await,
        answer(1, &["check.failing", "pause.active"])
    );
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn a_slow_plan_is_no_outage_of_the_database() {
    use_fresh_databases();
    let database = database().await;
    let folder = tempfile::tempdir().unwrap();
    let settings = format!("{}operator_connections = 1\n", toml(&database, ""));
    std::fs::write(folder.path().join("hookgate.toml"), settings).unwrap();
    let written = folder.path().join("log");
    let file = std::fs::File::create(&written).unwrap();
    let mut serve = hookgate();
    serve
        .args(["dev", "--json"])
        .current_dir(folder.path())
        .stdout(Stdio::piped())
        .stderr(file);
    let mut gateway = serve.spawn().unwrap();
    let log = || std::fs::read_to_string(&written).unwrap();
    let mut lines = tokio::io::AsyncBufReadExt::lines(tokio::io::BufReader::new(
        gateway.stdout.take().unwrap(),
    ));
    let api = loop {
        let line = lines
            .next_line()
            .await
            .unwrap()
            .unwrap_or_else(|| panic!("it did not start: {}", log()));
        if let Some((_, rest)) = line.split_once("\"operator\"") {
            let address = rest.split("127.0.0.1:").nth(1).expect("an address");
            break format!(
                "http://127.0.0.1:{}",
                address.split(|c: char| !c.is_ascii_digit()).next().unwrap()
            );
        }
    };

    let mut lock = database.pool().await.begin().await.unwrap();
    sqlx::query("lock table hookgate.deliveries")
        .execute(&mut *lock)
        .await
        .unwrap();
    let plan = json!({ "filter": { "source": "stripe" }, "plan": true });
    eventually("a timeout is logged", true, async || {
        let planned = client()
            .post(format!("{api}/api/v1/replays"))
            .json(&plan)
            .send();
        let _ = tokio::join!(planned, client().get(format!("{api}/readyz")).send());
        log().contains("database.slow") || log().contains("database.away")
    })
    .await;
    assert!(!log().contains("database.away"), "{}", log());
    gateway.kill().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_is_a_notice_until_its_job_keeps_failing() {
    let database = database().await;
    let pool = database.pool().await;
    let (mail, mut calls) = controlled_handler(
        on("stripe", &["*"])
            .name("mail")
            .retry(&[std::time::Duration::from_secs(3600); 9]),
    );
    let gateway = start(&database, "", vec![mail]).await;
    let id = send(&gateway, "evt_1").await;
    calls.next().await.fail();
    eventually("it has failed", 1, async || {
        count(&pool, "jobs where failures = 1").await
    })
    .await;
    execute(
        &pool,
        "update hookgate.jobs set failing_since = now() - interval '31 minutes'",
    )
    .await;
    assert_eq!(status(&gateway).await, answer(0, &["job.retrying"]));

    execute(&pool, "update hookgate.jobs set failures = 5").await;
    assert_eq!(status(&gateway).await, answer(1, &["job.retrying"]));

    post(
        &gateway,
        "jobs/cancel",
        json!({ "delivery": id, "handler": "mail" }),
    )
    .await;
    assert_eq!(status(&gateway).await, answer(0, &[]));
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_breaker_is_a_notice_at_first_and_while_its_handler_is_paused() {
    let database = database().await;
    let gateway = start(&database, BILLING, Vec::new()).await;
    let open = "insert into hookgate.breakers (name, state, failures, openings, opened_at, open_until)
                values ('https://a.test:443#billing', 'open', 10, 1, now(), now() + interval '20 seconds')";
    let pool = database.pool().await;
    execute(&pool, open).await;
    assert_eq!(status(&gateway).await, answer(0, &["destination.open"]));

    execute(
        &pool,
        "update hookgate.breakers set opened_at = now() - interval '1 minute'",
    )
    .await;
    assert_eq!(status(&gateway).await, answer(1, &["destination.open"]));

    post(&gateway, "pause", json!({ "handler": "billing" })).await;
    assert_eq!(
        status(&gateway).await,
        answer(0, &["destination.open", "pause.active"])
    );
    gateway.shutdown().await;
}
