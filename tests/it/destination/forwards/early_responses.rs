//! Tests destinations that respond before reading the whole request, or with invalid HTTP. The attempt must record the
//! destination's response.

use sqlx::PgPool;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::{first_error, forward};
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, enable_housekeeping, start};
use crate::support::postgres::{each_case, use_fresh_databases};
use crate::support::work::{database_with_effects, number};

/// Sends `answer` after a request's head, and closes the connection without reading the rest.
async fn early_reply_server(answer: Vec<u8>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let addr = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let answer = answer.clone();
            tokio::spawn(async move {
                let mut head = Vec::new();
                while !head.windows(4).any(|four| four == b"\r\n\r\n")
                    && stream.read_buf(&mut head).await? > 0
                {}
                stream.write_all(&answer).await
            });
        }
    });
    format!("http://{addr}/hooks?token=s3cret")
}

/// Forwards `events` events of `size` bytes, without retries, to a server that responds early with `answer`. Returns a
/// pool for querying the attempts.
async fn attempts(answer: Vec<u8>, events: usize, size: usize) -> PgPool {
    let (database, pool) = database_with_effects().await;
    let gateway = start(
        &database,
        &forward(
            &early_reply_server(answer).await,
            "attempts = 1\nbreaker = false",
        ),
        vec![],
    )
    .await;
    for n in 0..events {
        let body = serde_json::json!({"id": format!("evt_{n}"), "type": "a.b", "padding": "x".repeat(size)});
        Signed::stripe(body.to_string())
            .send(gateway.ingest_addr().unwrap())
            .await;
    }
    eventually("every attempt", events as i64, async || {
        number(&pool, "select count(*) from hookgate.attempts").await
    })
    .await;
    gateway.shutdown().await;
    pool
}

#[tokio::test]
#[ignore = "system: puts the gateway under load"]
async fn a_response_that_arrives_before_the_body_is_fully_sent_decides_the_outcome() {
    use_fresh_databases();
    enable_housekeeping();
    for (status, outcome) in [("413 Payload Too Large", "failed"), ("200 OK", "ok")] {
        let answer =
            format!("HTTP/1.1 {status}\r\ncontent-length: 9\r\nconnection: close\r\n\r\n8 MB most");
        let pool = attempts(answer.into_bytes(), 12, 3_000_000).await;
        let counted = format!(
            "select count(*) from hookgate.attempts where outcome = '{outcome}' and status = {}",
            &status[..3]
        );
        assert_eq!(
            number(&pool, &counted).await,
            12,
            "{status}: {:?}",
            first_error(&pool).await
        );
        if outcome == "failed" {
            assert_eq!(
                first_error(&pool).await.as_deref(),
                Some("the destination answered 413 Payload Too Large: 8 MB most")
            );
        }
    }
}

#[tokio::test]
async fn an_invalid_http_response_is_quoted_and_explained_in_the_error() {
    let large = format!(
        "HTTP/1.1 200 OK\r\n{}\r\n",
        "x-filler: 0123456789\r\n".repeat(30_000)
    );
    let table: [(&[u8], &[&str]); 5] = [
        (
            b"SSH-2.0-OpenSSH_9.9\r\n",
            &[
                "did not answer in valid HTTP",
                "It sent: SSH-2.0-OpenSSH_9.9",
            ],
        ),
        (
            b"HTTP/1.1 200 OK\r\ncontent-length: some\r\n\r\n",
            &["did not answer in valid HTTP", "content-length: some"],
        ),
        (
            b"HTTP/1.1 200 OK\r\nx-half",
            &[
                "broke before its answer was complete",
                "It sent: HTTP/1.1 200 OK x-half",
            ],
        ),
        (
            b"\x15\x03\x01\x00\x02\x02\x46",
            &["the destination uses TLS: `to` may have to begin with https://"],
        ),
        (
            large.as_bytes(),
            &[
                "a head of more than 400 kB or 100 headers",
                "x-filler",
                "… (cut off here)",
            ],
        ),
    ];
    for (answer, told) in each_case(table) {
        let pool = attempts(answer.to_vec(), 1, 10).await;
        let error = first_error(&pool).await.expect("an error");
        assert!(
            told.iter().all(|part| error.contains(part)) && !error.contains("s3cret"),
            "{error}"
        );
    }
}
