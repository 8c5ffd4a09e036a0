//! Tests hostile responses from a destination. The attempt must end, and the worker must keep running
//! (G02 in docs/CASES.md).

use std::time::Duration;

use super::raw_destination::{RawDestination, ScriptedResponse};
use super::{attempts, forward};
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, enable_housekeeping, start};
use crate::support::postgres::use_fresh_databases;
use crate::support::work::{database_with_effects, number};

#[tokio::test]
async fn g02_no_redirect_is_followed_and_the_attempt_names_where_it_pointed() {
    let (database, pool) = database_with_effects().await;
    let elsewhere = RawDestination::saying(ScriptedResponse::once(
        "HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n",
    ))
    .await;
    let mut forwards = String::new();
    let mut expected = Vec::new();
    let mut destinations = Vec::new();
    for status in [301, 302, 303, 307, 308] {
        let targets = [
            (elsewhere.url(), "127.0.0.1"),
            (
                "http://169.254.169.254/latest/meta-data/?token=s3cret".into(),
                "169.254.169.254",
            ),
            ("//[::1]/".into(), "[::1]"),
            ("/hooks".into(), "127.0.0.1"),
        ];
        for (n, (target, host)) in targets.into_iter().enumerate() {
            let answer = format!(
                "HTTP/1.1 {status} Go\r\nlocation: {target}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"
            );
            let destination = RawDestination::saying(ScriptedResponse::once(answer)).await;
            let name = format!("to-{status}-{n}");
            forwards += &forward(&name, &destination.url(), "");
            expected.push((name, format!("a redirect to {host}, which is not followed")));
            destinations.push(destination);
        }
    }
    let gateway = start(&database, &forwards, vec![]).await;
    Signed::stripe_event("evt_1", "a.b", "in_1")
        .send(gateway.ingest_addr().unwrap())
        .await;
    for (handler, said) in expected {
        eventually(&handler, 1, async || attempts(&pool, &handler).await.len()).await;
        let told = &attempts(&pool, &handler).await[0];
        assert!(
            told.starts_with("failed: ") && told.contains(&said) && !told.contains("s3cret"),
            "{handler}: {told}"
        );
    }
    assert!(
        destinations
            .iter()
            .all(|destination| destination.heads().len() == 1),
        "one request an attempt"
    );
    assert_eq!(elsewhere.heads().len(), 0, "a redirect was followed");
    gateway.shutdown().await;
}

/// Response headers that declare a gzip body, although the body is not gzip. If hookgate tried to decompress the body,
/// the test would see an error.
const BOMB: &str = "HTTP/1.1 500 No\r\ncontent-encoding: gzip\r\ncontent-length: 100000\r\nconnection: close\r\n\r\n";

#[tokio::test]
async fn an_endless_or_malformed_response_affects_only_its_own_attempt() {
    let (database, pool) = database_with_effects().await;
    let (at_once, soon) = (Duration::ZERO, Duration::from_millis(20));
    let kilobyte = "x".repeat(1024);
    let with_body = |head: &str, byte: &[u8]| {
        ScriptedResponse::once([head.as_bytes(), &byte.repeat(100_000)].concat())
    };
    let short = "timeout = '1s'";
    // Each case has a name, the destination's response, the forward's options, and the expected prefix of the recorded
    // outcome.
    let table = [
        (
            "endless-yes",
            ScriptedResponse::endless("HTTP/1.1 200 OK\r\n\r\n", &kilobyte, at_once),
            "",
            "ok",
        ),
        (
            "endless-no",
            ScriptedResponse::endless("HTTP/1.1 500 No\r\n\r\n", &kilobyte, at_once),
            "",
            "failed: the destination answered 500",
        ),
        (
            "endless-relayed",
            ScriptedResponse::endless("HTTP/1.1 200 OK\r\n\r\n", &kilobyte, at_once),
            "respond = true",
            "ok",
        ),
        (
            "endless-headers",
            ScriptedResponse::endless("HTTP/1.1 200 OK\r\n", &"a: b\r\n".repeat(200), at_once),
            "",
            "failed: ",
        ),
        (
            "endless-header",
            ScriptedResponse::endless("HTTP/1.1 200 OK\r\na: ", &kilobyte, at_once),
            "",
            "failed: ",
        ),
        (
            "endless-reason",
            ScriptedResponse::endless("HTTP/1.1 200 ", &kilobyte, at_once),
            "",
            "failed: ",
        ),
        (
            "endless-hints",
            ScriptedResponse::endless("", "HTTP/1.1 103 Early Hints\r\n\r\n", soon),
            short,
            "timeout",
        ),
        (
            "byte-by-byte",
            ScriptedResponse::endless("HTTP/1.1 200 OK\r\na: ", "b", soon),
            short,
            "timeout",
        ),
        (
            "silence",
            ScriptedResponse::endless("", "", soon),
            short,
            "timeout",
        ),
        (
            "bomb",
            with_body(BOMB, b"x"),
            "",
            "failed: the destination answered 500 Internal Server Error: xx",
        ),
        (
            "brackets",
            with_body("HTTP/1.1 422 No\r\n\r\n", b"["),
            "",
            "failed: the destination answered 422 Unprocessable Entity: [[",
        ),
        (
            "garbage",
            ScriptedResponse::once("\x16\x03\x01\0\0 220 smtp ready\r\n\r\n"),
            "",
            "failed: ",
        ),
        ("nothing", ScriptedResponse::once(""), "", "failed: "),
        (
            "switches",
            ScriptedResponse::once("HTTP/1.1 101 Go\r\nupgrade: x\r\nconnection: upgrade\r\n\r\n"),
            "",
            "failed: ",
        ),
        (
            "two-lengths",
            ScriptedResponse::once(
                "HTTP/1.1 500 No\r\ncontent-length: 1\r\ncontent-length: 2\r\n\r\nab",
            ),
            "",
            "failed: ",
        ),
        (
            "terminal",
            ScriptedResponse::once("HTTP/1.1 500 No\r\n\r\n\x1b[2J\r\nroot\0"),
            "",
            "failed: the destination answered 500 Internal Server Error: [2J root",
        ),
        (
            "good",
            ScriptedResponse::once("HTTP/1.1 204 No Content\r\n\r\n"),
            "",
            "ok",
        ),
    ];
    let mut forwards = String::new();
    for (name, says, options, _) in &table {
        let destination = RawDestination::saying(says.clone()).await;
        forwards += &forward(name, &destination.url(), options);
    }
    let gateway = start(&database, &forwards, vec![]).await;
    let answer = Signed::stripe_event("evt_1", "a.b", "in_1")
        .send(gateway.ingest_addr().unwrap())
        .await;
    assert_eq!(
        (answer.status, answer.outcome()),
        (202, "accepted"),
        "the sender gets none of it"
    );
    for (name, _, _, expected) in table {
        eventually(name, 1, async || attempts(&pool, name).await.len()).await;
        let told = &attempts(&pool, name).await[0];
        assert!(told.starts_with(expected), "{name}: {told}");
    }
    let longest = "select max(length(error))::bigint from hookgate.attempts";
    assert!(number(&pool, longest).await < 1500);
    gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: puts the gateway under load"]
async fn an_early_413_response_is_recorded_while_the_body_is_still_being_sent() {
    use_fresh_databases();
    enable_housekeeping();
    let (database, pool) = database_with_effects().await;
    let too_large = ScriptedResponse::endless(
        "HTTP/1.1 413 No\r\ncontent-length: 0\r\n\r\n",
        "",
        Duration::from_millis(50),
    );
    let destination = RawDestination::saying(ScriptedResponse {
        is_hasty: true,
        ..too_large
    })
    .await;
    let gateway = start(
        &database,
        &forward("app", &destination.url(), "permanent = [413]"),
        vec![],
    )
    .await;
    // The body is too large for the socket buffers, so hookgate is still sending it when the destination responds.
    let body = format!(
        "{{\"id\": \"evt_1\", \"type\": \"a.b\", \"padding\": \"{}\"}}",
        "x".repeat(20_000_000)
    );
    let answer = Signed::stripe(body)
        .send(gateway.ingest_addr().unwrap())
        .await;
    assert_eq!(answer.status, 202, "{}", answer.text);
    eventually("an attempt", 1, async || attempts(&pool, "app").await.len()).await;
    let told = &attempts(&pool, "app").await[0];
    assert!(
        told.starts_with("permanent: the destination answered 413"),
        "{told}"
    );
    gateway.shutdown().await;
}
