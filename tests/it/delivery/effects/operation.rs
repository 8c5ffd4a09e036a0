//! Tests searching by operation id, which finds all work that a webhook or command caused.

use hookgate::{Context, Fail, HandlerError, Raw, compensation, on};
use serde_json::{Value, json};
use tokio::process::Command;

use super::deliver;
use crate::support::eventually::eventually;
use crate::support::gateway::{client, start};
use crate::support::postgres::{database, fresh_folder};
use crate::support::rows::count;

const TOKEN: &str = "a-token-of-the-planner";

async fn announce(_: Raw, cx: &mut Context) -> Result<(), HandlerError> {
    cx.publish("ordered", json!({})).await
}

async fn ship(_: Raw, cx: &mut Context) -> Result<(), HandlerError> {
    cx.step("reserve", async |_| Ok(()))
        .compensate("undo", ())
        .await?;
    Err("sold out".permanent())
}

async fn undo(_: Raw, _: &mut Context) -> Result<(), HandlerError> {
    tracing::warn!("released the stock");
    Ok(())
}

#[tokio::test]
async fn an_operation_id_finds_its_request_message_compensation_and_log_lines() {
    let folder = fresh_folder();
    // Register a second `tracing` subscriber. With only one, a span is disabled for this test if another test's thread,
    // which has no subscriber, reaches the span first.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    let log = std::fs::File::create(folder.join("log")).unwrap();
    let _logging = tracing::subscriber::set_default(
        tracing_subscriber::fmt()
            .with_ansi(false)
            .with_writer(log)
            .finish(),
    );
    let database = database().await;
    let pool = database.pool().await;
    let settings = format!(
        "[secrets]\nseal_payloads = true\nsealing_key = {{ literal = '{}=' }}\n\
         [source.tasks]\nprovider = 'api'\nsecrets = [{{ name = 'planner', literal = '{TOKEN}' }}]\n",
        "A".repeat(43)
    );
    let handlers = vec![
        on("stripe", &["*"]).name("webhook").run(announce),
        on("tasks", &["*"]).name("command").run(announce),
        on("@outbox", &["ordered"]).name("ship").run(ship),
        compensation("undo").run(undo),
    ];
    let gateway = start(&database, &settings, handlers).await;
    // The webhook's event id and the command's idempotency key are both `task-7`. Only the key is an operation id, so a
    // search for `task-7` must not find the webhook.
    let webhook = deliver(&gateway, "task-7", "in_1").await;
    let command = client().post(format!(
        "http://{}/in/tasks/order",
        gateway.ingest_addr().unwrap()
    ));
    let sent = command
        .bearer_auth(TOKEN)
        .header("idempotency-key", "task-7")
        .json(&json!({}))
        .send()
        .await
        .unwrap();
    assert!(sent.status().is_success());
    eventually("both chains have ended", 6, async || {
        count(&pool, "attempts").await
    })
    .await;

    let url = format!("http://{}", gateway.operator_addr().unwrap());
    let search = async |query: &str| {
        client()
            .get(format!("{url}/api/v1/deliveries?operation={query}"))
            .send()
            .await
            .unwrap()
    };
    let log = std::fs::read_to_string(folder.join("log")).unwrap();
    for (operation, first) in [(webhook.as_str(), "a.b"), ("task-7", "order")] {
        let page: Value = search(operation).await.json().await.unwrap();
        let items = page["items"].as_array().unwrap();
        let types: Vec<_> = items
            .iter()
            .map(|item| item["event_type"].as_str().unwrap())
            .collect();
        assert_eq!(types, ["compensate.undo", "ordered", first]);
        let field = format!("operation={operation:?}");
        assert!(
            log.lines()
                .any(|line| line.contains(&field) && line.contains("released the stock")),
            "{log}"
        );
    }
    assert_eq!(search("task-7&id=1").await.status(), 400);

    let mut list = Command::new(crate::support::built::hookgate());
    list.args(["deliveries", "list", "--operation", "task-7", "--api", &url])
        .current_dir(&folder);
    let listed = list.output().await.unwrap();
    assert_eq!(
        String::from_utf8_lossy(&listed.stdout)
            .matches("compensate.undo")
            .count(),
        1,
        "{listed:?}"
    );
    gateway.shutdown().await;
    std::fs::remove_dir_all(&folder).unwrap();
}
