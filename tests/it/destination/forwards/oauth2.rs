//! Tests forwards that get their tokens by OAuth2 client credentials.

use axum::Json;
use axum::response::IntoResponse;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::StatusCode;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::support::eventually::eventually;
use crate::support::one_forward::{OneForward, event};
use crate::support::scripted_server::{ReceivedRequest, ScriptedServer};
use crate::support::work::{attempts, number};

const SECRET: &str = "s3cret:with/all+of it&é";
const ENCODED: &str = "s3cret%3Awith%2Fall%2Bof+it%26%C3%A9";
const IN_BASIC: &str = "s3cret%3Awith%2Fall%2Bof%20it%26%C3%A9";

fn token(asked: &ReceivedRequest, expires_in: Value) -> Json<Value> {
    Json(
        json!({ "access_token": format!("t0k/en-{}", asked.index), "token_type": "bearer", "expires_in": expires_in }),
    )
}

async fn issuer() -> ScriptedServer {
    ScriptedServer::start(async |asked| token(&asked, json!(3600))).await
}

async fn accepting() -> ScriptedServer {
    ScriptedServer::start(async |_| StatusCode::OK).await
}

async fn gateway(issuer: &ScriptedServer, destination: &ScriptedServer, more: &str) -> OneForward {
    let lines = format!(
        "to = 'http://{}/hooks'\nsign = 'none'\noauth2.token_url = 'http://{}/token'\noauth2.client_id = 'gate:1'\n\
         oauth2.client_secret = {{ env = 'CLIENT_SECRET' }}\n{more}",
        destination.addr, issuer.addr
    );
    OneForward::start(&lines, &[("CLIENT_SECRET", SECRET)]).await
}

#[tokio::test]
async fn concurrent_jobs_share_one_oauth2_token_which_replaces_the_senders_header() {
    let (open, gate) = watch::channel(false);
    let issuer = ScriptedServer::start(move |asked| {
        let mut gate = gate.clone();
        async move {
            gate.wait_for(|is_open| *is_open).await.map(drop).unwrap();
            token(&asked, Value::Null)
        }
    })
    .await;
    let destination = accepting().await;
    let more = "oauth2.scopes = ['a.write', 'b']\noauth2.audience = 'https://api'\noauth2.params = { resource = 'r&s' }";
    let gateway = gateway(&issuer, &destination, more).await;
    for n in 0..4 {
        gateway
            .send(event(n).with("authorization", "Bearer of the sender"))
            .await;
    }
    let running = "select count(*) from hookgate.jobs where state = 'running'";
    eventually("all wait", 4, async || number(&gateway.pool, running).await).await;
    open.send_replace(true);
    gateway.finish().await;
    assert_eq!(gateway.attempt(event(4)).await.outcome, "ok");
    assert_eq!(destination.headers("authorization"), ["Bearer t0k/en-0"; 5]);
    let [asked] = &issuer.asked()[..] else {
        panic!("{:?}", issuer.asked())
    };
    assert_eq!(
        asked.header("authorization"),
        format!(
            "Basic {}",
            BASE64_STANDARD.encode(format!("gate%3A1:{IN_BASIC}"))
        )
    );
    assert_eq!(
        asked.header("content-type"),
        "application/x-www-form-urlencoded"
    );
    assert_eq!(
        asked.body,
        "audience=https%3A%2F%2Fapi&grant_type=client_credentials&resource=r%26s&scope=a.write+b"
    );
    gateway.running.shutdown().await;
}

#[tokio::test]
async fn the_client_secret_can_be_sent_in_the_body_and_is_updated_by_a_reload() {
    let (issuer, destination) = (issuer().await, accepting().await);
    let gateway = gateway(&issuer, &destination, "oauth2.client_auth = 'body'").await;
    gateway.attempt(event(0)).await;
    assert_eq!(
        gateway
            .reload_with("CLIENT_SECRET", &"n".repeat(SECRET.len()))
            .await,
        ["~ forward app: oauth2"]
    );
    gateway.attempt(event(1)).await;
    let form = |secret: &str| {
        format!("client_id=gate%3A1&client_secret={secret}&grant_type=client_credentials")
    };
    let bodies: Vec<_> = issuer.asked().into_iter().map(|asked| asked.body).collect();
    assert_eq!(bodies, [form(ENCODED), form(&"n".repeat(SECRET.len()))]);
    assert_eq!(issuer.headers("authorization"), ["", ""]);
    assert_eq!(
        destination.headers("authorization"),
        ["Bearer t0k/en-0", "Bearer t0k/en-1"]
    );
    gateway.running.shutdown().await;
}

#[tokio::test]
async fn an_expired_token_is_replaced() {
    let issuer = ScriptedServer::start(async |asked| token(&asked, json!("0.000001"))).await;
    let destination = accepting().await;
    let gateway = gateway(&issuer, &destination, "").await;
    gateway.attempt(event(0)).await;
    gateway.attempt(event(1)).await;
    assert_eq!(
        destination.headers("authorization"),
        ["Bearer t0k/en-0", "Bearer t0k/en-1"]
    );
    gateway.running.shutdown().await;
}

#[tokio::test]
async fn after_a_401_the_retry_has_a_new_token_and_the_echoed_one_is_not_shown() {
    let issuer = issuer().await;
    let destination =
        ScriptedServer::start(
            async |asked: ReceivedRequest| match asked.header("authorization") {
                "Bearer t0k/en-0" => (
                    StatusCode::UNAUTHORIZED,
                    r#"{"revoked":"t0k\/en-0"} t0k/en-0"#,
                ),
                _ => (StatusCode::OK, ""),
            },
        )
        .await;
    let gateway = gateway(&issuer, &destination, "permanent = '4xx'").await;
    let attempt = gateway.attempt(event(0)).await;
    assert_eq!(
        (
            attempt.outcome.as_str(),
            attempt.status,
            destination.asked().len()
        ),
        ("failed", Some(401), 1)
    );
    assert!(
        attempt
            .error
            .ends_with(r#"{"revoked":"***"} ***; the retry has a new token"#),
        "{attempt:?}"
    );
    gateway.finish().await;
    assert_eq!(
        destination.headers("authorization"),
        ["Bearer t0k/en-0", "Bearer t0k/en-1"]
    );
    assert_eq!(attempts(&gateway.pool).await.len(), 2);
    gateway.running.shutdown().await;
}

#[tokio::test]
async fn without_a_token_nothing_is_sent_and_the_error_has_the_cause_but_no_secret() {
    let elsewhere = accepting().await;
    let location = format!("http://{}/", elsewhere.addr);
    let issuer = ScriptedServer::start(move |asked: ReceivedRequest| {
        let echo = format!(
            "{SECRET} {ENCODED} {IN_BASIC} {}",
            asked.header("authorization")
        );
        std::future::ready(match asked.index {
            0 => (
                StatusCode::UNAUTHORIZED,
                Json(json!({ "error": "invalid_client", "error_description": echo })),
            )
                .into_response(),
            1 => (
                StatusCode::TEMPORARY_REDIRECT,
                [("location", location.clone())],
            )
                .into_response(),
            2 => "access_token=t0k/en-in-a-form".into_response(),
            _ => token(&asked, json!(3600)).into_response(),
        })
    })
    .await;
    let destination = accepting().await;
    let gateway = gateway(&issuer, &destination, "").await;
    let causes = [
        "401 Unauthorized: invalid_client (*** *** *** ***); check",
        "which is not followed",
        "`access_token`",
    ];
    for (n, cause) in causes.into_iter().enumerate() {
        let attempt = gateway.attempt(event(n)).await;
        assert_eq!(
            (attempt.outcome.as_str(), attempt.status, attempt.called),
            ("failed", None, Some(false))
        );
        let error = attempt.error;
        assert!(
            error.starts_with("not sent") && error.contains(cause) && !error.contains("t0k"),
            "{error}"
        );
    }
    assert!(destination.asked().is_empty() && elsewhere.asked().is_empty());
    gateway.finish().await;
    assert_eq!(destination.headers("authorization"), ["Bearer t0k/en-3"; 3]);
    gateway.running.shutdown().await;
}

#[tokio::test]
async fn the_request_for_a_token_goes_through_the_forwards_proxy() {
    let proxy = ScriptedServer::start(async |asked| token(&asked, json!(3600))).await;
    let (issuer, destination) = (issuer().await, accepting().await);
    let gateway = gateway(
        &issuer,
        &destination,
        &format!("proxy = 'http://{}'", proxy.addr),
    )
    .await;
    gateway.attempt(event(0)).await;
    let targets: Vec<_> = proxy
        .asked()
        .into_iter()
        .map(|asked| asked.target)
        .collect();
    assert_eq!(
        targets,
        [
            format!("http://{}/token", issuer.addr),
            format!("http://{}/hooks", destination.addr)
        ]
    );
    gateway.running.shutdown().await;
}
