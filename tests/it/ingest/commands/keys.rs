//! Tests the scope of idempotency keys and the responses to invalid keys.

use super::{ACME, CommandRequest, GLOBEX, SOURCE, location, order, pays, problem};
use crate::support::controlled_handler::controlled_handler;
use crate::support::gateway::{start, start_receiving};
use crate::support::postgres::database;
use crate::support::raw_http::exchange;
use crate::support::rows::{count, deliveries, recorded};

#[tokio::test]
async fn a_repeated_command_gets_the_same_response_and_a_changed_body_gets_422() {
    let database = database().await;
    let pool = database.pool().await;
    let (handler, mut calls) = controlled_handler(pays());
    let gateway = start(&database, SOURCE, vec![handler]).await;
    let to = gateway.ingest_addr().unwrap();
    let first = CommandRequest::of(to, ACME)
        .post(
            "/in/payments/charge",
            "order-7",
            r#"{"cents": 1999, "to": "x"}"#,
        )
        .await;
    assert_eq!(
        (first.status, location(&first)),
        (202, "/in/payments/charge/order-7"),
        "{}",
        first.text
    );
    assert!(!first.headers.contains_key("idempotent-replayed"));
    calls.next().await.succeed();
    for (key, body) in [
        ("order-7", r#"{"to":"x","cents":1999}"#),
        ("\"order-7\"", r#"{ "cents": 1999, "to": "x" }"#),
    ] {
        let again = CommandRequest::of(to, ACME)
            .post("/in/payments/charge", key, body)
            .await;
        assert_eq!(
            (again.status, &again.text, location(&again)),
            (202, &first.text, location(&first))
        );
        assert_eq!(again.headers["idempotent-replayed"], "true");
    }
    let before = recorded(&pool).await;
    for (path, body) in [
        ("/in/payments/charge", r#"{"cents": 2999, "to": "x"}"#),
        ("/in/payments/charge", ""),
        (
            "/in/payments/charge?dry_run=1",
            r#"{"cents": 1999, "to": "x"}"#,
        ),
    ] {
        let other = CommandRequest::of(to, ACME)
            .post(path, "order-7", body)
            .await;
        assert_eq!(problem(&other), (422, "key-reused"), "{path} {body}");
        assert!(
            !other.text.contains("1999") && !other.text.contains(first.id()),
            "{}",
            other.text
        );
    }
    assert_eq!(
        (recorded(&pool).await, count(&pool, "conflicts").await),
        (before, 0)
    );
    assert!(!calls.has_more());
    gateway.shutdown().await;
}

#[tokio::test]
async fn idempotency_keys_are_scoped_by_tenant_and_operation() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start_receiving(&database, SOURCE).await;
    let to = gateway.ingest_addr().unwrap();
    let path = "/in/payments/charge";
    let acme = CommandRequest::of(to, ACME)
        .post(path, "order-7", order("of acme"))
        .await;
    let unknown = CommandRequest::of(to, GLOBEX)
        .get(&format!("{path}/order-7"))
        .await;
    assert_eq!(problem(&unknown), (404, "key-unknown"));
    let globex = CommandRequest::of(to, GLOBEX)
        .post(path, "order-7", order("of globex"))
        .await;
    assert_eq!((acme.status, globex.status), (202, 202), "{}", globex.text);
    assert_ne!(acme.id(), globex.id());
    for (token, made) in [(ACME, &acme), (GLOBEX, &globex)] {
        let seen = CommandRequest::of(to, token).get(location(made)).await;
        assert_eq!(
            (seen.status, seen.json["id"].as_str()),
            (200, Some(made.id()))
        );
    }
    // Idempotency keys are also scoped by operation, so a refund with the same key is a new command.
    let refund = CommandRequest::of(to, ACME)
        .post("/in/payments/refund", "order-7", order("of acme"))
        .await;
    assert_eq!((refund.status, count(&pool, "deliveries").await), (202, 3));
    gateway.shutdown().await;
}

#[tokio::test]
async fn an_unknown_token_gets_a_plain_401_and_a_valid_one_gets_detailed_errors() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start_receiving(&database, SOURCE).await;
    let to = gateway.ingest_addr().unwrap();
    for path in ["/in/payments/charge", "/in/payments/a%20b"] {
        for method in ["POST", "GET"] {
            let refused = CommandRequest::of(to, "token-of-nobody")
                .send(method, path, "{}")
                .await;
            assert_eq!(
                (refused.status, refused.json["error"]["code"].as_str()),
                (401, Some("unauthorized")),
                "{method} {path}"
            );
        }
    }
    let missing = CommandRequest::of(to, ACME)
        .send("POST", "/in/payments/charge", "{}")
        .await;
    assert_eq!(problem(&missing), (400, "key-missing"));
    let long = "k".repeat(256);
    for key in ["", "\"\"", "\"open", &long] {
        let refused = CommandRequest::of(to, ACME)
            .post("/in/payments/charge", key, "{}")
            .await;
        assert_eq!(problem(&refused), (400, "key-invalid"), "{key}");
    }
    let twice = CommandRequest::of(to, ACME)
        .with("idempotency-key", "other")
        .post("/in/payments/charge", "one", "{}")
        .await;
    assert_eq!(problem(&twice), (400, "key-invalid"));
    let path = CommandRequest::of(to, ACME)
        .post("/in/payments/a%20b", "k", "{}")
        .await;
    assert_eq!(problem(&path), (400, "operation-invalid"));
    assert_eq!(recorded(&pool).await, (0, 0, 0));
    gateway.shutdown().await;
}

#[tokio::test]
async fn any_printable_idempotency_key_gets_a_working_location_url() {
    let database = database().await;
    let gateway = start_receiving(&database, SOURCE).await;
    let to = gateway.ingest_addr().unwrap();
    let long = "~".repeat(255);
    for key in [
        "..",
        "a/../b",
        "a b%2F?#;\"x",
        "\\\\",
        "=abc",
        "order:7",
        &long,
    ] {
        let made = CommandRequest::of(to, ACME)
            .post("/in/payments/cards/charge", key, "{}")
            .await;
        assert_eq!(made.status, 202, "{key}: {}", made.text);
        let seen = CommandRequest::of(to, ACME).get(location(&made)).await;
        assert_eq!(
            (seen.status, seen.json["key"].as_str()),
            (200, Some(key)),
            "{}",
            location(&made)
        );
        assert_eq!(seen.json["operation"], "cards/charge");
    }
    let made = CommandRequest::of(to, ACME)
        .post("/in/payments/charge", "a/b c", "{}")
        .await;
    let seen = CommandRequest::of(to, ACME)
        .get("/in/payments/charge/a%2Fb%20c")
        .await;
    assert_eq!(
        seen.json["id"].as_str(),
        Some(made.id()),
        "as a client library escapes it"
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn the_event_type_is_the_operation_in_the_path_or_else_comes_from_the_body() {
    let database = database().await;
    let pool = database.pool().await;
    let source = format!("{SOURCE}url_key = {{ literal = '0123456789abcdef' }}\n");
    let gateway = start_receiving(&database, &source).await;
    let to = gateway.ingest_addr().unwrap();
    let path = CommandRequest::of(to, ACME)
        .post(
            "/in/payments/0123456789abcdef/charge",
            "k",
            r#"{"type":"other"}"#,
        )
        .await;
    let bare = CommandRequest::of(to, ACME)
        .post("/in/payments/0123456789abcdef", "k", r#"{"type":"refund"}"#)
        .await;
    assert_eq!(
        (path.status, bare.status),
        (202, 202),
        "{} {}",
        path.text,
        bare.text
    );
    assert_eq!(location(&bare), "/in/payments/0123456789abcdef/k");
    let types: Vec<_> = deliveries(&pool)
        .await
        .into_iter()
        .map(|delivery| delivery.event_type)
        .collect();
    assert_eq!(
        types,
        [Some("charge".to_owned()), Some("refund".to_owned())]
    );
    for made in [&path, &bare] {
        assert_eq!(
            CommandRequest::of(to, ACME).get(location(made)).await.json["id"].as_str(),
            Some(made.id())
        );
    }
    gateway.shutdown().await;
}

#[tokio::test]
async fn the_placeholder_of_a_url_key_is_an_invalid_operation_if_the_source_has_no_key() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start_receiving(&database, SOURCE).await;
    let to = gateway.ingest_addr().unwrap();
    for line in [
        "POST /in/payments/{url_key}/charge",
        "POST /in/payments/{url_key}charge",
        "GET /in/payments/{url_key}/charge/k",
    ] {
        // The request is written by hand, because an HTTP client would escape the braces.
        let headers =
            format!("host: gate.test\r\nauthorization: Bearer {ACME}\r\nidempotency-key: k\r\n");
        let answer = exchange(
            to,
            format!("{line} HTTP/1.1\r\n{headers}content-length: 0\r\n\r\n").as_bytes(),
        )
        .await;
        assert!(
            answer.status == 400 && answer.body.contains("operation-invalid"),
            "{line}: {answer:?}"
        );
    }
    assert_eq!(recorded(&pool).await, (0, 0, 0));
    gateway.shutdown().await;
}
