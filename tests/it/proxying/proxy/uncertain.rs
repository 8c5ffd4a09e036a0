//! A request that may have taken effect is sent again only when that is known to be safe.

use http::Method;

use super::fixture::{ProxyFixture, begin};

const ROUTE: &str = "[[proxy.pay.route]]\nname = 'charge'\nmethod = 'POST'\npath = '/charges'\n";

#[tokio::test]
async fn an_uncertain_request_is_sent_again_only_after_approval() {
    let fixture = ProxyFixture::start("").await;
    assert_eq!(
        fixture.sent(fixture.charge("k"), 500, "oops").await.said(),
        (500, "oops")
    );
    let again = fixture.unsent(fixture.charge("k")).await;
    again.assert_problem(409, "uncertain");
    assert!(!again.advises_retry());
    let shown = fixture.decide("approve").await;
    assert!(
        shown["key"] == "k" && shown["downstream_key"].is_null(),
        "the API got only the caller's key: {shown}"
    );
    assert_eq!(
        fixture.sent(fixture.charge("k"), 201, "paid").await.said(),
        (201, "paid")
    );

    for request in [
        fixture.charge("broken"),
        fixture
            .post("/charges", "{}")
            .header("idempotency-key", "too"),
    ] {
        let response = begin(request);
        fixture.calls.next().await.break_off();
        let lost = response.await.unwrap();
        lost.assert_problem(504, "no-answer");
        assert!(!lost.advises_retry());
    }
    fixture
        .unsent(fixture.charge("broken"))
        .await
        .assert_problem(409, "uncertain");
}

#[tokio::test]
async fn an_api_timeout_returns_504_and_leaves_the_request_uncertain() {
    let fixture = ProxyFixture::start("timeout = '2s'").await;
    let responses = [
        fixture.charge("k"),
        fixture.post("/charges", "{}"),
        fixture.request(Method::GET, "/charges"),
    ]
    .map(begin);
    let mut advice = Vec::new();
    for response in responses {
        let lost = response.await.unwrap();
        lost.assert_problem(504, "no-answer");
        advice.push(lost.advises_retry());
    }
    assert_eq!(advice, [false, false, true]);
    let mut open = Vec::new();
    for _ in 0..3 {
        match fixture.calls.next().await {
            call if call.headers.contains_key("idempotency-key") => open.push(call),
            call => call.abandoned().await,
        }
    }
    fixture
        .unsent(fixture.charge("k"))
        .await
        .assert_problem(409, "uncertain");
}

#[tokio::test]
async fn an_idempotent_api_gets_retries_with_the_same_key_until_key_ttl() {
    let fixture =
        ProxyFixture::start("idempotent = true\nkey_ttl = '24h'\npass_key = 'x-request-id'").await;
    let mut keys = Vec::new();
    // The conflict only says that the first attempt is still running, so it is not stored.
    for status in [502, 409, 201] {
        let response = begin(fixture.charge("k"));
        let call = fixture.calls.next().await;
        keys.push(call.headers["x-request-id"].clone());
        call.answer(status, "");
        assert_eq!(response.await.unwrap().status, status);
    }
    assert!(keys.iter().all(|key| *key == keys[0]));
    assert!(fixture.unsent(fixture.charge("k")).await.is_replayed());

    fixture.sent(fixture.charge("old"), 502, "").await;
    fixture.change("'24h'", "'0s'").await.unwrap();
    fixture
        .unsent(fixture.charge("old"))
        .await
        .assert_problem(409, "uncertain");
}

#[tokio::test]
async fn a_lookup_built_from_request_fields_resolves_an_uncertain_request() {
    let fixture = ProxyFixture::start(&format!(
        "{ROUTE}lookup = '/orders/{{json:/order}}?key={{key}}'\nlookup_wait = '1h'"
    ))
    .await;
    fixture
        .unsent(fixture.charge("k").body("{}"))
        .await
        .assert_problem(400, "request-invalid");
    let charge = |key: &str| fixture.charge(key).bearer_auth("token");
    fixture.sent(charge("k"), 500, "").await;
    // None of these proves anything.
    for (status, body) in [(404, ""), (200, "[]"), (401, ""), (503, "")] {
        let unsettled = fixture.sent(charge("k"), status, body).await;
        unsettled.assert_problem(409, "uncertain");
        assert!(unsettled.advises_retry());
    }
    let response = begin(charge("k"));
    let call = fixture.calls.next().await;
    assert_eq!(
        (call.method.as_str(), call.target.as_str()),
        ("GET", "/orders/A%2F1?key=k")
    );
    assert_eq!(call.headers["authorization"], "Bearer token");
    call.answer(200, r#"{"id":1}"#);
    assert_eq!(response.await.unwrap().said(), (200, r#"{"id":1}"#));
    assert_eq!(
        fixture.unsent(charge("k")).await.said(),
        (200, r#"{"id":1}"#)
    );

    fixture.sent(charge("lost"), 500, "").await;
    fixture.change("'1h'", "'0s'").await.unwrap();
    let response = begin(charge("lost"));
    for (method, status) in [("GET", 404), ("POST", 201)] {
        let call = fixture.calls.next().await;
        assert_eq!(call.method, method);
        call.answer(status, "");
    }
    assert_eq!(response.await.unwrap().status, 201);
}

#[tokio::test]
async fn the_put_option_sends_each_retry_to_the_same_url() {
    let fixture = ProxyFixture::start(&format!(
        "{ROUTE}key = ['json:/order']\nput = '/orders/{{json:/order}}/charge'"
    ))
    .await;
    for status in [500, 200] {
        let response = begin(fixture.post("/charges?expand=all", r#"{"order":17}"#));
        let call = fixture.calls.next().await;
        assert_eq!(
            (call.method.as_str(), call.target.as_str()),
            ("PUT", "/orders/17/charge?expand=all")
        );
        assert_eq!(call.body, r#"{"order":17}"#);
        call.answer(status, "");
        assert_eq!(response.await.unwrap().status, status);
    }
}
