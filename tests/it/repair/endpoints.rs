//! Repair for the endpoints of a template, each with its own credentials.

use hookgate::Running;
use serde_json::{Value, json};

use super::fixture::{FAST, RepairFixture, count, handler, ids};
use crate::support::endpoints::start;
use crate::support::eventually::eventually;
use crate::support::gateway::client;
use crate::support::providers::github::GitHub;
use crate::support::providers::stripe::Stripe;
use crate::support::providers::{Emit, Fake, PUBLIC_URL, SOURCE};
use crate::support::work::execute;

async fn gateway<F: Fake>(fixture: &RepairFixture<F>, options: &str) -> Running {
    paced(fixture, &format!("{FAST}{options}")).await
}

async fn paced<F: Fake>(fixture: &RepairFixture<F>, options: &str) -> Running {
    let template = format!(
        "[source.{SOURCE}]\ntemplate = true\nprovider = '{}'\npublic_url = '{PUBLIC_URL}'\n\
         [source.{SOURCE}.repair]\napi_url = '{}'\n{options}",
        F::PROVIDER,
        fixture.fake.api_url()
    );
    let gateway = start(&fixture.database, &template, vec![handler(&["*"])]).await;
    fixture.fake.deliver_to(gateway.ingest_addr());
    gateway
}

/// A GET, or a POST if there is a body.
async fn ask(gateway: &Running, path: &str, body: Option<Value>) -> (u16, Value) {
    let url = format!("http://{}/api/v1/{path}", gateway.operator_addr().unwrap());
    let answer = body
        .map_or_else(
            || client().get(&url),
            |body| client().post(&url).json(&body),
        )
        .send()
        .await
        .unwrap();
    (answer.status().as_u16(), answer.json().await.unwrap())
}

async fn post(gateway: &Running, path: &str, body: Value) -> Value {
    let (status, answer) = ask(gateway, path, Some(body)).await;
    assert!(status < 300, "{status} {answer}");
    answer
}

/// Creates `shop.acme` without repair, and gives its URL to the provider.
async fn sign_up<F: Fake>(fixture: &RepairFixture<F>, gateway: &Running) {
    let made = post(
        gateway,
        "endpoints",
        json!({"name": "shop.acme", "secret": F::SECRET}),
    )
    .await;
    fixture
        .fake
        .with(|_, world| world.hook.url = made["url"].as_str().unwrap().to_owned());
}

#[tokio::test]
async fn an_endpoint_fetches_what_it_missed_with_its_own_key_also_while_its_url_is_replaced() {
    let fixture = RepairFixture::<Stripe>::new().await;
    let gateway = gateway(&fixture, "method = 'fetch'").await;
    sign_up(&fixture, &gateway).await;
    post(
        &gateway,
        "endpoints",
        json!({"name": "shop.other", "secret": Stripe::SECRET}),
    )
    .await;
    post(&gateway, "endpoints/shop.acme/rotate-url", json!({})).await;
    let missed = fixture.miss(3);
    post(
        &gateway,
        "endpoints",
        json!({"name": "shop.acme", "repair": {"token": Stripe::TOKEN}}),
    )
    .await;
    fixture.has_handled(&missed).await;
    let sources = "select distinct s.name from hookgate.deliveries d join hookgate.sources s on s.id = d.source";
    assert_eq!(fixture.texts(sources).await, ["shop.acme"]);
    let listed = ask(&gateway, "completeness", None).await.1;
    let [acme] = &listed["items"].as_array().unwrap()[..] else {
        panic!("{listed}")
    };
    assert_eq!(
        (&acme["source"], &acme["problems"]),
        (&json!("shop.acme"), &json!([]))
    );

    post(&gateway, "endpoints/shop.acme/disable", json!({})).await;
    assert_eq!(
        ask(&gateway, "sources/shop.acme/repair", Some(json!({})))
            .await
            .0,
        409
    );
    let meanwhile = [fixture.fake.miss(Emit::default())];
    post(&gateway, "endpoints/shop.acme/enable", json!({})).await;
    eventually(
        "the time between is in doubt",
        ids(&meanwhile),
        async || fixture.in_doubt().await,
    )
    .await;
    fixture.has_handled(&missed).await;

    post(&gateway, "endpoints/shop.acme/delete", json!({})).await;
    for table in [
        "missing_events",
        "repair_gaps",
        "repair_order",
        "repair_sources where history is not null",
    ] {
        assert_eq!(
            count(&fixture.pool, &format!("hookgate.{table}")).await,
            0,
            "{table}"
        );
    }
    sign_up(&fixture, &gateway).await;
    assert_eq!(
        count(
            &fixture.pool,
            "hookgate.repair_gaps where reason like '%deleted in hookgate%'"
        )
        .await,
        1
    );
}

#[tokio::test]
async fn an_endpoint_has_its_own_repair_method_and_events_and_obeys_the_rate_limit() {
    let fixture = RepairFixture::<GitHub>::new().await;
    let gateway = paced(&fixture, "").await;
    sign_up(&fixture, &gateway).await;
    fixture.fake.miss(Emit::of(GitHub::TYPES[1]));
    fixture.miss(83);
    let repair = json!({"token": GitHub::TOKEN, "repository": "acme/shop", "method": "resend", "events": [GitHub::TYPES[0]]});
    post(
        &gateway,
        "endpoints",
        json!({"name": "shop.acme", "repair": repair}),
    )
    .await;
    let idle = "hookgate.repair_sources where compared_to is not null and holder is null and due_at > now()";
    for _ in 0..2 {
        fixture.until(idle, 1).await;
        assert_eq!(fixture.requests("POST", "/attempts"), 80);
        fixture.make_due().await;
    }
    assert_eq!(
        count(&fixture.pool, "hookgate.missing_events where resends = 0").await,
        3
    );
}

#[tokio::test]
async fn an_endpoint_requests_resends_with_its_templates_credentials() {
    let fixture = RepairFixture::<GitHub>::new().await;
    let gateway = gateway(
        &fixture,
        &format!("method = 'resend'\ntoken = '{}'", GitHub::TOKEN),
    )
    .await;
    sign_up(&fixture, &gateway).await;
    let missed = fixture.miss(2);
    post(
        &gateway,
        "endpoints",
        json!({"name": "shop.acme", "repair": {"repository": "acme/shop"}}),
    )
    .await;
    fixture.has_handled(&missed).await;
    assert_eq!(fixture.fetched().await, 0);
}

#[tokio::test]
async fn an_endpoint_can_neither_redirect_requests_nor_read_the_gateways_secrets() {
    let fixture = RepairFixture::<Stripe>::new().await;
    let gateway = gateway(&fixture, "").await;
    for (repair, part) in [
        (
            json!({"token": "sk_test_1", "api_url": fixture.fake.api_url()}),
            "can't set `api_url`",
        ),
        (
            json!({"token": {"env": "API_TOKEN"}}),
            "`repair.token` must be a string",
        ),
        (json!({"token": " "}), "not blank"),
        (json!({}), "`token`"),
    ] {
        let (status, answer) = ask(
            &gateway,
            "endpoints",
            Some(json!({"name": "shop.a", "repair": repair})),
        )
        .await;
        assert!(
            status == 400 && answer["detail"].as_str().unwrap().contains(part),
            "{status} {answer}"
        );
    }
    assert_eq!(count(&fixture.pool, "hookgate.endpoints").await, 0);
}

#[tokio::test]
#[ignore = "system: puts the gateway under load"]
async fn many_failing_endpoints_are_one_finding_and_do_not_block_the_repair_of_others() {
    let fixture = RepairFixture::<Stripe>::new().await;
    let gateway = gateway(&fixture, "method = 'fetch'").await;
    let revoked = |n| json!({"name": format!("shop.{n}"), "repair": {"token": "sk_test_revoked"}});
    post(
        &gateway,
        "endpoints/bulk",
        json!({"endpoints": (0..20).map(revoked).collect::<Vec<_>>()}),
    )
    .await;
    sign_up(&fixture, &gateway).await;
    let missed = fixture.miss(1);
    post(
        &gateway,
        "endpoints",
        json!({"name": "shop.acme", "repair": {"token": Stripe::TOKEN}}),
    )
    .await;
    fixture.has_handled(&missed).await;
    let failing = async || -> Vec<Value> {
        let findings = ask(&gateway, "attention", None).await.1["findings"]
            .as_array()
            .unwrap()
            .clone();
        let failing = findings
            .iter()
            .filter(|finding| finding["kind"] == "repair.failing");
        failing
            .map(|finding| json!([finding["about"], finding["detail"]["endpoint_count"]]))
            .collect()
    };
    eventually("the findings", vec![json!(["shop", 20])], &failing).await;

    let severity = async || {
        let findings = ask(&gateway, "attention", None).await.1["findings"]
            .as_array()
            .unwrap()
            .clone();
        findings
            .iter()
            .find(|finding| finding["kind"] == "repair.failing")
            .unwrap()["severity"]
            .clone()
    };
    assert_ne!(severity().await, "info", "20 of 21 fail");
    for n in 2..20 {
        post(&gateway, &format!("endpoints/shop.{n}/disable"), json!({})).await;
    }
    assert_eq!(
        (failing().await, severity().await),
        (vec![json!(["shop", 2])], json!("info"))
    );

    // As when the template loses its `repair`.
    execute(
        &fixture.pool,
        "update hookgate.repair_sources set is_on = false where due_at > now() + interval '1 year'",
    )
    .await;
    assert_eq!(failing().await, [Value::Null; 0]);
}

#[tokio::test]
async fn endpoints_of_a_template_without_repair_are_no_longer_due() {
    let fixture = RepairFixture::<Stripe>::new().await;
    gateway(&fixture, "").await.shutdown().await;
    // `shop.acme` is in another gateway's turn.
    let rows = "\
         insert into hookgate.sources (name, provider, release, is_template) values ('gone', 'stripe', 0, true);
         insert into hookgate.sources (name, provider, release, template, tenant)
         select name || '.acme', provider, 0, id, 'acme' from hookgate.sources where is_template;
         insert into hookgate.repair_sources (source, due_at, failure, leased_until, holder)
         select id, now() - interval '1 hour', 'revoked', now() + interval '1 hour', gen_random_uuid()
           from hookgate.sources where template is not null";
    execute(&fixture.pool, rows).await;
    let gateway = gateway(&fixture, "").await;
    let waiting =
        "select s.name from hookgate.repair_sources r join hookgate.sources s on s.id = r.source
                    where s.template is not null and (r.due_at < now() or r.failure is not null)";
    eventually(
        "only one is left",
        vec!["shop.acme".to_owned()],
        async || fixture.texts(waiting).await,
    )
    .await;
    gateway.shutdown().await;
}
