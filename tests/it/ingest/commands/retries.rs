//! Tests forwarding commands to an API without idempotency keys. A retry must not repeat the side effect.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use axum::extract::{Path, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use http::{HeaderMap, StatusCode};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpSocket};

use super::{ACME, CommandRequest, SOURCE, order};
use crate::support::eventually::eventually;
use crate::support::gateway::{client, start};
use crate::support::postgres::database;
use crate::support::work::{dead_reasons, execute, make_jobs_due, number};

/// The mock API's charges. Maps each charge number to the reference that was sent in its request.
type Charges = Arc<Mutex<BTreeMap<String, String>>>;

/// Starts a mock API that makes a charge for each request. It answers the first request with 500, after making the
/// charge.
async fn api() -> (String, Charges) {
    let charges = Charges::default();
    let router = Router::new()
        .route("/charges", post(create))
        .route("/charges/{id}", get(find).put(replace))
        .with_state(Arc::clone(&charges));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/charges", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, router).await });
    (url, charges)
}

fn made(
    charges: &mut BTreeMap<String, String>,
    id: String,
    reference: String,
) -> (StatusCode, Json<Value>) {
    let is_first = charges.is_empty();
    charges.insert(id.clone(), reference);
    let status = if is_first {
        StatusCode::INTERNAL_SERVER_ERROR
    } else {
        StatusCode::CREATED
    };
    (status, Json(json!({ "charge": id })))
}

async fn create(State(charges): State<Charges>, headers: HeaderMap) -> (StatusCode, Json<Value>) {
    let mut charges = charges.lock().unwrap();
    let id = format!("ch_{}", charges.len() + 1);
    made(
        &mut charges,
        id,
        headers["idempotency-key"].to_str().unwrap().to_owned(),
    )
}

async fn replace(
    State(charges): State<Charges>,
    Path(id): Path<String>,
) -> (StatusCode, Json<Value>) {
    made(&mut charges.lock().unwrap(), id.clone(), id)
}

async fn find(
    State(charges): State<Charges>,
    Path(reference): Path<String>,
) -> (StatusCode, Json<Value>) {
    let charges = charges.lock().unwrap();
    match charges.iter().find(|(_, of)| **of == reference) {
        Some((id, _)) => (StatusCode::OK, Json(json!({ "charge": id }))),
        None => (StatusCode::NOT_FOUND, Json(json!({}))),
    }
}

pub(super) fn forward(options: &str) -> String {
    format!("{SOURCE}[[forward]]\nname = 'pay'\nfrom = 'payments'\nsign = 'none'\n{options}\n")
}

#[tokio::test]
async fn a_put_with_the_key_in_its_url_is_retried_without_creating_a_duplicate() {
    let (database, (url, charges)) = (database().await, api().await);
    let pool = database.pool().await;
    let gateway = start(
        &database,
        &forward(&format!("to = '{url}/{{key}}'\nmethod = 'PUT'")),
        vec![],
    )
    .await;
    let to = gateway.ingest_addr().unwrap();
    let made = CommandRequest::of(to, ACME)
        .post("/in/payments/charge", "k", order("order-7"))
        .await;
    eventually("it is tried again", "completed", async || {
        make_jobs_due(&pool).await;
        state(
            &CommandRequest::of(to, ACME)
                .get("/in/payments/charge/k")
                .await
                .json,
        )
    })
    .await;
    let seen = CommandRequest::of(to, ACME)
        .get("/in/payments/charge/k")
        .await
        .json;
    assert_eq!(
        (seen["id"].as_str(), &seen["results"][0]["status"]),
        (Some(made.id()), &json!(201))
    );
    let charges: Vec<String> = charges.lock().unwrap().keys().cloned().collect();
    assert_eq!(
        json!(charges),
        json!([seen["results"][0]["body"]["charge"]])
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn after_a_lost_response_a_command_is_resent_only_if_the_lookup_finds_nothing() {
    let (database, (url, charges)) = (database().await, api().await);
    let pool = database.pool().await;
    let gateway = start(
        &database,
        &forward(&format!(
            "to = '{url}'\nlookup = '{url}/{{key}}'\nlookup_wait = '1ms'"
        )),
        vec![],
    )
    .await;
    let to = gateway.ingest_addr().unwrap();
    CommandRequest::of(to, ACME)
        .post("/in/payments/charge", "k", order("order-7"))
        .await;
    let until = async |key: &str| {
        eventually("it is tried again", "completed", async || {
            make_jobs_due(&pool).await;
            state(
                &CommandRequest::of(to, ACME)
                    .get(&format!("/in/payments/charge/{key}"))
                    .await
                    .json,
            )
        })
        .await;
    };
    until("k").await;
    let seen = CommandRequest::of(to, ACME)
        .get("/in/payments/charge/k")
        .await
        .json;
    assert_eq!(
        seen["results"][0]["body"],
        json!({"charge": "ch_1"}),
        "the lookup's answer is the result"
    );
    assert_eq!(charges.lock().unwrap().len(), 1);
    // If the lookup finds no matching charge at the API, the forward sends the command again.
    charges.lock().unwrap().clear();
    CommandRequest::of(to, ACME)
        .post("/in/payments/charge", "other", order("order-8"))
        .await;
    eventually("the first try was lost", 1, async || {
        charges.lock().unwrap().len()
    })
    .await;
    charges.lock().unwrap().clear();
    charges
        .lock()
        .unwrap()
        .insert("ch_9".to_owned(), "somebody else's".to_owned());
    until("other").await;
    assert_eq!(charges.lock().unwrap().len(), 2);
    gateway.shutdown().await;
}

#[tokio::test]
async fn with_hold_an_uncertain_command_is_retried_only_after_approval() {
    let (database, (url, charges)) = (database().await, api().await);
    let pool = database.pool().await;
    let gateway = start(
        &database,
        &forward(&format!("to = '{url}'\nhold = true")),
        vec![],
    )
    .await;
    let to = gateway.ingest_addr().unwrap();
    let made = CommandRequest::of(to, ACME)
        .post("/in/payments/charge", "k", order("order-7"))
        .await;
    let seen = async || {
        CommandRequest::of(to, ACME)
            .get("/in/payments/charge/k")
            .await
            .json
    };
    eventually("it is held", "uncertain", async || state(&seen().await)).await;
    let error = seen().await["results"][0]["error"].to_string();
    assert!(error.contains("hookgate held list"), "{error}");
    // The command is not tried again, neither later nor when its caller repeats the request.
    make_jobs_due(&pool).await;
    assert_eq!(
        CommandRequest::of(to, ACME)
            .post("/in/payments/charge", "k", order("order-7"))
            .await
            .text,
        made.text
    );
    assert_eq!(
        (state(&seen().await), charges.lock().unwrap().len()),
        ("uncertain", 1)
    );
    super::uncertain::approve(&gateway).await;
    eventually("a person approved it", "completed", async || {
        state(&seen().await)
    })
    .await;
    assert_eq!(charges.lock().unwrap().len(), 2, "as the person decided");
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_bulk_replay_does_not_send_a_rejected_command_again() {
    let (database, (url, charges)) = (database().await, api().await);
    let pool = database.pool().await;
    let gateway = start(
        &database,
        &forward(&format!("to = '{url}'\nhold = true")),
        vec![],
    )
    .await;
    let to = gateway.ingest_addr().unwrap();
    CommandRequest::of(to, ACME)
        .post("/in/payments/charge", "k", order("order-7"))
        .await;
    let state = async || {
        state(
            &CommandRequest::of(to, ACME)
                .get("/in/payments/charge/k")
                .await
                .json,
        )
    };
    let operate = async |path: String, body: Value| {
        let url = format!("http://{}/api/v1/{path}", gateway.operator_addr().unwrap());
        let answer = client().post(url).json(&body).send().await.unwrap();
        assert!(
            answer.status().is_success(),
            "{}",
            answer.text().await.unwrap()
        );
    };
    let held = "select count(*) from hookgate.jobs where state = 'held'";
    let last_hold = async || {
        number(
            &pool,
            "select max(id) from hookgate.holds where decision is null",
        )
        .await
    };
    eventually("it is held", "uncertain", state).await;
    operate(
        format!("held/{}/reject", last_hold().await),
        json!({"reason": "it was charged"}),
    )
    .await;
    assert_eq!(dead_reasons(&pool).await, ["cancelled"]);

    operate("replays".to_owned(), json!({"filter": {"state": "dead"}})).await;
    eventually("it is held again", 1, async || number(&pool, held).await).await;
    assert_eq!(charges.lock().unwrap().len(), 1);
    operate(
        format!("held/{}/approve", last_hold().await),
        json!({"reason": "it was refunded"}),
    )
    .await;
    eventually("a person approved it", "completed", state).await;
    assert_eq!(charges.lock().unwrap().len(), 2);
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_command_whose_result_cannot_be_stored_is_held_as_uncertain() {
    let (database, (url, charges)) = (database().await, api().await);
    let pool = database.pool().await;
    let gateway = start(
        &database,
        &forward(&format!("to = '{url}'\nhold = true")),
        vec![],
    )
    .await;
    let to = gateway.ingest_addr().unwrap();
    charges
        .lock()
        .unwrap()
        .insert("ch_0".to_owned(), "somebody else's".to_owned());
    execute(
        &pool,
        "create function hookgate.poison() returns trigger language plpgsql as $$
         begin raise exception 'poison' using errcode = '22023'; end $$;
         create trigger poison before delete on hookgate.jobs for each row execute function hookgate.poison()",
    )
    .await;
    CommandRequest::of(to, ACME)
        .post("/in/payments/charge", "k", order("order-7"))
        .await;
    let state = async || {
        state(
            &CommandRequest::of(to, ACME)
                .get("/in/payments/charge/k")
                .await
                .json,
        )
    };
    eventually("it is held", "uncertain", state).await;
    make_jobs_due(&pool).await;
    assert_eq!(
        (state().await, charges.lock().unwrap().len()),
        ("uncertain", 2)
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn with_hold_a_command_that_was_never_sent_is_retried_without_approval() {
    let database = database().await;
    let pool = database.pool().await;
    // The socket is bound but does not listen. So connections are refused, and no other program can get the port.
    let refusing = TcpSocket::new_v4().unwrap();
    refusing.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = refusing.local_addr().unwrap();
    let gateway = start(
        &database,
        &forward(&format!("to = 'http://{address}/charges'\nhold = true")),
        vec![],
    )
    .await;
    let to = gateway.ingest_addr().unwrap();
    CommandRequest::of(to, ACME)
        .post("/in/payments/charge", "k", order("order-7"))
        .await;
    let attempts = "select count(*) from hookgate.attempts where outcome = 'failed'";
    eventually("nobody listened twice", true, async || {
        make_jobs_due(&pool).await;
        number(&pool, attempts).await >= 2
    })
    .await;
    assert_eq!(
        state(
            &CommandRequest::of(to, ACME)
                .get("/in/payments/charge/k")
                .await
                .json
        ),
        "pending"
    );
    gateway.shutdown().await;
}

/// Returns the command's state, or `"none"` if the state is not a documented value.
pub(super) fn state(command: &Value) -> &'static str {
    let words = ["pending", "held", "uncertain", "completed", "failed"];
    words
        .into_iter()
        .find(|word| command["state"] == *word)
        .unwrap_or("none")
}
