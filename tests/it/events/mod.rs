//! What a handler learns about an event: the whole request, its downstream key, and the ids of its messages.

mod chosen_fields;
mod downstream_keys;
mod fetched;
mod messages;
pub(crate) mod missed;
mod own_ids;
mod unacknowledged;
mod unmatched_ids;
mod vectors;
mod whole_request;

use hookgate::Running;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use sqlx::PgPool;
use uuid::Uuid;

use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::client;
use crate::support::work::{execute, number};

const TOKEN: &str = "a-secret-of-32-characters-or-more";

/// Declares a source whose secret is [`TOKEN`]. With the provider `api`, the token belongs to the caller `support-bot`.
fn source(name: &str, provider: &str, more: &str) -> String {
    format!(
        "[source.{name}]\nprovider = {provider:?}\nsecrets = [{{ name = 'support-bot', literal = {TOKEN:?} }}]\n{more}\n"
    )
}

/// Declares the forward `app`, which gets every event of the source `from`.
fn forward(from: &str, to: &Destination) -> String {
    format!(
        "[[forward]]\nname = 'app'\nfrom = {from:?}\nto = {:?}\nsign = 'none'\nidempotent = true\nretry = ['1h']\n",
        to.url()
    )
}

fn url(gateway: &Running, target: &str) -> String {
    format!("http://{}{target}", gateway.ingest_addr().unwrap())
}

/// Builds a command of the caller `support-bot`.
fn command(gateway: &Running, target: &str, key: &str) -> reqwest::RequestBuilder {
    client()
        .post(url(gateway, target))
        .bearer_auth(TOKEN)
        .header("idempotency-key", key)
        .json(&json!({ "cents": 500 }))
}

/// Sends a request that must be acknowledged.
async fn send(request: reqwest::RequestBuilder) {
    let answer = request.send().await.expect("an answer");
    assert!(answer.status().is_success(), "{}", answer.status());
}

/// Posts to the admin API.
async fn operate(gateway: &Running, path: &str, body: Value) -> Value {
    let url = format!("http://{}/api/v1/{path}", gateway.operator_addr().unwrap());
    let answer = client()
        .post(url)
        .json(&body)
        .send()
        .await
        .expect("an answer");
    assert!(
        answer.status().is_success(),
        "{}",
        answer.text().await.expect("a body")
    );
    answer.json().await.expect("JSON")
}

/// Waits until no job or message is left.
async fn all_done(pool: &PgPool) {
    let left =
        "select (select count(*) from hookgate.jobs) + (select count(*) from hookgate.outbox)";
    eventually("all is done", 0, async || number(pool, left).await).await;
}

/// Waits until all is done, and then runs the handlers of the first delivery again. Returns the delivery's id.
async fn replay_first(gateway: &Running, pool: &PgPool) -> Uuid {
    all_done(pool).await;
    let first = sqlx::query_scalar("select id from hookgate.deliveries order by id limit 1")
        .fetch_one(pool);
    let first: Uuid = first.await.expect("a delivery");
    operate(
        gateway,
        &format!("deliveries/{first}/replay"),
        json!({ "force": true }),
    )
    .await;
    first
}

/// Makes the stored deliveries look like those of a release that derived keys from delivery ids.
async fn remove_origins(pool: &PgPool) {
    execute(pool, "update hookgate.deliveries set origins = null").await;
}

/// The downstream key that such a release gives to the first event of a delivery.
fn former_key(delivery: Uuid, handler: &str) -> Uuid {
    key_of(&[
        b"hookgate downstream key 1\0",
        delivery.as_bytes(),
        &[0; 8],
        handler.as_bytes(),
    ])
}

fn key_of(parts: &[&[u8]]) -> Uuid {
    uuid::Builder::from_custom_bytes(Sha256::digest(parts.concat())[..16].try_into().unwrap())
        .into_uuid()
}
