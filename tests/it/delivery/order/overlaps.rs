//! Events that can't replace each other all run, and one that may have an older state is flagged.

use serde_json::{Value, json};

use super::{OrderFixture, outcomes};
use crate::support::batch::Batching;
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::work::unfinished;

pub(super) const HUBSPOT: Batching = Batching {
    provider: "hubspot",
    secret: "app-secret",
    around: ("[", "]"),
    query: "",
};
const META: Batching = Batching {
    provider: "meta",
    around: (r#"{"entry":["#, "]}"),
    ..HUBSPOT
};
const REVENUECAT: Batching = Batching {
    provider: "revenuecat",
    around: (r#"{"event":"#, "}"),
    ..HUBSPOT
};

/// Sends requests one at a time to a forward with `order = "latest"`, and checks the outcome of each.
async fn check(sender: Batching, options: &str, requests: &[(&[Value], &str)]) {
    let app = Destination::answering(&[]).await;
    let url = app.url();
    let forward = format!(
        "[[forward]]\nname = 'mirror'\nfrom = 'batch'\nto = '{url}'\nsign = 'none'\norder = 'latest'"
    );
    let fixture =
        OrderFixture::forwarding(&url, &sender.source(&format!("{forward}\n{options}"))).await;

    for (events, expected) in requests {
        let events: Vec<String> = events.iter().map(Value::to_string).collect();
        let delivery = sender
            .send(&fixture.gateway, &events)
            .await
            .id()
            .parse()
            .unwrap();
        eventually("no unfinished job", 0, async || {
            unfinished(&fixture.pool).await
        })
        .await;
        assert_eq!(
            outcomes(&fixture.pool, delivery).await,
            [*expected],
            "{options} {events:?}"
        );
    }
    fixture.all_done().await;
}

#[tokio::test]
async fn a_hubspot_change_older_than_a_deletion_or_a_whole_batch_is_ambiguous() {
    let event = |id: u32, action: &str, at: u32| {
        json!({
            "subscriptionId": 1, "eventId": at, "portalId": 1, "objectId": id, "occurredAt": at,
            "subscriptionType": format!("contact.{action}"), "propertyName": "email",
        })
    };
    let change = |id: u32, at: u32| event(id, "propertyChange", at);
    let requests: &[(&[Value], &str)] = &[
        (&[event(1, "deletion", 5)], "ok"),
        (&[change(1, 4)], "ok?"),
        (&[change(2, 5)], "ok"),
        (&[change(3, 4), change(2, 4), change(4, 4)], "ok?"),
        (&[change(4, 3)], "ok?"),
        (&[change(4, 5)], "ok"),
    ];
    check(HUBSPOT, "", requests).await;
}

#[tokio::test]
async fn an_older_revenuecat_billing_issue_or_product_event_is_ambiguous() {
    let event = |event_type: &str, product: &str, at: u32| {
        json!({
            "id": at, "type": event_type, "event_timestamp_ms": at, "app_user_id": "u",
            "original_transaction_id": "t", "product_id": product,
        })
    };
    let requests: &[(&[Value], &str)] = &[
        (&[event("RENEWAL", "yearly", 5)], "ok"),
        (&[event("BILLING_ISSUE", "yearly", 4)], "ok?"),
        (&[event("RENEWAL", "monthly", 3)], "ok?"),
        (&[event("BILLING_ISSUE", "yearly", 6)], "ok"),
    ];
    check(REVENUECAT, "", requests).await;
}

#[tokio::test]
async fn a_meta_entry_with_several_statuses_runs_and_makes_older_statuses_ambiguous() {
    let entry = |messages: &[&str], status: &str, at: i64| {
        let timestamp = (1_800_000_000 + at).to_string();
        let of_message = |id: &&str| json!({"id": id, "recipient_id": id, "status": status, "timestamp": timestamp});
        let statuses: Vec<Value> = messages.iter().map(of_message).collect();
        let value = json!({"metadata": {"phone_number_id": "55"}, "statuses": statuses});
        json!({"id": "9", "changes": [{"field": "messages", "value": value}]})
    };
    let requests: &[(&[Value], &str)] = &[
        (&[entry(&["a"], "read", 5)], "ok"),
        (&[entry(&["a", "b"], "delivered", 4)], "ok?"),
        (&[entry(&["b"], "sent", 3)], "ok?"),
        (&[entry(&["b"], "read", 5)], "ok"),
    ];
    let status = "json:/changes/0/value/statuses/0";
    check(META, "", requests).await;
    check(
        META,
        &format!("ordering_key = '{status}/id'\nversion = '{status}/timestamp'"),
        requests,
    )
    .await;
}
