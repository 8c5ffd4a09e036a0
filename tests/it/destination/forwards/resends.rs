//! Tests that hookgate never resends a request within one attempt if the destination may have seen it. A resent request
//! must have a new attempt number.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use sqlx::PgPool;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::forward;
use super::raw_server::{Does, NO_CONTENT, Seen, Wire};
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, start};
use crate::support::postgres::each_case;
use crate::support::work::{
    attempts, database_with_effects, number, numbered_attempts, unfinished,
};

/// Sends `count` events, each after the previous one has finished. Returns the requests that the destination saw.
async fn events(script: &'static [Does], count: usize, padding: usize) -> (PgPool, Vec<Seen>) {
    let (database, pool) = database_with_effects().await;
    let wire = Wire::doing(script).await;
    let gateway = start(
        &database,
        &forward(&format!("http://{}/", wire.addr), ""),
        vec![],
    )
    .await;
    for event in 1..=count {
        let padding = "x".repeat(padding);
        let body = format!(
            "{{\"id\": \"evt_{event}\", \"type\": \"a.b\", \"created\": 1700000000, \"data\": {{\"object\": {{\"id\": \"in_{event}\"}}}}, \"padding\": \"{padding}\"}}"
        );
        let answer = Signed::stripe(body)
            .send(gateway.ingest_addr().unwrap())
            .await;
        assert_eq!(answer.status, 202, "{}", answer.text);
        let done = "select count(*) from hookgate.attempts where outcome = 'ok'";
        eventually("it is done", event as i64, async || {
            number(&pool, done).await
        })
        .await;
    }
    assert_eq!(unfinished(&pool).await, 0);
    let seen = wire.seen();
    // No attempt may send more than one request, however the server behaved.
    let labels: BTreeSet<_> = seen.iter().map(Seen::label).collect();
    assert_eq!(
        labels.len(),
        seen.len(),
        "a request was sent twice in one attempt: {seen:#?}"
    );
    gateway.shutdown().await;
    (pool, seen)
}

#[tokio::test]
async fn a_connection_closed_after_a_response_causes_no_duplicate_request() {
    let (pool, seen) = events(
        &[Does::AnswerAndClose("HTTP/1.1 204 No Content\r\n\r\n")],
        3,
        0,
    )
    .await;
    // Each request that the server saw must belong to its own attempt. If an attempt finds its pooled connection
    // closed, it may switch to a new connection only if it has sent nothing yet.
    assert_eq!(
        seen.len() as i64,
        number(
            &pool,
            "select count(*) from hookgate.attempts where status is not null"
        )
        .await
    );
}

/// If a reused connection closes after the request headers were sent, the retry must be recorded as a new attempt
/// (S05 in docs/CASES.md).
#[tokio::test]
async fn a_reused_connection_that_closes_after_the_headers_is_retried_as_a_new_attempt() {
    let (pool, seen) = events(&[NO_CONTENT, Does::Vanish], 2, 0).await;
    assert_eq!(
        seen.iter().map(|seen| seen.connection).collect::<Vec<_>>(),
        [0, 0, 1],
        "it was not kept"
    );
    let numbers: Vec<String> = seen.iter().map(|seen| seen.label().1).collect();
    assert_eq!(numbers, ["1", "1", "2"]);
    let told = "select count(*) from hookgate.attempts where outcome = 'failed' and status is null
                 and error like 'the connection to % broke before an answer came; whether the destination handled it is not known%'";
    assert_eq!(number(&pool, told).await, 1);
}

#[tokio::test]
async fn a_connection_reset_during_the_request_body_is_retried_as_a_new_attempt() {
    let (_, seen) = events(&[NO_CONTENT, Does::Vanish, Does::Vanish], 2, 600_000).await;
    let numbers: Vec<String> = seen.iter().map(|seen| seen.label().1).collect();
    assert_eq!(numbers, ["1", "1", "2", "3"]);
}

#[tokio::test]
async fn a_truncated_200_response_is_a_success_and_is_not_retried() {
    const CUT: Does =
        Does::AnswerAndClose("HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\nhalf of it");
    let (pool, seen) = events(&[CUT], 2, 0).await;
    assert_eq!(seen.len(), 2);
    assert_eq!(
        number(
            &pool,
            "select count(*) from hookgate.attempts where status = 200"
        )
        .await,
        1
    );
}

/// How an HTTP/2 server refuses a request that it has seen.
#[derive(Debug, Clone, Copy)]
enum Refusal {
    /// Sends a `GOAWAY` frame, which declares that no stream was processed.
    GoAway,
    /// Resets the stream with the error code `REFUSED_STREAM`.
    Stream,
}

/// Starts a minimal HTTP/2 server (RFC 9113) that refuses the first request and responds to the rest with 204. Returns
/// its address and a count of the requests whose headers arrived.
async fn http2(refusal: Refusal) -> (std::net::SocketAddr, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let addr = listener.local_addr().expect("an address");
    let seen = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&seen);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let counted = Arc::clone(&counted);
            tokio::spawn(async move { speak(stream, refusal, &counted).await });
        }
    });
    (addr, seen)
}

async fn speak(mut stream: TcpStream, refusal: Refusal, seen: &AtomicUsize) -> std::io::Result<()> {
    const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    const SETTINGS_ACK: [u8; 9] = [0, 0, 0, 4, 1, 0, 0, 0, 0];
    const GO_AWAY: [u8; 17] = [0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let mut preface = [0; 24];
    stream.read_exact(&mut preface).await?;
    stream.write_all(&SETTINGS).await?;
    let mut number = 0;
    loop {
        let mut frame = [0; 9];
        stream.read_exact(&mut frame).await?;
        let [high, middle, low, kind, flags, s0, s1, s2, s3] = frame;
        let mut payload = vec![0; u32::from_be_bytes([0, high, middle, low]) as usize];
        stream.read_exact(&mut payload).await?;
        if kind == 4 && flags & 1 == 0 {
            stream.write_all(&SETTINGS_ACK).await?;
        }
        if kind == 1 {
            number = seen.fetch_add(1, Ordering::SeqCst);
        }
        let is_whole = matches!(kind, 0 | 1) && flags & 1 == 1;
        match refusal {
            _ if !is_whole => {}
            Refusal::GoAway if number == 0 => stream.write_all(&GO_AWAY).await?,
            Refusal::Stream if number == 0 => {
                stream
                    .write_all(&[0, 0, 4, 3, 0, s0, s1, s2, s3, 0, 0, 0, 7])
                    .await?
            }
            // A HEADERS frame that ends the stream. 0x89 is `:status: 204` in the static table of RFC 7541.
            _ => {
                stream
                    .write_all(&[0, 0, 1, 1, 5, s0, s1, s2, s3, 0x89])
                    .await?
            }
        }
    }
}

#[tokio::test]
async fn an_http2_goaway_or_refused_stream_is_retried_as_a_new_attempt() {
    for refusal in each_case([Refusal::GoAway, Refusal::Stream]) {
        let (database, pool) = database_with_effects().await;
        let (addr, seen) = http2(refusal).await;
        let forward = forward(&format!("http://{addr}/"), "http2 = 'prior-knowledge'");
        let gateway = start(&database, &forward, vec![]).await;
        Signed::stripe_event("evt_1", "a.b", "in_1")
            .send(gateway.ingest_addr().unwrap())
            .await;
        eventually(
            "its end",
            numbered_attempts(&["failed", "ok"]),
            async || attempts(&pool).await,
        )
        .await;
        assert_eq!(seen.load(Ordering::SeqCst), 2, "{refusal:?}");
        gateway.shutdown().await;
    }
}
