//! A source's own `delivery_id` may name an object, which can return to an earlier state.

use hookgate::Running;
use serde_json::{Value, json};

use super::{all_done, forward};
use crate::support::destination::Destination;
use crate::support::gateway::{GITHUB_SECRET, Signed, start};
use crate::support::postgres::database;

fn desk(provider: &str, more: &str) -> String {
    format!(
        "[source.desk]\nprovider = {provider:?}\nsecrets = [{{ literal = {GITHUB_SECRET:?} }}]\n\
         delivery_id = ['json:/id']\n{more}\n"
    )
}

fn ticket(status: &str) -> Value {
    json!({"id": "4711", "status": status})
}

/// Sends the ticket with each status, and returns the ids of the deliveries that the answers name.
async fn send(gateway: &Running, statuses: &[&str]) -> Vec<String> {
    let mut ids = Vec::new();
    for status in statuses {
        let request = Signed::github("unused", "issues", ticket(status).to_string()).to("desk");
        ids.push(request.send(gateway.ingest_addr().unwrap()).await.id().to_owned());
    }
    ids
}

/// Returns the downstream keys of all calls so far, sorted and each once.
async fn keys(app: &mut Destination) -> Vec<String> {
    let mut keys = Vec::new();
    while app.has_more() {
        keys.push(app.next().await.header("idempotency-key").unwrap());
    }
    keys.sort();
    keys.dedup();
    keys
}

#[tokio::test]
async fn a_body_that_returns_after_another_is_a_new_event_with_a_key_of_its_own_and_its_retry_is_not() {
    let mut of_each_database = Vec::new();
    for _ in 0..2 {
        let (database, mut app) = (database().await, Destination::answering(&[]).await);
        let gateway = start(&database, &(desk("github", "") + &forward("desk", &app)), vec![]).await;
        let mut ids = send(&gateway, &["open", "open", "pending", "open", "open", "pending", "pending", "open"]).await;
        ids.dedup();
        all_done(&database.pool().await).await;
        let keys = keys(&mut app).await;
        assert_eq!((ids.len(), keys.len()), (5, 5));
        of_each_database.push(keys);
        gateway.shutdown().await;
    }
    assert_eq!(of_each_database[0], of_each_database[1], "the keys follow from what the sender sent");
}

#[tokio::test]
async fn where_conflicts_are_parked_the_first_body_still_stands_for_the_id() {
    let gateway = start(&database().await, &desk("github", "on_conflict = 'park'"), vec![]).await;
    let ids = send(&gateway, &["open", "pending", "open", "pending"]).await;
    assert_eq!(ids[..2], ids[2..]);
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_batch_that_holds_several_states_of_an_object_is_new_only_once() {
    let (database, mut app) = (database().await, Destination::answering(&[]).await);
    let pool = database.pool().await;
    let gateway = start(&database, &(desk("gocardless", "") + &forward("desk", &app)), vec![]).await;
    for (statuses, is_retry) in
        [(["open", "pending"], false), (["open", "pending"], true), (["pending", "open"], false)]
    {
        let batch = Signed::gocardless(json!({ "events": statuses.map(ticket) }).to_string()).to("desk");
        assert_eq!(batch.send(gateway.ingest_addr().unwrap()).await.status, 202);
        all_done(&pool).await;
        assert_eq!(keys(&mut app).await.is_empty(), is_retry, "{statuses:?}");
    }
    gateway.shutdown().await;
}
