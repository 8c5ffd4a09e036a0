//! Tests forwarding through a configured HTTP proxy.

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::request::Parts;
use http::{Method, StatusCode, Version};

use super::forward;
use super::raw_server::{Does, Wire};
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, start};
use crate::support::one_forward::{OneForward, event};
use crate::support::rows::count;
use crate::support::tunnel::Tunnel;
use crate::support::work::{attempts, database_with_effects, numbered_attempts};

const SAID: &str = "proxy_auth = { user = 'gate', password = { literal = 'sesame' } }";

#[tokio::test]
async fn a_proxy_gets_the_absolute_url_and_proxy_authorization() {
    let (database, pool) = database_with_effects().await;
    let proxy = Wire::doing(&[]).await;
    // This name does not exist, so only a request through the proxy can succeed.
    let forward = forward(
        "http://nowhere.invalid/hooks",
        &format!("proxy = 'http://{}'\n{SAID}", proxy.addr),
    );
    let gateway = start(&database, &forward, vec![]).await;
    Signed::stripe_event("evt_1", "a.b", "in_1")
        .send(gateway.ingest_addr().unwrap())
        .await;
    eventually("its end", numbered_attempts(&["ok"]), async || {
        attempts(&pool).await
    })
    .await;
    let [asked] = &proxy.seen()[..] else {
        panic!("{:?}", proxy.seen())
    };
    assert!(
        asked
            .head
            .starts_with("post http://nowhere.invalid/hooks http/1.1\r\n"),
        "{}",
        asked.head
    );
    let expected = format!("Basic {}", BASE64_STANDARD.encode("gate:sesame")).to_ascii_lowercase();
    assert_eq!(asked.header("proxy-authorization"), Some(expected.as_str()));
    gateway.shutdown().await;
}

#[tokio::test]
async fn an_https_destination_is_reached_by_connect_which_hides_the_url_from_the_proxy() {
    let (database, pool) = database_with_effects().await;
    let proxy = Wire::doing(
        &[Does::AnswerAndClose("HTTP/1.1 502 Bad Gateway\r\ncontent-length: 0\r\n\r\n"); 1000],
    )
    .await;
    let certificate = super::tls::Authority::new("ours");
    let folder = tempfile::tempdir().expect("a folder");
    let ca = folder.path().join("ca.pem");
    std::fs::write(&ca, certificate.pem()).expect("write");
    let options = format!(
        "proxy = 'http://{}'\n{SAID}\ntls = {{ ca = {{ file = {ca:?} }} }}",
        proxy.addr
    );
    let gateway = start(
        &database,
        &forward("https://nowhere.invalid/hooks?token=s3cret", &options),
        vec![],
    )
    .await;
    Signed::stripe_event("evt_1", "a.b", "in_1")
        .send(gateway.ingest_addr().unwrap())
        .await;
    eventually("an attempt", Some("failed".to_owned()), async || {
        attempts(&pool)
            .await
            .first()
            .map(|(_, outcome)| outcome.clone())
    })
    .await;
    let asked = proxy.seen().remove(0);
    assert!(
        asked
            .head
            .starts_with("connect nowhere.invalid:443 http/1.1\r\n"),
        "{}",
        asked.head
    );
    assert!(
        asked.header("proxy-authorization").is_some() && !asked.head.contains("s3cret"),
        "{}",
        asked.head
    );
    let error = super::first_error(&pool).await.expect("an error");
    let host = format!("nowhere.invalid:443 (through the proxy {})", proxy.addr);
    assert!(
        error.contains(&format!("{host} could not be reached")) && !error.contains("s3cret"),
        "{error}"
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_proxys_407_is_retried_and_its_error_page_is_stored_without_the_password() {
    let (database, pool) = database_with_effects().await;
    let proxy = Wire::doing(&[
        Does::AnswerAndClose("HTTP/1.1 407 Who\r\nconnection: close\r\ncontent-length: 0\r\n\r\n"),
        Does::AnswerAndClose("HTTP/1.1 403 No\r\ncontent-length: 22\r\n\r\nBasic Z2F0ZTpzZXNhbWU="),
    ])
    .await;
    let options = format!("proxy = 'http://{}'\n{SAID}\npermanent = '4xx'", proxy.addr);
    let gateway = start(
        &database,
        &forward("http://nowhere.invalid/hooks", &options),
        vec![],
    )
    .await;
    Signed::stripe_event("evt_1", "a.b", "in_1")
        .send(gateway.ingest_addr().unwrap())
        .await;
    eventually(
        "its end",
        numbered_attempts(&["failed", "failed", "ok"]),
        async || attempts(&pool).await,
    )
    .await;
    let errors = sqlx::query_scalar(
        "select error from hookgate.attempts where attempt < 3 order by attempt",
    )
    .fetch_all(&pool);
    let errors: Vec<String> = errors.await.unwrap();
    assert!(
        errors[0].contains("not sent") && errors[0].contains("`proxy_auth`"),
        "{errors:?}"
    );
    assert!(
        errors[1].contains("403") && errors[1].contains("***") && !errors[1].contains("Z2F0"),
        "{errors:?}"
    );
    assert!(errors[1].contains("may be the proxy's own"), "{errors:?}");
    gateway.shutdown().await;
}

#[tokio::test]
async fn http2_without_tls_goes_through_a_tunnel_and_a_lookup_sends_no_cache() {
    let (database, _) = database_with_effects().await;
    let (seen, mut requests) = tokio::sync::mpsc::unbounded_channel();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy = Tunnel::start(&[("nowhere.invalid:8080", listener.local_addr().unwrap())]).await;
    let answer = async move |head: Parts| {
        let status = if head.method == Method::GET {
            StatusCode::OK
        } else {
            StatusCode::INTERNAL_SERVER_ERROR
        };
        seen.send(head).unwrap();
        status
    };
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(answer)).into_future());
    let options = format!(
        "proxy = 'http://{}'\n{SAID}\nhttp2 = 'prior-knowledge'\nlookup = 'http://nowhere.invalid:8080/{{key}}'",
        proxy.addr
    );
    let gateway = start(
        &database,
        &forward("http://nowhere.invalid:8080/hooks", &options),
        vec![],
    )
    .await;
    Signed::stripe_event("evt_1", "a.b", "in_1")
        .send(gateway.ingest_addr().unwrap())
        .await;
    let mut next = async || {
        tokio::time::timeout(Duration::from_secs(60), requests.recv())
            .await
            .unwrap()
            .unwrap()
    };
    assert_eq!(next().await.version, Version::HTTP_2);
    assert_eq!(next().await.headers["cache-control"], "no-cache");
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_lookups_404_that_may_come_from_the_proxy_does_not_allow_a_resend() {
    let (database, pool) = database_with_effects().await;
    let proxy = Wire::doing(&[
        Does::AnswerAndClose("HTTP/1.1 500 Oh\r\nconnection: close\r\ncontent-length: 0\r\n\r\n"),
        Does::AnswerAndClose(
            "HTTP/1.1 404 No route\r\nconnection: close\r\ncontent-length: 0\r\n\r\n",
        ),
    ])
    .await;
    let options = format!(
        "proxy = 'http://{}'\nlookup = 'http://nowhere.invalid/{{key}}'",
        proxy.addr
    );
    let gateway = start(
        &database,
        &forward("http://nowhere.invalid/hooks", &options),
        vec![],
    )
    .await;
    Signed::stripe_event("evt_1", "a.b", "in_1")
        .send(gateway.ingest_addr().unwrap())
        .await;
    let told = "attempts where error like '%`lookup` proves nothing%404%may be the proxy''s own%'";
    eventually("it is named", 1, async || count(&pool, told).await).await;
    assert_eq!(
        proxy
            .seen()
            .iter()
            .filter(|asked| asked.head.starts_with("post"))
            .count(),
        1
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_proxys_413_is_not_mistaken_for_the_sqs_size_limit() {
    const PAGE: &str = "HTTP/1.1 413 Large\r\nconnection: close\r\ncontent-length: 6\r\n\r\n<html>";
    let proxy = Wire::doing(&[Does::AnswerAndClose(PAGE)]).await;
    let options = format!(
        "proxy = 'http://{}'\naws = {{ region = 'eu-west-1', access_key_id = 'test', secret_access_key = 'test' }}",
        proxy.addr
    );
    let gateway = OneForward::start(
        &format!("to = 'sqs+http://nowhere.invalid/123456789012/q'\n{options}"),
        &[],
    )
    .await;
    let attempt = gateway.attempt(event(1)).await;
    assert!(
        attempt.outcome == "failed" && attempt.error.contains("may be the proxy's own"),
        "{attempt:?}"
    );
    gateway.running.shutdown().await;
}
