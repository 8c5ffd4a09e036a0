//! Requests and responses go through unchanged.

use std::io;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use http::Method;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;

use super::fixture::{ProxyFixture, begin, soon};
use crate::support::eventually::eventually;
use crate::support::postgres::database;
use crate::support::proxy::Proxy;

/// A body that has what is sent to it.
pub(super) fn trickle() -> (mpsc::UnboundedSender<&'static str>, Body) {
    let (parts, mut received) = mpsc::unbounded_channel::<&'static str>();
    let stream = futures_util::stream::poll_fn(move |cx| {
        received.poll_recv(cx).map(|it| it.map(Ok::<_, io::Error>))
    });
    (parts, Body::from_stream(stream))
}

#[tokio::test]
async fn requests_and_responses_pass_through_unchanged_with_or_without_a_key() {
    let fixture = ProxyFixture::start("").await;
    let (target, binary) = (
        "/a%2Fb//c?z=1&a=%20+&z",
        Bytes::from_static(b"\x1f\x8b\0\xff"),
    );
    for method in ["GET", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "PURGE"] {
        for key in ["x-no-key", "idempotency-key"] {
            let request = fixture
                .request(method.parse().unwrap(), target)
                .header(key, method)
                .body(binary.clone());
            let request = request
                .header("x-twice", "1")
                .header("x-twice", "2")
                .header("authorization", "Bearer t");
            let response = begin(
                request
                    .header("connection", "x-hop")
                    .header("x-hop", "1")
                    .header("te", "trailers"),
            );
            let call = fixture.calls.next().await;
            assert_eq!(
                (call.method.as_str(), call.target.as_str(), &call.body),
                (method, target, &binary)
            );
            let mut names: Vec<&str> = call
                .headers
                .keys()
                .map(|name| name.as_str())
                .filter(|it| *it != key)
                .collect();
            names.sort_unstable();
            assert_eq!(
                names,
                [
                    "accept",
                    "authorization",
                    "content-length",
                    "hookgate-hops",
                    "host",
                    "via",
                    "x-forwarded-for",
                    "x-twice"
                ]
            );
            assert_eq!(
                call.headers.get_all("x-twice").iter().collect::<Vec<_>>(),
                ["1", "2"]
            );
            assert_eq!(
                [&call.headers[key], &call.headers["host"]],
                [method, fixture.api.to_string().as_str()]
            );
            let head = Response::builder()
                .status(303)
                .header("location", "/next")
                .header("content-encoding", "gzip");
            let head = head
                .header("set-cookie", "a=1")
                .header("set-cookie", "b=2")
                .header("keep-alive", "timeout=1");
            call.respond(head.body(Body::from(binary.clone())).unwrap());
            let got = response.await.unwrap();
            assert_eq!((got.status, &got.body), (303, &binary), "{method}");
            assert_eq!(
                [&got.headers["location"], &got.headers["content-encoding"]],
                ["/next", "gzip"]
            );
            assert_eq!(got.headers.get_all("set-cookie").iter().count(), 2);
            assert!(!got.headers.contains_key("keep-alive"));
        }
    }
    let response = begin(fixture.request(Method::HEAD, "/"));
    fixture.calls.next().await.answer(200, "12345");
    assert_eq!(response.await.unwrap().headers["content-length"], "5");
    fixture
        .unsent(
            fixture
                .request(Method::GET, "/")
                .header("hookgate-hops", "5"),
        )
        .await
        .assert_problem(508, "circle");
}

#[tokio::test]
async fn server_sent_events_are_streamed_and_end_on_disconnect_or_shutdown() {
    let fixture = ProxyFixture::start("").await;
    let mut open = Vec::new();
    for request in [fixture.request(Method::GET, "/events"), fixture.charge("k")] {
        let response = tokio::spawn(request.send());
        let (events, body) = trickle();
        let head = Response::builder().header("content-type", "text/event-stream");
        fixture.calls.next().await.respond(head.body(body).unwrap());
        events.send("data: 1\n\n").unwrap();
        let mut response = soon("the head", response).await.unwrap().unwrap();
        assert_eq!(
            soon("an event", response.chunk()).await.unwrap().unwrap(),
            "data: 1\n\n"
        );
        open.push((events, response));
    }
    fixture
        .unsent(fixture.charge("k").header("prefer", "wait=0"))
        .await
        .assert_problem(409, "running");
    drop(open.pop());
    let leaving = tokio::spawn(fixture.request(Method::GET, "/events").send());
    let (events, body) = trickle();
    fixture.calls.next().await.respond(Response::new(body));
    events.send("data: 1\n\n").unwrap();
    drop(leaving.await);
    soon("the end of the stream at the API", events.closed()).await;
    let (_events, mut response) = open.pop().unwrap();
    fixture.gateway.shutdown().await;
    assert!(
        soon("the end of the stream", response.chunk())
            .await
            .is_err()
    );
}

#[tokio::test]
async fn without_the_database_reads_go_on_and_requests_with_a_key_are_not_sent() {
    let (line, through) = Proxy::before(&database().await).await;
    let fixture = ProxyFixture::on(&through, "").await;
    line.cut();
    assert_eq!(
        fixture
            .sent(fixture.request(Method::GET, "/charges"), 200, "[]")
            .await
            .said(),
        (200, "[]")
    );
    let refused = fixture.unsent(fixture.charge("k")).await;
    refused.assert_problem(503, "unavailable");
    assert!(refused.advises_retry());
}

#[tokio::test]
async fn the_base_path_is_prepended_and_path_traversal_gets_400() {
    let fixture = ProxyFixture::start("").await;
    fixture
        .change(
            &format!("{}'", fixture.api),
            &format!("{}/v1/'", fixture.api),
        )
        .await
        .unwrap();
    let response = begin(fixture.request(Method::GET, "/charges?a=1"));
    let call = fixture.calls.next().await;
    assert_eq!(call.target, "/v1/charges?a=1");
    call.answer(200, "");
    response.await.unwrap();
    for path in ["/../admin", "/%2e%2E/admin", "/..%2fadmin"] {
        let mut stream = TcpStream::connect(fixture.address()).await.unwrap();
        stream
            .write_all(format!("GET {path} HTTP/1.1\r\nhost: a\r\n\r\n").as_bytes())
            .await
            .unwrap();
        let mut status = [0; 12];
        soon("the refusal", stream.read_exact(&mut status))
            .await
            .unwrap();
        assert_eq!(&status, b"HTTP/1.1 400", "{path}");
    }
}

#[tokio::test]
async fn a_redirect_into_the_api_leads_through_the_proxy() {
    let fixture = ProxyFixture::start("").await;
    fixture
        .change(
            &format!("{}'", fixture.api),
            &format!("{}/v1'", fixture.api),
        )
        .await
        .unwrap();
    let api = format!("http://{}", fixture.api);
    for (status, written, relayed) in [
        (308, format!("{api}/v1/charges/?a=1"), Some("/charges/?a=1")),
        (307, "/v1/charges/".to_owned(), Some("/charges/")),
        (307, format!("{api}/v1?a=1"), Some("/?a=1")),
        (
            307,
            format!("{api}/v1//example.com"),
            Some("/.//example.com"),
        ),
        (307, format!("{api}/v10/charges"), None),
        (307, "https://example.com/v1/login".to_owned(), None),
        (307, "charges/".to_owned(), None),
        (201, format!("{api}/v1/charges/1"), Some("/charges/1")),
    ] {
        let response = begin(fixture.post("/charges", "{}"));
        let head = Response::builder()
            .status(status)
            .header("location", &written);
        fixture
            .calls
            .next()
            .await
            .respond(head.body(Body::empty()).unwrap());
        assert_eq!(
            response.await.unwrap().headers["location"],
            relayed.unwrap_or(&written)
        );
    }
}

#[tokio::test]
async fn a_response_that_will_be_stored_is_requested_without_compression() {
    let fixture = ProxyFixture::start("").await;
    for (request, accepted) in [
        (fixture.charge("k"), "identity"),
        (fixture.request(Method::GET, "/"), "gzip, br"),
    ] {
        let response = begin(request.header("accept-encoding", "gzip, br"));
        let call = fixture.calls.next().await;
        assert_eq!(call.headers["accept-encoding"], accepted);
        call.answer(200, "");
        response.await.unwrap();
    }
}

#[tokio::test]
async fn the_api_learns_the_clients_address_and_can_get_its_host() {
    let fixture = ProxyFixture::start("pass_host = true").await;
    let request = || {
        fixture
            .request(Method::GET, "/")
            .header("host", "pay.example")
    };
    for (request, client) in [
        (request(), "127.0.0.1"),
        (
            request().header("x-forwarded-for", "192.0.2.1"),
            "192.0.2.1",
        ),
    ] {
        let response = begin(request);
        let call = fixture.calls.next().await;
        assert_eq!(
            [&call.headers["host"], &call.headers["x-forwarded-for"]],
            ["pay.example", client]
        );
        call.answer(200, "");
        response.await.unwrap();
    }
}

#[tokio::test]
async fn a_page_can_read_the_proxys_errors_only_after_a_preflight() {
    const ALLOWED: &str = "access-control-allow-origin";
    let fixture = ProxyFixture::start("require_key = true").await;
    let charge = || fixture.charge("k").header("origin", "https://shop.example");
    assert!(
        !fixture
            .sent(charge(), 201, "")
            .await
            .headers
            .contains_key(ALLOWED)
    );
    assert!(!fixture.unsent(charge()).await.headers.contains_key(ALLOWED));
    assert_eq!(
        fixture.unsent(charge().body("{}")).await.headers[ALLOWED],
        "https://shop.example"
    );
    let plain = fixture
        .request(Method::POST, "/charges")
        .header("origin", "https://shop.example");
    assert!(!fixture.unsent(plain).await.headers.contains_key(ALLOWED));
}

#[tokio::test]
async fn shutdown_lets_the_event_stream_of_a_keyed_request_finish() {
    let fixture = ProxyFixture::start("").await;
    let (address, response) = (fixture.address(), tokio::spawn(fixture.charge("k").send()));
    let (events, body) = trickle();
    fixture.calls.next().await.respond(
        Response::builder()
            .header("content-type", "text/event-stream")
            .body(body)
            .unwrap(),
    );
    events.send("1").unwrap();
    let response = soon("the head", response).await.unwrap().unwrap();
    let ending = async {
        eventually("the port is closed", true, async || {
            TcpStream::connect(address).await.is_err()
        })
        .await;
        events.send("2").unwrap();
        drop(events);
        assert_eq!(response.text().await.unwrap(), "12");
    };
    soon("the end", async {
        tokio::join!(fixture.gateway.shutdown(), ending)
    })
    .await;
}
