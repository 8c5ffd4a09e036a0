//! Tests that a replay repeats the work of a handler's former name only if it is forced.

use hookgate::{Running, on};
use serde_json::{Value, json};

use super::{deliver, post};
use crate::support::eventually::eventually;
use crate::support::gateway::start;
use crate::support::postgres::{TestDatabase, database, each_case};
use crate::support::recording_handler::recording_handler;
use crate::support::rows::count;

async fn start_handlers(database: &TestDatabase, names: &[&str]) -> Running {
    let handlers = names
        .iter()
        .map(|name| recording_handler(on("stripe", &["*"]).name(*name)).0);
    start(database, "", handlers.collect()).await
}

async fn plan_backfill(gateway: &Running, force: bool) -> Value {
    let request = json!({
        "filter": {"source": "stripe"}, "handlers": ["new"], "only": "unhandled", "force": force, "plan": true
    });
    post(gateway, "replays", request).await
}

#[tokio::test]
async fn an_event_that_succeeded_under_the_old_name_runs_again_only_with_force() {
    let renames = [
        ("redrive", json!({"to": "new"})),
        ("retire", json!({"force": true})),
    ];
    for (action, body) in each_case(renames) {
        let database = database().await;
        let pool = database.pool().await;
        let before = start_handlers(&database, &["old"]).await;
        let id = deliver(&before, 1, "in_1").await;
        eventually("it has succeeded", 1, async || {
            count(&pool, "attempts").await
        })
        .await;
        before.shutdown().await;

        // While the old handler runs, the new one is just another handler.
        let gateway = start_handlers(&database, &["old", "new"]).await;
        assert_eq!(plan_backfill(&gateway, false).await["deliveries"], 1);

        post(&gateway, &format!("handlers/old/{action}"), body).await;
        let plan = plan_backfill(&gateway, false).await;
        assert_eq!(plan["deliveries"], 0, "{action}");
        assert_eq!(plan["handlers"][0]["state"], "renamed");
        assert_eq!(plan_backfill(&gateway, true).await["deliveries"], 1);

        let path = format!("deliveries/{id}/replay");
        let skipped = post(&gateway, &path, json!({"handlers": ["new"]})).await;
        assert_eq!(skipped["queued"], json!([]));
        assert!(skipped["skipped"].to_string().contains("--force"));

        let forced = post(&gateway, &path, json!({"handlers": ["new"], "force": true})).await;
        assert_eq!(forced["queued"], json!(["new"]));
        gateway.shutdown().await;
    }
}

#[tokio::test]
async fn a_handler_that_was_retired_earlier_does_not_block_a_backfill() {
    let database = database().await;
    let pool = database.pool().await;
    let before = start_handlers(&database, &["old"]).await;
    deliver(&before, 1, "in_1").await;
    eventually("it has succeeded", 1, async || {
        count(&pool, "attempts").await
    })
    .await;
    post(&before, "handlers/old/retire", json!({})).await;
    before.shutdown().await;

    let gateway = start_handlers(&database, &["new"]).await;
    assert_eq!(plan_backfill(&gateway, false).await["deliveries"], 1);
    gateway.shutdown().await;
}
