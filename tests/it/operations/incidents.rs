//! Tests the alert events that the gateway emits about its own problems. Each problem produces one event for the
//! handlers that subscribe to alerts. If such a handler fails, that causes no further alert.

mod attention;
mod blocked_lanes;
mod downtime;
mod failing;
mod limits;
pub(crate) mod outages;
mod quoting;
mod rejected;
mod routine;
mod silence;
mod test_alert;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use hookgate::config::{Mode, Settings};
use hookgate::{HandlerError, on};
use serde_json::{Value, json};
use sqlx::PgPool;

use crate::operations::quarantine::{WRONG, order, refuse, shop};
use crate::support::controlled_handler::controlled_handler;
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{
    STRIPE_SECRET, Signed, enable_housekeeping, gateway_builder, shorten_intervals, start, toml,
};
use crate::support::postgres::database;
use crate::support::recording_handler::recording_handler;
use crate::support::rows::count;
use crate::support::work::{dead_reasons, execute};

const TEN: [&str; 10] = ["e0", "e1", "e2", "e3", "e4", "e5", "e6", "e7", "e8", "e9"];

fn pager(to: &Destination) -> String {
    format!(
        "[[forward]]\nname = \"pager\"\nfrom = \"hookgate\"\nto = {:?}\nsign = \"none\"\n",
        to.url()
    )
}

/// Waits for the next two runs of the gateways' periodic check for problems.
async fn looked_again(pool: &PgPool) {
    for _ in 0..2 {
        assert!(
            count(pool, "open_incidents").await > 0,
            "only an open incident shows that a check has run"
        );
        set_in_causes(pool, "'seen_by', '00000000-0000-0000-0000-000000000000'").await;
        let unseen = "open_incidents where state #>> '{causes,0,seen_by}' like '00000000-%'";
        eventually("another check", 0, async || count(pool, unseen).await).await;
    }
}

/// Makes the causes of all incidents older than the delays of their alerts.
async fn skip_alert_delays(pool: &PgPool) {
    set_in_causes(pool, "'since', now() - interval '1 hour'").await;
}

/// Waits until the causes of all incidents are gone, and makes that long enough ago for the incidents to resolve.
async fn skip_resolution_delays(pool: &PgPool) {
    let earlier = "
        update hookgate.open_incidents set state = jsonb_set(state, '{causes}', (
            select jsonb_agg(c || jsonb_build_object('absent_since', (c ->> 'absent_since')::timestamptz - interval '1 minute'))
              from jsonb_array_elements(state -> 'causes') c))";
    eventually("no incident is left", 0, async || {
        execute(pool, earlier).await;
        count(pool, "open_incidents").await
    })
    .await;
}

async fn set_in_causes(pool: &PgPool, name_and_value: &str) {
    let causes = format!(
        "select jsonb_agg(c || jsonb_build_object({name_and_value})) from jsonb_array_elements(state -> 'causes') c"
    );
    execute(
        pool,
        &format!(
            "update hookgate.open_incidents set state = jsonb_set(state, '{{causes}}', ({causes}))"
        ),
    )
    .await;
}

async fn incident_types(pool: &PgPool) -> BTreeSet<String> {
    let sql = "select event_type from hookgate.deliveries d join hookgate.sources s on s.id = d.source where s.name = 'hookgate'";
    let types: Vec<String> = sqlx::query_scalar(sql)
        .fetch_all(pool)
        .await
        .expect("read the own events");
    types.into_iter().collect()
}

#[tokio::test]
async fn a_burst_of_rejected_requests_sends_one_alert_across_gateways() {
    shorten_intervals();
    let database = database().await;
    let pool = database.pool().await;
    let mut destination = Destination::answering(&[]).await;
    let config = format!("{}{}", shop(WRONG, ""), pager(&destination));
    let (one, other) = (
        start(&database, &config, vec![]).await,
        start(&database, &config, vec![]).await,
    );
    refuse(&one, &pool, &TEN).await;
    let event = destination.next().await;
    assert_eq!(
        event.header("content-type").as_deref(),
        Some("application/json")
    );
    let body: Value = serde_json::from_slice(&event.body).expect("JSON");
    assert_eq!(
        (&body["type"], &body["about"], &body["detail"]["requests"]),
        (&json!("refusals.burst"), &json!("shop"), &json!(10))
    );
    // The fields that Slack and PagerDuty read.
    assert!(
        body["text"]
            .as_str()
            .is_some_and(|text| text.contains("hookgate refusals list --source shop")),
        "{body}"
    );
    assert_eq!(
        (&body["event_action"], &body["payload"]["severity"]),
        (&json!("trigger"), &json!("error"))
    );
    looked_again(&pool).await;
    assert_eq!(
        (
            count(&pool, "deliveries").await,
            count(&pool, "open_incidents").await
        ),
        (1, 1)
    );
    assert!(!destination.has_more());
    one.shutdown().await;
    other.shutdown().await;
}

#[tokio::test]
async fn a_wrong_secret_is_alerted_at_a_source_with_little_traffic() {
    shorten_intervals();
    let database = database().await;
    let pool = database.pool().await;
    let (reader, _runs) = recording_handler(on("hookgate", &["*"]).name("reader"));
    let gateway = start(&database, &shop(WRONG, ""), vec![reader]).await;
    refuse(&gateway, &pool, &TEN[..3]).await;
    eventually(
        "the alert",
        BTreeSet::from(["request.refused".to_owned()]),
        async || {
            skip_alert_delays(&pool).await;
            incident_types(&pool).await
        },
    )
    .await;
    gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: waits for real timeouts"]
async fn alerts_are_created_only_for_handlers_that_explicitly_subscribe_to_them() {
    shorten_intervals();
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(
        &database,
        &shop(WRONG, ""),
        vec![recording_handler(on("*", &["*"]).name("all")).0],
    )
    .await;
    refuse(&gateway, &pool, &TEN).await;
    gateway.shutdown().await;
    // Once a handler subscribes to alert events, the same problem is reported.
    let (all, mut runs) = recording_handler(on("*", &["*"]).name("all"));
    let (named, mut told) = recording_handler(on("hookgate", &["refusals.*"]).name("named"));
    assert_eq!(
        (
            count(&pool, "open_incidents").await,
            count(&pool, "sources where name = 'hookgate'").await
        ),
        (0, 0)
    );
    let gateway = start(&database, &shop(WRONG, ""), vec![all, named]).await;
    told.next().await;
    looked_again(&pool).await;
    assert!(runs.try_next().is_none() && told.try_next().is_none());
    gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: waits for real timeouts"]
async fn a_dead_alert_job_does_not_trigger_another_alert() {
    shorten_intervals();
    let database = database().await;
    let pool = database.pool().await;
    let (billing, mut calls) = controlled_handler(on("stripe", &["*"]).name("billing"));
    let (reader, mut reads) = controlled_handler(on("hookgate", &["*"]).name("reader"));
    let gateway = start(&database, "", vec![billing, reader]).await;
    let to = gateway.ingest_addr().expect("listens");
    assert_eq!(
        Signed::stripe_event("evt_1", "a.b", "x")
            .send(to)
            .await
            .status,
        202
    );
    calls
        .next()
        .await
        .end(HandlerError::because("hopeless").permanent());
    reads
        .next()
        .await
        .end(HandlerError::because("hopeless too").permanent());
    eventually("both are dead", 2, async || dead_reasons(&pool).await.len()).await;
    looked_again(&pool).await;
    assert_eq!(
        count(&pool, "open_incidents where state -> 'is_firing' = 'true'").await,
        1
    );
    assert_eq!(incident_types(&pool).await, ["job.dead".to_owned()].into());
    assert!(!reads.has_more());
    gateway.shutdown().await;
}

#[tokio::test]
async fn each_kind_of_problem_triggers_its_alert() {
    enable_housekeeping();
    let database = database().await;
    let pool = database.pool().await;
    // Set up a queued job whose handler has no running worker.
    let (billing, _calls) = controlled_handler(on("stripe", &["*"]).name("billing"));
    let gateway = start(&database, "", vec![billing]).await;
    let to = gateway.ingest_addr().expect("listens");
    for body in [
        r#"{"id": "evt_1", "type": "a.b"}"#,
        r#"{"id": "evt_1", "type": "a.c"}"#,
    ] {
        assert_eq!(Signed::stripe(body).send(to).await.status, 202);
    }
    gateway.shutdown().await;
    execute(
        &pool,
        "update hookgate.jobs set due = now() - interval '1 hour'",
    )
    .await;
    execute(
        &pool,
        "insert into hookgate.breakers (name, state, failures, open_until) values ('https://a.test:443#x', 'open', 10, now() + interval '1 hour');
         insert into hookgate.arrivals select id, now() - interval '30 days', now() - interval '5 hours', 3600
           from hookgate.sources where name = 'github';
         insert into hookgate.arrivals select id, now() - interval '30 days', now() - interval '2 hours', 3600
           from hookgate.sources where name = 'standard';
         insert into hookgate.secret_uses (source, mark, used_at)
         select source, 1, now() from hookgate.secret_uses;
         update hookgate.secret_uses set used_at = now() - interval '9 days' where mark <> 1",
    )
    .await;
    let (reader, _runs) = recording_handler(on("hookgate", &["*"]).name("reader"));
    let gateway = start(&database, "", vec![reader]).await;
    let all = [
        "delivery.conflict",
        "destination.open",
        "queue.old",
        "secret.unused",
        "source.silent",
    ]
    .map(str::to_owned);
    eventually("all are told", all.into(), async || {
        skip_alert_delays(&pool).await;
        incident_types(&pool).await
    })
    .await;
    assert_eq!(
        count(&pool, "deliveries where event_type = 'source.silent'").await,
        1,
        "two hours are no silence for the other"
    );

    // Send an event to the source that was reported as silent. The gateway then records the length of that silence as
    // the source's usual gap between events.
    assert_eq!(
        Signed::github("1", "push", "{}")
            .send(gateway.ingest_addr().expect("listens"))
            .await
            .status,
        202
    );
    eventually("the gap is known", 1, async || {
        count(&pool, "arrivals where gap > 17000").await
    })
    .await;
    gateway.shutdown().await;
}

/// Returns the example alert forwards from `docs/operate/monitoring.md`, and the environment variables that they need.
fn documented_forwards() -> (&'static str, BTreeMap<String, String>) {
    let docs = include_str!("../../../docs/operate/monitoring.md");
    let forwards = docs
        .split("```toml")
        .nth(1)
        .and_then(|rest| rest.split("```").next())
        .expect("the forwards");
    let secret = format!("whsec_{}=", "A".repeat(43));
    let env = [
        ("NTFY_URL", "https://ntfy.sh/topic?tpl=1&m={{.text}}"),
        ("NTFY_TOKEN", "tk_0123456789abcdef"),
        (
            "HOOKGATE__FORWARD__OPERATIONS__TO",
            "https://ops.example.com/?key=T0/B0",
        ),
        ("SLACK_URL", "https://hooks.slack.com/services/T0/B0/x"),
        ("PAGERDUTY_KEY", "0123456789abcdef0123456789abcdef"),
        ("OPERATIONS_SECRET", &secret),
    ];
    (
        forwards,
        env.map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
    )
}

#[tokio::test]
async fn the_forwards_in_the_docs_send_an_alert_with_their_credentials() {
    shorten_intervals();
    let database = database().await;
    let mut sink = Destination::answering(&[]).await;
    let (forwards, mut env) = documented_forwards();
    let to = |service: &str| format!("{}/{service}", sink.url());
    let forwards = forwards.replace("https://events.pagerduty.com/v2/enqueue", &to("pagerduty"));
    for (name, service) in [
        ("SLACK_URL", "slack"),
        ("NTFY_URL", "mail"),
        ("HOOKGATE__FORWARD__OPERATIONS__TO", "ops"),
    ] {
        env.insert(name.to_owned(), to(service));
    }
    let text = toml(&database, &format!("{}{forwards}", shop(WRONG, "")));
    let settings = Settings::from_toml(&text, &env, Mode::Dev).expect("a configuration");
    assert!(
        settings
            .forwards
            .iter()
            .all(|forward| forward.to.as_str().starts_with(&sink.url())),
        "a real service"
    );
    let gateway = gateway_builder()
        .settings(settings)
        .start()
        .await
        .expect("start");
    refuse(&gateway, &database.pool().await, &TEN).await;
    let mut alerts = BTreeMap::new();
    while alerts.len() < 4 {
        let alert = sink.next().await;
        let body: Value = serde_json::from_slice(&alert.body).expect("JSON");
        assert_eq!(body["payload"]["class"], "refusals.burst");
        alerts.insert(alert.path.clone(), alert);
    }
    let header = |service: &str, name: &str| alerts[&format!("/hooks/{service}")].header(name);
    let page: Value = serde_json::from_slice(&alerts["/hooks/pagerduty"].body).expect("JSON");
    assert_eq!(page["routing_key"], env["PAGERDUTY_KEY"]);
    assert_eq!(
        header("mail", "authorization"),
        Some(format!("Bearer {}", env["NTFY_TOKEN"]))
    );
    assert_eq!(
        header("mail", "x-email").as_deref(),
        Some("oncall@example.com")
    );
    assert!(
        header("ops", "webhook-signature").is_some()
            && header("slack", "webhook-signature").is_none()
    );
    gateway.shutdown().await;
}

#[test]
fn the_forwards_in_the_docs_are_accepted() {
    let (forwards, env) = documented_forwards();
    let config = Settings::from_toml(forwards, &env, Mode::Serve).expect("a configuration");
    config
        .refuse_contradictions()
        .expect("nothing that can't work");
    assert!(
        config.forwards[0]
            .to
            .as_str()
            .ends_with("/services/T0/B0/x")
    );
    for shown in [
        config.to_toml(),
        config.to_json().to_string(),
        format!("{config:?}"),
    ] {
        assert!(
            shown.contains("https://hooks.slack.com/***") && !shown.contains("T0/B0"),
            "{shown}"
        );
    }
}

#[tokio::test]
async fn the_recipe_in_the_docs_works_as_it_is_written() {
    crate::support::gateway::enable_housekeeping();
    let docs = include_str!("../../../docs/operate/troubleshooting.md");
    let recipe = docs
        .split("### After a wrong secret")
        .nth(1)
        .expect("the recipe");
    let commands: Vec<&str> = recipe
        .split("```")
        .nth(1)
        .expect("its commands")
        .lines()
        .skip(1)
        .collect();
    let commands: Vec<&str> = commands
        .iter()
        .map(|line| line.split('#').next().unwrap_or_default().trim())
        .collect();
    assert_eq!(commands.len(), 5, "{commands:?}");

    let database = database().await;
    let pool = database.pool().await;
    let mut sink = Destination::answering(&[]).await;
    let pager = pager(&sink);
    let text = |secret: &str| toml(&database, &format!("{}{pager}", shop(secret, "")));
    let file = Arc::new(Mutex::new(text(WRONG)));
    let read = {
        let file = Arc::clone(&file);
        move || Settings::from_toml(&file.lock().expect("no panic"), &BTreeMap::new(), Mode::Dev)
    };
    let (handler, mut runs) = recording_handler(on("shop", &["*"]).name("orders"));
    let config = read().expect("a configuration");
    let gateway = gateway_builder()
        .settings(config)
        .reload_settings_with(read)
        .handler(handler)
        .start()
        .await
        .expect("start");
    for id in TEN {
        assert_eq!(
            order(id)
                .send(gateway.ingest_addr().expect("listens"))
                .await
                .status,
            401
        );
    }
    let mut said = String::from_utf8(sink.next().await.body.to_vec()).expect("text");
    assert!(said.contains("shop"), "{said}");

    let mut refusal = String::new();
    for command in commands {
        let Some(line) = command.strip_prefix("hookgate ") else {
            assert!(command.starts_with("$EDITOR"), "{command}");
            *file.lock().expect("no panic") = text(STRIPE_SECRET);
            continue;
        };
        let api = format!(
            "http://{}",
            gateway.operator_addr().expect("an operator listener")
        );
        let line = line.replace("ID", &refusal);
        let mut hookgate = std::process::Command::new(crate::support::built::hookgate());
        hookgate
            .args(line.split(' '))
            .args(["--api", &api])
            .env_remove("HOOKGATE_TOKEN");
        let output = tokio::task::spawn_blocking(move || hookgate.output())
            .await
            .expect("joined")
            .expect("it runs");
        said = String::from_utf8(output.stdout).expect("text");
        assert!(
            output.status.success(),
            "{line}: {said}{}",
            String::from_utf8_lossy(&output.stderr)
        );
        if line.starts_with("refusals list") {
            refusal = said
                .lines()
                .nth(1)
                .and_then(|row| row.split(' ').next())
                .expect("a refusal")
                .to_owned();
        }
        if line.starts_with("refusals show") {
            assert!(
                said.contains("rejected: signature_mismatch") && said.contains("secret"),
                "{said}"
            );
        }
        if line == "reload" {
            assert!(said.contains("source shop"), "{said}");
            eventually("all are released", 0, async || {
                count(&pool, "refusals").await
            })
            .await;
        }
    }
    assert_eq!(said.matches(" shop ").count(), 10, "{said}");
    for _ in TEN {
        runs.next().await;
    }
    eventually("all are handled", 0, async || count(&pool, "jobs").await).await;
    gateway.shutdown().await;
}
