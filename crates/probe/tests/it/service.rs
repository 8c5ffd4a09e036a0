//! Checks the probe's reports for services that each have one bug.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use axum::http::{HeaderMap, StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::{get, post};
use axum::{Json, Router};
use hookgate_probe::{Check, Mock, Outcome, Routes};
use serde_json::json;

use crate::support::{found, probe, serve};

const SCENARIO: &str = r#"
[request]
path    = "/orders"
headers = { Idempotency-Key = "{key}" }
body    = '{"article": "{random}"}'

[[state]]
get = "/orders"
"#;

/// Starts a test service for `/orders` and returns its URL. For each POST, `post` receives the number of earlier POSTs,
/// and returns the response status and the number of records to create.
async fn orders(post: impl Fn(usize) -> (u16, usize) + Clone + Send + Sync + 'static) -> String {
    let (requests, records) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let counted = records.clone();
    let order = async move || {
        let (status, made) = post(requests.fetch_add(1, SeqCst));
        let id = records.fetch_add(made, SeqCst);
        (
            StatusCode::from_u16(status).expect("a status"),
            Json(json!({ "id": id })),
        )
    };
    let list = async move || Json(vec![0; counted.load(SeqCst)]);
    serve(Router::new().route("/orders", get(list).post(order))).await
}

#[tokio::test]
async fn a_service_that_ignores_keys_fails_every_check() {
    let report = probe(&orders(|_| (201, 1)).await, SCENARIO)
        .await
        .expect("it runs");
    for (check, detail) in [
        (
            "once",
            "one request made one record: /orders went from 0 to 1",
        ),
        (
            "repeat",
            "the second identical request made a second record: /orders went from 1 to 2",
        ),
        (
            "other_body",
            "a different body with the same key made a second record: /orders went from 2 to 3",
        ),
        (
            "race",
            "two concurrent identical requests made 2 records: /orders went from 3 to 5",
        ),
        (
            "lost_answer",
            "a retry after a lost response made 2 records: /orders went from 5 to 7",
        ),
    ] {
        assert_eq!(found(&report, check).1, detail);
    }
    let failed = report
        .findings
        .iter()
        .filter(|finding| finding.outcome == Outcome::Failed);
    assert_eq!(failed.count(), 4);
    assert_eq!(report.to_json()["checks"][1]["outcome"], "failed");
}

#[tokio::test]
async fn request_dropped_by_the_service_does_not_count_as_a_lost_response() {
    // This service ignores keys. It also closes the connection at every second request, without making a record.
    let url = orders(|request| {
        if request % 2 == 0 {
            (201, 1)
        } else {
            std::panic::resume_unwind(Box::new(()))
        }
    })
    .await;
    let report = probe(&url, &format!("checks = ['lost_answer']\n{SCENARIO}"))
        .await
        .expect("it runs");
    let (outcome, detail) = found(&report, "lost_answer");
    assert_eq!(
        (outcome, detail.starts_with("POST /orders got no answer")),
        (Outcome::Failed, true),
        "{detail}"
    );
}

#[tokio::test]
async fn wrong_status_or_id_fails_a_check_even_without_a_duplicate_record() {
    // This service creates no duplicate, but responds to a repeated request with 500 and a different id.
    let url = orders(|request| if request == 0 { (201, 1) } else { (500, 0) }).await;
    let report = probe(
        &url,
        &format!("checks = ['repeat', 'other_body']\n{SCENARIO}"),
    )
    .await
    .expect("it runs");
    assert_eq!(
        found(&report, "repeat"),
        (
            Outcome::Failed,
            r#"the second identical request must succeed, but got 500: {"id":1}"#
        )
    );
    assert_eq!(
        found(&report, "other_body").1,
        r#"a different body with the same key must get 422, but got 500: {"id":1}"#
    );
    // A service that rejects repeats with 409 passes if the scenario declares that status under `[expect]`.
    let url = orders(|request| if request == 0 { (201, 1) } else { (409, 0) }).await;
    let contract = format!(
        "checks = ['repeat', 'other_body']\n{SCENARIO}\n[expect]\nrepeat = 409\nother_body = 409\n"
    );
    assert!(probe(&url, &contract).await.expect("it runs").passed());

    let url = orders(|request| (201, usize::from(request == 0))).await;
    let ids = format!("checks = ['repeat']\n{SCENARIO}\n[expect]\nid = '/id'\n");
    let report = probe(&url, &ids).await.expect("it runs");
    assert_eq!(
        found(&report, "repeat").1,
        "two identical requests got two ids at /id: 0 and 1"
    );
}

#[tokio::test]
async fn later_checks_are_skipped_if_one_request_does_not_create_exactly_one_record() {
    for (made, detail) in [
        (0, "one request made no record: /orders stayed at 0"),
        (2, "one request made 2 records: /orders went from 0 to 2"),
    ] {
        let report = probe(&orders(move |_| (200, made)).await, SCENARIO)
            .await
            .expect("it runs");
        let (outcome, told) = found(&report, "once");
        assert!(
            outcome == Outcome::Failed && told.starts_with(detail),
            "{told}"
        );
        assert_eq!(found(&report, "race").0, Outcome::Skipped);
        assert!(!report.passed());
    }
}

#[tokio::test]
async fn a_running_request_is_waited_for() {
    // The mock takes 100 ms per request, responds with 409 to concurrent duplicates, and detects a key reused with a
    // different body.
    let routes = "[[route]]\npath = '/orders'\ndelay = '100ms'\nbody = '{\"id\": {id}}'\n";
    let here = "127.0.0.1:0".parse().expect("an address");
    let mock = Mock::start(Routes::read(routes).expect("routes"), here, |_| {})
        .await
        .expect("a port");
    let scenario = SCENARIO.replace(
        "get = \"/orders\"",
        "get = \"/mock/state\"\npointer = \"/effects\"",
    );
    let report = probe(&mock.url(), &format!("{scenario}\n[expect]\nid = '/id'\n"))
        .await
        .expect("it runs");
    assert!(report.passed(), "{report:#?}");
    assert_eq!(
        found(&report, "repeat").1,
        "the second identical request changed nothing: /mock/state#/effects stayed at 1"
    );
    assert!(
        mock.calls().iter().any(|call| call.status == 409),
        "no two requests ran at once"
    );
    // A full run creates eight records (1 in `once`, 5 in `race`, 2 in `lost_answer`). Keep the total in sync with
    // docs/apis/testing.md#test-an-api.
    assert_eq!(mock.calls().iter().filter(|call| call.effect).count(), 8);
}

#[tokio::test]
async fn state_can_be_an_id_or_the_output_of_a_command() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let path = file.path().to_owned();
    let order = async move || {
        let before: usize = std::fs::read_to_string(&path)
            .expect("the file")
            .trim()
            .parse()
            .unwrap_or(0);
        std::fs::write(&path, format!("{}\n", before + 1)).expect("write");
    };
    let url = serve(Router::new().route("/orders", post(order))).await;
    let command = format!("command = ['cat', {:?}]", file.path());
    std::fs::write(&file, "0\n").expect("write");
    for (kind, last) in [
        ("count", "`cat` went from 1 to 2"),
        ("id", "`cat` went from 3 to 4"),
    ] {
        let state = SCENARIO.replace("get = \"/orders\"", &format!("{command}\nkind = '{kind}'"));
        let report = probe(&url, &format!("checks = ['repeat']\n{state}"))
            .await
            .expect("it runs");
        assert_eq!(
            found(&report, "repeat").1,
            format!("the second identical request made a second record: {last}")
        );
    }
    let broken = SCENARIO.replace("get = \"/orders\"", "command = ['false']");
    let trouble = probe(&url, &broken)
        .await
        .expect_err("no state")
        .to_string();
    assert_eq!(
        trouble,
        "the state can't be read: `false` ended with exit status: 1"
    );
}

#[tokio::test]
async fn no_redirect_is_followed() {
    let reached = Arc::new(AtomicBool::new(false));
    let seen = reached.clone();
    let other = serve(Router::new().fallback(async move || seen.store(true, SeqCst))).await;
    let away = format!("{other}/orders");
    let answer =
        async move || (StatusCode::TEMPORARY_REDIRECT, [(header::LOCATION, away)]).into_response();
    let url = serve(
        Router::new()
            .route("/orders", get(async || "[]").post(answer.clone()))
            .route("/moved", get(answer)),
    )
    .await;
    let trouble = probe(&url, SCENARIO)
        .await
        .expect_err("refused")
        .to_string();
    assert!(
        trouble.contains("got 307") && trouble.contains("redirects are not followed"),
        "{trouble}"
    );
    let trouble = probe(
        &url,
        &SCENARIO.replace("get = \"/orders\"", "get = \"/moved\""),
    )
    .await
    .expect_err("no state");
    assert!(
        trouble
            .to_string()
            .contains(&format!("Location: {other}/orders")),
        "{trouble}"
    );
    assert!(!reached.load(SeqCst));
}

#[tokio::test]
async fn secrets_are_sent_to_the_service_but_masked_in_errors() {
    let echo = async |headers: HeaderMap| {
        let sent = headers
            .get("authorization")
            .and_then(|value| value.to_str().ok())
            .unwrap_or("nothing")
            .to_owned();
        (StatusCode::UNAUTHORIZED, format!("{sent} is not allowed"))
    };
    let url = serve(Router::new().route("/orders", get(async || "[]").post(echo))).await;
    let surroundings = hookgate_probe::Surroundings {
        url: Some(url),
        env: [("TOKEN".to_owned(), "s3cret{key}".to_owned())].into(),
        ..Default::default()
    };
    let scenario = format!("headers = {{ Authorization = 'Bearer ${{TOKEN}}' }}\n{SCENARIO}");
    let scenario = hookgate_probe::Scenario::read(&scenario, &surroundings).expect("a scenario");
    assert!(!format!("{scenario:?}").contains("s3cret"));
    let trouble = scenario.run().await.expect_err("refused").to_string();
    assert_eq!(
        trouble,
        "the first request must succeed, but got 401: Bearer ${TOKEN} is not allowed"
    );
}

#[tokio::test]
async fn unreachable_or_hanging_service_gets_a_specific_error() {
    // A socket that is bound but not listening refuses connections, and keeps other tests off its port.
    let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a port");
    let closed = socket.local_addr().expect("an address");
    let trouble = probe(&format!("http://{closed}"), SCENARIO)
        .await
        .expect_err("nobody")
        .to_string();
    assert!(
        trouble.starts_with(&format!("http://{closed} can't be reached: ")),
        "{trouble}"
    );

    let hanging =
        post(async || tokio::time::sleep(Duration::from_secs(60)).await).get(async || "[]");
    let url = serve(Router::new().route("/orders", hanging)).await;
    let trouble = probe(&url, &format!("timeout = '200ms'\n{SCENARIO}"))
        .await
        .expect_err("no answer")
        .to_string();
    assert_eq!(trouble, "POST /orders got no answer within 200ms");
}

#[tokio::test]
async fn a_service_that_dies_during_a_check_fails_it() {
    // This service drops the connection of every request except the first.
    let url = orders(|request| {
        if request == 0 {
            (201, 1)
        } else {
            panic!("on purpose")
        }
    })
    .await;
    let report = probe(&url, &format!("checks = ['repeat']\n{SCENARIO}"))
        .await
        .expect("it runs");
    let (outcome, detail) = found(&report, Check::Repeat.name());
    assert!(
        outcome == Outcome::Failed && detail.starts_with("POST /orders got no answer: "),
        "{detail}"
    );
}
