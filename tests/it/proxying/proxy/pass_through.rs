//! Requests and responses go through unchanged.

use std::io;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use http::Method;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;

use super::fixture::{Rig, begin, soon};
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
async fn every_part_of_a_message_goes_through_with_or_without_a_key() {
    let rig = Rig::start("").await;
    let (target, binary) = (
        "/a%2Fb//c?z=1&a=%20+&z",
        Bytes::from_static(b"\x1f\x8b\0\xff"),
    );
    for method in ["GET", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "PURGE"] {
        for key in ["x-no-key", "idempotency-key"] {
            let request = rig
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
            let call = rig.calls.next().await;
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
                [method, rig.api.to_string().as_str()]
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
    let response = begin(rig.request(Method::HEAD, "/"));
    rig.calls.next().await.answer(200, "12345");
    assert_eq!(response.await.unwrap().headers["content-length"], "5");
    rig.unsent(rig.request(Method::GET, "/").header("hookgate-hops", "5"))
        .await
        .assert_problem(508, "circle");
}

#[tokio::test]
async fn events_arrive_one_by_one_and_end_with_their_caller_or_the_gateway() {
    let rig = Rig::start("").await;
    let mut open = Vec::new();
    for request in [rig.request(Method::GET, "/events"), rig.charge("k")] {
        let response = tokio::spawn(request.send());
        let (events, body) = trickle();
        let head = Response::builder().header("content-type", "text/event-stream");
        rig.calls.next().await.respond(head.body(body).unwrap());
        events.send("data: 1\n\n").unwrap();
        let mut response = soon("the head", response).await.unwrap().unwrap();
        assert_eq!(
            soon("an event", response.chunk()).await.unwrap().unwrap(),
            "data: 1\n\n"
        );
        open.push((events, response));
    }
    rig.unsent(rig.charge("k").header("prefer", "wait=0"))
        .await
        .assert_problem(409, "running");
    drop(open.pop());
    let leaving = tokio::spawn(rig.request(Method::GET, "/events").send());
    let (events, body) = trickle();
    rig.calls.next().await.respond(Response::new(body));
    events.send("data: 1\n\n").unwrap();
    drop(leaving.await);
    soon("the end of the stream at the API", events.closed()).await;
    let (_events, mut response) = open.pop().unwrap();
    rig.gateway.shutdown().await;
    assert!(
        soon("the end of the stream", response.chunk())
            .await
            .is_err()
    );
}

#[tokio::test]
async fn without_the_database_reads_go_on_and_requests_with_a_key_are_not_sent() {
    let (line, through) = Proxy::before(&database().await).await;
    let rig = Rig::on(&through, "").await;
    line.cut();
    assert_eq!(
        rig.sent(rig.request(Method::GET, "/charges"), 200, "[]")
            .await
            .said(),
        (200, "[]")
    );
    let refused = rig.unsent(rig.charge("k")).await;
    refused.assert_problem(503, "unavailable");
    assert!(refused.advises_retry());
}

#[tokio::test]
async fn a_base_path_is_put_in_front_and_can_not_be_left() {
    let rig = Rig::start("").await;
    rig.change(&format!("{}'", rig.api), &format!("{}/v1/'", rig.api))
        .await
        .unwrap();
    let response = begin(rig.request(Method::GET, "/charges?a=1"));
    let call = rig.calls.next().await;
    assert_eq!(call.target, "/v1/charges?a=1");
    call.answer(200, "");
    response.await.unwrap();
    for path in ["/../admin", "/%2e%2E/admin", "/..%2fadmin"] {
        let mut stream = TcpStream::connect(rig.address()).await.unwrap();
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
    let rig = Rig::start("").await;
    rig.change(&format!("{}'", rig.api), &format!("{}/v1'", rig.api))
        .await
        .unwrap();
    let api = format!("http://{}", rig.api);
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
        let response = begin(rig.post("/charges", "{}"));
        let head = Response::builder()
            .status(status)
            .header("location", &written);
        rig.calls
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
async fn a_response_that_will_be_stored_is_asked_for_without_compression() {
    let rig = Rig::start("").await;
    for (request, accepted) in [
        (rig.charge("k"), "identity"),
        (rig.request(Method::GET, "/"), "gzip, br"),
    ] {
        let response = begin(request.header("accept-encoding", "gzip, br"));
        let call = rig.calls.next().await;
        assert_eq!(call.headers["accept-encoding"], accepted);
        call.answer(200, "");
        response.await.unwrap();
    }
}

#[tokio::test]
async fn the_api_learns_the_clients_address_and_can_get_its_host() {
    let rig = Rig::start("pass_host = true").await;
    let request = || rig.request(Method::GET, "/").header("host", "pay.example");
    for (request, client) in [
        (request(), "127.0.0.1"),
        (
            request().header("x-forwarded-for", "192.0.2.1"),
            "192.0.2.1",
        ),
    ] {
        let response = begin(request);
        let call = rig.calls.next().await;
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
    let rig = Rig::start("require_key = true").await;
    let charge = || rig.charge("k").header("origin", "https://shop.example");
    assert!(
        !rig.sent(charge(), 201, "")
            .await
            .headers
            .contains_key(ALLOWED)
    );
    assert!(!rig.unsent(charge()).await.headers.contains_key(ALLOWED));
    assert_eq!(
        rig.unsent(charge().body("{}")).await.headers[ALLOWED],
        "https://shop.example"
    );
    let plain = rig
        .request(Method::POST, "/charges")
        .header("origin", "https://shop.example");
    assert!(!rig.unsent(plain).await.headers.contains_key(ALLOWED));
}

#[tokio::test]
async fn a_stopping_gateway_lets_the_events_that_answer_a_change_end() {
    let rig = Rig::start("").await;
    let (address, response) = (rig.address(), tokio::spawn(rig.charge("k").send()));
    let (events, body) = trickle();
    rig.calls.next().await.respond(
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
        tokio::join!(rig.gateway.shutdown(), ending)
    })
    .await;
}
