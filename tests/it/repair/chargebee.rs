//! What is particular to the repair of Chargebee's events.

use std::sync::{Arc, Mutex};

use hookgate::config::{Mode, Settings};
use hookgate::{Context, HandlerError, Raw};
use serde_json::{Value, json};

use super::fixture::{FAST, RepairFixture, ago, ids};
use crate::support::eventually::eventually;
use crate::support::gateway::{gateway_builder, toml};
use crate::support::providers::chargebee::{Chargebee, ENDPOINT};
use crate::support::providers::{Emit, Fake, FakeServer, Fault, SOURCE};

#[tokio::test]
async fn the_webhook_status_decides_whether_an_event_is_recovered_in_doubt_or_ignored() {
    let fixture = RepairFixture::<Chargebee>::new().await;
    let miss = |status: &str| {
        fixture.fake.miss(
            Emit::default()
                .at(ago(60))
                .with(json!({ "webhook_status": status })),
        )
    };
    let meant = ["re_scheduled", "succeeded", "disabled"].map(miss);
    for status in ["skipped", "not_applicable", "not_configured"] {
        miss(status);
    }
    let _gateway = fixture.started(FAST).await;
    fixture.has_handled(&meant[..1]).await;
    assert_eq!(fixture.in_doubt().await, ids(&meant[1..]));
}

#[tokio::test]
async fn a_fetched_event_follows_the_endpoints_api_version_and_card_setting() {
    let fixture = RepairFixture::<Chargebee>::new().await;
    fixture
        .fake
        .with(|chargebee, _| (chargebee.version, chargebee.sends_cards) = ("v1", false));
    let event = fixture.fake.miss(Emit::default().at(ago(60)));
    let got = Arc::new(Mutex::new(Vec::new()));
    let told = Arc::clone(&got);
    let shape = |body: &[u8]| {
        let body: Value = serde_json::from_slice(body).unwrap();
        (body["api_version"].clone(), body["content"].clone())
    };
    let handler =
        hookgate::on(SOURCE, &["*"])
            .name("all")
            .run(move |Raw(body): Raw, _: &mut Context| {
                told.lock().unwrap().push(shape(&body));
                async { Ok::<(), HandlerError>(()) }
            });
    let url = fixture.fake.api_url();
    let text = toml(
        &fixture.database,
        &fixture
            .fake
            .source_toml()
            .replace(&url, &format!("{url}/api/v2/")),
    );
    let settings = Settings::from_toml(&text, &fixture.fake.variables(), Mode::Dev).unwrap();
    let _gateway = gateway_builder()
        .settings(settings)
        .handler(handler)
        .start()
        .await
        .unwrap();
    let webhook = shape(&fixture.fake.with(|it, world| it.webhook(world, &event).1));
    eventually("the event is handled", vec![webhook], async || {
        got.lock().unwrap().clone()
    })
    .await;
}

#[tokio::test]
async fn a_key_that_cannot_list_endpoints_needs_repair_endpoint_and_repair_events() {
    let fixture = RepairFixture::<Chargebee>::new().await;
    fixture
        .fake
        .fail(Fault::status(403).on("/webhook_endpoints").lasting());
    let missed = fixture.miss(2);
    let named = format!("{FAST}endpoint = \"{ENDPOINT}\"\n");
    let gateway = fixture.gateway(&named).await;
    fixture
        .until(
            "hookgate.repair_sources where failure like '%403%or set%`repair.events`'",
            1,
        )
        .await;
    gateway.shutdown().await;
    let _gateway = fixture.gateway(&format!("{named}events = [\"*\"]")).await;
    fixture.accept(&missed).await;
    fixture.has_handled(&missed).await;
}

#[tokio::test]
async fn a_site_option_that_is_a_host_name_or_url_is_rejected() {
    let fake = FakeServer::<Chargebee>::start().await;
    for site in ["acme.chargebee.com", "example.test/"] {
        let text = format!("{}site = \"{site}\"", fake.source_toml());
        let settings = Settings::from_toml(&text, &fake.variables(), Mode::Dev).unwrap();
        let error = settings
            .refuse_contradictions()
            .expect_err(site)
            .to_string();
        assert!(error.contains("not a site's name"), "{error}");
    }
}
