//! `hold_when` makes forwards and pull handlers wait for a person before their first attempt, and an alert says so.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use hookgate::Running;
use hookgate::config::Settings;
use serde_json::{Value, json};

use super::retries::forward;
use super::{ACME, CommandRequest, SOURCE};
use crate::support::batch::Batching;
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, client, gateway_builder, toml};
use crate::support::one_forward::load;
use crate::support::postgres::{TestDatabase, database, each_case};
use crate::support::rows::count;
use crate::support::work::{execute, make_jobs_due, unfinished};

const LARGE: &str = "hold_when = { json = '/amount', above = 500 }";

pub(super) fn settings(database: &TestDatabase, text: &str) -> Settings {
    load(&toml(database, text), &BTreeMap::new()).unwrap_or_else(|error| panic!("{error}"))
}

async fn start(database: &TestDatabase, text: &str) -> Running {
    gateway_builder()
        .settings(settings(database, text))
        .start()
        .await
        .expect("start the gateway")
}

async fn operate(gateway: &Running, path: &str, body: Option<Value>) -> Value {
    let url = format!("http://{}/api/v1/{path}", gateway.operator_addr().unwrap());
    let request = body.map_or_else(
        || client().get(&url),
        |body| client().post(&url).json(&body),
    );
    let answer = request.send().await.unwrap();
    assert!(
        answer.status().is_success(),
        "{path}: {}",
        answer.text().await.unwrap()
    );
    answer.json().await.unwrap()
}

/// Waits until exactly one job is held, and decides on it.
async fn decide(gateway: &Running, verb: &str) {
    let held = async || {
        operate(gateway, "held", None).await["items"]
            .as_array()
            .unwrap()
            .clone()
    };
    eventually("one job is held", 1, async || held().await.len()).await;
    operate(
        gateway,
        &format!("held/{}/{verb}", held().await[0]["id"]),
        Some(json!({"reason": "by phone"})),
    )
    .await;
}

/// Sends a refund, and returns its state once that is not `pending`.
async fn refund(gateway: &Running, key: &str, body: &str) -> Value {
    let ask = CommandRequest::of(gateway.ingest_addr().unwrap(), ACME).with("prefer", "wait=20");
    ask.post("/in/payments/refund", key, body).await.json
}

#[tokio::test]
async fn a_refund_above_the_limit_waits_and_happens_once() {
    let (database, mut bank) = (database().await, Destination::answering(&[]).await);
    // With `hold`, a held attempt that counted as one would make the first call look like a repeat.
    let gateway = start(
        &database,
        &forward(&format!("to = '{}'\nhold = true\n{LARGE}", bank.url())),
    )
    .await;
    assert_eq!(
        refund(&gateway, "small", r#"{"amount":"500"}"#).await["state"],
        "completed"
    );
    bank.next().await;

    let large = r#"{"amount":501}"#;
    for _ in 0..2 {
        let seen = refund(&gateway, "large", large).await;
        assert_eq!(
            (&seen["state"], &seen["results"][0]["reason"]),
            (&json!("held"), &json!("approval"))
        );
    }
    assert!(!bank.has_more());
    let (_, shown) = super::decisions::run(&gateway, &["held", "show", "1"]).await;
    assert!(
        shown.contains("caller: acme") && shown.contains(&format!("| {large}")),
        "{shown}"
    );
    decide(&gateway, "approve").await;
    assert_eq!(refund(&gateway, "large", large).await["state"], "completed");
    assert_eq!(bank.next().await.body, large);

    assert_eq!(
        refund(&gateway, "whole", "{}").await["state"],
        "held",
        "no amount may mean all of it"
    );
    decide(&gateway, "reject").await;
    let seen = refund(&gateway, "whole", "{}").await;
    assert_eq!(
        (&seen["state"], &seen["results"][0]["decision"]),
        (&json!("failed"), &json!("rejected"))
    );
    assert_eq!(seen["results"][0]["error"], "rejected by local: by phone");
    operate(
        &gateway,
        &format!("deliveries/{}/replay", seen["id"].as_str().unwrap()),
        Some(json!({})),
    )
    .await;
    let again = refund(&gateway, "whole", "{}").await;
    assert_eq!(
        (&again["state"], &again["results"][0]["decision"]),
        (&json!("held"), &Value::Null)
    );
    assert!(!bank.has_more());
    gateway.shutdown().await;
}

#[tokio::test]
async fn adding_hold_when_holds_queued_jobs_and_removing_it_releases_none() {
    let (database, mut bank) = (database().await, Destination::answering(&[]).await);
    let pool = database.pool().await;
    let with = |more: &str| {
        settings(
            &database,
            &forward(&format!("to = '{}'\nidempotent = true\n{more}", bank.url())),
        )
    };
    let (plain, holding) = (with(""), with("hold_when = 'always'"));
    let next = Arc::new(Mutex::new(holding));
    let read = Arc::clone(&next);
    let builder = gateway_builder().settings(plain.clone());
    let gateway = builder
        .reload_settings_with(move || Ok(read.lock().unwrap().clone()))
        .start()
        .await
        .unwrap();

    operate(&gateway, "pause", Some(json!({"handler": "pay"}))).await;
    let paused = refund(&gateway, "k", "{}").await;
    assert_eq!(
        (&paused["state"], &paused["results"][0]["reason"]),
        (&json!("held"), &Value::Null)
    );
    assert!(
        gateway
            .reload()
            .await
            .unwrap()
            .concat()
            .contains("hold_when")
    );
    operate(&gateway, "resume", Some(json!({"handler": "pay"}))).await;
    assert_eq!(
        refund(&gateway, "k", "{}").await["results"][0]["reason"],
        "approval"
    );
    decide(&gateway, "approve").await;
    assert_eq!(refund(&gateway, "k", "{}").await["state"], "completed");
    bank.next().await;

    let replay = format!("deliveries/{}/replay", paused["id"].as_str().unwrap());
    operate(&gateway, &replay, Some(json!({"force": true}))).await;
    eventually("a forced replay asks again", 1, async || {
        count(&pool, "jobs where state = 'held'").await
    })
    .await;
    let (_, listed) = super::decisions::run(&gateway, &["held", "list"]).await;
    assert!(listed.contains("a replay of a finished job"), "{listed}");
    *next.lock().unwrap() = plain;
    gateway.reload().await.unwrap();
    assert_eq!(refund(&gateway, "later", "[]").await["state"], "completed");
    assert_eq!(
        (
            bank.next().await.body,
            count(&pool, "jobs where state = 'held'").await
        ),
        ("[]".into(), 1)
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn one_held_event_holds_its_whole_batch_but_only_itself_with_a_transform() {
    let (mut whole, mut single) = (
        Destination::answering(&[]).await,
        Destination::answering(&[]).await,
    );
    let bank = Batching {
        provider: "gocardless",
        secret: "endpoint-secret",
        around: (r#"{"events":["#, "]}"),
        query: "",
    };
    let to = |name: &str, at: &Destination| {
        format!(
            "[[forward]]\nname = '{name}'\nfrom = 'batch'\nsign = 'none'\nto = '{}'\n{LARGE}\n",
            at.url()
        )
    };
    let script = "transform = 'event => ({ body: { amount: 1, id: event.body.id } })'";
    let database = database().await;
    let pool = database.pool().await;
    let text = format!(
        "{}{}{}{script}",
        bank.source(""),
        to("whole", &whole),
        to("single", &single)
    );
    let gateway = start(&database, &text).await;
    let event = |(id, amount): (&str, u32)| {
        json!({"id": id, "resource_type": "refunds", "action": "created", "amount": amount})
            .to_string()
    };
    bank.send(&gateway, &[("EV1", 5), ("EV2", 900)].map(event))
        .await;
    assert_eq!(
        serde_json::from_slice::<Value>(&single.next().await.body).unwrap()["id"],
        "EV1"
    );
    eventually("both wait", 2, async || {
        count(&pool, "jobs where state = 'held'").await
    })
    .await;
    assert!(!whole.has_more() && !single.has_more());
    bank.send(&gateway, &[("EV3", 5), ("EV4", 6)].map(event))
        .await;
    assert!(String::from_utf8_lossy(&whole.next().await.body).contains("EV4"));
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_pull_worker_gets_a_job_only_once_it_is_approved() {
    for order in each_case(["none", "lane"]) {
        let database = database().await;
        let pool = database.pool().await;
        let pull = "[[pull]]\nname = 'agent'\nfrom = 'payments'\nhold_for = '1h'";
        let lanes = if order == "lane" {
            "ordering_key = ['json:/amount']"
        } else {
            ""
        };
        let gateway = start(
            &database,
            &format!("{SOURCE}{pull}\norder = '{order}'\n{lanes}\n{LARGE}"),
        )
        .await;
        let send = async |amount: u32| {
            let body = json!({ "amount": amount }).to_string();
            CommandRequest::of(gateway.ingest_addr().unwrap(), ACME)
                .post("/in/payments/refund", &amount.to_string(), body)
                .await
        };
        let claim = async |id: &str| {
            operate(&gateway, "pull/agent/claim", Some(json!({ "claim": id }))).await
        };
        send(900).await;
        // The claim's id stays usable, as after any empty claim.
        eventually("it is held", 1, async || {
            assert_eq!(claim("one").await["jobs"], json!([]));
            count(&pool, "holds where expires_at is not null").await
        })
        .await;
        let next = async |id: &str, body: &str| {
            eventually("a job", json!(body), async || {
                claim(id).await["jobs"][0]["body"].clone()
            })
            .await;
            claim(id).await["jobs"][0]["attempt"].clone()
        };
        send(5).await;
        next("one", r#"{"amount":5}"#).await;
        decide(&gateway, "approve").await;
        assert_eq!(next("two", r#"{"amount":900}"#).await, 1);
        gateway.shutdown().await;
    }
}

#[tokio::test]
async fn a_gateway_with_an_outdated_config_applies_the_active_hold_when() {
    let (database, mut bank) = (database().await, Destination::answering(&[]).await);
    let pool = database.pool().await;
    let with = |more: &str| {
        let options = format!("to = '{}'\nidempotent = true\n{more}", bank.url());
        format!(
            "{}\n[[pull]]\nname = 'agent'\nfrom = 'payments'\n{more}",
            forward(&options)
        )
    };
    let outdated = start(&database, &with("")).await;
    start(&database, &with(LARGE)).await.shutdown().await;
    let send = async |key: &str, body: &str| {
        CommandRequest::of(outdated.ingest_addr().unwrap(), ACME)
            .post("/in/payments/refund", key, body)
            .await
    };
    send("large", r#"{"amount":501}"#).await;
    eventually("both wait", 2, async || {
        assert_eq!(
            operate(&outdated, "pull/agent/claim", Some(json!({"claim": "one"}))).await["jobs"],
            json!([])
        );
        count(&pool, "jobs where state = 'held'").await
    })
    .await;
    send("small", r#"{"amount":5}"#).await;
    assert_eq!(bank.next().await.body, r#"{"amount":5}"#);
    outdated.shutdown().await;
}

#[tokio::test]
async fn a_held_job_does_not_close_the_breaker_of_a_pull_handler() {
    let database = database().await;
    let pool = database.pool().await;
    let open = "insert into hookgate.breakers (name, state, openings, opened_at, open_until)
                values ('pull#agent', 'open', 1, now(), now())";
    execute(&pool, open).await;
    let pull =
        format!("{SOURCE}[[pull]]\nname = 'agent'\nfrom = 'payments'\nbreaker = true\n{LARGE}");
    let gateway = start(&database, &pull).await;
    let send = async |key: &str, body: &str| {
        CommandRequest::of(gateway.ingest_addr().unwrap(), ACME)
            .post("/in/payments/refund", key, body)
            .await
    };
    let claim = async || operate(&gateway, "pull/agent/claim", Some(json!({"claim": "one"}))).await;
    send("large", r#"{"amount":501}"#).await;
    eventually("it is held", 1, async || {
        claim().await;
        count(&pool, "holds").await
    })
    .await;
    assert_eq!(count(&pool, "breakers where state <> 'closed'").await, 1);
    send("small", r#"{"amount":5}"#).await;
    eventually(
        "the next job is the probe",
        json!(r#"{"amount":5}"#),
        async || claim().await["jobs"][0]["body"].clone(),
    )
    .await;
    gateway.shutdown().await;
}

#[tokio::test]
async fn each_hold_is_one_alert_with_a_link_however_many_gateways_run() {
    let (bank, mut chat) = (
        Destination::answering(&[500]).await,
        Destination::answering(&[]).await,
    );
    let alerts = "from = 'hookgate'\nevents = ['approval.needed']\nsign = 'none'";
    let text = format!(
        "[operator]\npublic_url = 'https://ops.example/gate'\n{}[[forward]]\nname = 'chat'\n{alerts}\nto = '{}'\n\
         [[forward]]\nname = 'held-itself'\n{alerts}\nto = '{}'\nhold_when = 'always'",
        forward(&format!("to = '{}'\nhold = true\n{LARGE}", bank.url())),
        chat.url(),
        bank.url()
    );
    let database = database().await;
    let pool = database.pool().await;
    let (gateway, other) = (start(&database, &text).await, start(&database, &text).await);
    for (key, amount, is_uncertain) in [("a", 70_707_070, false), ("b", 5, true)] {
        let command = refund(&gateway, key, &json!({ "amount": amount }).to_string()).await;
        let alert: Value = serde_json::from_slice(&chat.next().await.body).unwrap();
        let hold = operate(&gateway, "held?handler=pay", None).await["items"][0]["id"].clone();
        let url = format!("https://ops.example/gate/#/held?id={hold}");
        let detail = &alert["detail"];
        assert_eq!(
            (&detail["url"], &detail["delivery"]),
            (&json!(url), &command["id"])
        );
        assert_eq!(
            (&alert["about"], &detail["uncertain"]),
            (&json!("pay"), &json!(is_uncertain))
        );
        assert!(
            alert["text"].as_str().unwrap().ends_with(&url)
                && !alert.to_string().contains("70707070"),
            "{alert}"
        );
    }
    let summary =
        "2 jobs are waiting for approval in handler pay, of which 1 may have taken effect";
    eventually("status tells them apart", true, async || {
        operate(&gateway, "attention", None)
            .await
            .to_string()
            .contains(summary)
    })
    .await;
    eventually("the held alerts are passed over", 4, async || {
        count(&pool, "holds where alerted_at is not null").await
    })
    .await;
    assert_eq!(
        count(&pool, "deliveries where event_type = 'approval.needed'").await,
        2
    );
    gateway.shutdown().await;
    other.shutdown().await;
}

#[tokio::test]
async fn a_command_that_requires_approval_is_held_even_if_its_handler_has_no_hold() {
    let (database, mut bank) = (database().await, Destination::answering(&[]).await);
    let pool = database.pool().await;
    let gateway = start(
        &database,
        &forward(&format!("to = '{}'\nidempotent = true", bank.url())),
    )
    .await;
    operate(&gateway, "pause", Some(json!({"handler": "pay"}))).await;
    refund(&gateway, "k", "{}").await;
    // This is how a tool's `hold_when` is stored, which later releases must go on reading.
    let asked = r#"{"asks_approval": true, "hold_for_ms": 3600000}"#;
    execute(
        &pool,
        &format!("update hookgate.deliveries set sender = sender || '{asked}'"),
    )
    .await;
    operate(&gateway, "resume", Some(json!({"handler": "pay"}))).await;
    assert_eq!(
        refund(&gateway, "k", "{}").await["results"][0]["reason"],
        "approval"
    );
    assert_eq!(
        count(
            &pool,
            "holds where expires_at - held_at between '59 min' and '61 min'"
        )
        .await,
        1
    );
    assert!(!bank.has_more());
    gateway.shutdown().await;
}

#[tokio::test]
async fn when_compares_amounts_and_query_parameters_and_filters_events_without_them() {
    let (database, mut app) = (database().await, Destination::answering(&[]).await);
    let pool = database.pool().await;
    let when = "when = { any = [{ json = '/n', above = 5 }, { query = 'n', below = 0 }] }";
    let text = format!(
        "[[forward]]\nname = 'app'\nfrom = 'standard'\nsign = 'none'\nto = '{}'\n{when}\n",
        app.url()
    );
    let gateway = start(
        &database,
        &(text + &forward(&format!("to = '{}'\nidempotent = true\n{when}", app.url()))),
    )
    .await;
    let to = gateway.ingest_addr().unwrap();
    for (id, body) in [("a", r#"{"n":5}"#), ("b", "{}"), ("c", r#"{"n":"6"}"#)] {
        Signed::standard(id, body).send(to).await;
    }
    assert_eq!(app.next().await.body, r#"{"n":"6"}"#);
    for (query, body) in [("0", "[0]"), ("-1", "[1]")] {
        CommandRequest::of(to, ACME)
            .post(&format!("/in/payments/refund?n={query}"), query, body)
            .await;
    }
    assert_eq!(app.next().await.body, "[1]");
    make_jobs_due(&pool).await;
    eventually("all is done", 0, async || unfinished(&pool).await).await;
    assert!(!app.has_more());
    gateway.shutdown().await;
}
