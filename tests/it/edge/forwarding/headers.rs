//! Tests that values in a forward's headers can't add other headers or replace hookgate's own
//! (G05, S04 in docs/CASES.md).

use super::raw_destination::{RawDestination, ScriptedResponse};
use super::{attempts, forward, refusal};
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, start};
use crate::support::work::database_with_effects;

#[test]
fn g05_a_configured_header_cannot_have_line_breaks_or_a_reserved_name() {
    let table = [
        (
            "x-team = \"a\\r\\nx-admin: 1\"",
            "has a line break, a control character or",
        ),
        (
            "x-team = \"a\\u0000\"",
            "has a line break, a control character or",
        ),
        ("\"x-team: 1\\r\\nx-admin\" = 'a'", "is not a header name"),
        ("webhook-signature = 'v1,x'", "hookgate or HTTP sets itself"),
        ("Webhook_Id = 'x'", "hookgate or HTTP sets itself"),
        ("hookgate-hops = '0'", "hookgate or HTTP sets itself"),
        ("host = 'example.com'", "hookgate or HTTP sets itself"),
        ("content-length = '1'", "hookgate or HTTP sets itself"),
        (
            "transfer-encoding = 'chunked'",
            "hookgate or HTTP sets itself",
        ),
        ("http2-settings = 'x'", "hookgate or HTTP sets itself"),
    ];
    for (header, said) in table {
        let why = refusal(&forward(
            "app",
            "http://127.0.0.1:3000/",
            &format!("headers = {{ {header} }}"),
        ));
        assert!(
            why.contains(said) && why.contains("`forward.app.headers."),
            "{header}: {why}"
        );
        assert!(!why.contains('\r'), "{why:?}");
    }
}

#[tokio::test]
async fn g05_s04_sender_headers_are_forwarded_unchanged_but_cannot_forge_reserved_ones() {
    let (database, pool) = database_with_effects().await;
    let destination =
        RawDestination::saying(ScriptedResponse::once("HTTP/1.1 204 No Content\r\n\r\n")).await;
    let gateway = start(
        &database,
        &forward("app", &destination.url(), "order = 'lane'"),
        vec![],
    )
    .await;
    let mut event = Signed::stripe_event("evt_1", "a\r\nX-Evil: 1", "in_1\r\n\r\nGET / HTTP/1.1");
    event.headers.push("x-name", "Zürich");
    event.headers.push("x_team", "billing");
    event.headers.push("x-hop", "for you only");
    event.headers.push("connection", "x-hop");
    for ours in [
        "hookgate_event",
        "hookgate-event",
        "Hookgate_Hops",
        "webhook_id",
        "idempotency_key",
        "transfer_encoding",
    ] {
        event.headers.push(ours, "forged");
    }
    let answer = event.send(gateway.ingest_addr().unwrap()).await;
    assert_eq!(answer.status, 202, "{}", answer.text);
    eventually("its end", vec!["ok".to_owned()], async || {
        attempts(&pool, "app").await
    })
    .await;

    let head = destination.heads().remove(0);
    let lines: Vec<&str> = head.split("\r\n").collect();
    for line in [
        "hookgate-event: a%0D%0AX-Evil:%201",
        "hookgate-lane: in_1%0D%0A%0D%0AGET%20/%20HTTP/1.1",
        "hookgate-hops: 1",
    ] {
        assert_eq!(
            lines.iter().filter(|one| **one == line).count(),
            1,
            "{line} in {head}"
        );
    }
    assert!(
        lines.contains(&"x-name: Zürich") && lines.contains(&"x_team: billing"),
        "{head}"
    );
    assert!(
        !head.contains("forged") && !head.contains("x-hop") && !head.contains("\nX-Evil"),
        "{head}"
    );
    gateway.shutdown().await;
}
