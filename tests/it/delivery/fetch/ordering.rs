//! Fetches for ambiguous, late and debounced events.

use serde_json::json;

use super::{CREATED, Shop, forward, invoice, next_body, snapshot};
use crate::support::destination::Destination;
use crate::support::gateway::{STANDARD_SECRET, Signed};
use crate::support::postgres::each_case;
use crate::support::scripted_server::ScriptedServer;
use crate::support::work::execute;

#[tokio::test]
async fn when_needed_fetches_for_ambiguous_and_late_events() {
    let cases = [
        ("order = 'latest'", CREATED + 2, "hookgate-ambiguous"),
        (
            "order = 'lane'\nreorder_window = '10ms'",
            CREATED,
            "hookgate-out-of-order",
        ),
    ];
    for (order, created, flag) in each_case(cases) {
        let mut app = Destination::answering(&[]).await;
        let shop = Shop::start(
            &forward(&app, &format!("fetch = 'when_needed'\n{order}")),
            vec![],
        )
        .await;
        shop.send(&snapshot(2, "in_1")).await;
        assert_eq!(next_body(&mut app).await, snapshot(2, "in_1"));
        shop.finish().await;

        let mut second = snapshot(1, "in_1");
        second["created"] = json!(created);
        second["data"]["object"]["description"] = json!("changed");
        shop.send(&second).await;

        let arrived = app.next().await;
        second["data"]["object"] = invoice("in_1", "paid");
        assert_eq!(arrived.body, second.to_string(), "{flag}");
        assert_eq!(arrived.header(flag).unwrap(), "true");
    }
}

async fn end_quiet_period(shop: &Shop) {
    let sql = "update hookgate.lanes set due = now();
               update hookgate.jobs set due = now(), waits_since = waits_since - interval '1 hour'";
    execute(&shop.pool, sql).await;
    shop.wait_for_rows("jobs", 0).await;
}

#[tokio::test]
async fn a_debounced_burst_costs_one_fetch_and_the_next_burst_another() {
    let cases = [
        ("order = 'latest'", 1),
        ("order = 'lane'", 4),
        ("order = 'lane'\nbatch = {}", 4),
    ];
    for (order, delivered) in each_case(cases) {
        let mut app = Destination::answering(&[]).await;
        let options = format!("fetch = 'always'\ndebounce = {{ quiet = '10m' }}\n{order}");
        let shop = Shop::start(&forward(&app, &options), vec![]).await;

        for number in 1..=4 {
            shop.send(&snapshot(number, "in_1")).await;
        }
        end_quiet_period(&shop).await;
        let mut bodies = String::new();
        while app.has_more() {
            bodies += str::from_utf8(&app.next().await.body).unwrap();
        }
        assert_eq!(bodies.matches("\"paid\"").count(), delivered, "{order}");
        assert_eq!(shop.api.asked().len(), 1, "{order}");

        shop.send(&snapshot(5, "in_1")).await;
        end_quiet_period(&shop).await;
        assert_eq!(shop.api.asked().len(), 2, "{order}");
    }
}

#[tokio::test]
async fn a_handlers_own_ordering_key_does_not_change_which_object_is_fetched() {
    let api =
        ScriptedServer::start(
            |request| async move { axum::Json(json!({ "path": request.target })) },
        )
        .await;
    let source = format!(
        "[source.orders]\nprovider = 'standard-webhooks'\nsecrets = [{{ literal = '{STANDARD_SECRET}' }}]\n\
         ordering_key = ['json:/order']\n\
         api = {{ token = {{ literal = 'key' }}, object_url = 'http://{}/orders/{{id}}' }}\n",
        api.addr
    );
    let mut app = Destination::answering(&[]).await;
    let options = "fetch = 'when_needed'\norder = 'lane'\nordering_key = ['json:/customer']";
    let config = source + &forward(&app, options).replace("'shop'", "'orders'");
    let shop = Shop::start(&config, vec![]).await;

    let webhook = Signed::standard(
        "msg_1",
        r#"{"type":"order.paid","order":"1","customer":"2"}"#,
    )
    .to("orders");
    webhook
        .send_with_retries(shop.gateway.ingest_addr().unwrap())
        .await;
    assert_eq!(
        next_body(&mut app).await["fetched_object"]["path"],
        "/orders/1"
    );
}
