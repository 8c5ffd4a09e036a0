//! Tests that the mock behaves as docs/reference/idempotency-key.md specifies.

use hookgate_probe::{Mock, Routes};
use http::{HeaderMap, Request, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use serde_json::{Value, json};

async fn mock(routes: &str) -> Mock {
    let here = "127.0.0.1:0".parse().expect("an address");
    Mock::start(Routes::read(routes).expect("routes"), here, |_| {})
        .await
        .expect("a port")
}

/// Sends a request. Returns an error if the response is lost.
async fn send(
    mock: &Mock,
    line: &str,
    key: &str,
    body: &str,
) -> Result<(StatusCode, HeaderMap, Value), String> {
    let (method, path) = line.split_once(' ').expect("a method and a path");
    let mut request = Request::builder()
        .method(method)
        .uri(format!("{}{path}", mock.url()));
    if !key.is_empty() {
        request = request.header("idempotency-key", key);
    }
    if key == "patient" {
        request = request.header("prefer", "wait=10");
    }
    let client = Client::builder(TokioExecutor::new()).build_http::<Full<bytes::Bytes>>();
    let request = request
        .body(Full::from(body.to_owned()))
        .expect("a request");
    let (parts, body) = client
        .request(request)
        .await
        .map_err(|error| error.to_string())?
        .into_parts();
    let body = body
        .collect()
        .await
        .map_err(|error| error.to_string())?
        .to_bytes();
    Ok((
        parts.status,
        parts.headers,
        serde_json::from_slice(&body).unwrap_or_default(),
    ))
}

const PAYMENTS: &str = r#"
[[route]]
path    = "/orders/{order}/payments"
status  = 201
headers = { Location = "/payments/{id}" }
body    = '{"id": {id}, "order": "{order}", "key": "{key}", "cents": {/cents}, "note": {/note}}'
"#;

#[tokio::test]
async fn mock_replays_an_identical_request_and_rejects_a_reused_key() {
    let mock = mock(PAYMENTS).await;
    let line = "POST /orders/7/payments";
    let (status, headers, first) = send(&mock, line, r#"a"b"#, r#"{"cents": 5, "note": "x\"y"}"#)
        .await
        .expect("an answer");
    assert_eq!(
        (status, headers["location"].as_bytes()),
        (StatusCode::CREATED, &b"/payments/1"[..])
    );
    assert_eq!(
        first,
        json!({"id": 1, "order": "7", "key": "a\"b", "cents": 5, "note": "x\"y"})
    );
    assert!(!headers.contains_key("idempotent-replayed"));
    let (status, headers, again) = send(&mock, line, r#"a"b"#, r#"{"note":"x\"y","cents":5}"#)
        .await
        .expect("an answer");
    assert_eq!(
        (status, &again, headers["idempotent-replayed"].as_bytes()),
        (StatusCode::CREATED, &first, &b"true"[..])
    );

    for (line, key, body, status, kind) in [
        (line, r#"a"b"#, r#"{"cents": 6}"#, 422, "key-reused"),
        (
            "POST /orders/8/payments",
            r#"a"b"#,
            r#"{"cents": 5, "note": "x\"y"}"#,
            422,
            "key-reused",
        ),
        (line, "", "{}", 400, "key-missing"),
        (line, "\"open", "{}", 400, "key-invalid"),
    ] {
        let (answered, headers, problem) = send(&mock, line, key, body).await.expect("an answer");
        assert_eq!(
            (answered.as_u16(), headers["content-type"].as_bytes()),
            (status, &b"application/problem+json"[..])
        );
        assert_eq!(problem["type"], format!("urn:hookgate:idempotency:{kind}"));
    }
    let (_, _, state) = send(&mock, "GET /mock/state", "", "")
        .await
        .expect("the state");
    assert_eq!(state["effects"], 1);
    assert_eq!(
        state["routes"],
        json!([{"method": "POST", "path": "/orders/{order}/payments", "effects": 1}])
    );
    assert_eq!(state["calls"].as_array().map(Vec::len), Some(6));
    assert_eq!(
        state["calls"][1],
        json!({"method": "POST", "path": "/orders/7/payments", "key": "a\"b", "status": 201, "effect": false, "replayed": true, "lost": false})
    );
}

#[tokio::test]
async fn concurrent_duplicate_gets_409_or_waits_for_the_response() {
    let mock = mock("[[route]]\npath = '/payments'\ndelay = '300ms'\nbody = '{id}'\n").await;
    for (key, statuses) in [("k", [200, 409]), ("patient", [200, 200])] {
        let (one, other) = tokio::join!(
            send(&mock, "POST /payments", key, ""),
            send(&mock, "POST /payments", key, "")
        );
        let mut answered = [one, other].map(|answer| answer.expect("an answer").0.as_u16());
        answered.sort_unstable();
        assert_eq!(answered, statuses, "{key}");
    }
    assert_eq!(mock.calls().iter().filter(|call| call.effect).count(), 2);
}

#[tokio::test]
async fn a_caller_that_disconnects_does_not_stop_its_request() {
    let mock = mock("[[route]]\npath = '/payments'\ndelay = '3s'\nbody = '{id}'\n").await;
    // In quotes it is the same key, sent without a wish to wait. The refusal of one request shows that the other runs.
    let hasty = || send(&mock, "POST /payments", "\"patient\"", "");
    let refused = tokio::select! { answer = hasty() => answer, answer = hasty() => answer };
    assert_eq!(refused.expect("an answer").0, StatusCode::CONFLICT);
    let (_, headers, id) = send(&mock, "POST /payments", "patient", "")
        .await
        .expect("an answer");
    assert_eq!(
        (id, headers.contains_key("idempotent-replayed")),
        (json!(1), true)
    );
    let logged: Vec<_> = mock
        .calls()
        .iter()
        .map(|call| (call.effect, call.replayed))
        .collect();
    assert_eq!(
        logged,
        [(false, false), (true, false), (false, true)],
        "the disconnected request is logged too"
    );
}

#[tokio::test]
async fn request_with_a_dropped_response_takes_effect_and_its_retry_is_replayed() {
    let mock = mock("[[route]]\npath = '/payments'\nlose = 'first'\nbody = '{id}'\n").await;
    for (key, id) in [("a", 1), ("b", 2)] {
        let lost = send(&mock, "POST /payments", key, "").await;
        assert!(lost.is_err(), "{lost:?}");
        let (_, headers, answer) = send(&mock, "POST /payments", key, "")
            .await
            .expect("an answer");
        assert_eq!(
            (answer, headers["idempotent-replayed"].as_bytes()),
            (json!(id), &b"true"[..])
        );
    }
    assert_eq!(mock.calls().iter().filter(|call| call.lost).count(), 2);
}

#[tokio::test]
async fn a_failed_request_frees_its_key_and_an_optional_key_may_be_missing() {
    let routes =
        "[[route]]\npath = '/down'\nstatus = 503\n[[route]]\npath = '/notes'\nkey = 'optional'\nbody = '{id}'\n
        [[route]]\nmethod = 'GET'\npath = '/notes/{id}'\nbody = '{\"id\": \"{id}\"}'\n";
    let mock = mock(routes).await;
    for body in ["1", "2"] {
        assert_eq!(
            send(&mock, "POST /down", "k", body)
                .await
                .expect("an answer")
                .0,
            StatusCode::SERVICE_UNAVAILABLE
        );
    }
    for (key, id) in [("", 1), ("", 2), ("k", 3), ("k", 3)] {
        assert_eq!(
            send(&mock, "POST /notes", key, "")
                .await
                .expect("an answer")
                .2,
            id
        );
    }
    assert_eq!(
        send(&mock, "GET /notes/7", "", "")
            .await
            .expect("an answer")
            .2,
        json!({"id": "7"})
    );
    let (status, _, problem) = send(&mock, "POST /other", "k", "")
        .await
        .expect("an answer");
    assert_eq!(status, StatusCode::NOT_FOUND);
    assert!(
        problem["detail"]
            .as_str()
            .is_some_and(|detail| detail.contains("POST /notes")),
        "{problem}"
    );
}
