//! Tests that a forward with `respond` relays only the status, content type and body of the destination's response.

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse;
use tokio::net::TcpListener;

use super::{FALLBACK, LONG, request, source, status_and_body};
use crate::support::eventually::eventually;
use crate::support::gateway::start;
use crate::support::postgres::database;
use crate::support::rows::count;
use crate::support::work::{attempts, numbered_attempts, unfinished};

#[derive(Clone)]
struct ScriptedResponse {
    status: u16,
    body: Vec<u8>,
}

/// A destination that always gives this answer. Returns its URL.
async fn destination(status: u16, body: Vec<u8>) -> String {
    async fn answer(State(says): State<ScriptedResponse>) -> impl IntoResponse {
        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("content-type", "application/vnd.answer+json"),
            ("content-language", "fr"),
            ("set-cookie", "session=secret"),
            ("location", "/elsewhere"),
            ("x-internal", "host-7"),
        ] {
            headers.insert(name, value.parse().unwrap());
        }
        (
            StatusCode::from_u16(says.status).unwrap(),
            headers,
            says.body,
        )
    }
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let addr = listener.local_addr().expect("an address");
    let router = axum::Router::new()
        .fallback(answer)
        .with_state(ScriptedResponse { status, body });
    tokio::spawn(async move { axum::serve(listener, router).await });
    format!("http://{addr}/")
}

fn forward(to: &str) -> String {
    format!(
        "{}[[forward]]\nname = 'app'\nfrom = 'asks'\nto = '{to}'\nsign = 'none'\nrespond = true\nattempts = 1\n",
        source(LONG)
    )
}

#[tokio::test]
async fn a_forward_relays_the_destinations_response_to_the_sender() {
    let database = database().await;
    let pool = database.pool().await;
    let body = vec![0xff_u8; 256 * 1024];
    let gateway = start(
        &database,
        &forward(&destination(203, body.clone()).await),
        vec![],
    )
    .await;
    let to = gateway.ingest_addr().unwrap();
    let signed = request("evt_1");
    let mut asked = crate::support::gateway::client()
        .post(format!("http://{to}/in/asks"))
        .body(signed.body.clone());
    for (name, value) in signed.headers.iter() {
        asked = asked.header(name, value);
    }
    let answer = asked.send().await.expect("an answer");
    assert_eq!(answer.status(), 203);
    let headers = answer.headers().clone();
    assert_eq!(
        (&headers["content-type"], &headers["content-language"]),
        (
            &"application/vnd.answer+json".parse().unwrap(),
            &"fr".parse().unwrap()
        )
    );
    for name in ["set-cookie", "location", "x-internal"] {
        assert!(!headers.contains_key(name), "{name} was passed on");
    }
    assert_eq!(answer.bytes().await.expect("a body"), body);
    assert_eq!(count(&pool, "answers").await, 1);
    gateway.shutdown().await;
}

#[tokio::test]
async fn an_oversized_response_is_not_relayed_but_the_job_succeeds() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(
        &database,
        &forward(&destination(200, vec![b'x'; 256 * 1024 + 1]).await),
        vec![],
    )
    .await;
    assert_eq!(
        status_and_body(&request("evt_1").send(gateway.ingest_addr().unwrap()).await),
        FALLBACK
    );
    eventually("it is done", 0, async || unfinished(&pool).await).await;
    assert_eq!(
        (attempts(&pool).await, count(&pool, "answers").await),
        (numbered_attempts(&["ok"]), 0)
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn the_sender_gets_the_fallback_response_if_the_destination_fails() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(
        &database,
        &forward(&destination(500, b"stack trace".to_vec()).await),
        vec![],
    )
    .await;
    assert_eq!(
        status_and_body(&request("evt_1").send(gateway.ingest_addr().unwrap()).await),
        FALLBACK
    );
    eventually("it is dead", 0, async || unfinished(&pool).await).await;
    assert_eq!(count(&pool, "answers").await, 0);
    gateway.shutdown().await;
}

#[tokio::test]
async fn an_error_body_in_a_200_is_not_flagged_if_the_response_is_relayed() {
    let database = database().await;
    let pool = database.pool().await;
    let body = br#"{"response_action": "errors", "errors": {"due": "Choose a later day"}}"#;
    let to = destination(200, body.to_vec()).await;
    let silent =
        format!("[[forward]]\nname = 'silent'\nfrom = 'asks'\nto = '{to}'\nsign = 'none'\n");
    let gateway = start(&database, &(forward(&to) + &silent), vec![]).await;

    request("evt_1").send(gateway.ingest_addr().unwrap()).await;
    eventually("both successes are stored", 2, async || {
        count(&pool, "streaks").await
    })
    .await;

    assert_eq!(
        count(&pool, "streaks where doubted > 0 and handler = 'silent'").await,
        1
    );
    assert_eq!(
        count(&pool, "streaks where doubted > 0 and handler = 'app'").await,
        0
    );
    gateway.shutdown().await;
}
