//! Tests what the gateway does when a handler package reports an unhandled event or a failure.

use std::sync::{Arc, Mutex};

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, StatusCode};
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::support::eventually::eventually;
use crate::support::gateway::Signed;
use crate::support::one_forward::OneForward;
use crate::support::operator::{command, erase, get, post};
use crate::support::postgres::each_case;
use crate::support::rows::{count, tables_with};
use crate::support::sealing::KEY;
use crate::support::work::{number, unfinished};

const SECRET: &str = "whsec_AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";
const PAID: &str = "invoice.paid";
/// The application has no handler for this type until `handles_all` is set.
const UPDATED: &str = "invoice.updated";
/// The handler of this type fails until `handles_all` is set.
const VOIDED: &str = "invoice.voided";
const CAUSE: &str = "TypeError: no customer";
const DETAILS: &str = "Failed step: tell-crm\nStack:\n  at tellCrm (app.ts:12)";

/// A mock of an application that uses a handler package.
#[derive(Default)]
struct Application {
    handles_all: bool,
    handled: Vec<String>,
    requests: Vec<HeaderMap>,
}

async fn respond(
    State(application): State<Arc<Mutex<Application>>>,
    headers: HeaderMap,
    body: String,
) -> Response {
    let mut application = application.lock().unwrap();
    application.requests.push(headers);

    let events = match serde_json::from_str(&body).unwrap() {
        Value::Array(items) => items.iter().map(|item| item["body"].clone()).collect(),
        event => vec![event],
    };
    if !application.handles_all && events.iter().any(|event| event["type"] == VOIDED) {
        let report = format!("{CAUSE}\n{DETAILS}");
        return (
            StatusCode::INTERNAL_SERVER_ERROR,
            [("hookgate-failure", "handler")],
            report,
        )
            .into_response();
    }

    let mut unhandled = 0_u64;
    for (position, event) in events.iter().enumerate() {
        if application.handles_all || event["type"] == PAID {
            application
                .handled
                .push(event["id"].as_str().unwrap().to_owned());
        } else {
            unhandled |= 1 << position;
        }
    }
    [("hookgate-unhandled", format!("{unhandled:x}"))].into_response()
}

struct Fixture {
    forward: OneForward,
    application: Arc<Mutex<Application>>,
}

impl Fixture {
    async fn start(options: &str) -> Self {
        Self::with_retries("attempts = 2\nretry = ['10ms']", options).await
    }

    /// Starts with an application that has handled `UPDATED` as `evt_1`, and has then been rolled back.
    async fn rolled_back(retry_delay: &str, options: &str) -> Self {
        let retries = format!("attempts = 1000\nretry = ['{retry_delay}']");
        let app = Self::with_retries(&retries, options).await;
        app.deploy_all_handlers();
        app.deliver(&[("evt_1", UPDATED, 1)]).await;
        app.wait_for_one("streaks where accepted_types = '{invoice.updated}'")
            .await;
        app.application.lock().unwrap().handles_all = false;
        app
    }

    async fn with_retries(retries: &str, options: &str) -> Self {
        let application = Arc::<Mutex<Application>>::default();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let router = axum::Router::new()
            .fallback(respond)
            .with_state(Arc::clone(&application));
        tokio::spawn(async move { axum::serve(listener, router).await });

        let lines = format!(
            "to = 'http://{address}/'\nsecret = {{ env = 'APP_SECRET' }}\n{retries}\n{options}"
        );
        Self {
            forward: OneForward::start(&lines, &[("APP_SECRET", SECRET)]).await,
            application,
        }
    }

    async fn deliver(&self, events: &[(&str, &str, i64)]) {
        self.send(events).await;
        self.wait_until_idle().await;
    }

    /// Queues events of one invoice, each with its id, type and version, and then lets them all run.
    async fn send(&self, events: &[(&str, &str, i64)]) {
        post(&self.forward.running, "pause", json!({"all": true})).await;
        for (id, kind, version) in events {
            let data = json!({"object": {"id": "in_1", "object": "invoice"}});
            let event = json!({"id": id, "object": "event", "type": kind, "created": 1_700_000_000 + version, "data": data});
            self.forward.send(Signed::stripe(event.to_string())).await;
        }
        post(&self.forward.running, "resume", json!({"all": true})).await;
    }

    async fn wait_for_one(&self, rows: &str) {
        eventually(rows, 1, async || count(&self.forward.pool, rows).await).await;
    }

    async fn wait_until_idle(&self) {
        eventually("no job is left", 0, async || {
            unfinished(&self.forward.pool).await
        })
        .await;
        assert_eq!(
            number(
                &self.forward.pool,
                "select count(*) from hookgate.lanes where pending <> 0"
            )
            .await,
            0
        );
    }

    async fn path_of(&self, event: &str) -> String {
        let found = get(&self.forward.running, &format!("deliveries?id={event}")).await;
        format!("deliveries/{}", found["items"][0]["id"].as_str().unwrap())
    }

    async fn delivery(&self, event: &str) -> Value {
        get(&self.forward.running, &self.path_of(event).await).await
    }

    async fn replay(&self, event: &str, options: Value) -> StatusCode {
        let (status, _) = post(
            &self.forward.running,
            &format!("{}/replay", self.path_of(event).await),
            options,
        )
        .await;
        self.wait_until_idle().await;
        status
    }

    async fn events_matching(&self, query: &str) -> Vec<String> {
        let found = get(&self.forward.running, &format!("deliveries?{query}")).await;
        let oldest_first = found["items"].as_array().unwrap().iter().rev();
        oldest_first
            .map(|delivery| delivery["provider_id"].as_str().unwrap().to_owned())
            .collect()
    }

    fn deploy_all_handlers(&self) {
        self.application.lock().unwrap().handles_all = true;
    }

    fn handled(&self) -> Vec<String> {
        self.application.lock().unwrap().handled.clone()
    }

    fn last_header(&self, name: &str) -> Option<String> {
        Some(
            self.application
                .lock()
                .unwrap()
                .requests
                .last()?
                .get(name)?
                .to_str()
                .unwrap()
                .to_owned(),
        )
    }
}

#[tokio::test]
async fn an_unhandled_event_is_listed_and_a_plain_replay_runs_it_with_the_same_key() {
    let app = Fixture::start("timeout = '20s'").await;
    app.deliver(&[("evt_1", PAID, 1)]).await;
    app.deliver(&[("evt_2", UPDATED, 2)]).await;
    let key = app.last_header("webhook-id").unwrap();
    assert_eq!(app.last_header("hookgate-timeout-ms").unwrap(), "20000");

    app.replay("evt_2", json!({})).await;
    assert_eq!(app.events_matching("state=unhandled").await, ["evt_2"]);
    assert_eq!(app.events_matching("handler=app").await, ["evt_1", "evt_2"]);

    app.deploy_all_handlers();
    let mut replay = json!({"filter": {"handler": "app"}, "only": "unhandled", "plan": true});
    assert_eq!(
        post(&app.forward.running, "replays", replay.clone())
            .await
            .1["deliveries"],
        1
    );
    replay["plan"] = json!(false);
    post(&app.forward.running, "replays", replay).await;
    eventually("both are done", 2, async || {
        app.events_matching("state=done").await.len()
    })
    .await;
    assert_eq!(app.last_header("webhook-id").unwrap(), key);
    assert_eq!(app.last_header("hookgate-attempt").unwrap(), "3");
    assert_eq!(app.last_header("hookgate-run"), None);

    app.replay("evt_2", json!({})).await;
    assert_eq!(app.handled(), ["evt_1", "evt_2"]);
    app.forward.running.shutdown().await;
}

#[tokio::test]
async fn events_of_a_function_that_was_rolled_back_are_delivered_once_it_is_back() {
    for options in each_case([
        "order = 'object'",
        "order = 'none'",
        "order = 'lane'\nbatch = { wait = '50ms' }",
        "order = 'none'\nbatch = { wait = '50ms' }",
    ]) {
        let app = Fixture::rolled_back("50ms", options).await;
        app.send(&[
            ("evt_2", PAID, 2),
            ("evt_3", UPDATED, 3),
            ("evt_4", UPDATED, 4),
        ])
        .await;
        app.wait_for_one("handlers where exists (select from hookgate.jobs where failures > 1)")
            .await;

        app.deploy_all_handlers();
        app.wait_until_idle().await;
        let mut handled = app.handled();
        if options.contains("none") {
            handled.sort();
        }
        assert_eq!(handled, ["evt_1", "evt_2", "evt_3", "evt_4"], "{options}");
        app.forward.running.shutdown().await;
    }
}

#[tokio::test]
async fn a_removed_function_lets_other_types_pass_and_one_command_ends_its_failures() {
    for options in each_case(["", "order = 'lane'\nbatch = { wait = '50ms' }"]) {
        let app = Fixture::rolled_back("1h", options).await;
        let gateway = &app.forward.running;
        app.send(&[
            ("evt_2", UPDATED, 2),
            ("evt_3", PAID, 3),
            ("evt_4", UPDATED, 4),
        ])
        .await;
        app.wait_for_one("dead where reason = 'overtaken'").await;
        app.wait_for_one("jobs where state = 'waiting'").await;
        assert_eq!(app.handled(), ["evt_1", "evt_3"], "{options}");

        let stuck =
            "update hookgate.jobs set failures = 5, failing_since = now() - interval '1 hour'";
        sqlx::query(stuck).execute(&app.forward.pool).await.unwrap();
        let status = get(gateway, "attention").await;
        let findings = status["findings"].as_array().unwrap();
        for kind in ["job.overtaken", "job.retrying"] {
            let finding = findings.iter().find(|it| it["kind"] == kind).unwrap();
            let advice = finding["advice"].as_str().unwrap();
            assert!(
                advice.contains("`hookgate handlers forget-type app 'invoice.updated'`"),
                "{advice}"
            );
        }

        let (_, printed) = command(gateway, "handlers forget-type app invoice.updated").await;
        assert!(
            printed.contains("app has forgotten invoice.updated"),
            "{printed}"
        );
        app.deliver(&[("evt_5", UPDATED, 5)]).await;
        assert_eq!(app.events_matching("state=dismissed").await, ["evt_2"]);
        assert_eq!(
            app.events_matching("state=unhandled").await,
            ["evt_4", "evt_5"]
        );

        let (_, printed) = command(gateway, "handlers forget-type app invoice.updated").await;
        assert!(printed.starts_with("Nothing to forget"), "{printed}");
        app.forward.running.shutdown().await;
    }
}

#[tokio::test]
async fn with_latest_an_unhandled_event_neither_replaces_older_events_nor_overwrites_newer_ones() {
    let app = Fixture::start("order = 'latest'").await;
    app.deliver(&[
        ("evt_1", PAID, 1),
        ("evt_2", PAID, 2),
        ("evt_3", UPDATED, 3),
        ("evt_9", UPDATED, 9),
    ])
    .await;
    assert_eq!(app.handled(), ["evt_2"]);
    assert_eq!(
        app.delivery("evt_1").await["jobs"][0]["state"],
        "superseded"
    );

    app.deliver(&[("evt_4", PAID, 4)]).await;
    assert_eq!(app.handled(), ["evt_2", "evt_4"]);

    app.deploy_all_handlers();
    app.replay("evt_3", json!({})).await;
    app.replay("evt_9", json!({})).await;
    assert_eq!(app.handled(), ["evt_2", "evt_4", "evt_9"]);
    assert_eq!(app.delivery("evt_3").await["jobs"][0]["state"], "stale");
    assert_eq!(
        number(
            &app.forward.pool,
            "select count(*) from hookgate.attempts where out_of_order"
        )
        .await,
        0
    );
    app.forward.running.shutdown().await;
}

#[tokio::test]
async fn each_event_of_a_batch_gets_its_own_outcome() {
    for order in each_case(["none", "lane"]) {
        let app = Fixture::start(&format!("order = '{order}'\nbatch = {{ wait = '50ms' }}")).await;
        app.deliver(&[
            ("evt_1", UPDATED, 1),
            ("evt_2", PAID, 2),
            ("evt_3", UPDATED, 3),
        ])
        .await;
        app.deliver(&[("evt_4", PAID, 4), ("evt_5", VOIDED, 5)])
            .await;

        assert_eq!(
            app.events_matching("state=unhandled").await,
            ["evt_1", "evt_3"],
            "{order}"
        );
        assert_eq!(
            app.events_matching("state=done").await,
            ["evt_2", "evt_4"],
            "{order}"
        );
        assert_eq!(
            app.delivery("evt_5").await["attempts"][0]["output"],
            DETAILS,
            "{order}"
        );
        assert!(
            !app.delivery("evt_4").await.to_string().contains("tell-crm"),
            "{order}"
        );

        app.deploy_all_handlers();
        app.replay("evt_1", json!({})).await;
        assert_eq!(
            app.last_header("hookgate-out-of-order").is_some(),
            order == "lane"
        );
        app.forward.running.shutdown().await;
    }
}

#[tokio::test]
async fn the_details_of_a_failure_are_shown_encrypted_and_erased() {
    let app = Fixture::start(&format!(
        "[secrets]\nseal_payloads = true\nsealing_key = {{ literal = '{KEY}' }}"
    ))
    .await;
    app.deliver(&[("evt_1", VOIDED, 1)]).await;

    let (_, shown) = command(&app.forward.running, "deliveries show evt_1").await;
    let expected = format!(
        "Cause: {CAUSE}\n  | Failed step: tell-crm\n  | Stack:\n  |   at tellCrm (app.ts:12)"
    );
    assert!(shown.contains(&expected), "{shown}");
    for text in [CAUSE, "tell-crm"] {
        assert_eq!(
            tables_with(&app.forward.pool, text).await,
            Vec::<String>::new()
        );
    }

    erase(
        &app.forward.running,
        json!({"filter": {"source": "stripe"}, "unfinished": true}),
    )
    .await;
    let kept =
        "select count(*) from hookgate.attempts where error is not null or output is not null";
    assert_eq!(number(&app.forward.pool, kept).await, 0);
    app.forward.running.shutdown().await;
}

#[tokio::test]
async fn a_discarded_step_is_named_in_every_later_attempt_of_its_job() {
    let app = Fixture::start("order = 'lane'\nordering_key = ['json:/type']").await;
    let token = || {
        let steps: Value =
            serde_json::from_str(&app.last_header("hookgate-discarded-steps")?).unwrap();
        steps["reçu"].as_str().map(str::to_owned)
    };
    app.deliver(&[("evt_1", VOIDED, 1)]).await;
    assert_eq!(token(), None);

    assert_eq!(
        app.replay("evt_1", json!({"discard_steps": ["a\0"]})).await,
        400
    );
    assert_eq!(
        app.replay("evt_1", json!({"discard_steps": ["reçu"]}))
            .await,
        202
    );
    let first = token().unwrap();

    app.deploy_all_handlers();
    app.replay("evt_1", json!({})).await;
    assert_eq!(token().unwrap(), first);
    assert_eq!(
        app.delivery("evt_1").await["jobs"][0]["lane"],
        VOIDED,
        "a finished job shows its handler's own key"
    );

    assert_eq!(
        app.replay("evt_1", json!({"discard_steps": ["reçu"]}))
            .await,
        400,
        "a finished job needs `force`"
    );
    app.replay("evt_1", json!({"discard_steps": ["reçu"], "force": true}))
        .await;
    assert_ne!(token().unwrap(), first);
    app.forward.running.shutdown().await;
}
