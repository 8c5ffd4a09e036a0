//! Tests commands whose attempt may or may not have taken effect. They must not be reported as failed, and the side
//! effect must not be repeated.

use hookgate::{Context, Handler, HandlerError, Order, Raw, Running, on};
use serde_json::{Value, json};
use sqlx::PgPool;

use super::retries::{forward, state};
use super::{ACME, CommandRequest, SOURCE, order, pays};
use crate::support::controlled_handler::controlled_handler;
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, client, enable_housekeeping, gateway_builder, start};
use crate::support::postgres::{database, each_case, use_fresh_databases};
use crate::support::work::{
    SIMULATE_RESTORE, attempts, dead_reasons, execute, make_jobs_due, number, numbered_attempts,
};

/// Posts a command, and returns its delivery's id.
pub(super) async fn charge(gateway: &Running, key: &str) -> String {
    CommandRequest::of(gateway.ingest_addr().unwrap(), ACME)
        .post("/in/payments/charge", key, order(key))
        .await
        .id()
        .to_owned()
}

pub(super) async fn becomes(gateway: &Running, key: &str, expected: &'static str) {
    let (to, path) = (
        gateway.ingest_addr().unwrap(),
        format!("/in/payments/charge/{key}"),
    );
    eventually(key, expected, async || {
        state(&CommandRequest::of(to, ACME).get(&path).await.json)
    })
    .await;
}

pub(super) async fn operate(gateway: &Running, path: &str, body: Value) -> Value {
    let url = format!("http://{}/api/v1/{path}", gateway.operator_addr().unwrap());
    let answer = client().post(url).json(&body).send().await.unwrap();
    assert!(
        answer.status().is_success(),
        "{}",
        answer.text().await.unwrap()
    );
    answer.json().await.unwrap()
}

pub(super) async fn replay(gateway: &Running, id: &str) -> Value {
    operate(gateway, &format!("deliveries/{id}/replay"), json!({})).await
}

/// Waits until exactly one job is held, and returns its hold.
pub(super) async fn hold(gateway: &Running) -> Value {
    let url = format!("http://{}/api/v1/held", gateway.operator_addr().unwrap());
    let list = async || {
        client()
            .get(&url)
            .send()
            .await
            .unwrap()
            .json::<Value>()
            .await
            .unwrap()["items"]
            .take()
    };
    eventually("one job is held", Some(1), async || {
        list().await.as_array().map(Vec::len)
    })
    .await;
    list().await[0].take()
}

pub(super) async fn approve(gateway: &Running) {
    let path = format!("held/{}/approve", hold(gateway).await["id"]);
    operate(gateway, &path, json!({"reason": "it had no effect"})).await;
}

pub(super) async fn until_tried(pool: &PgPool, outcomes: &[&str]) {
    eventually("the attempts", numbered_attempts(outcomes), async || {
        attempts(pool).await
    })
    .await;
}

#[tokio::test]
async fn a_lost_attempt_still_needs_approval_after_a_later_attempt_that_sent_nothing() {
    enable_housekeeping();
    for later in each_case(["snoozed", "failed"]) {
        let (database, mut api) = (database().await, Destination::answering(&[400]).await);
        let pool = database.pool().await;
        let gateway = start(
            &database,
            &forward(&format!(
                "to = '{}'\nhold = true\nretry = ['1h', '1h']",
                api.url()
            )),
            vec![],
        )
        .await;
        operate(&gateway, "pause", json!({"all": true})).await;
        charge(&gateway, "k").await;
        let history = format!(
            "insert into hookgate.attempts (retention, delivery, event, subscription, run, attempt, outcome, started_at, ended_at)
             select retention, delivery, event, subscription, run, n, outcome, now(), now()
               from hookgate.jobs, (values (1, 'lost'), (2, '{later}')) as t(n, outcome);
             update hookgate.jobs set attempt = 2"
        );
        execute(&pool, &history).await;
        operate(&gateway, "resume", json!({"all": true})).await;
        until_tried(&pool, &["lost", later, "held"]).await;
        assert!(!api.has_more());
        // An approval permits one retry. The API answers that retry with 400, which proves that the retry had no
        // effect. So the next attempt needs no new approval.
        approve(&gateway).await;
        until_tried(&pool, &["lost", later, "held", "failed"]).await;
        make_jobs_due(&pool).await;
        becomes(&gateway, "k", "completed").await;
        gateway.shutdown().await;
    }
}

#[tokio::test]
async fn each_ambiguous_response_needs_its_own_approval_before_a_retry() {
    let (database, api) = (
        database().await,
        Destination::answering(&[302, 303, 408]).await,
    );
    let pool = database.pool().await;
    let gateway = start(
        &database,
        &forward(&format!("to = '{}'\nhold = true", api.url())),
        vec![],
    )
    .await;
    charge(&gateway, "k").await;
    for tries in 1..=3 {
        until_tried(&pool, &["held"; 3][..tries]).await;
        approve(&gateway).await;
    }
    becomes(&gateway, "k", "completed").await;
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_command_is_failed_only_if_the_status_proves_that_it_had_no_effect() {
    let cases = [
        (302, "uncertain"),
        (303, "uncertain"),
        (400, "failed"),
        (408, "uncertain"),
        (307, "failed"),
    ];
    let (database, api) = (
        database().await,
        Destination::answering(&cases.map(|(status, _)| status)).await,
    );
    let gateway = start(
        &database,
        &forward(&format!(
            "to = '{}'\nidempotent = true\nattempts = 1",
            api.url()
        )),
        vec![],
    )
    .await;
    for (status, expected) in cases {
        charge(&gateway, &status.to_string()).await;
        becomes(&gateway, &status.to_string(), expected).await;
    }
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_409_or_410_from_the_destination_makes_a_command_uncertain() {
    let cases = [(409, "uncertain"), (410, "uncertain"), (402, "failed")];
    let (database, api) = (
        database().await,
        Destination::answering(&cases.map(|(status, _)| status)).await,
    );
    let config = forward(&format!(
        "to = '{}'\nidempotent = true\npermanent = '4xx'",
        api.url()
    ));
    let gateway = start(&database, &config, vec![]).await;
    for (status, expected) in cases {
        charge(&gateway, &status.to_string()).await;
        becomes(&gateway, &status.to_string(), expected).await;
    }
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_cancelled_command_is_uncertain_only_if_it_was_running() {
    for (order, lanes) in each_case([(Order::None, 0), (Order::Lane, 1)]) {
        let database = database().await;
        let (handler, mut calls) = controlled_handler(pays().order(order));
        let gateway = start(
            &database,
            &format!("{SOURCE}ordering_key = ['json:/data/object/id']"),
            vec![handler],
        )
        .await;
        charge(&gateway, "running").await;
        let call = calls.next().await;
        assert_eq!(
            number(
                &database.pool().await,
                "select count(*) from hookgate.lanes"
            )
            .await,
            lanes
        );
        operate(&gateway, "pause", json!({"all": true})).await;
        charge(&gateway, "queued").await;
        operate(
            &gateway,
            "jobs/cancel",
            json!({"handler": "pay", "running": true}),
        )
        .await;
        becomes(&gateway, "running", "uncertain").await;
        becomes(&gateway, "queued", "failed").await;
        drop(call);
        gateway.shutdown().await;
    }
}

/// Returns two handlers whose jobs end up dead. `calls` fails inside `cx.step`, and `refuses` fails without using a
/// step.
fn dying(source: &str) -> Vec<Handler> {
    async fn calls(_: Raw, cx: &mut Context) -> Result<(), HandlerError> {
        cx.step("charge", async |_| {
            Err(HandlerError::because("the bank does not answer"))
        })
        .await
    }
    async fn refuses(_: Raw, _: &mut Context) -> Result<(), HandlerError> {
        Err(HandlerError::because("no such order"))
    }
    let named = |name: &str| on(source, &["*"]).name(name).attempts(1);
    vec![named("calls").run(calls), named("refuses").run(refuses)]
}

#[tokio::test]
async fn a_superseded_command_is_reported_as_failed() {
    let (database, api) = (database().await, Destination::answering(&[]).await);
    let options = "idempotent = true\norder = 'latest'\nordering_key = 'json:/customer'";
    let gateway = start(
        &database,
        &forward(&format!("to = '{}'\n{options}", api.url())),
        vec![],
    )
    .await;
    let to = gateway.ingest_addr().unwrap();
    operate(&gateway, "pause", json!({"all": true})).await;
    for key in ["older", "newer"] {
        CommandRequest::of(to, ACME)
            .post(
                "/in/payments/charge",
                key,
                json!({"customer": "c"}).to_string(),
            )
            .await;
    }
    operate(&gateway, "resume", json!({"all": true})).await;
    becomes(&gateway, "newer", "completed").await;
    becomes(&gateway, "older", "failed").await;
    let seen = CommandRequest::of(to, ACME)
        .get("/in/payments/charge/older")
        .await
        .json;
    assert_eq!(seen["results"][0]["reason"], "superseded", "{seen}");
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_dead_job_with_an_unfinished_step_is_uncertain() {
    let database = database().await;
    let gateway = start(&database, SOURCE, dying("payments")).await;
    charge(&gateway, "k").await;
    becomes(&gateway, "k", "uncertain").await;
    let seen = CommandRequest::of(gateway.ingest_addr().unwrap(), ACME)
        .get("/in/payments/charge/k")
        .await
        .json;
    assert_eq!(
        [0, 1].map(|n| state(&seen["results"][n])),
        ["uncertain", "failed"]
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_replacing_forward_repeats_an_uncertain_command_only_if_the_replay_names_it() {
    let (database, api) = (database().await, Destination::answering(&[500, 400]).await);
    let config = forward(&format!(
        "to = '{}'\nidempotent = true\nattempts = 1",
        api.url()
    ));
    let before = start(&database, &config, vec![]).await;
    let mut ids = Vec::new();
    for state in ["uncertain", "failed", "completed"] {
        ids.push(charge(&before, state).await);
        becomes(&before, state, state).await;
    }
    before.shutdown().await;

    let replacement = config
        .replace("'pay'", "'new'")
        .replace(&api.url(), &format!("{}/new", api.url()));
    let gateway = start(&database, &replacement, vec![]).await;
    let done = operate(&gateway, "handlers/pay/redrive", json!({"to": "new"})).await;
    assert_eq!(
        (&done["made"], &done["left"]),
        (&json!(1), &json!(1)),
        "{done}"
    );
    becomes(&gateway, "failed", "completed").await;
    // The completed command also needs `force`.
    for (handlers, deliveries) in [(json!(null), 0), (json!(["new"]), 1)] {
        let asked = json!({"filter": {"source": "payments"}, "only": "unhandled", "handlers": handlers, "plan": true});
        let preview = operate(&gateway, "replays", asked).await;
        assert_eq!(preview["deliveries"], deliveries, "{preview}");
    }
    for id in &ids {
        assert_eq!(replay(&gateway, id).await["queued"], json!([]));
    }
    let named = operate(
        &gateway,
        &format!("deliveries/{}/replay", ids[0]),
        json!({"handlers": ["new"]}),
    )
    .await;
    assert_eq!(named["queued"], json!(["new"]));
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_replacing_forward_repeats_a_held_call_only_if_the_replay_names_it() {
    enable_housekeeping();
    let (database, api) = (database().await, Destination::answering(&[500]).await);
    let pool = database.pool().await;
    let options = format!(
        "from = 'stripe'\nto = '{}'\nsign = 'none'\nidempotent = true\nretry = ['1h']",
        api.url()
    );
    let before = start(
        &database,
        &format!("[[forward]]\nname = 'old'\n{options}"),
        vec![],
    )
    .await;
    let sent = Signed::stripe_event("evt_1", "a.b", "in_1")
        .send(before.ingest_addr().unwrap())
        .await;
    until_tried(&pool, &["failed"]).await;
    execute(
        &pool,
        "update hookgate.attempts set started_at = started_at - interval '2 days'",
    )
    .await;
    make_jobs_due(&pool).await;
    hold(&before).await;
    before.shutdown().await;

    let gateway = start(
        &database,
        &format!("[[forward]]\nname = 'new'\n{options}")
            .replace(&api.url(), &format!("{}/new", api.url())),
        vec![],
    )
    .await;
    let plain = replay(&gateway, sent.id()).await;
    assert_eq!(plain["queued"], json!([]), "{plain}");
    assert!(
        plain["skipped"]
            .to_string()
            .contains("may have taken effect"),
        "{plain}"
    );
    let asked = json!({"filter": {"source": "stripe"}, "only": "unhandled", "plan": true});
    assert_eq!(operate(&gateway, "replays", asked).await["deliveries"], 0);
    let named = operate(
        &gateway,
        &format!("deliveries/{}/replay", sent.id()),
        json!({"handlers": ["new"]}),
    )
    .await;
    assert_eq!(named["queued"], json!(["new"]));
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_redrive_does_not_move_a_job_that_has_run_a_step() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, "", dying("stripe")).await;
    Signed::stripe_event("evt_1", "a.b", "in_1")
        .send(gateway.ingest_addr().unwrap())
        .await;
    eventually("both are dead", 2, async || dead_reasons(&pool).await.len()).await;
    assert_eq!(
        operate(&gateway, "handlers/calls/redrive", json!({"to": "refuses"})).await["moved"],
        0
    );
    assert_eq!(
        operate(&gateway, "handlers/refuses/redrive", json!({"to": "calls"})).await["moved"],
        1
    );
    gateway.shutdown().await;
}

fn looking_up(url: &str) -> String {
    forward(&format!(
        "to = '{url}'\nlookup = '{url}/{{key}}'\nretry = ['1h', '1h']"
    ))
}

#[tokio::test]
#[ignore = "system: waits for real timeouts"]
async fn a_lookups_404_counts_only_after_the_earlier_attempt_had_time_to_finish() {
    for outcome in each_case(["failed", "timeout", "lost"]) {
        let (database, mut api) = (
            database().await,
            Destination::answering(&[504, 404, 404]).await,
        );
        let pool = database.pool().await;
        let gateway = start(&database, &looking_up(&api.url()), vec![]).await;
        charge(&gateway, "k").await;
        until_tried(&pool, &["failed"]).await;
        execute(
            &pool,
            &format!("update hookgate.attempts set outcome = '{outcome}', status = null"),
        )
        .await;
        make_jobs_due(&pool).await;
        until_tried(&pool, &[outcome, "snoozed"]).await;
        execute(&pool, "update hookgate.attempts set ended_at = ended_at - interval '1 minute' where attempt = 1")
            .await;
        make_jobs_due(&pool).await;
        becomes(&gateway, "k", "completed").await;
        assert_eq!(
            number(
                &pool,
                "select count(*) from hookgate.notices where kind = 'lookup.resent'"
            )
            .await,
            1
        );
        for method in ["POST", "GET", "GET", "POST"] {
            assert_eq!(api.next().await.method, method);
        }
        gateway.shutdown().await;
    }
}

#[tokio::test]
async fn an_empty_lookup_result_holds_the_command_for_an_operator() {
    let empty = [
        "",
        "[]",
        "{}",
        "null",
        r#"{"data": null}"#,
        r#"{"object": "list", "data": []}"#,
    ];
    let found = [
        r#"{"id": "ch_1", "refunds": []}"#,
        r#"{"data": {"id": "ch_1"}, "errors": []}"#,
        r#"{"data": [{"id": "ch_1"}], "errors": []}"#,
    ];
    for body in each_case(empty.into_iter().chain(found)) {
        let api = axum::Router::new().fallback(
            axum::routing::get(move || async move { body })
                .post(async || http::StatusCode::BAD_GATEWAY),
        );
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/charges", listener.local_addr().unwrap());
        tokio::spawn(async move { axum::serve(listener, api).await });
        let database = database().await;
        let pool = database.pool().await;
        let gateway = start(&database, &looking_up(&url), vec![]).await;
        charge(&gateway, "k").await;
        until_tried(&pool, &["failed"]).await;
        make_jobs_due(&pool).await;
        if found.contains(&body) {
            becomes(&gateway, "k", "completed").await;
        } else {
            becomes(&gateway, "k", "uncertain").await;
            approve(&gateway).await;
            until_tried(&pool, &["failed", "held", "failed"]).await;
        }
        gateway.shutdown().await;
    }
}

#[tokio::test]
async fn a_rejected_command_that_may_have_run_before_a_restore_is_uncertain() {
    use_fresh_databases();
    let (database, api) = (database().await, Destination::answering(&[]).await);
    let config = forward(&format!(
        "to = '{}'\nhold = true\nhold_when = 'always'",
        api.url()
    ));
    let gateway = gateway_builder()
        .settings(super::approval::settings(&database, &config))
        .start()
        .await
        .unwrap();
    for (expected, meanwhile) in [("failed", "select"), ("uncertain", SIMULATE_RESTORE)] {
        charge(&gateway, expected).await;
        let path = format!("held/{}/reject", hold(&gateway).await["id"]);
        execute(&database.pool().await, meanwhile).await;
        operate(&gateway, &path, json!({"reason": "not again"})).await;
        becomes(&gateway, expected, expected).await;
    }
    becomes(&gateway, "failed", "failed").await;
}

#[tokio::test]
async fn a_command_that_was_pending_in_a_backup_is_held_or_looked_up() {
    use_fresh_databases();
    for is_held in [true, false] {
        let (database, mut api) = (database().await, Destination::answering(&[]).await);
        let config = if is_held {
            forward(&format!("to = '{}'\nhold = true", api.url()))
        } else {
            looking_up(&api.url().to_string())
        };
        let gateway = start(&database, &config, vec![]).await;
        operate(&gateway, "pause", json!({"all": true})).await;
        charge(&gateway, "before").await;
        gateway.shutdown().await;
        execute(&database.pool().await, SIMULATE_RESTORE).await;
        let gateway = start(&database, &config, vec![]).await;
        operate(&gateway, "resume", json!({"all": true})).await;
        becomes(&gateway, "before", "uncertain").await;
        assert!((is_held || api.next().await.method == "GET") && !api.has_more());
        charge(&gateway, "after").await;
        becomes(&gateway, "after", "completed").await;
        approve(&gateway).await;
        becomes(&gateway, "before", "completed").await;
    }
}
