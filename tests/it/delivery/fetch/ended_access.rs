//! An event gets through although its object can no longer be read, if a webhook says why.

use serde_json::{Value, json};

use super::next_body;
use super::synced::{Synced, event, failure};
use crate::support::eventually::eventually;
use crate::support::rows::count;
use crate::support::work::{make_jobs_due, unfinished};

#[tokio::test]
async fn an_event_that_ends_its_object_is_delivered_after_403_404_or_410() {
    // Each id ends with the status of the response.
    let mut shop = Synced::start("always", "", |target| {
        failure(
            target[target.len() - 3..].parse().unwrap(),
            "resource_missing",
        )
    })
    .await;

    let cases = [
        (
            "payment_method.detached",
            "payment_method",
            "card_404",
            json!(true),
        ),
        (
            "payment_method.detached",
            "payment_method",
            "card_410",
            json!(true),
        ),
        (
            "payment_method.detached",
            "payment_method",
            "card_403",
            Value::Null,
        ),
        (
            "customer.subscription.deleted",
            "subscription",
            "sub_404",
            Value::Null,
        ),
    ];
    for (number, (event_type, kind, id, deleted)) in (1..).zip(cases) {
        let object = json!({ "object": kind, "id": id });
        shop.send(event(number, event_type, object).to_string())
            .await;
        shop.wait_for_jobs().await;

        let delivered = next_body(&mut shop.app).await;
        assert_eq!(delivered["data"]["object"]["id"], id);
        assert_eq!(delivered["data"]["object"]["deleted"], deleted, "{id}");
    }
    assert_eq!(shop.field("sub_404", "id").await.unwrap(), "sub_404");
    shop.gateway.shutdown().await;
}

#[tokio::test]
async fn an_accounts_events_get_through_once_its_disconnection_is_stored() {
    let shop = Synced::start("always", "", |_| failure(403, "account_invalid")).await;
    let of_account = |number: i64, event_type: &str, object: Value, account: &str| {
        let mut sent = event(number, event_type, object);
        sent["account"] = json!(account);
        sent.to_string()
    };
    let application = || json!({ "object": "application", "id": "ca_1" });
    let disconnected = "account.application.deauthorized";

    // Neither another account's disconnection nor one before a reconnection explains the 403.
    shop.send(of_account(1, disconnected, application(), "acct_1"))
        .await;
    shop.send(of_account(
        2,
        "account.application.authorized",
        application(),
        "acct_1",
    ))
    .await;
    shop.send(of_account(3, disconnected, application(), "acct_2"))
        .await;
    shop.wait_for_jobs().await;
    let invoice = json!({ "object": "invoice", "id": "in_1", "status": "paid" });
    shop.send(of_account(4, "invoice.paid", invoice, "acct_1"))
        .await;
    eventually("both fetches fail", 2, async || {
        count(&shop.pool, "attempts where outcome = 'failed'").await
    })
    .await;

    shop.send(of_account(5, disconnected, application(), "acct_1"))
        .await;
    eventually("all jobs are done", 0, async || {
        make_jobs_due(&shop.pool).await;
        unfinished(&shop.pool).await
    })
    .await;

    assert_eq!(count(&shop.pool, "dead").await, 0);
    assert_eq!(shop.field("in_1", "status").await.unwrap(), "paid");
    shop.gateway.shutdown().await;
}
