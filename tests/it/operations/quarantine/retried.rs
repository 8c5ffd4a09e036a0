//! Tests that releasing requests does not multiply what their senders or users have tried again.

use hookgate::{Running, on};
use sqlx::PgPool;

use crate::support::eventually::eventually;
use crate::support::gateway::{SLACK_SECRET, Signed, enable_housekeeping, start};
use crate::support::operator::command;
use crate::support::postgres::{TestDatabase, database};
use crate::support::recording_handler::recording_handler;
use crate::support::rows::count;
use crate::support::work::execute;

const TOKEN: &str = "the-token-of-the-sender-0123456789";
const WRONG: &str = "a-mistyped-secret-0123456789abcdef";

/// Starts a gateway with a handler, and a source that has its provider's name.
async fn serve(database: &TestDatabase, provider: &str, secret: &str) -> Running {
    let secret = match provider {
        "api" => format!("{{ name = 'shop', literal = '{secret}' }}"),
        _ => format!("'{secret}'"),
    };
    let source = format!("[source.{provider}]\nprovider = '{provider}'\nsecrets = [{secret}]");
    let handler = recording_handler(on(provider, &["*"]).name("app")).0;
    start(database, &source, vec![handler]).await
}

fn with_token(provider: &'static str, body: &str) -> Signed {
    let request = Signed {
        source: provider,
        headers: Default::default(),
        body: body.into(),
    };
    request
        .with("authorization", &format!("Bearer {TOKEN}"))
        .with("content-type", "application/json")
}

/// An event without an id.
fn door(state: &str) -> Signed {
    with_token("token", &format!("{{\"door\": \"{state}\"}}"))
}

async fn accept(gateway: &Running, request: Signed) {
    let status = request.send(gateway.ingest_addr().unwrap()).await.status;
    assert!(matches!(status, 200 | 202), "{status}");
}

/// Sends the requests to a gateway that has the wrong secret.
async fn reject(database: &TestDatabase, pool: &PgPool, requests: &[Signed]) {
    let gateway = serve(database, requests[0].source, WRONG).await;
    for request in requests {
        let response = request.send(gateway.ingest_addr().unwrap()).await;
        assert_eq!(response.status, 401);
    }
    wait_for(pool, "refusals", requests.len() as i64).await;
    gateway.shutdown().await;
}

async fn wait_for(pool: &PgPool, rows: &str, expected: i64) {
    eventually(rows, expected, async || count(pool, rows).await).await;
}

async fn assert_status_names(gateway: &Running, reason: &str, advice: &str) {
    let (code, output) = command(gateway, "status").await;
    let output = output.split_whitespace().collect::<Vec<_>>().join(" ");
    assert_ne!(code, Some(0), "{output}");
    assert!(output.contains(reason), "{output}");
    assert!(output.contains(advice), "{output}");
    assert_eq!(output.matches("hookgate refusals").count(), 1, "{output}");
}

async fn assert_status_is_green(gateway: &Running) {
    let (code, output) = command(gateway, "status").await;
    assert_eq!(code, Some(0), "{output}");
}

#[tokio::test]
async fn a_slash_command_that_its_user_saw_fail_waits_for_an_operator() {
    enable_housekeeping();
    let database = database().await;
    let pool = database.pool().await;
    let requests = [
        Signed::slack_command("1"),
        Signed::slack_command("2"),
        Signed::slack_message("Ev1"),
    ];
    reject(&database, &pool, &requests).await;

    let gateway = serve(&database, "slack", SLACK_SECRET).await;
    wait_for(&pool, "refusals where reason = 'interaction'", 2).await;
    wait_for(&pool, "attempts where outcome = 'ok'", 1).await;
    let dismiss = "refusals dismiss --source slack";
    assert_status_names(&gateway, "its user saw no reaction", dismiss).await;

    // A released command runs, however old it is.
    let id = super::kept(&gateway, "").await.remove(0);
    command(&gateway, "pause --source slack").await;
    command(&gateway, &format!("refusals release {id}")).await;
    let age = "update hookgate.deliveries set received_at = received_at - interval '2 hours'";
    execute(&pool, age).await;
    command(&gateway, "resume --source slack").await;
    wait_for(&pool, "attempts where outcome = 'ok'", 2).await;

    command(&gateway, dismiss).await;
    assert_status_is_green(&gateway).await;
    assert_eq!(count(&pool, "deliveries").await, 2);
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_rejected_command_is_reported_unless_its_caller_has_sent_it_again() {
    let database = database().await;
    let pool = database.pool().await;
    let order = |key| with_token("api", "{}").with("idempotency-key", key);
    reject(&database, &pool, &[order("retried"), order("abandoned")]).await;
    let gateway = serve(&database, "api", TOKEN).await;
    accept(&gateway, order("retried")).await;
    gateway.shutdown().await;

    enable_housekeeping();
    let gateway = serve(&database, "api", TOKEN).await;
    wait_for(&pool, "refusals where reason = 'command'", 1).await;
    assert_eq!(count(&pool, "refusals").await, 1);
    assert_eq!(count(&pool, "deliveries").await, 1);
    gateway.shutdown().await;
}

#[tokio::test]
async fn identical_requests_without_an_id_run_once_and_the_others_are_reported() {
    enable_housekeeping();
    let database = database().await;
    let pool = database.pool().await;
    let requests = [door("open"), door("closed"), door("open")];
    reject(&database, &pool, &requests).await;

    let gateway = serve(&database, "token", TOKEN).await;
    wait_for(&pool, "refusals where reason = 'duplicate'", 1).await;
    assert_eq!(count(&pool, "deliveries").await, 2);

    // The sender's retry comes after the release. Only one request is taken for it.
    accept(&gateway, door("closed")).await;
    wait_for(&pool, "refusals where reason = 'duplicate'", 2).await;
    assert_eq!(count(&pool, "deliveries").await, 2);
    accept(&gateway, door("closed")).await;
    assert_eq!(count(&pool, "deliveries").await, 3);
    let dismiss = "refusals dismiss --source token";
    assert_status_names(&gateway, "an identical request was accepted", dismiss).await;

    command(&gateway, "refusals release --source token").await;
    assert_eq!(count(&pool, "deliveries").await, 3);
    command(
        &gateway,
        "refusals release --source token --reason duplicate",
    )
    .await;
    wait_for(&pool, "attempts where outcome = 'ok'", 5).await;
    assert_status_is_green(&gateway).await;
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_manual_release_runs_neither_identical_requests_nor_one_whose_retry_was_accepted() {
    let database = database().await;
    let pool = database.pool().await;
    let requests = [door("open"), door("open"), door("closed")];
    reject(&database, &pool, &requests).await;

    // Without housekeeping, nothing is released automatically.
    let gateway = serve(&database, "token", TOKEN).await;
    accept(&gateway, door("closed")).await;
    let (_, output) = command(&gateway, "refusals release --source token").await;
    assert!(output.contains("1 released, 2 still rejected"), "{output}");
    assert_eq!(count(&pool, "deliveries").await, 2);
    assert_eq!(count(&pool, "refusals where reason = 'duplicate'").await, 2);
    gateway.shutdown().await;
}
