//! Tests cleartext HTTP/2, including attacks that are specific to HTTP/2.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use h2::client::{Builder, SendRequest};
use http::{Request, Response, StatusCode};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;

use crate::support::gateway::{Signed, config, start_receiving, start_with};
use crate::support::postgres::database;
use crate::support::raw_http::Connection;
use crate::support::rows::count;

const TIME_LIMIT: Duration = Duration::from_secs(20);
const SOON: Duration = Duration::from_millis(300);

/// A client and its connection, which ends when the gateway closes it.
async fn client(
    to: SocketAddr,
    builder: &Builder,
) -> (SendRequest<Bytes>, JoinHandle<Result<(), h2::Error>>) {
    let stream = TcpStream::connect(to).await.expect("connect");
    let (client, connection) = builder.handshake(stream).await.expect("HTTP/2");
    (client, tokio::spawn(connection))
}

fn post(event: &Signed) -> http::request::Builder {
    let request = Request::post(format!("http://x/in/{}", event.source));
    event
        .headers
        .iter()
        .fold(request, |request, (name, value)| {
            request.header(name, value)
        })
}

async fn send(
    client: &mut SendRequest<Bytes>,
    request: Request<()>,
    body: &[u8],
) -> Response<h2::RecvStream> {
    let (answer, mut stream) = client.send_request(request, false).expect("send");
    stream
        .send_data(Bytes::copy_from_slice(body), true)
        .expect("send the body");
    tokio::time::timeout(TIME_LIMIT, answer)
        .await
        .expect("an answer in time")
        .expect("an answer")
}

/// Signature headers must also be found over HTTP/2, where header names are always lower-case (B09 in docs/CASES.md).
#[tokio::test]
async fn concurrent_webhooks_are_accepted_over_one_http2_connection() {
    let database = database().await;
    let gateway = start_receiving(&database, "").await;
    let (client, _connection) = client(gateway.ingest_addr().unwrap(), &Builder::new()).await;
    let sent = (0..20).map(|n| {
        let mut client = client.clone();
        async move {
            let event = Signed::github(&format!("id-{n}"), "push", "{}");
            send(&mut client, post(&event).body(()).unwrap(), &event.body)
                .await
                .status()
        }
    });
    assert_eq!(
        futures_util::future::join_all(sent).await,
        [StatusCode::ACCEPTED; 20]
    );
    assert_eq!(count(&database.pool().await, "deliveries").await, 20);
    gateway.shutdown().await;
}

/// Over HTTP/2, oversized headers get 431, but 200 small headers are accepted (A05 in docs/CASES.md).
#[tokio::test]
async fn oversized_http2_headers_get_431_but_two_hundred_small_ones_are_accepted() {
    let database = database().await;
    let gateway = start_receiving(&database, "").await;
    let (mut client, _connection) = client(gateway.ingest_addr().unwrap(), &Builder::new()).await;
    let event = Signed::github("many", "push", "{}");
    let many = (0..200).fold(post(&event), |request, n| {
        request.header(format!("x-header-{n}"), n)
    });
    assert_eq!(
        send(&mut client, many.body(()).unwrap(), b"{}")
            .await
            .status(),
        202
    );
    let large = post(&event)
        .header("x-large", "x".repeat(60_000))
        .body(())
        .unwrap();
    let (answer, _stream) = client.send_request(large, true).unwrap();
    assert_eq!(answer.await.unwrap().status(), 431);
    gateway.shutdown().await;
}

#[tokio::test]
async fn an_early_http2_error_response_needs_no_body_and_keeps_the_connection_open() {
    let database = database().await;
    let gateway = start_receiving(&database, "").await;
    let (mut client, _connection) = client(gateway.ingest_addr().unwrap(), &Builder::new()).await;
    for (path, status) in [("nobody", 404), ("github", 413)] {
        let request =
            Request::post(format!("http://x/in/{path}")).header("content-length", 99_000_000_u64);
        let (answer, _body) = client
            .send_request(request.body(()).unwrap(), false)
            .unwrap();
        assert_eq!(answer.await.unwrap().status(), status);
    }
    let event = Signed::github("after", "push", "{}");
    assert_eq!(
        send(&mut client, post(&event).body(()).unwrap(), b"{}")
            .await
            .status(),
        202
    );
    gateway.shutdown().await;
}

/// Headers count against the memory limit, because one connection can have 100 pending requests. Header compression
/// lets a sender repeat large headers almost for free (B03 in docs/CASES.md).
#[tokio::test]
#[ignore = "system: puts the gateway under load"]
async fn headers_of_pending_http2_requests_count_against_bytes_in_flight() {
    let mut config = config(&database().await, "");
    (config.server.max_body, config.server.bytes_in_flight) = (32 << 10, 512 << 10);
    let gateway = start_with(config, vec![]).await;
    let to = gateway.ingest_addr().unwrap();
    let (mut stranger, _connection) = client(to, &Builder::new()).await;
    let mut waiting = Vec::new();
    for _ in 0..50 {
        stranger = stranger.ready().await.unwrap();
        let request = Request::post("http://x/in/github")
            .header("x-large", "x".repeat(25_000))
            .body(())
            .unwrap();
        waiting.push(stranger.send_request(request, false).unwrap());
    }
    let (last, _body) = waiting.pop().unwrap();
    assert_eq!(
        tokio::time::timeout(TIME_LIMIT, last)
            .await
            .expect("in time")
            .unwrap()
            .status(),
        503
    );
    assert_eq!(
        Signed::github("other", "push", "{}").send(to).await.status,
        202
    );
    gateway.shutdown().await;
}

/// A client that reads no responses or sends no requests must be disconnected. Pings can't detect such a client,
/// because it still answers them.
#[tokio::test]
async fn a_client_that_reads_no_responses_or_sends_no_requests_is_disconnected() {
    let mut config = config(&database().await, "");
    (config.server.header_timeout, config.server.keep_alive) = (SOON, SOON);
    let gateway = start_with(config, vec![]).await;
    let to = gateway.ingest_addr().unwrap();
    let (mut takes_none, taking) = client(to, Builder::new().initial_window_size(0)).await;
    let (answer, _) = takes_none
        .send_request(Request::get("http://x/in/nobody").body(()).unwrap(), true)
        .unwrap();
    assert_eq!(
        answer.await.unwrap().status(),
        404,
        "the head needs no window"
    );
    let (_asks_nothing, asking) = client(to, &Builder::new()).await;
    for connection in [taking, asking] {
        let _ = tokio::time::timeout(TIME_LIMIT, connection)
            .await
            .expect("closed in time");
    }
    gateway.shutdown().await;
}

/// An idle client must be disconnected at the idle timeout, even if it has answered HTTP/2 pings in the meantime.
#[tokio::test]
async fn an_idle_client_is_closed_although_it_answers_pings() {
    let mut config = config(&database().await, "");
    (config.server.header_timeout, config.server.keep_alive) = (SOON, SOON * 4);
    let gateway = start_with(config, vec![]).await;
    let (mut idle, connection) = client(gateway.ingest_addr().unwrap(), &Builder::new()).await;
    let (answer, _) = idle
        .send_request(Request::get("http://x/in/nobody").body(()).unwrap(), true)
        .unwrap();
    assert_eq!(answer.await.unwrap().status(), 404);
    let _ = tokio::time::timeout(TIME_LIMIT, connection)
        .await
        .expect("closed in time");
    gateway.shutdown().await;
}

/// The gateway must close a connection whose HTTP/2 header block never ends. While the block is incomplete, the
/// protocol allows the client to send no other frame, not even a ping.
#[tokio::test]
async fn an_unfinished_http2_header_block_closes_the_connection() {
    let mut config = config(&database().await, "");
    config.server.header_timeout = SOON;
    let gateway = start_with(config, vec![]).await;
    let mut sender = Connection::open(gateway.ingest_addr().unwrap()).await;
    let settings = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    let headers_without_end = [0, 0, 1, 1, 0, 0, 0, 0, 1, 0x82];
    sender
        .send(
            [
                &b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..],
                &settings,
                &headers_without_end,
            ]
            .concat(),
        )
        .await;
    sender.end().await;
    gateway.shutdown().await;
}

/// Tests the HTTP/2 Rapid Reset attack (CVE-2023-44487), in which a sender cheaply opens and cancels many requests.
#[tokio::test(flavor = "multi_thread")]
async fn an_http2_rapid_reset_flood_does_not_block_other_senders() {
    let database = database().await;
    let gateway = start_receiving(&database, "").await;
    let to = gateway.ingest_addr().unwrap();
    let (flooding, _connection) = client(to, &Builder::new()).await;
    let flood = tokio::spawn(async move {
        for _ in 0..20_000 {
            let Ok(mut client) = flooding.clone().ready().await else {
                return;
            };
            let request = Request::post("http://x/in/github").body(()).unwrap();
            let Ok((_, mut stream)) = client.send_request(request, false) else {
                return;
            };
            stream.send_reset(h2::Reason::CANCEL);
        }
    });
    for n in 0..5 {
        assert_eq!(
            Signed::github(&format!("id-{n}"), "push", "{}")
                .send(to)
                .await
                .status,
            202
        );
    }
    flood.await.unwrap();
    assert_eq!(
        Signed::github("after", "push", "{}").send(to).await.status,
        202
    );
    gateway.shutdown().await;
}
