//! Tests senders that stall before the first byte, in the headers, in the body or between requests, or that never read
//! the response.

use std::net::SocketAddr;
use std::time::Duration;

use hookgate::Running;
use hookgate_config::ServerSettings;
use tokio::time::Instant;

use crate::support::gateway::{Signed, client, config, start_with};
use crate::support::postgres::database;
use crate::support::raw_http::Connection;

const SOON: Duration = Duration::from_millis(300);
/// Longer than any test waits.
const NEVER: Duration = Duration::from_secs(600);

/// A gateway with very long timeouts, except for those that `hurry` sets.
async fn gateway(hurry: impl FnOnce(&mut ServerSettings)) -> (Running, SocketAddr) {
    let mut config = config(&database().await, "");
    let server = &mut config.server;
    for time in [
        &mut server.header_timeout,
        &mut server.body_timeout,
        &mut server.stall_timeout,
        &mut server.keep_alive,
    ] {
        *time = NEVER;
    }
    hurry(server);
    config.recorder.timeout = Duration::from_secs(120);
    let gateway = start_with(config, vec![]).await;
    let to = gateway.ingest_addr().expect("an address");
    (gateway, to)
}

/// Connections that don't send their headers in time are closed, without affecting other senders
/// (B04 in docs/CASES.md).
#[tokio::test]
async fn header_timeout_closes_slow_connections_without_affecting_others() {
    let (gateway, to) = gateway(|server| server.header_timeout = SOON).await;
    let mut slow = Vec::new();
    for begun in [
        "",
        "P",
        "PRI * HT",
        "POST /in/github HTTP/1.1\r\nhost: x\r\nx-y",
        "\r\n\r\n",
    ]
    .repeat(40)
    {
        let mut sender = Connection::open(to).await;
        sender.send(begun).await;
        slow.push(sender);
    }
    assert_eq!(
        Signed::github("meanwhile", "push", "{}")
            .send(to)
            .await
            .status,
        202
    );
    for sender in slow {
        sender.end().await;
    }
    gateway.shutdown().await;
}

/// `header_timeout` covers all headers together. A per-read timeout would never stop a sender that trickles single
/// bytes (B04 in docs/CASES.md).
#[tokio::test]
async fn header_timeout_also_applies_to_headers_sent_byte_by_byte() {
    let (gateway, to) = gateway(|server| server.header_timeout = SOON).await;
    let mut sender = Connection::open(to).await;
    sender
        .send("POST /in/github HTTP/1.1\r\nhost: x\r\nx-slow: ")
        .await;
    while sender.try_send("x").await.is_ok() {
        tokio::time::sleep(SOON / 10).await;
    }
    gateway.shutdown().await;
}

#[tokio::test]
async fn header_timeout_applies_to_each_request_but_not_between_requests() {
    let (gateway, to) = gateway(|server| server.header_timeout = SOON).await;
    let get = "GET /in/nobody HTTP/1.1\r\nhost: x\r\n\r\n";
    let mut sender = Connection::open(to).await;
    sender.send(get).await;
    assert_eq!(sender.read_response().await.status, 404);
    // Stay idle for longer than `header_timeout`, which must not apply between requests.
    tokio::time::sleep(SOON * 2).await;
    sender.send(get).await;
    assert_eq!(sender.read_response().await.status, 404);
    sender.send("GET").await;
    sender.end().await;
    gateway.shutdown().await;
}

#[tokio::test]
async fn an_idle_connection_is_closed_after_keep_alive() {
    let (gateway, to) = gateway(|server| server.keep_alive = SOON).await;
    let mut sender = Connection::open(to).await;
    sender
        .send("GET /in/nobody HTTP/1.1\r\nhost: x\r\n\r\n")
        .await;
    assert_eq!(sender.read_response().await.status, 404);
    assert_eq!(sender.end().await, "");
    gateway.shutdown().await;
}

/// A request whose body stalls or never finishes gets 408 (B04 in docs/CASES.md).
#[tokio::test]
#[ignore = "system: waits for real timeouts"]
async fn a_stalled_or_unfinished_body_gets_408() {
    let stalls: fn(&mut ServerSettings) = |server| server.stall_timeout = SOON;
    let trickles: fn(&mut ServerSettings) = |server| server.body_timeout = SOON;
    for hurry in [stalls, trickles] {
        let (gateway, to) = gateway(hurry).await;
        let mut sender = Connection::open(to).await;
        sender
            .send("POST /in/github HTTP/1.1\r\nhost: x\r\ncontent-length: 100000\r\n\r\n{")
            .await;
        let answer = sender.read_response().await;
        assert_eq!(
            (answer.status, answer.header("connection")),
            (408, Some("close"))
        );
        gateway.shutdown().await;
    }
}

#[tokio::test]
#[ignore = "system: waits for real timeouts"]
async fn a_client_that_never_reads_responses_is_disconnected() {
    let (gateway, to) = gateway(|server| server.stall_timeout = SOON).await;
    let mut sender = Connection::open(to).await;
    // When the answers fill the network's buffers, the gateway stops reading and then closes the connection.
    let requests = "GET /in/nobody HTTP/1.1\r\nhost: x\r\n\r\n".repeat(1000);
    while sender.try_send(&requests).await.is_ok() {}
    gateway.shutdown().await;
}

/// The gateway must drain the body after an early response. Closing the connection while the client is still sending
/// would reset the connection, and the client would lose the response.
#[tokio::test]
async fn an_early_error_response_reaches_a_sender_that_sends_its_whole_body_first() {
    let (gateway, to) = gateway(|_| {}).await;
    for (source, status) in [("nobody", 404), ("github", 413)] {
        let mut sender = Connection::open(to).await;
        let size = 40 << 20;
        sender
            .send(format!(
                "POST /in/{source} HTTP/1.1\r\nhost: x\r\ncontent-length: {size}\r\n\r\n"
            ))
            .await;
        let part = vec![b'x'; 1 << 20];
        for _ in 0..size / part.len() {
            sender.send(&part).await;
        }
        assert_eq!(sender.read_response().await.status, status);
    }
    gateway.shutdown().await;
}

#[tokio::test]
async fn keep_alive_does_not_cut_off_a_slow_response() {
    const LENGTH: usize = 20 << 20;
    // The gateway writes again only when the client has read a few megabytes, which a busy machine delays.
    let (gateway, to) = gateway(|server| server.keep_alive = SOON * 5).await;
    let id = Signed::github("long", "push", vec![b'x'; LENGTH])
        .send_with_retries(to)
        .await
        .id()
        .to_owned();
    let url = format!(
        "http://{}/api/v1/deliveries/{id}/body",
        gateway.operator_addr().expect("an address")
    );
    let mut answer = client().get(url).send().await.expect("an answer");
    let (began, mut read) = (Instant::now(), 0);
    while let Some(part) = answer.chunk().await.expect("all of it") {
        read += part.len();
        // Read slowly, so that the gateway is still sending the response when `keep_alive` has passed. The socket
        // buffers hold only a part of the response, and the rest takes over four seconds to read.
        tokio::time::sleep_until(began + Duration::from_nanos(400 * read as u64)).await;
    }
    assert_eq!(read, LENGTH);
    gateway.shutdown().await;
}

/// `body_timeout` covers the whole body. A per-read timeout would never stop a sender that trickles single bytes
/// (B04 in docs/CASES.md).
#[tokio::test]
async fn body_timeout_also_applies_to_a_body_sent_byte_by_byte() {
    // Each byte arrives within `stall_timeout`, so only `body_timeout` expires. After responding, the gateway discards
    // further bytes for at most `stall_timeout`. It then closes the connection, which ends the loop below.
    let (gateway, to) =
        gateway(|server| (server.body_timeout, server.stall_timeout) = (SOON * 2, SOON)).await;
    let mut sender = Connection::open(to).await;
    sender
        .send("POST /in/github HTTP/1.1\r\nhost: x\r\ncontent-length: 100000\r\n\r\n")
        .await;
    let began = Instant::now();
    while sender.try_send("x").await.is_ok() {
        assert!(
            began.elapsed() < Duration::from_secs(20),
            "each byte gave it more time"
        );
        tokio::time::sleep(SOON / 10).await;
    }
    gateway.shutdown().await;
}
