//! Tests HTTP/1.1 parsing, message framing and routing to sources, using raw sockets.

use std::net::SocketAddr;

use hookgate::Running;
use sqlx::PgPool;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, start_receiving};
use crate::support::postgres::database;
use crate::support::raw_http::{Connection, exchange};
use crate::support::rows::{count, every_count};
use crate::support::work::number;

async fn gateway(more: &str) -> (PgPool, Running, SocketAddr) {
    let database = database().await;
    let gateway = start_receiving(&database, more).await;
    let to = gateway.ingest_addr().expect("an address");
    (database.pool().await, gateway, to)
}

/// A request with `Expect: 100-continue` gets either `100 Continue` or the final response (B06 in docs/CASES.md).
#[tokio::test]
async fn expect_100_continue_gets_100_or_the_final_response() {
    let (pool, gateway, to) = gateway("").await;
    let event = Signed::github("waits", "push", "{}");
    let mut sender = Connection::open(to).await;
    sender
        .send(format!(
            "{}expect: 100-continue\r\ncontent-length: 2\r\n\r\n",
            event.head()
        ))
        .await;
    assert_eq!(sender.read_response().await.status, 100);
    sender.send("{}").await;
    assert_eq!(sender.read_response().await.status, 202);
    let refused = [
        ("POST /in/nobody", "content-length: 2", 404),
        ("PUT /in/github", "content-length: 2", 405),
        ("POST /in/github", "content-length: 99000000", 413),
        (
            "POST /in/github",
            "transfer-encoding: chunked\r\ncontent-length: 2",
            400,
        ),
    ];
    for (request, length, status) in refused {
        let head =
            format!("{request} HTTP/1.1\r\nhost: x\r\nexpect: 100-continue\r\n{length}\r\n\r\n");
        assert_eq!(
            exchange(to, head.as_bytes()).await.status,
            status,
            "{request}: nobody wants the body"
        );
    }
    assert_eq!(count(&pool, "deliveries").await, 1);
    gateway.shutdown().await;
}

/// Conflicting body lengths allow request smuggling: a proxy and the gateway could disagree about where the body ends.
#[tokio::test]
async fn conflicting_body_lengths_are_rejected_and_close_the_connection() {
    let (pool, gateway, to) = gateway("").await;
    let event = Signed::github("smuggled", "push", "{}");
    let before = every_count(&pool).await;
    let framings = [
        "transfer-encoding: chunked\r\ncontent-length: 2",
        "content-length: 2\r\ntransfer-encoding: chunked",
        "Content-Length: 12\r\nTRANSFER-ENCODING:Chunked",
        "content-length: 2\r\ncontent-length: 3",
        "content-length: 2, 3",
        "content-length: +2",
        "content-length: 0x2",
        "transfer-encoding: chunked, identity",
        "transfer-encoding: gzip, chunked",
        "transfer-encoding: xchunked",
        "transfer-encoding: chunked\r\ntransfer-encoding: chunked",
        "transfer-encoding : chunked",
        "host: y\r\ncontent-length: 2",
    ];
    for framing in framings {
        let mut sender = Connection::open(to).await;
        sender
            .send(format!(
                "{}{framing}\r\n\r\n2\r\n{{}}\r\n0\r\n\r\n",
                event.head()
            ))
            .await;
        let said = sender.end().await;
        assert!(
            said.starts_with("HTTP/1.1 400 ") && said.matches("HTTP/1.1").count() == 1,
            "{framing}: {said}"
        );
    }
    assert_eq!(every_count(&pool).await, before);
    // The conflict must also be detected if `content-length` and `transfer-encoding` arrive separately. Send a complete
    // request, followed by the start of a second one with `content-length`. After the first response, send the rest
    // with `transfer-encoding`.
    let mut sender = Connection::open(to).await;
    let first = Signed::github("first", "push", "{}").head();
    sender
        .send(format!(
            "{first}content-length: 2\r\n\r\n{{}}{}content-length: 2\r\n",
            event.head()
        ))
        .await;
    assert_eq!(sender.read_response().await.status, 202);
    sender
        .send("transfer-encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n")
        .await;
    assert_eq!(sender.read_response().await.status, 400);
    assert_eq!(count(&pool, "deliveries").await, 1);
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_chunked_body_may_have_extensions_and_trailers() {
    let (pool, gateway, to) = gateway("").await;
    let event = Signed::github("chunked", "push", "{\"a\":1}");
    let mut sender = Connection::open(to).await;
    let chunks =
        "3;name=\"a;b\"\r\n{\"a\r\n4 ; x\r\n\":1}\r\n000;last\r\nx-checksum: 1\r\nhost: y\r\n\r\n";
    for _ in 0..2 {
        sender
            .send(format!(
                "{}transfer-encoding: chunked\r\n\r\n{chunks}",
                event.head()
            ))
            .await;
        assert_eq!(
            sender.read_response().await.status,
            202,
            "the connection goes on after the trailers"
        );
    }
    assert_eq!(count(&pool, "deliveries where body = '{\"a\":1}'").await, 1);
    gateway.shutdown().await;
}

/// Every form of request target either resolves to exactly one source or is refused (B08 in docs/CASES.md).
#[tokio::test]
async fn every_form_of_request_target_resolves_to_one_source_or_is_rejected() {
    let (pool, gateway, to) = gateway("").await;
    let before = every_count(&pool).await;
    let targets = [
        ("POST http://x/in/github", 401),
        ("POST http://elsewhere.test:1/in/github?a=1", 401),
        ("POST http://x/in/nobody", 404),
        ("POST http://x", 404),
        ("POST /in/github/", 401),
        ("POST /in/github//", 404),
        ("POST /in/github?/../../admin", 401),
        ("POST /in/github;v=1", 404),
        ("POST /in%2Fgithub", 404),
        ("POST /in/github%20", 404),
        ("POST /in/github%2F..%2F..%2Fadmin", 404),
        ("POST /in/%252e%252e/admin", 404),
        ("POST /in/%c0%ae%c0%ae/admin", 404),
        ("POST \\in\\github", 400),
        ("POST in/github", 400),
        ("POST /in/git\0hub", 400),
        ("POST /in/github#part", 401),
        ("OPTIONS *", 404),
        ("CONNECT x:443", 404),
        ("TRACE /in/github", 405),
    ];
    for (target, status) in targets {
        let answer = exchange(
            to,
            format!("{target} HTTP/1.1\r\nhost: x\r\n\r\n").as_bytes(),
        )
        .await;
        assert_eq!(
            (answer.status, answer.header("location")),
            (status, None),
            "{target}"
        );
    }
    assert_eq!(every_count(&pool).await, before);
    gateway.shutdown().await;
}

#[tokio::test]
async fn an_http_1_0_request_is_accepted_and_its_connection_closed() {
    let (pool, gateway, to) = gateway("").await;
    let event = Signed::github("old", "push", "{}");
    let mut sender = Connection::open(to).await;
    let head = event.head().replace("HTTP/1.1\r\nhost: x", "HTTP/1.0");
    sender
        .send(format!("{head}content-length: 2\r\n\r\n{{}}"))
        .await;
    let said = sender.end().await;
    assert!(said.starts_with("HTTP/1.0 202 "), "{said}");
    assert_eq!(count(&pool, "deliveries").await, 1);
    gateway.shutdown().await;
}

/// An oversized request head gets 431, regardless of which line makes it too large (A05 in docs/CASES.md).
#[tokio::test]
async fn two_hundred_headers_are_accepted_but_oversized_headers_get_431() {
    let (pool, gateway, to) = gateway("").await;
    let event = Signed::github("many", "push", "{}");
    let with = |more: &str| format!("{}{more}content-length: 2\r\n\r\n{{}}", event.head());
    let many: String = (0..200).map(|n| format!("x-header-{n}: {n}\r\n")).collect();
    assert_eq!(exchange(to, with(&many).as_bytes()).await.status, 202);
    let large = |size| format!("x-large: {}\r\n", "x".repeat(size));
    assert_eq!(
        exchange(to, with(&large(31_000)).as_bytes()).await.status,
        202
    );
    for more in [
        large(33_000),
        large(60_000),
        large(2_000_000),
        many.repeat(2),
    ] {
        assert_eq!(
            exchange(to, with(&more).as_bytes()).await.status,
            431,
            "{} bytes",
            more.len()
        );
    }
    assert_eq!(count(&pool, "deliveries").await, 1);
    gateway.shutdown().await;
}

/// A request is refused if it repeats a header that hookgate relies on, regardless of the order of the values
/// (B09 in docs/CASES.md).
#[tokio::test]
async fn a_repeated_signature_or_event_id_header_gets_401_in_any_order() {
    let (pool, gateway, to) = gateway("").await;
    let event = Signed::github("once", "push", "{}");
    let signature = |head: &str| {
        head.lines()
            .find(|line| line.starts_with("x-hub-signature-256"))
            .unwrap()
            .to_owned()
    };
    let good = signature(&event.head());
    let bad = format!("x-hub-signature-256: sha256={}", "0".repeat(64));
    let before = every_count(&pool).await;
    let repeated = [
        (good.clone(), format!("{good}\r\n{bad}")),
        (good.clone(), format!("{bad}\r\n{good}")),
        (good.clone(), format!("{good}\r\n{good}")),
        (
            good.clone(),
            format!("{good},{}", &bad["x-hub-signature-256: ".len()..]),
        ),
        (
            "x-github-delivery: once".to_owned(),
            "x-github-delivery: once\r\nX-GitHub-Delivery: twice".to_owned(),
        ),
        (
            "x-github-delivery: once".to_owned(),
            "x-github-delivery: twice\r\nx-github-delivery: once".to_owned(),
        ),
    ];
    for (line, lines) in repeated {
        let head = event.head();
        assert!(head.contains(&line), "{head}");
        let request = format!(
            "{}content-length: 2\r\n\r\n{{}}",
            head.replace(&line, &lines)
        );
        assert_eq!(
            exchange(to, request.as_bytes()).await.status,
            401,
            "{lines}"
        );
    }
    assert_eq!(every_count(&pool).await, before);
    assert_eq!(event.send(to).await.status, 202);
    gateway.shutdown().await;
}

#[tokio::test]
async fn header_values_may_have_non_utf8_bytes_but_no_control_characters() {
    let (pool, gateway, to) = gateway("").await;
    let event = Signed::github("latin", "push", "{}");
    let mut request = event.head().into_bytes();
    request
        .extend(b"x-name: J\xf6rg \xff\xfe\r\nx-utf8: \xe2\x82\xac\r\ncontent-length: 2\r\n\r\n{}");
    assert_eq!(exchange(to, &request).await.status, 202);
    assert_eq!(count(&pool, "deliveries").await, 1);
    let control = format!(
        "{}x-name: a\x01b\r\ncontent-length: 2\r\n\r\n{{}}",
        event.head()
    );
    assert_eq!(exchange(to, control.as_bytes()).await.status, 400);
    gateway.shutdown().await;
}

/// A sender that half-closes the connection after its request must still get the response. Some libraries do this, as
/// do scripts that pipe a request into a socket.
#[tokio::test]
async fn a_sender_that_half_closes_the_connection_still_gets_its_response() {
    let (pool, gateway, to) = gateway("").await;
    // A table lock delays storing the event, so that the sender half-closes the connection well before the response.
    for (n, coding) in [
        "content-length: 2\r\n\r\n{}",
        "transfer-encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n",
    ]
    .into_iter()
    .enumerate()
    {
        let mut held = pool.begin().await.expect("begin");
        sqlx::query("lock table hookgate.receipts")
            .execute(&mut *held)
            .await
            .expect("lock");
        let event = Signed::github(&format!("half-{n}"), "push", "{}");
        let mut sender = TcpStream::connect(to).await.expect("connect");
        sender
            .write_all(format!("{}{coding}", event.head()).as_bytes())
            .await
            .expect("send");
        sender.shutdown().await.expect("close one half");
        let waits = "select count(*) from pg_stat_activity where datname = current_database() and wait_event_type = 'Lock'";
        eventually("it is being recorded", true, async || {
            number(&pool, waits).await > 0
        })
        .await;
        held.rollback().await.expect("unlock");
        let mut answer = String::new();
        sender.read_to_string(&mut answer).await.expect("an answer");
        assert!(answer.starts_with("HTTP/1.1 202 "), "{answer:?}");
    }
    assert_eq!(count(&pool, "deliveries").await, 2);
    gateway.shutdown().await;
}
