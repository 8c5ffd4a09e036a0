//! A source that fetched before its provider's objects were defined still fetches the same URLs.

use hookgate_providers::Headers;
use serde_json::{Value, json};

use super::{Shop, forward, next_body};
use crate::support::destination::Destination;
use crate::support::gateway::Signed;
use crate::support::scripted_server::ScriptedServer;

/// Sends a Jira event about the issue 7, and returns the path that was fetched for it.
async fn fetched_path(source_options: &str, path: &str, event_type: &str) -> Value {
    let api =
        ScriptedServer::start(
            |request| async move { json!({ "path": request.target }).to_string() },
        )
        .await;
    let mut app = Destination::answering(&[]).await;
    let source = format!(
        "[source.jira]\nprovider = 'jira'\nsecrets = ['secret']\n{source_options}\n\
         api = {{ token = 'token', object_url = 'http://{}{path}' }}\n",
        api.addr
    );
    let handler = forward(&app, "fetch = 'when_needed'").replace("'shop'", "'jira'");
    let shop = Shop::start(&(source + &handler), vec![]).await;

    let body = json!({ "webhookEvent": event_type, "issue": { "id": "7", "key": "ENG-1" } });
    Signed::new(
        "jira",
        "jira",
        "secret",
        Headers::new(),
        "1",
        body.to_string().into_bytes(),
    )
    .send_with_retries(shop.gateway.ingest_addr().unwrap())
    .await;
    let received = next_body(&mut app).await;

    shop.gateway.shutdown().await;
    received["fetched_object"]["path"].clone()
}

#[tokio::test]
async fn a_url_of_event_fields_is_fetched_for_every_event() {
    for event_type in ["worklog_created", "jira:issue_deleted"] {
        assert_eq!(
            fetched_path("", "/{/issue/key}", event_type).await,
            "/ENG-1"
        );
    }
}

#[tokio::test]
async fn the_sources_own_ordering_key_remains_the_id() {
    let options = "ordering_key = 'json:/issue/key'";
    for event_type in ["worklog_created", "jira:issue_updated"] {
        assert_eq!(fetched_path(options, "/{id}", event_type).await, "/ENG-1");
    }
}

#[tokio::test]
async fn otherwise_a_url_with_an_id_is_fetched_only_for_an_object() {
    assert_eq!(
        fetched_path("", "/{type}/{id}", "jira:issue_updated").await,
        "/issue/7"
    );
    assert_eq!(
        fetched_path("", "/{type}/{id}", "worklog_created").await,
        Value::Null
    );
}
