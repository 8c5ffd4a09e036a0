//! Tests which requests `hold_when` lets pass.

use http::{HeaderMap, HeaderValue};
use serde_json::{Value, json};

use super::*;

const JSON: &str = "application/json";
const FORM: &str = "application/x-www-form-urlencoded; charset=utf-8";

fn read(written: &Value) -> Result<HoldWhen, String> {
    HoldWhen::new(
        "hold_when",
        WrittenHold::deserialize(written).map_err(|error| error.to_string())?,
    )
    .map_err(|error| error.to_string())
}

fn is_held(when: &Value, content_type: &'static str, query: &str, body: &str) -> bool {
    let headers: HeaderMap = [(
        http::header::CONTENT_TYPE,
        HeaderValue::from_static(content_type),
    )]
    .into_iter()
    .collect();
    read(when).unwrap().applies(
        Some("refund"),
        &crate::fields::from_request(&headers, Some(query), body.as_bytes()),
    )
}

#[test]
fn amount_is_held_unless_it_is_unambiguously_within_the_limit() {
    let when = json!({"json": "/amount", "above": 500});
    for amount in ["500", "499.99", "\"500.00\"", "5e2", "0", "\"\\u0035\""] {
        assert!(
            !is_held(&when, JSON, "", &format!(r#"{{"amount": {amount}}}"#)),
            "{amount}"
        );
    }
    let large = ["501", "\"501\"", "500.0000000000000000001", "1e400"];
    let unreadable = [
        "null",
        "true",
        "[1]",
        "{}",
        "\"\"",
        "\"1,000\"",
        "\" 1\"",
        "\"9999e-3\"",
        "\"0x10\"",
    ];
    for amount in large.into_iter().chain(unreadable) {
        assert!(
            is_held(&when, JSON, "", &format!(r#"{{"amount": {amount}}}"#)),
            "{amount}"
        );
    }
    let twice = [
        r#"{"amount":900,"amount":1}"#,
        r#"{"amount":1,"Amount":900}"#,
        r#"{"amoun\u0074":900,"amount":1}"#,
    ];
    for body in ["", "{}", "[]", r#"{"amount":1"#, "amount=1"]
        .into_iter()
        .chain(twice)
    {
        assert!(is_held(&when, JSON, "", body), "{body}");
    }
    assert!(is_held(&when, JSON, "amount=900", r#"{"amount":1}"#));
    assert!(
        !is_held(&when, FORM, "", r#"{"amount":1}"#),
        "as `curl -d` sends it"
    );
    assert!(is_held(
        &when,
        FORM,
        "",
        r#"{"amount":1,"note":"&amount=900&"}"#
    ));
}

#[test]
fn form_amount_is_held_unless_it_is_unambiguously_within_the_limit() {
    let when = json!({"form": "item[amount]", "above": 500});
    for body in [
        "item[amount]=500",
        "a=b&item%5Bamount%5D=%35",
        "item[amount]=1&item[amount]=1&Item[amount]=1",
    ] {
        assert!(!is_held(&when, FORM, "", body), "{body}");
    }
    for body in [
        "item[amount]=501",
        "item[amount]",
        "a=b",
        "item[amount]=1&item%5Bamount]=900",
        "item[amount]=%ff",
    ] {
        assert!(is_held(&when, FORM, "", body), "{body}");
    }
    assert!(is_held(&when, JSON, "", "item[amount]=1"));
    assert!(
        is_held(&when, FORM, "item[amount]=1", ""),
        "the API may not read the query"
    );
}

#[test]
fn unreadable_value_causes_a_hold_only_if_it_could_change_the_result() {
    let (large, there) = (
        json!({"json": "/amount", "above": 500}),
        json!({"json": "/amount", "exists": true}),
    );
    let table = [
        (json!("always"), "{}", true),
        (json!([there, large]), "{}", false),
        (json!([there, large]), "{", true),
        (json!([{"event": "charge"}, large]), "{", false),
        (json!({"any": [{"event": "charge"}, large]}), "{}", true),
        (
            json!({"not": {"json": "/amount", "below": 500}}),
            "{}",
            true,
        ),
        (
            json!({"not": {"json": "/amount", "below": 500}}),
            r#"{"amount":499}"#,
            false,
        ),
        (
            json!({"json": "/amount", "equals": 7}),
            r#"{"amount":"7"}"#,
            true,
        ),
        (
            json!({"json": "/force", "equals": true}),
            r#"{"force":1}"#,
            true,
        ),
        (
            json!({"json": "/force", "equals": true}),
            r#"{"force":false}"#,
            false,
        ),
        (
            json!([large, {"form": "amount", "above": 500}]),
            r#"{"amount":1}"#,
            false,
        ),
        (
            json!([large, {"form": "amount", "above": 500}]),
            r#"{"amount":900}"#,
            true,
        ),
    ];
    for (when, body, expected) in table {
        assert_eq!(is_held(&when, JSON, "", body), expected, "{when} {body}");
    }
}

#[test]
fn invalid_hold_condition_is_rejected_with_a_fix() {
    for (written, told) in [
        (json!(true), "\"always\""),
        (json!("never"), "\"always\""),
        (json!([]), "empty list"),
        (json!({"json": "/amount", "above": "500"}), "without quotes"),
        (
            json!({"form": "/amount", "above": 500}),
            "not a field's name",
        ),
    ] {
        let error = read(&written).unwrap_err();
        assert!(error.contains(told), "{error}");
    }
}

#[test]
fn a_stored_condition_reads_back_and_an_unknown_one_holds_everything() {
    for written in [json!("always"), json!({"json": "/amount", "above": 500.5})] {
        let when = read(&written).unwrap();
        assert_eq!(
            HoldWhen::stored(&serde_json::to_value(&when).unwrap()),
            when
        );
    }
    assert_eq!(
        HoldWhen::stored(&json!([{"moon": "full"}])),
        read(&json!("always")).unwrap()
    );
}
