//! A running gateway reads objects with the credentials and the rate limit of each source or endpoint.

use serde_json::{Value, json};

use crate::repair::fixture::RepairFixture;
use crate::support::destination::Destination;
use crate::support::endpoints::start;
use crate::support::eventually::eventually;
use crate::support::gateway::client;
use crate::support::postgres::database;
use crate::support::providers::mollie::Mollie;
use crate::support::providers::stripe::Stripe;
use crate::support::providers::{Emit, Fake, FakeServer, PUBLIC_URL, SOURCE};
use crate::support::rows::count;
use crate::support::work::unfinished;

fn forward(source: &str, app: &Destination) -> String {
    format!(
        "\n[[forward]]\nname = '{source}-app'\nfrom = '{source}'\nto = '{}'\nsign = 'none'\nfetch = 'always'\n",
        app.url()
    )
}

async fn next_body(app: &mut Destination) -> Value {
    serde_json::from_slice(&app.next().await.body).unwrap()
}

#[tokio::test]
async fn mollies_signed_and_classic_webhooks_arrive_with_the_payment() {
    let database = database().await;
    let mollie = FakeServer::<Mollie>::start().await;
    let mut app = Destination::answering(&[200]).await;
    let signed = mollie.api_source_toml("/v2/{type}s/{id}") + &forward(SOURCE, &app);
    let classic = mollie
        .api_source_toml("/v2/payments/{id}")
        .replace(SOURCE, "classic")
        .replace("'mollie'", "'token'\nordering_key = 'form:id'")
        + &forward("classic", &app);
    let gateway = start(&database, &(signed + &classic), Vec::new()).await;
    mollie.deliver_to(gateway.ingest_addr());

    // A ping has no object to fetch.
    mollie.emit(Emit::of("hook.ping").about("hook_1")).await;
    assert_eq!(next_body(&mut app).await["type"], "hook.ping");

    mollie.emit(Emit::of("payment.paid").about("tr_1")).await;
    assert_eq!(
        next_body(&mut app).await["_embedded"]["entity"]["status"],
        "paid"
    );

    // Every change of a payment sends the same body, so the second is no duplicate.
    let url = format!(
        "http://{}/in/classic?token={}",
        gateway.ingest_addr().unwrap(),
        Mollie::SECRET
    );
    for _ in 0..2 {
        let request = client()
            .post(&url)
            .header("content-type", "application/x-www-form-urlencoded");
        request.body("id=tr_1").send().await.unwrap();
        assert_eq!(
            next_body(&mut app).await["fetched_object"]["status"],
            "paid"
        );
    }
}

#[tokio::test]
async fn fetches_and_repair_share_one_rate_limit() {
    let fixture = RepairFixture::<Stripe>::new().await;
    let stripe = &fixture.fake;
    let app = Destination::answering(&[200]).await;
    let _gateway = fixture
        .started(&format!("rate = '10/h'{}", forward(SOURCE, &app)))
        .await;

    for n in 0..10 {
        let invoice = json!({ "object": "invoice", "id": format!("in_{n}") });
        stripe.emit(stripe.change("invoice.paid", invoice)).await;
    }
    fixture
        .until("hookgate.jobs where due < now() + interval '10 seconds'", 0)
        .await;

    assert_eq!(stripe.requests().len(), 10);
    assert!((1..10).contains(&stripe.object_requests().len()));
}

#[tokio::test]
async fn an_endpoint_reads_objects_with_its_own_key() {
    let database = database().await;
    let stripe = FakeServer::<Stripe>::start().await;
    let mut app = Destination::answering(&[200]).await;
    let template = format!(
        "[source.{SOURCE}]\ntemplate = true\nprovider = 'stripe'\npublic_url = '{PUBLIC_URL}'\nrepair.api_url = '{}'",
        stripe.api_url()
    );
    let gateway = start(&database, &(template + &forward(SOURCE, &app)), Vec::new()).await;
    stripe.deliver_to(gateway.ingest_addr());

    let url = format!(
        "http://{}/api/v1/endpoints",
        gateway.operator_addr().unwrap()
    );
    let endpoint = json!({ "name": "shop.acme", "secret": Stripe::SECRET, "repair": { "token": Stripe::TOKEN } });
    let response = client().post(url).json(&endpoint).send().await.unwrap();
    let created: Value = response.json().await.unwrap();
    stripe.with(|_, world| world.hook.url = created["url"].as_str().unwrap().to_owned());

    let invoice = json!({ "object": "invoice", "id": "in_1", "status": "paid" });
    stripe
        .emit(stripe.change("v1.invoice.paid", invoice.clone()))
        .await;
    assert_eq!(next_body(&mut app).await["data"]["object"], invoice);
}

#[tokio::test]
async fn a_connected_accounts_test_event_does_not_fail_without_a_test_key() {
    let database = database().await;
    let pool = database.pool().await;
    let stripe = FakeServer::<Stripe>::start().await;
    let mut app = Destination::answering(&[200]).await;
    let source = stripe
        .api_source_toml()
        .replace(Stripe::TOKEN, "rk_live_example");
    let config = source + &forward(SOURCE, &app) + &state_table(&database.url());
    let gateway = start(&database, &config, Vec::new()).await;
    stripe.deliver_to(gateway.ingest_addr());

    let invoice = json!({ "object": "invoice", "id": "in_1" });
    let event = stripe
        .change("v1.invoice.paid", invoice)
        .with_field("context", "acct_1");
    stripe.emit(event).await;

    assert_eq!(next_body(&mut app).await["related_object"]["id"], "in_1");
    eventually("both jobs end", 0, async || unfinished(&pool).await).await;
    assert_eq!(count(&pool, "dead").await, 0);
    assert!(stripe.requests().is_empty());
}

fn state_table(url: &str) -> String {
    format!(
        "[[forward]]\nname = 'mirror'\nfrom = '{SOURCE}'\nto = '{url}'\ntable = 'objects'\nmode = 'state'\nfetch = 'always'\n"
    )
}
