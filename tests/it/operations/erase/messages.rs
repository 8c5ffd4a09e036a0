//! Tests that an erasure takes the messages and compensations of a delivery with it, and that its plan says so.

use hookgate::{Context, HandlerError, Order, Raw, compensation, on};
use serde_json::json;

use super::keys::{hold, plan, with_key};
use super::{MARK, deliver, erase, undone};
use crate::support::controlled_handler::controlled_handler;
use crate::support::eventually::eventually;
use crate::support::gateway::start;
use crate::support::rows::{count, tables_with};
use crate::support::work::{database_with_effects, unfinished};

/// Publishes what it got under another key: first as `first`, and when it gets that message, as `second`.
async fn pass_on(raw: Raw, cx: &mut Context) -> Result<(), HandlerError> {
    let topic = if cx.delivery().event_type() == Some("first") {
        "second"
    } else {
        "first"
    };
    cx.publish(topic, String::from_utf8_lossy(&raw.0))
        .key("orders")
        .await
}

#[tokio::test]
async fn published_messages_are_erased_and_held_with_their_originating_delivery() {
    let (database, pool) = database_with_effects().await;
    let handlers = vec![
        on("stripe", &["*"]).name("one").run(pass_on),
        on("@outbox", &["first"])
            .name("two")
            .order(Order::Lane)
            .run(pass_on),
    ];
    let gateway = start(&database, "", handlers).await;
    for (id, key) in [("evt_1", MARK), ("evt_2", "bob")] {
        deliver(&gateway, id, key).await;
    }
    eventually("all are recorded", 6, async || {
        count(&pool, "deliveries").await
    })
    .await;
    eventually("all is done", 0, async || unfinished(&pool).await).await;

    assert_eq!(plan(&gateway, with_key(MARK)).await["deliveries"], 3);
    assert_eq!(erase(&gateway, with_key(MARK)).await["erased"], 3);
    assert_eq!(tables_with(&pool, MARK).await, ["erasures"]);

    assert_eq!(hold(&gateway, with_key("bob")).await["deliveries"], 3);
    let erasure = erase(&gateway, with_key("orders")).await;
    assert_eq!(
        (&erasure["erased"], &erasure["left_held"]),
        (&json!(0), &json!(2)),
        "{erasure}"
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn an_erasure_counts_compensations_in_its_plan_and_removes_their_ordering_keys() {
    let (database, pool) = database_with_effects().await;
    let (undo, mut compensations) = controlled_handler(compensation("undo"));
    let gateway = start(
        &database,
        "",
        vec![on("stripe", &["*"]).name("undone").run(undone), undo],
    )
    .await;
    deliver(&gateway, "evt_1", MARK).await;
    let undoing = compensations.next().await;
    let asked = json!({"filter": {"ordering_key": MARK}, "unfinished": true});
    let planned = plan(&gateway, asked.clone()).await;
    assert_eq!(
        (&planned["deliveries"], &planned["left_unfinished"]),
        (&json!(0), &json!(2)),
        "{planned}"
    );
    undoing.succeed();
    eventually("all is done", 0, async || unfinished(&pool).await).await;
    assert_eq!(plan(&gateway, asked.clone()).await["deliveries"], 2);
    assert_eq!(erase(&gateway, asked).await["erased"], 2);
    assert_eq!(
        count(&pool, "compensations where ordering_key <> ''").await,
        0
    );
    gateway.shutdown().await;
}
