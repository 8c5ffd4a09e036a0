//! What is particular to the repair of PayPal's events.

use std::sync::{Arc, Mutex};

use chrono::{SubsecRound, TimeDelta};
use hookgate::{Context, HandlerError, Raw};
use serde_json::{Value, json};

use super::fixture::{FAST, RepairFixture, accept_unwatched, ago};
use crate::support::eventually::eventually;
use crate::support::providers::paypal::{OTHER_URL, Paypal};
use crate::support::providers::{Emit, Fake, SOURCE};
use crate::support::rows::tables_with;
use crate::support::work::execute;

#[tokio::test]
async fn escaped_links_and_an_empty_page_lose_nothing_and_only_this_webhook_is_sent_anything() {
    let scene = RepairFixture::<Paypal>::new().await;
    scene.fake.with(|paypal, world| {
        (paypal.escapes_links, paypal.empty_at, world.longest_page) = (true, Some(2), 2)
    });
    let missed = scene.miss(7);
    let _gateway = scene.started(FAST).await;
    accept_unwatched(&scene.pool, SOURCE).await;
    scene.has_handled(&missed).await;
    assert_eq!(scene.fetched().await, 0);
    assert_eq!(
        scene
            .fake
            .with(|paypal, _| (paypal.resent_elsewhere, paypal.grants)),
        (0, 1)
    );
}

#[tokio::test]
async fn an_event_whose_resend_paypal_ignores_is_fetched_in_the_webhooks_shape_without_a_signature()
{
    let scene = RepairFixture::<Paypal>::new().await;
    let event = scene
        .fake
        .miss(Emit::default().at(ago(60)).with(json!({ "pending": true })));
    let got = Arc::new(Mutex::new(Vec::<(bool, Value)>::new()));
    let told = Arc::clone(&got);
    let handler =
        hookgate::on(SOURCE, &["*"])
            .name("all")
            .run(move |Raw(body): Raw, cx: &mut Context| {
                told.lock().unwrap().push((
                    cx.delivery().is_fetched(),
                    serde_json::from_slice(&body).unwrap(),
                ));
                async { Ok::<(), HandlerError>(()) }
            });
    let _gateway = scene
        .fake
        .gateway(&scene.database, FAST, vec![handler])
        .await;
    scene.rested().await;
    accept_unwatched(&scene.pool, SOURCE).await;
    scene
        .until("hookgate.missing_events where resends = 1", 1)
        .await;
    // This ends the wait for the resend.
    execute(
        &scene.pool,
        "update hookgate.missing_events set due_at = now()",
    )
    .await;
    scene.make_due().await;

    let webhook: Value =
        serde_json::from_slice(&scene.fake.with(|it, world| it.webhook(world, &event).1)).unwrap();
    eventually("the event is handled", vec![(true, webhook)], async || {
        got.lock().unwrap().clone()
    })
    .await;
    assert_eq!(tables_with(&scene.pool, OTHER_URL).await, [""; 0]);
}

#[tokio::test]
async fn a_revoked_access_token_is_replaced_and_refused_credentials_name_the_sandbox() {
    let scene = RepairFixture::<Paypal>::new().await;
    let _gateway = scene.started(FAST).await;
    scene.fake.with(|paypal, _| paypal.granted.clear());
    assert_eq!(scene.command(true).await, "done");
    assert_eq!(scene.fake.with(|paypal, _| paypal.grants), 2);

    scene.fake.expire_token();
    assert_eq!(scene.command(true).await, "failed");
    scene
        .until(
            "hookgate.repair_passes where failure like '%401%api-m.sandbox.paypal.com%'",
            1,
        )
        .await;
}

#[tokio::test]
async fn an_event_in_the_last_second_of_a_window_is_listed() {
    let scene = RepairFixture::<Paypal>::new().await;
    let _gateway = scene.started(FAST).await;
    let second = ago(60).trunc_subsecs(0);
    scene
        .fake
        .miss(Emit::default().at(second + TimeDelta::milliseconds(300)));
    let ask = format!(
        "insert into hookgate.repair_passes (source, cause, is_plan, asked_since, asked_until)
         select source, 'command', true, '{second}', '{}' from hookgate.repair_sources",
        second + TimeDelta::milliseconds(600)
    );
    execute(&scene.pool, &ask).await;
    scene.make_due().await;
    scene.until("hookgate.repair_found", 1).await;
}
