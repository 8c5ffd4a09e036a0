//! What each kind of handler receives.

use std::collections::BTreeMap;

use chrono::Utc;
use hookgate::{Context, Fetch, HandlerError, on};
use hookgate_providers::{Request, Secret, Verdict, find, verify};
use serde_json::{Value, json};

use super::{Shop, forward, invoice, next_body, snapshot, thin};
use crate::support::destination::Destination;
use crate::support::gateway::{Signed, gateway_builder, toml};
use crate::support::one_forward::load;
use crate::support::postgres::database;
use crate::support::rows::deliveries;

#[tokio::test]
async fn a_forward_sends_the_current_object_with_a_valid_signature_and_the_webhook_stays_unchanged()
{
    let mut app = Destination::answering(&[]).await;
    let options = "fetch = 'always'\nsecret = { literal = 'whsec_of_the_application' }";
    let shop = Shop::start(
        &forward(&app, options).replace("'none'", "'provider'"),
        vec![],
    )
    .await;
    let mut event = snapshot(1, "in_1");
    shop.send(&event).await;

    let arrived = app.next().await;
    assert_eq!(
        deliveries(&shop.pool).await[0].sha256,
        Signed::stripe(event.to_string()).sha256()
    );
    event["data"]["object"] = invoice("in_1", "paid");
    assert_eq!(arrived.body, event.to_string());
    assert_eq!(arrived.header("hookgate-object-fetched").unwrap(), "true");

    let stripe = find("stripe").unwrap();
    let request = Request {
        method: "POST",
        url: "",
        headers: &arrived.headers,
        body: &arrived.body,
    };
    let secrets = [Secret::new("whsec_of_the_application").unwrap()];
    let verdict = verify(stripe, &request, &secrets, Utc::now().timestamp());
    assert!(matches!(verdict, Ok(Verdict::Delivery(_))), "{verdict:?}");
}

#[tokio::test]
async fn when_needed_fetches_for_a_thin_event_and_leaves_a_snapshot_alone() {
    let mut app = Destination::answering(&[]).await;
    let shop = Shop::start(&forward(&app, "fetch = 'when_needed'"), vec![]).await;

    shop.send(&snapshot(1, "in_1")).await;
    let unchanged = app.next().await;
    assert_eq!(unchanged.body, snapshot(1, "in_1").to_string());
    assert_eq!(unchanged.header("hookgate-object-fetched"), None);
    assert!(unchanged.header("stripe-signature").is_some());

    shop.send(&thin(2, "in_2")).await;
    let fetched = app.next().await;
    let body: Value = serde_json::from_slice(&fetched.body).unwrap();
    assert_eq!(body["data"]["object"], invoice("in_2", "paid"));
    assert_eq!(fetched.header("stripe-signature"), None);
    assert_eq!(shop.api.asked().len(), 1);
}

#[tokio::test]
async fn previews_and_samples_run_without_a_fetch() {
    let mut app = Destination::answering(&[]).await;
    let shop = Shop::start(&forward(&app, "fetch = 'always'"), vec![]).await;
    let mut preview = snapshot(1, "upcoming_in_1");
    preview["type"] = json!("invoice.upcoming");
    let sample = snapshot(2, find("stripe").unwrap().samples[0].object);

    for event in [preview, sample] {
        shop.send(&event).await;
        assert_eq!(next_body(&mut app).await, event);
    }
    assert!(shop.api.asked().is_empty());
}

#[tokio::test]
async fn a_script_gets_the_current_object() {
    let mut app = Destination::answering(&[]).await;
    let options = "fetch = 'always'\n\
                   transform = 'event => ({ body: [event.body.data.object.status, event.objectFetched] })'";
    let shop = Shop::start(&forward(&app, options), vec![]).await;

    shop.send(&thin(1, "in_1")).await;
    assert_eq!(next_body(&mut app).await, json!(["paid", true]));
}

async fn publish_status(event: Value, cx: &mut Context) -> Result<(), HandlerError> {
    let seen = json!([
        event["data"]["object"]["status"],
        cx.delivery().is_object_fetched()
    ]);
    cx.publish("seen", seen).await
}

#[tokio::test]
async fn a_rust_handler_gets_the_current_object_and_its_messages_need_no_fetch() {
    let mut app = Destination::answering(&[]).await;
    let handler = on("shop", &["*"])
        .name("rust")
        .fetch(Fetch::Always)
        .run(publish_status);
    let messages =
        forward(&app, "[handler_defaults]\nfetch = 'always'").replace("'shop'", "'@outbox'");
    let shop = Shop::start(&messages, vec![handler]).await;

    shop.send(&snapshot(1, "in_1")).await;
    assert_eq!(next_body(&mut app).await, json!(["paid", true]));
}

#[tokio::test]
async fn a_pull_worker_gets_each_jobs_own_object() {
    let shop = Shop::start(
        "[[pull]]\nname = 'worker'\nfrom = 'shop'\nfetch = 'when_needed'",
        vec![],
    )
    .await;
    let mut large = thin(3, "in_3");
    large["padding"] = json!("x".repeat(600_000));
    for event in [thin(1, "in_1"), thin(2, "in_2"), large] {
        shop.send(&event).await;
    }

    let jobs = shop.claim().await;
    assert_eq!((jobs.len(), shop.api.asked().len()), (3, 3));
    for job in jobs {
        let body: Value = serde_json::from_str(job["body"].as_str().unwrap()).unwrap();
        let id = body["related_object"]["id"].as_str().unwrap();
        assert_eq!(body["data"]["object"], invoice(id, "paid"));
        assert_eq!(job["object_fetched"], true);
    }
}

#[tokio::test]
async fn hold_when_checks_the_fetched_object() {
    let mut app = Destination::answering(&[]).await;
    let options =
        "fetch = 'always'\nhold_when = [{ json = '/data/object/status', equals = 'paid' }]";
    let shop = Shop::start(&forward(&app, options), vec![]).await;

    shop.send(&snapshot(1, "in_1")).await;
    shop.wait_for_rows("jobs where due > now() + interval '1 year'", 1)
        .await;
    assert!(!app.has_more());
}

#[tokio::test]
async fn fetch_is_rejected_if_a_source_has_no_api() {
    let database = database().await;
    let text = toml(
        &database,
        "[[pull]]\nname = 'worker'\nfrom = 'stripe'\nfetch = 'always'",
    );
    let settings = load(&text, &BTreeMap::new()).unwrap();

    let Err(error) = gateway_builder().settings(settings).start().await else {
        panic!("the configuration was accepted");
    };
    assert!(
        error.to_string().contains("set `source.stripe.api.token`"),
        "{error}"
    );
}
