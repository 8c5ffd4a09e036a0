use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;

use super::Meaning::{Done, NotNow, Refused, Unknown};
use super::*;

const CALL: RequestKind<'_> = RequestKind::Call {
    path: "/orders",
    is_json: true,
};

/// `answer` is a status, and then a body or one header.
fn judged(request: RequestKind<'_>, answer: &str, extent: Extent, rules: &AnswerRules) -> Meaning {
    let (status, rest) = answer.split_once(' ').unwrap_or((answer, ""));
    let header = rest
        .split_once(": ")
        .and_then(|(name, value)| Some((name.parse().ok()?, value.parse().ok()?)));
    let body = if header.is_some() { "" } else { rest }.as_bytes();
    let headers = &HeaderMap::from_iter(header);
    judge(
        request,
        &ObservedResponse {
            status: status.parse().unwrap(),
            headers,
            body,
            extent,
            may_be_from_proxy: false,
        },
        rules,
    )
    .meaning
}

fn by_default(request: RequestKind<'_>, answer: &str) -> Meaning {
    judged(request, answer, Extent::Whole, AnswerRules::NONE)
}

fn rules(written: serde_json::Value) -> Result<AnswerRules, String> {
    AnswerRules::new(
        "answers",
        serde_json::from_value(written).map_err(|error| error.to_string())?,
    )
    .map_err(|error| error.to_string())
}

#[test]
fn default_response_classification_matches_the_table_in_the_manual() {
    let manual = include_str!("../../../../docs/reference/responses.md");
    let rows = manual
        .lines()
        .map(|line| line.split(" | ").collect::<Vec<_>>())
        .filter(|cells| cells.len() == 5);
    let rows: Vec<_> = rows.filter(|cells| cells[1].starts_with('`')).collect();
    assert!(rows.len() > 15);
    for cells in rows {
        for (request, cell) in [RequestKind::Event, CALL, RequestKind::Lookup]
            .into_iter()
            .zip(&cells[2..])
        {
            let written: Meaning =
                serde_json::from_value(cell.trim_end_matches(" |").replace(' ', "_").into())
                    .unwrap();
            assert_eq!(
                by_default(request, cells[1].trim_matches('`')),
                written,
                "{cells:?} {cell}"
            );
        }
    }
}

#[test]
fn a_lookup_finds_a_record_in_any_state_but_no_empty_result() {
    for nothing in [
        "",
        "[]",
        "{}",
        "null",
        "false",
        "0",
        "Not Found",
        r#""not_found""#,
        r#"{"object":"list","data":[],"has_more":false}"#,
        r#"{"status":false,"message":"Transaction reference not found"}"#,
        r#"{"data":null,"total":0,"page":1}"#,
        r#"{"found":false,"key":"k"}"#,
        r#"{"status":"NOT_FOUND"}"#,
        r#"{"code":404,"ref":"a"}"#,
        r#"{"data":{"order":null}}"#,
        "\u{feff}<!DOCTYPE html>",
        r#"{"status":"success","order":null}"#,
        r#"{"took":2,"hits":{"total":{"value":0},"hits":[]}}"#,
        r#"{"QueryResponse":{},"time":"12:00"}"#,
        "<orders></orders>",
        "id,amount",
        "None",
        r#"{"message":"No order with this key"}"#,
        r#"{"id":1,"error":{"code":-32000}}"#,
        r#"{"data":{"error":"timeout"}}"#,
        r#"{"_id":"1","found":false}"#,
        r#"{"id":"","amount":0,"created":"0001-01-01T00:00:00Z"}"#,
        r#"{"resourceType":"Bundle","id":"b1","total":0}"#,
    ] {
        assert_eq!(
            by_default(RequestKind::Lookup, &format!("200 {nothing}")),
            Unknown,
            "{nothing}"
        );
    }
    for thing in [
        r#"{"id":7,"error":null,"refunds":[]}"#,
        r#"{"data":[{"id":1}],"total":1}"#,
        r#"[{"id":1}]"#,
        "ch_1",
        r#"{"message":"ok"}"#,
        r#"{"id":7,"status":"failed"}"#,
        "OK",
        r#"{"data":[{"id":"c1","status":"failed"}]}"#,
        r#"{"id":"c1","state":"failed"}"#,
        r#"{"id":"pi_1","last_payment_error":{"code":"card_declined"}}"#,
        r#"{"ok":true}"#,
        r#"{"status":"failed"}"#,
        r#"{"id":7,"total":0}"#,
        r#"{"order":"A","status":"failed","error":"card declined"}"#,
        "<order><status>failed</status></order>",
    ] {
        assert_eq!(
            by_default(RequestKind::Lookup, &format!("200 {thing}")),
            Done,
            "{thing}"
        );
    }
}

#[test]
fn error_and_router_responses_are_classified_across_wordings_and_encodings() {
    for (request, answer, meaning) in [
        (CALL, r#"200 {"errcode":0,"errmsg":"ok"}"#, Done),
        (CALL, "200 <br /><b>Fatal error</b>", Unknown),
        (CALL, "200 x-amzn-waf-action: challenge", Unknown),
        (RequestKind::Event, "207 accepted", Done),
        (
            RequestKind::Event,
            r#"207 {"results":[{"status":201}],"numErrors":1}"#,
            Unknown,
        ),
        (CALL, r#"409 {"error":"already refunded"}"#, Refused),
        (CALL, r#"409 {"error":"already in progress"}"#, NotNow),
        (CALL, "409 Duplicate entry for user", Refused),
        (CALL, "409 stripe-should-retry: false", Refused),
        (
            CALL,
            r#"404 {"timestamp":"today","status":404,"error":"Not Found","path":"/orders"}"#,
            NotNow,
        ),
        (
            RequestKind::Lookup,
            r#"404 {"message":"Route GET:/orders/7 not found"}"#,
            NotNow,
        ),
    ] {
        assert_eq!(by_default(request, answer), meaning, "{answer}");
    }
    // One stored block of deflate.
    let packed = [b"\x01\x0c\0\xf3\xff", &br#"{"ok":false}"#[..]].concat();
    for (status, (name, value), body, meaning) in [
        (200, ("content-encoding", "deflate"), &packed[..], Done),
        (
            200,
            ("content-type", "application/json"),
            b"{\"error\":\"ung\xfcltig\"}",
            Done,
        ),
        (
            202,
            ("content-type", "text/event-stream"),
            b"data: {\"te",
            Unknown,
        ),
        (
            200,
            ("content-type", "application/json"),
            b"{\"id\":1,\"ok\":fa",
            Unknown,
        ),
        (
            503,
            ("retry-after", "5"),
            b"<h1>Error 503 Backend fetch failed</h1>",
            Unknown,
        ),
    ] {
        let headers = &HeaderMap::from_iter([(name.parse().unwrap(), value.parse().unwrap())]);
        let response = ObservedResponse {
            status,
            headers,
            body,
            extent: Extent::Whole,
            may_be_from_proxy: false,
        };
        assert_eq!(
            judge(CALL, &response, AnswerRules::NONE).meaning,
            meaning,
            "{value}"
        );
        assert_eq!(
            judge(RequestKind::Event, &response, AnswerRules::NONE).is_doubted_success(),
            status == 200,
            "{value}"
        );
    }
}

#[test]
fn a_complete_2xx_is_final_and_only_an_explicit_error_is_reported() {
    for (body, is_reported) in [
        (
            r#"{"id":"pay_2","status":"declined","error":"no funds"}"#,
            false,
        ),
        (r#"{"status":"rejected"}"#, false),
        (r#"{"id":7,"state":"queued","last_error":"timeout"}"#, false),
        (r#"{"id":8,"imported":98,"failed":2}"#, false),
        (
            r#"{"data":{"refundCreate":{"refund":null,"userErrors":[{"message":"no"}]}}}"#,
            false,
        ),
        (
            "<s:Envelope><s:Body><s:Fault/></s:Body></s:Envelope>",
            false,
        ),
        ("TOKEN=1&ACK=Failure", false),
        ("false", false),
        (r#"{"ok":false}"#, true),
        (r#"{"errors":true,"items":[]}"#, true),
    ] {
        let headers = &HeaderMap::new();
        let response = ObservedResponse {
            status: 201,
            headers,
            body: body.as_bytes(),
            extent: Extent::Whole,
            may_be_from_proxy: false,
        };
        let verdict = judge(CALL, &response, AnswerRules::NONE);
        assert_eq!(
            (verdict.meaning, verdict.is_doubted_success()),
            (Done, is_reported),
            "{body}"
        );
    }
}

#[test]
fn routing_404_from_a_proxy_is_retryable_unlike_a_404_from_the_api() {
    for said in [
        r#"{"error_msg":"404 Route Not Found"}"#,
        r#"{"code":404,"message":"Application not found"}"#,
        r#"{"fault":{"faultstring":"Unable to identify proxy for host"}}"#,
        "The endpoint x is offline.",
        "x-render-routing: no-server",
    ] {
        assert_eq!(
            [CALL, RequestKind::Lookup].map(|request| by_default(request, &format!("404 {said}"))),
            [NotNow; 2],
            "{said}"
        );
    }
    let of_api =
        r#"404 {"error":"no such order","host":"a","doc":"https://api.example/route/errors"}"#;
    assert_eq!(by_default(RequestKind::Lookup, of_api), Refused);
}

#[test]
fn redirect_counts_as_done_only_if_it_points_to_the_created_resource() {
    for (location, meaning) in [
        ("/accounts/login/?next=/orders", NotNow),
        (
            "https://id.example/authorize?client_id=1&redirect_uri=https%3A%2F%2Fa.example%2Foauth2%2Fcallback",
            NotNow,
        ),
        (
            "https://bank.example/authorize?payment=7&redirect_uri=/orders",
            Unknown,
        ),
        ("/login?next=/orders/7", Unknown),
        ("https://away.example/orders/index.html", Unknown),
        ("/users/sign_in", Unknown),
        ("/orders/new", Unknown),
        ("/orders/login", Unknown),
        ("/orders/7?error=1", Unknown),
        ("/orders", Unknown),
        ("/ordersx/7", Unknown),
        ("orders/7", Done),
    ] {
        assert_eq!(
            by_default(CALL, &format!("302 location: {location}")),
            meaning,
            "{location}"
        );
    }
}

#[test]
fn response_rules_override_defaults_but_do_not_decide_on_a_partial_body() {
    let own = rules(json!([
        {"status": [409, "3xx"], "means": "done"},
        {"each": "/items", "when": {"json": "/status", "above": 299}, "means": "not_now"},
        {"when": {"json": "/ok", "equals": true}, "means": "done"},
        {"when": {"json": "/ok", "equals": false}, "means": "refused"},
        {"status": 404, "means": "missing"},
        {"when": {"json": "/state", "equals": "paid"}, "means": "found"},
    ]))
    .unwrap();
    for (request, answer, meaning) in [
        (CALL, "409", Done),
        (CALL, "302", Done),
        (CALL, "404 404 page not found", NotNow),
        (RequestKind::Event, r#"200 {"ok":false}"#, Refused),
        (
            RequestKind::Event,
            r#"200 {"ok":true,"items":[{"status":201}]}"#,
            Done,
        ),
        (
            RequestKind::Event,
            r#"200 {"ok":true,"items":[{"status":503}]}"#,
            NotNow,
        ),
        (
            RequestKind::Event,
            r#"200 {"ok":true,"items":[{"status":201},{"status":503}]}"#,
            Unknown,
        ),
        (RequestKind::Event, "200 thanks", Unknown),
        (RequestKind::Lookup, "409", NotNow),
        (RequestKind::Lookup, "404 <html>", Refused),
        (RequestKind::Lookup, r#"200 {"state":"paid"}"#, Done),
        (
            RequestKind::Lookup,
            r#"200 {"id":1,"state":"open"}"#,
            Unknown,
        ),
    ] {
        assert_eq!(
            judged(request, answer, Extent::Whole, &own),
            meaning,
            "{answer}"
        );
    }
    let exact =
        rules(json!([{"status": 404, "when": {"json": "/code", "equals": 7}, "means": "missing"}]))
            .unwrap();
    let looked_up = |answer| judged(RequestKind::Lookup, answer, Extent::Whole, &exact);
    assert_eq!(
        [looked_up(r#"404 {"code":7}"#), looked_up("404 {}")],
        [Refused, NotNow]
    );
    assert_eq!(
        judged(CALL, r#"200 {"ok":true}"#, Extent::Start, &own),
        Unknown
    );
}

#[test]
fn missing_field_rule_is_inconclusive_for_html_and_ambiguous_responses() {
    let lacking = |means: &str| {
        rules(json!([{"when": {"json": "/a", "exists": false}, "means": means}])).unwrap()
    };
    for (request, means, answer, meaning) in [
        (CALL, "done", "200 <html>", Unknown),
        (CALL, "done", "204", Done),
        (CALL, "done", r#"200 {"ok":false}"#, Done),
        (CALL, "refused", "204", Unknown),
        (CALL, "refused", r#"200 {"ok":false}"#, Refused),
        (
            RequestKind::Lookup,
            "missing",
            r#"200 {"ok":false}"#,
            Unknown,
        ),
        (
            RequestKind::Lookup,
            "missing",
            r#"200 {"ok":true}"#,
            Refused,
        ),
    ] {
        assert_eq!(
            judged(request, answer, Extent::Whole, &lacking(means)),
            meaning,
            "{means} {answer}"
        );
    }
}

#[test]
fn lookup_with_a_null_field_is_uncertain_only_if_it_could_be_the_record() {
    assert_eq!(
        by_default(
            RequestKind::Lookup,
            r#"200 {"refund_id":"re_1","order":"A","amount":9,"note":null}"#
        ),
        Done
    );
    assert_eq!(
        by_default(
            RequestKind::Lookup,
            r#"200 {"order_id":"A","status":"ok","refund":null}"#
        ),
        Unknown
    );
}

#[test]
fn invalid_response_rule_is_rejected_with_the_reason() {
    for (rule, said) in [
        (json!({"means": "done"}), "add `status` or `when`"),
        (
            json!({"status": 99, "means": "done"}),
            "`answers[0].status` is no status",
        ),
        (json!({"status": [], "means": "done"}), "is no status"),
        (
            json!({"status": 200, "each": "/a", "means": "done"}),
            "needs `when`",
        ),
        (
            json!({"each": "a", "when": {"json": "/a", "exists": true}, "means": "done"}),
            "no JSON pointer",
        ),
        (
            json!({"when": {"json": "/a"}, "means": "done"}),
            "`answers[0].when[0]`",
        ),
        (json!({"status": 200, "means": "ok"}), "not_now"),
    ] {
        let error = rules(json!([rule])).unwrap_err();
        assert!(error.contains(said), "{error}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(55), ..ProptestConfig::default() })]

    #[test]
    fn truncated_response_never_decides_a_call_or_lookup(status in 100..600u16, body in "[ -~]{0,40}|\\{\"(ok|id|data)\":(false|1|\\[\\])\\}") {
        let body = if (300..400).contains(&status) { "" } else { &body };
        for request in [CALL, RequestKind::Lookup] {
            let meaning = judged(request, &format!("{status} {body}"), Extent::Cut, AnswerRules::NONE);
            prop_assert!(matches!(meaning, NotNow | Unknown));
        }
    }
}
