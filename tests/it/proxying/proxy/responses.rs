//! Tests how a proxy classifies the API's responses. A request counts as finished, or may be sent again, only if the
//! response proves its result.

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures_util::stream;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::fixture::{FullResponse, ProxyFixture, begin};
use crate::support::eventually::eventually;

const ROUTE: &str = "[[proxy.pay.route]]\nname = 'charge'\nmethod = 'POST'\npath = '/charges'\n";
const LOOKUP: &str = "lookup = '/orders/{json:/order}'\nlookup_wait = '0s'";
const TOOL: &str = "[[tool]]\nname = 'charge'\ndescription = 'Charges.'\nproxy = 'pay'\nkey = ['order']\n\
    input_schema = { type = 'object', required = ['order'], properties = { order = {}, amount = {} } }";

fn with(status: u16, header: (&str, &str), body: impl Into<Body>) -> Response {
    Response::builder()
        .status(status)
        .header(header.0, header.1)
        .body(body.into())
        .unwrap()
}

/// Sends a request, for which the API gives these responses.
async fn met(
    fixture: &ProxyFixture,
    request: reqwest::RequestBuilder,
    responses: impl IntoIterator<Item = Response>,
) -> FullResponse {
    let got = begin(request);
    for response in responses {
        fixture.calls.next().await.respond(response);
    }
    got.await.unwrap()
}

fn json(status: u16, body: &'static str) -> Response {
    with(status, ("content-type", "application/json"), body)
}

fn call(fixture: &ProxyFixture, amount: u32) -> reqwest::RequestBuilder {
    let params = json!({"name": "charge", "arguments": {"order": "A-1", "amount": amount}});
    let message = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params});
    fixture
        .post("/mcp/pay", &message.to_string())
        .header("accept", "application/json, text/event-stream")
}

fn state(got: &FullResponse) -> Value {
    serde_json::from_slice::<Value>(&got.body).unwrap()["result"]["structuredContent"]["state"]
        .clone()
}

#[tokio::test]
async fn a_transient_error_response_leaves_the_key_reusable() {
    let fixture = ProxyFixture::start("").await;
    let passing = [
        with(302, ("location", "/login?next=/charges"), ""),
        with(503, ("retry-after", "1"), ""),
        with(404, ("content-type", "text/plain"), "404 page not found"),
        json(409, r#"{"error":"locked"}"#),
        json(201, r#"{"id":1}"#),
    ];
    for response in passing {
        let status = response.status();
        assert_eq!(
            met(&fixture, fixture.charge("k"), [response]).await.status,
            status
        );
    }
    assert!(fixture.unsent(fixture.charge("k")).await.is_replayed());
}

#[tokio::test]
async fn a_2xx_is_stored_as_the_response_unless_a_rule_says_otherwise() {
    let fixture = ProxyFixture::start(&format!("{ROUTE}{TOOL}")).await;
    fixture
        .sent(fixture.charge("k"), 200, r#"{"ok":false}"#)
        .await;
    assert_eq!(
        fixture.unsent(fixture.charge("k")).await.said(),
        (200, r#"{"ok":false}"#)
    );
    let rule = "answers = [{ when = { json = '/ok', equals = false }, means = 'refused' }]\nto =";
    fixture.change("to =", rule).await.unwrap();
    assert_eq!(
        state(
            &fixture
                .sent(call(&fixture, 900), 200, r#"{"ok":false}"#)
                .await
        ),
        "failed"
    );
    assert_eq!(state(&fixture.unsent(call(&fixture, 900)).await), "failed");

    let declined = fixture
        .sent(call(&fixture, 90), 201, r#"{"status":"declined"}"#)
        .await;
    assert_eq!(state(&declined), "completed");
    assert!(
        declined.said().1.contains("The API responded."),
        "{declined:?}"
    );
    assert!(
        fixture
            .unsent(call(&fixture, 90))
            .await
            .said()
            .1
            .contains("Already sent.")
    );
}

#[tokio::test]
async fn a_redirect_within_the_api_is_followed_and_uses_up_the_key_and_approval() {
    let fixture = ProxyFixture::start(&format!(
        "{ROUTE}key = ['json:/order']\nhold_when = 'always'"
    ))
    .await;
    fixture
        .unsent(fixture.charge(""))
        .await
        .assert_problem(409, "held");
    fixture.decide("approve").await;
    let got = begin(fixture.charge(""));
    fixture
        .calls
        .next()
        .await
        .respond(with(308, ("location", "/v2/charges"), ""));
    let moved = fixture.calls.next().await;
    assert_eq!(
        (moved.target.as_str(), &moved.body[..]),
        ("/v2/charges", &br#"{"order":"A/1","amount":5}"#[..])
    );
    moved.answer(201, "paid");
    assert_eq!(got.await.unwrap().said(), (201, "paid"));
    assert_eq!(
        fixture.unsent(fixture.charge("")).await.said(),
        (201, "paid")
    );

    let other = || fixture.post("/other", "{}").header("idempotency-key", "k");
    assert_eq!(
        met(&fixture, other(), [with(307, ("location", "/charges"), "")])
            .await
            .status,
        307,
        "it needs approval"
    );
    assert_eq!(
        met(
            &fixture,
            other(),
            [with(307, ("location", "http://elsewhere.invalid/"), "")]
        )
        .await
        .status,
        307
    );
    fixture
        .unsent(other())
        .await
        .assert_problem(409, "uncertain");
}

#[tokio::test]
async fn a_307_to_a_login_is_not_followed_and_a_followed_307_uses_the_key_at_its_target() {
    let fixture = ProxyFixture::start("").await;
    let login = with(
        307,
        ("location", "/api/auth/signin?callbackUrl=/charges"),
        "",
    );
    assert_eq!(
        met(&fixture, fixture.charge("k"), [login]).await.status,
        307
    );
    met(
        &fixture,
        fixture.charge("k"),
        [
            with(307, ("location", "/charges/7"), ""),
            json(405, r#"{"detail":"no"}"#),
        ],
    )
    .await;
    fixture
        .unsent(fixture.charge("k"))
        .await
        .assert_problem(409, "uncertain");
    assert_eq!(
        fixture
            .unsent(
                fixture
                    .post("/charges/7", "{}")
                    .header("idempotency-key", "k")
            )
            .await
            .status,
        422
    );
    let slashed = [
        with(308, ("location", "http://north.test/charges/"), ""),
        json(201, "{}"),
    ];
    assert_eq!(
        met(
            &fixture,
            fixture.charge("2").header("x-forwarded-host", "north.test"),
            slashed
        )
        .await
        .status,
        201
    );
}

#[tokio::test]
async fn a_rejection_ends_the_approval_under_an_earlier_token() {
    let fixture = ProxyFixture::start(&format!("{ROUTE}hold_when = 'always'")).await;
    for (token, decision) in [("old", "approve"), ("new", "reject")] {
        fixture
            .unsent(fixture.charge("k").bearer_auth(token))
            .await
            .assert_problem(409, "held");
        fixture.decide(decision).await;
    }
    fixture
        .unsent(fixture.charge("k").bearer_auth("old"))
        .await
        .assert_problem(403, "rejected");
}

#[tokio::test]
async fn a_4xx_on_retry_stays_uncertain_unless_a_later_lookup_finds_nothing() {
    let fixture = ProxyFixture::start(&format!("{ROUTE}{LOOKUP}")).await;
    fixture.sent(fixture.charge("k"), 500, "").await;
    fixture
        .sent(fixture.charge("k"), 404, "404 page not found")
        .await
        .assert_problem(409, "uncertain");
    let was_made = [
        json(404, "{}"),
        json(422, r#"{"error":"paid already"}"#),
        json(200, r#"{"id":1}"#),
    ];
    met(&fixture, fixture.charge("k"), was_made)
        .await
        .assert_problem(409, "uncertain");
    let gone = || json(404, r#"{"error":"nothing here"}"#);
    met(&fixture, fixture.charge("k"), [gone(), gone()])
        .await
        .assert_problem(409, "uncertain");
    fixture.finds("lookup.resent").await;
    let was_not = [json(404, "{}"), json(402, "{}"), json(404, "{}")];
    assert_eq!(
        met(&fixture, fixture.charge("k"), was_not).await.status,
        402
    );
    assert_eq!(fixture.unsent(fixture.charge("k")).await.status, 402);
}

#[tokio::test]
async fn no_retry_is_sent_while_the_first_connection_is_open_and_its_response_is_stored() {
    let fixture = ProxyFixture::start(&format!("timeout = '2s'\n{ROUTE}{LOOKUP}")).await;
    let got = begin(fixture.charge("k"));
    let queued = fixture.calls.next().await;
    got.await.unwrap().assert_problem(504, "no-answer");
    fixture
        .sent(fixture.charge("k"), 404, "{}")
        .await
        .assert_problem(409, "uncertain");
    fixture.decide("approve").await;
    fixture
        .unsent(fixture.charge("k"))
        .await
        .assert_problem(409, "uncertain");
    queued.answer(201, "late");
    eventually("it is stored", 201, async || {
        fixture.unsent(fixture.charge("k")).await.status
    })
    .await;
}

#[tokio::test]
async fn an_approval_given_before_a_late_500_must_be_given_again() {
    let fixture = ProxyFixture::start("timeout = '1s'").await;
    let got = begin(fixture.charge("k"));
    let queued = fixture.calls.next().await;
    got.await.unwrap().assert_problem(504, "no-answer");
    fixture.decide("approve").await;
    queued.answer(500, "");
    let is_open = async || {
        fixture
            .unsent(fixture.charge("k"))
            .await
            .said()
            .1
            .contains("connection is open")
    };
    eventually("it has ended", false, is_open).await;
    fixture.decide("approve").await;
    assert_eq!(fixture.sent(fixture.charge("k"), 201, "").await.status, 201);
}

#[tokio::test]
async fn a_late_429_does_not_undo_an_operators_rejection() {
    let fixture = ProxyFixture::start("timeout = '1s'").await;
    let got = begin(fixture.charge("k"));
    let queued = fixture.calls.next().await;
    got.await.unwrap().assert_problem(504, "no-answer");
    fixture.decide("reject").await;
    queued.answer(429, "");
    eventually("it is only rejected", 403, async || {
        fixture.unsent(fixture.charge("k")).await.status
    })
    .await;
}

#[tokio::test]
async fn a_streamed_response_is_stored_only_if_it_completes_even_after_its_caller_leaves() {
    let fixture = ProxyFixture::start("").await;
    for (key, last, repeat) in [
        ("ends", Ok(Bytes::from("data: 2\n\n")), 200),
        ("breaks", Err("cut"), 409),
    ] {
        let (events, mut next) = mpsc::unbounded_channel();
        events.send(Ok(Bytes::from("data: 1\n\n"))).unwrap();
        let sending = tokio::spawn(fixture.charge(key).send());
        let body = Body::from_stream(stream::poll_fn(move |cx| next.poll_recv(cx)));
        fixture
            .calls
            .next()
            .await
            .respond(with(200, ("content-type", "text/event-stream"), body));
        assert_eq!(
            sending
                .await
                .unwrap()
                .unwrap()
                .chunk()
                .await
                .unwrap()
                .unwrap(),
            "data: 1\n\n"
        );
        fixture
            .unsent(fixture.charge(key).header("prefer", "wait=0"))
            .await
            .assert_problem(409, "running");
        events.send(last).unwrap();
        drop(events);
        assert_eq!(
            fixture.unsent(fixture.charge(key)).await.status,
            repeat,
            "{key}"
        );
    }
}

#[tokio::test]
async fn an_idempotency_key_is_scoped_by_caller_host_and_operation() {
    let fixture = ProxyFixture::start("").await;
    let at = |host: &str| {
        fixture
            .charge("k")
            .bearer_auth("the-first-token")
            .header("x-forwarded-host", host)
    };
    fixture.sent(at("north.test"), 201, "north").await;
    fixture.sent(at("south.test"), 201, "south").await;
    assert_eq!(
        fixture
            .unsent(at("North.test:443").header("cookie", "AWSALB=1; _ga=2"))
            .await
            .said(),
        (201, "north")
    );
    assert_eq!(
        fixture.unsent(at("south.test")).await.said(),
        (201, "south")
    );
    fixture
        .unsent(at("south.test").header("cookie", "unheard=7").body("{}"))
        .await
        .assert_problem(409, "other-caller");
    let refund = fixture
        .post("/refunds", "{}")
        .header("idempotency-key", "k")
        .header("x-forwarded-host", "north.test");
    fixture
        .sent(refund.bearer_auth("the-first-token"), 201, "")
        .await;
}

#[tokio::test]
async fn a_repeat_from_a_possibly_different_caller_gets_409_and_is_not_sent() {
    let fixture = ProxyFixture::start("credentials = ['header:authorization']").await;
    let uuid = "6f1c0a52-7d0e-4c55-9a41-0b7c1d2e3f40";
    for (key, name, first, second) in [
        (
            "0b7c1d2e-7d0e-4c55-9a41-6f1c0a523f40",
            "authorization",
            "Bearer old",
            "Bearer new",
        ),
        ("2", "stripe-account", "north", "south"),
        ("3", "x-store-id", "north", "south"),
        ("4", "x-forwarded-host", "north.test", "10.0.0.1"),
        (
            "5",
            "x-forwarded-host",
            "shops.test:8001",
            "shops.test:8002",
        ),
        ("6", "x-forwarded-host", "north.test", "www.north.test"),
        ("7", "x-vault-namespace", "north", "south"),
        ("8", "x-dry-run", "true", "false"),
        (
            uuid,
            "x-forwarded-host",
            "gateway-1.internal",
            "gateway-2.internal",
        ),
    ] {
        let with = |value: &str| match name {
            "authorization" => fixture.charge(key).header(name, value),
            _ => fixture
                .charge(key)
                .header(name, value)
                .bearer_auth("one-token"),
        };
        fixture.sent(with(first), 201, "").await;
        for body in ["{}", r#"{"order":"A/1","amount":5}"#] {
            fixture
                .unsent(with(second).body(body))
                .await
                .assert_problem(409, "other-caller");
        }
    }
}

#[tokio::test]
async fn an_approval_passes_to_a_renewed_token_and_to_no_other_tenant() {
    use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
    let fixture =
        ProxyFixture::start(&format!("{ROUTE}hold_when = 'always'\nidempotent = true")).await;
    let by = |tenant: &str, exp: u32| {
        let claims = BASE64_URL_SAFE_NO_PAD
            .encode(json!({"sub": "job", "tid": tenant, "exp": exp, "sid": exp}).to_string());
        fixture
            .charge("k")
            .bearer_auth(format!("e30.{claims}.signed"))
    };
    fixture
        .unsent(by("north", 1))
        .await
        .assert_problem(409, "held");
    fixture.decide("approve").await;
    fixture
        .unsent(by("south", 1))
        .await
        .assert_problem(409, "held");
    fixture.sent(by("north", 2), 500, "").await;
    fixture
        .unsent(by("south", 2))
        .await
        .assert_problem(409, "other-caller");
    assert_eq!(fixture.sent(by("north", 3), 201, "").await.status, 201);
    assert!(fixture.unsent(by("north", 3)).await.is_replayed());
}

#[tokio::test]
async fn a_tool_passes_on_a_401_and_gives_corrected_arguments_another_key() {
    let fixture = ProxyFixture::start(&format!("{ROUTE}{TOOL}")).await;
    let expired = met(
        &fixture,
        call(&fixture, 900),
        [with(
            401,
            ("www-authenticate", "Bearer error=\"invalid_token\""),
            "",
        )],
    )
    .await;
    assert!(
        expired.status == 401
            && expired.headers["www-authenticate"] == "Bearer error=\"invalid_token\""
    );
    let mut keys = Vec::new();
    for (amount, status, told) in [
        (900, 402, "failed"),
        (900, 402, "failed"),
        (90, 201, "completed"),
    ] {
        let got = begin(call(&fixture, amount));
        let call = fixture.calls.next().await;
        keys.push(call.headers["idempotency-key"].clone());
        call.answer(status, "{}");
        assert_eq!(state(&got.await.unwrap()), told);
    }
    assert!(keys[0] == keys[1] && keys[1] != keys[2], "{keys:?}");
}

#[tokio::test]
async fn the_breaker_keeps_a_failing_api_from_making_every_request_uncertain() {
    let fixture = ProxyFixture::start("breaker = true").await;
    for key in ["1", "2", "3", "4", "5"] {
        fixture.sent(fixture.charge(key), 500, "").await;
    }
    let refused = fixture.unsent(fixture.charge("6")).await;
    refused.assert_problem(503, "unavailable");
    assert!(refused.advises_retry());
}

#[tokio::test]
async fn by_default_the_breaker_opens_for_an_outage_but_not_for_bad_requests() {
    let fixture = ProxyFixture::start("").await;
    for status in [500, 502] {
        for number in 0..5 {
            fixture
                .sent(fixture.charge(&format!("{status}-{number}")), status, "")
                .await;
        }
    }
    fixture
        .unsent(fixture.charge("next"))
        .await
        .assert_problem(503, "unavailable");
}

#[tokio::test]
async fn a_failing_route_stops_other_routes_only_if_the_api_is_down() {
    for (probe_status, expected) in [(404, 201), (502, 503)] {
        let fixture = ProxyFixture::start("").await;
        for number in 0..5 {
            let report = fixture
                .post("/reports", "{}")
                .header("idempotency-key", number);
            fixture.sent(report, 504, "").await;
        }

        let charge = begin(fixture.charge("first"));
        let probe = fixture.calls.next().await;
        assert_eq!(probe.method, http::Method::HEAD);
        probe.answer(probe_status, "");
        if expected == 201 {
            fixture.calls.next().await.answer(201, "{}");
        }
        assert_eq!(charge.await.unwrap().status, expected);
    }
}

#[tokio::test]
async fn a_long_stream_is_uncertain_only_if_it_is_cut_off() {
    let fixture = ProxyFixture::start("max_response = '1kB'").await;
    for (key, last, repeat) in [
        ("1", "data: [DONE]\n\n", 410),
        ("2", "event: error\ndata: {}\n\n", 410),
        ("4", "data: {\"response\":{\"status\":\"failed\"}}\n\n", 410),
        ("5", "data: {\"cut", 409),
        ("3", "data: {\"error\":{\"code\":1}}\n\n", 410),
    ] {
        let pieces = std::iter::repeat_n("data: {\"error\":null}\n\n", 2000)
            .chain([last])
            .map(Ok::<_, std::io::Error>);
        let events = with(
            200,
            ("content-type", "text/event-stream"),
            Body::from_stream(stream::iter(pieces)),
        );
        met(&fixture, fixture.charge(key), [events]).await;
        assert_eq!(
            fixture.unsent(fixture.charge(key)).await.status,
            repeat,
            "{last}"
        );
    }
}

#[tokio::test]
async fn an_inconclusive_response_after_a_307_leaves_the_request_uncertain() {
    let fixture = ProxyFixture::start("").await;
    for (place, there, repeat) in [
        ("/charges/7", Some(json(403, "{}")), 409),
        ("/charges/8", Some(json(422, "{}")), 409),
        (
            "/maintenance",
            Some(json(200, r#"{"message":"back soon"}"#)),
            409,
        ),
        ("/login?registered=1", None, 409),
        ("/charges?created=1", None, 409),
        ("/v2/payments", Some(json(200, r#"{"id":1}"#)), 200),
        ("/v2/charges", Some(json(402, "{}")), 402),
    ] {
        met(
            &fixture,
            fixture.charge(place),
            [with(307, ("location", place), "")]
                .into_iter()
                .chain(there),
        )
        .await;
        assert_eq!(
            fixture.unsent(fixture.charge(place)).await.status,
            repeat,
            "{place}"
        );
    }
}

#[tokio::test]
async fn an_error_replayed_by_the_api_gives_the_next_attempt_a_new_downstream_key() {
    let fixture = ProxyFixture::start(&format!("{ROUTE}{TOOL}")).await;
    let mut keys = Vec::new();
    for (status, is_replayed) in [(402, "false"), (402, "true"), (201, "false")] {
        let got = begin(call(&fixture, 900));
        let call = fixture.calls.next().await;
        keys.push(call.headers["idempotency-key"].clone());
        call.respond(with(status, ("idempotent-replayed", is_replayed), "{}"));
        got.await.unwrap();
    }
    assert!(keys[0] == keys[1] && keys[1] != keys[2], "{keys:?}");
}

#[tokio::test]
async fn status_reports_a_late_response_that_contradicts_a_confirmation() {
    let fixture = ProxyFixture::start("timeout = '1s'").await;
    let got = begin(fixture.charge("k"));
    let queued = fixture.calls.next().await;
    got.await.unwrap().assert_problem(504, "no-answer");
    fixture.decide("confirm").await;
    queued.answer(402, "{}");
    fixture.finds("proxy.late_answer").await;
}

#[tokio::test]
async fn a_401_from_a_lookup_is_passed_to_the_caller() {
    let fixture = ProxyFixture::start(&format!("{ROUTE}{LOOKUP}")).await;
    fixture.sent(fixture.charge("k"), 500, "").await;
    met(
        &fixture,
        fixture.charge("k"),
        [with(401, ("www-authenticate", "Bearer"), "")],
    )
    .await
    .assert_problem(401, "uncertain");
}

#[tokio::test]
async fn a_tool_call_repeated_with_a_new_token_warns_that_it_may_already_be_done() {
    let fixture = ProxyFixture::start(&format!("{ROUTE}{TOOL}")).await;
    fixture
        .sent(call(&fixture, 5).bearer_auth("old"), 201, "{}")
        .await;
    let got = fixture.unsent(call(&fixture, 5).bearer_auth("new")).await;
    assert!(
        state(&got) == "refused" && got.said().1.contains("Perhaps already done"),
        "{got:?}"
    );
}

#[tokio::test]
async fn retries_of_one_failing_request_do_not_open_the_breaker() {
    let fixture = ProxyFixture::start("breaker = true\nidempotent = true").await;
    for key in ["bad"; 6].into_iter().chain(["good"]) {
        assert_eq!(fixture.sent(fixture.charge(key), 500, "").await.status, 500);
    }
}

#[tokio::test]
async fn a_lookup_that_finds_a_preexisting_resource_leaves_the_request_uncertain() {
    let fixture = ProxyFixture::start(&format!(
        "{}lookup = '/plans/{{path:id}}'",
        ROUTE.replace("/charges", "/plans/{id}/cancel")
    ))
    .await;
    let cancel = || {
        fixture
            .post("/plans/7/cancel", "{}")
            .header("idempotency-key", "k")
    };
    fixture.sent(cancel(), 502, "").await;
    fixture
        .sent(cancel(), 200, r#"{"id":7}"#)
        .await
        .assert_problem(409, "uncertain");
}

#[tokio::test]
async fn a_tool_whose_answer_stalls_is_pending() {
    use futures_util::StreamExt as _;
    let fixture = ProxyFixture::start(&format!("timeout = '3s'\n{ROUTE}{TOOL}")).await;
    let half = stream::iter([Ok::<_, std::io::Error>("{")]).chain(stream::pending());
    assert_eq!(
        state(
            &met(
                &fixture,
                call(&fixture, 5),
                [Response::new(Body::from_stream(half))]
            )
            .await
        ),
        "pending"
    );
}

#[tokio::test]
async fn a_plain_text_404_from_a_router_is_reported_as_an_unreachable_api() {
    let fixture = ProxyFixture::start("").await;
    fixture
        .sent(fixture.charge("k"), 404, "404 page not found")
        .await;
    fixture.finds("proxy.unreachable").await;
}

#[tokio::test]
async fn a_lookup_by_part_of_the_key_counts_only_if_the_other_key_fields_match() {
    let fixture = ProxyFixture::start(&format!(
        "{ROUTE}{LOOKUP}\nkey = ['json:/order', 'json:/amount']"
    ))
    .await;
    fixture.sent(fixture.charge(""), 502, "").await;
    fixture
        .sent(fixture.charge(""), 200, r#"{"id":1,"amount":50}"#)
        .await
        .assert_problem(409, "uncertain");
    assert!(
        fixture
            .sent(fixture.charge(""), 200, r#"{"id":2,"amount":5}"#)
            .await
            .is_replayed()
    );
}

#[tokio::test]
async fn a_rejected_retry_stays_uncertain_while_the_first_connection_is_open() {
    let fixture = ProxyFixture::start("timeout = '3s'\nidempotent = true").await;
    let got = begin(fixture.charge("k"));
    let queued = fixture.calls.next().await;
    got.await.unwrap().assert_problem(504, "no-answer");
    fixture
        .sent(fixture.charge("k"), 400, "{}")
        .await
        .assert_problem(409, "uncertain");
    fixture.decide("approve").await;
    fixture
        .unsent(fixture.charge("k"))
        .await
        .assert_problem(409, "uncertain");
    queued.answer(201, "late");
    eventually("it is stored", 201, async || {
        fixture.unsent(fixture.charge("k")).await.status
    })
    .await;
}
