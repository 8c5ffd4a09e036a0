//! Tests a custom `delivery_id` that identifies an object instead of an event. Such an object can return to an earlier
//! state.

use hookgate::Running;
use serde_json::{Value, json};

use super::{all_done, forward, operate};
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{GITHUB_SECRET, Signed, start};
use crate::support::postgres::{TestDatabase, database, each_case};
use crate::support::rows::count;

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
        ids.push(
            request
                .send(gateway.ingest_addr().unwrap())
                .await
                .id()
                .to_owned(),
        );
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
async fn a_body_that_recurs_after_another_is_a_new_event_but_its_retry_is_a_duplicate() {
    let mut of_each_database = Vec::new();
    for _ in each_case(0..2) {
        let (database, mut app) = (database().await, Destination::answering(&[]).await);
        let gateway = start(
            &database,
            &(desk("github", "") + &forward("desk", &app)),
            vec![],
        )
        .await;
        let mut ids = send(
            &gateway,
            &[
                "open", "open", "pending", "open", "open", "pending", "pending", "open",
            ],
        )
        .await;
        ids.dedup();
        all_done(&database.pool().await).await;
        let keys = keys(&mut app).await;
        assert_eq!((ids.len(), keys.len()), (5, 5));
        of_each_database.push(keys);
        gateway.shutdown().await;
    }
    assert_eq!(
        of_each_database[0], of_each_database[1],
        "the keys follow from what the sender sent"
    );
}

#[tokio::test]
async fn with_on_conflict_park_a_recurring_first_body_is_a_duplicate() {
    let gateway = start(
        &database().await,
        &desk("github", "on_conflict = 'park'"),
        vec![],
    )
    .await;
    let ids = send(&gateway, &["open", "pending", "open", "pending"]).await;
    assert_eq!(ids[..2], ids[2..]);
    gateway.shutdown().await;
}

#[tokio::test]
async fn the_retry_of_a_batch_with_several_states_of_an_object_runs_nothing() {
    let (database, mut app) = (database().await, Destination::answering(&[]).await);
    let pool = database.pool().await;
    let gateway = start(
        &database,
        &(desk("gocardless", "") + &forward("desk", &app)),
        vec![],
    )
    .await;
    for (statuses, is_retry) in [
        (["open", "pending"], false),
        (["open", "pending"], true),
        (["pending", "open"], false),
    ] {
        let batch =
            Signed::gocardless(json!({ "events": statuses.map(ticket) }).to_string()).to("desk");
        assert_eq!(batch.send(gateway.ingest_addr().unwrap()).await.status, 202);
        all_done(&pool).await;
        assert_eq!(keys(&mut app).await.is_empty(), is_retry, "{statuses:?}");
    }
    gateway.shutdown().await;
}

/// Sends the ticket with this status to a gateway that lacks the secret, which keeps it in the quarantine.
async fn refuse(database: &TestDatabase, config: &str, status: &str) {
    let pool = database.pool().await;
    let before = count(&pool, "refusals").await;
    let gateway = start(
        database,
        &config.replace(GITHUB_SECRET, "the-secret-of-another-sender"),
        vec![],
    )
    .await;
    let request = Signed::github("unused", "issues", ticket(status).to_string()).to("desk");
    assert_eq!(
        request.send(gateway.ingest_addr().unwrap()).await.status,
        401
    );
    eventually("it is kept", before + 1, async || {
        count(&pool, "refusals").await
    })
    .await;
    gateway.shutdown().await;
}

/// Plays these statuses to a forward with this `order`, and then releases those that were refused, which begin with `!`.
/// Returns the statuses that the forward got, and how many attempts were marked `out_of_order`.
async fn after_release(order: &str, statuses: &[&str]) -> (Vec<String>, i64) {
    let (database, mut app) = (database().await, Destination::answering(&[]).await);
    let pool = database.pool().await;
    let config = desk("github", "ordering_key = ['json:/id']")
        + &forward("desk", &app)
        + &format!("order = {order:?}\n");
    for status in statuses {
        if let Some(status) = status.strip_prefix('!') {
            refuse(&database, &config, status).await;
        } else {
            let gateway = start(&database, &config, vec![]).await;
            send(&gateway, &[*status]).await;
            all_done(&pool).await;
            gateway.shutdown().await;
        }
    }
    let gateway = start(&database, &config, vec![]).await;
    operate(
        &gateway,
        "refusals/release",
        json!({"filter": {"source": "desk"}}),
    )
    .await;
    all_done(&pool).await;
    gateway.shutdown().await;
    let mut got = Vec::new();
    let mut keys = std::collections::HashSet::new();
    while app.has_more() {
        let call = app.next().await;
        assert!(
            keys.insert(call.header("idempotency-key").unwrap()),
            "each call has a key of its own"
        );
        got.push(
            serde_json::from_slice::<Value>(&call.body).unwrap()["status"]
                .as_str()
                .unwrap()
                .to_owned(),
        );
    }
    (got, count(&pool, "attempts where out_of_order").await)
}

#[tokio::test]
async fn a_released_body_does_not_override_a_newer_one() {
    assert_eq!(
        after_release("latest", &["!open", "closed"]).await.0,
        ["closed"]
    );
    assert_eq!(
        after_release("latest", &["open", "!pending", "closed"])
            .await
            .0,
        ["open", "closed"]
    );
    let (got, marked) = after_release("lane", &["!open", "closed"]).await;
    assert_eq!((got.join(" ").as_str(), marked), ("closed open", 1));
}

#[tokio::test]
async fn a_duplicate_runs_once_if_a_released_body_came_between_it_and_its_original() {
    let (got, marked) = after_release("lane", &["open", "!pending", "open", "open"]).await;
    assert_eq!((got.join(" ").as_str(), marked), ("open pending open", 0));
    let (got, _) = after_release("lane", &["open", "!open", "!pending"]).await;
    assert_eq!(
        got,
        ["open", "pending"],
        "a duplicate counts from its receipt, not from its release"
    );
}

#[tokio::test]
async fn a_resend_of_a_later_body_makes_its_waiting_job_due() {
    let (database, mut app) = (database().await, Destination::answering(&[204, 500]).await);
    let pool = database.pool().await;
    let gateway = start(
        &database,
        &(desk("github", "") + &forward("desk", &app)),
        vec![],
    )
    .await;
    send(&gateway, &["open"]).await;
    all_done(&pool).await;
    send(&gateway, &["closed"]).await;
    eventually("it waits", 1, async || {
        count(&pool, "jobs where state = 'waiting'").await
    })
    .await;
    let resend = Signed::github("unused", "issues", ticket("closed").to_string()).to("desk");
    assert_eq!(
        resend.send(gateway.ingest_addr().unwrap()).await.outcome(),
        "duplicate"
    );
    all_done(&pool).await;
    assert_eq!(keys(&mut app).await.len(), 2);
    gateway.shutdown().await;
}
