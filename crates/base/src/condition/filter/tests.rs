//! Tests how conditions are validated and evaluated.

use hookgate_providers::Headers;
use hookgate_providers::fields::Fields;

use super::*;

fn conditions(json: serde_json::Value) -> Vec<Condition> {
    serde_json::from_value(json).expect("conditions")
}

fn holds(
    condition: serde_json::Value,
    event_type: Option<&str>,
    headers: &[(&str, &str)],
    body: &str,
) -> bool {
    let filter =
        Filter::new("when", &conditions(serde_json::json!([condition]))).expect("a good condition");
    let headers: Headers = headers
        .iter()
        .map(|(name, value)| (*name, *value))
        .collect();
    let pointers: Vec<&str> = filter.pointers().collect();
    let fields = Fields::new(std::borrow::Cow::Owned(headers), None, body.as_bytes());
    let json: Vec<_> = pointers
        .iter()
        .copied()
        .zip(fields.last_values(&pointers))
        .collect();
    !filter.excludes(Subject::literal(event_type, &fields, &json))
}

#[test]
fn json_operators_match_the_expected_values() {
    let body = r#"{"n":1.0,"big":9007199254740993,"s":"caf\u00e9","t":true,"z":null,"o":{"a/b":[10,{"x":"y"}]},"d":1,"d":2}"#;
    let table = [
        (r#"{"json":"/n","equals":1}"#, true),
        (r#"{"json":"/n","equals":"1"}"#, false),
        (r#"{"json":"/n","in":[7,1]}"#, true),
        (r#"{"json":"/big","equals":9007199254740993}"#, true),
        (r#"{"json":"/big","equals":9007199254740992}"#, false),
        (r#"{"json":"/s","equals":"café"}"#, true),
        (r#"{"json":"/s","equals":"Café"}"#, false),
        (r#"{"json":"/s","prefix":"caf"}"#, true),
        (r#"{"json":"/s","prefix":"af"}"#, false),
        (r#"{"json":"/n","prefix":"1"}"#, false),
        (r#"{"json":"/t","equals":true}"#, true),
        (r#"{"json":"/t","equals":false}"#, false),
        (r#"{"json":"/t","equals":"true"}"#, false),
        (r#"{"json":"/z","exists":true}"#, true),
        (r#"{"json":"/z","null":true}"#, true),
        (r#"{"json":"/z","null":false}"#, false),
        (r#"{"json":"/n","null":false}"#, true),
        (r#"{"json":"/z","equals":"null"}"#, false),
        (r#"{"json":"/missing","exists":false}"#, true),
        (r#"{"json":"/missing","exists":true}"#, false),
        (r#"{"json":"/missing","null":true}"#, false),
        (r#"{"json":"/missing","null":false}"#, false),
        (r#"{"json":"/missing","equals":false}"#, false),
        (r#"{"not":{"json":"/missing","equals":false}}"#, true),
        (r#"{"json":"/o/a~1b/1/x","equals":"y"}"#, true),
        (r#"{"json":"/o/a~1b","exists":true}"#, true),
        (r#"{"json":"/o","equals":"y"}"#, false),
        // If a key is repeated, its last occurrence counts.
        (r#"{"json":"/d","equals":2}"#, true),
        (r#"{"json":"/d","equals":1}"#, false),
        (
            r#"{"any":[{"json":"/n","equals":3},{"json":"/t","equals":true}]}"#,
            true,
        ),
        (
            r#"{"all":[{"json":"/n","equals":3},{"json":"/t","equals":true}]}"#,
            false,
        ),
        (
            r#"{"not":{"all":[{"json":"/n","equals":1},{"json":"/t","equals":true}]}}"#,
            false,
        ),
    ];
    for (condition, expected) in table {
        let written = serde_json::from_str(condition).expect("JSON");
        assert_eq!(holds(written, None, &[], body), expected, "{condition}");
    }
}

#[test]
fn an_object_that_can_not_be_parsed_is_not_excluded() {
    for body in [r#"{"a":1"#, r#"{"a":1} x"#] {
        assert!(
            holds(
                serde_json::json!({"json": "/a", "equals": 1}),
                None,
                &[],
                body
            ),
            "{body}"
        );
        assert!(
            holds(
                serde_json::json!({"json": "/a", "exists": false}),
                None,
                &[],
                body
            ),
            "{body}"
        );
    }
}

#[test]
fn json_conditions_treat_fields_of_a_non_json_body_as_missing() {
    for body in ["", "a=1", "[1"] {
        assert!(
            !holds(
                serde_json::json!({"json": "/a", "equals": 1}),
                None,
                &[],
                body
            ),
            "{body}"
        );
        assert!(
            !holds(
                serde_json::json!({"json": "/a", "exists": true}),
                None,
                &[],
                body
            ),
            "{body}"
        );
        assert!(
            holds(
                serde_json::json!({"not": {"json": "/a", "equals": 1}}),
                None,
                &[],
                body
            ),
            "{body}"
        );
        assert!(
            holds(
                serde_json::json!({"json": "/a", "exists": false}),
                None,
                &[],
                body
            ),
            "{body}"
        );
    }
}

#[test]
fn header_condition_matches_any_repeated_value_and_ignores_name_case() {
    let headers = [("x-shop", "a"), ("x-shop", "b"), ("x-empty", "")];
    let table = [
        (r#"{"header":"X-Shop","equals":"b"}"#, true),
        (r#"{"header":"x-shop","equals":"B"}"#, false),
        (r#"{"header":"x-shop","in":["c","a"]}"#, true),
        (r#"{"header":"x-shop","prefix":"b"}"#, true),
        (r#"{"header":"x-shop","prefix":"ab"}"#, false),
        (r#"{"header":"x-empty","exists":true}"#, true),
        (r#"{"header":"x-gone","exists":true}"#, false),
        (r#"{"header":"x-gone","exists":false}"#, true),
        (r#"{"not":{"header":"x-shop","equals":"a"}}"#, false),
    ];
    for (condition, expected) in table {
        let written = serde_json::from_str(condition).expect("JSON");
        assert_eq!(
            holds(written, None, &headers, "{}"),
            expected,
            "{condition}"
        );
    }
}

#[test]
fn event_condition_accepts_one_pattern_or_a_list() {
    let table = [
        (r#"{"event":"invoice.paid"}"#, Some("invoice.paid"), true),
        (r#"{"event":"invoice.*"}"#, Some("invoice.paid"), true),
        (
            r#"{"event":["charge.*","invoice.paid"]}"#,
            Some("invoice.paid"),
            true,
        ),
        (
            r#"{"event":["charge.*","refund"]}"#,
            Some("invoice.paid"),
            false,
        ),
        (r#"{"event":"invoice.paid"}"#, None, false),
        (r#"{"event":"*"}"#, None, true),
    ];
    for (condition, event_type, expected) in table {
        let written = serde_json::from_str(condition).expect("JSON");
        assert_eq!(
            holds(written, event_type, &[], "{}"),
            expected,
            "{condition} {event_type:?}"
        );
    }
}

#[test]
fn invalid_condition_is_rejected_with_its_location_and_a_fix() {
    let nested = |depth: usize| {
        let innermost = serde_json::json!({"event": "a"});
        (1..depth).fold(innermost, |inner, _| serde_json::json!({"not": inner}))
    };
    let many = |n: usize| serde_json::json!(vec![serde_json::json!({"event": "a"}); n]);
    let table = [
        (serde_json::json!([]), "`when` is an empty list"),
        (
            serde_json::json!([{}]),
            "`when[0]` says nothing about the event",
        ),
        (
            serde_json::json!([{"json": "/a"}]),
            "add equals, in, prefix, above, below or exists",
        ),
        (
            serde_json::json!([{"json": "/a", "equals": 1, "prefix": "x"}]),
            "has both `equals` and `prefix`",
        ),
        (
            serde_json::json!([{"json": "/a", "header": "b", "equals": "1"}]),
            "has both `header` and `json`",
        ),
        (
            serde_json::json!([{"event": "a"}, {"json": "a", "exists": true}]),
            "`when[1].json` is not a JSON pointer (`a`)",
        ),
        (
            serde_json::json!([{"json": "", "exists": true}]),
            "must begin with a slash",
        ),
        (
            serde_json::json!([{"json": "/a~2", "exists": true}]),
            "~ is written ~0",
        ),
        (
            serde_json::json!([{"json": "/a~", "exists": true}]),
            "~ is written ~0",
        ),
        (
            serde_json::json!([{"json": "/a", "in": []}]),
            "`when[0].in` is an empty list",
        ),
        (
            serde_json::json!([{"json": "/a", "prefix": ""}]),
            "`when[0].prefix` is empty",
        ),
        (serde_json::json!([{"json": "/a", "equals": "a\0b"}]), "NUL"),
        (
            serde_json::json!([{"header": "x y", "exists": true}]),
            "not a header name",
        ),
        (
            serde_json::json!([{"header": "x", "equals": 1}]),
            "write it in quotes",
        ),
        (
            serde_json::json!([{"header": "x", "null": true}]),
            "applies only to JSON",
        ),
        (
            serde_json::json!([{"event": []}]),
            "`when[0].event` is an empty list",
        ),
        (serde_json::json!([{"event": "a b"}]), "is not a pattern"),
        (
            serde_json::json!([{"event": "a", "equals": "b"}]),
            "`event` is itself a pattern",
        ),
        (
            serde_json::json!([{"not": {"event": "a"}, "equals": "b"}]),
            "has `not` and `equals`",
        ),
        (
            serde_json::json!([{"any": []}]),
            "`when[0].any` is an empty list",
        ),
        (
            serde_json::json!([{"not": {"all": [{"json": "x", "exists": true}]}}]),
            "`when[0].not.all[0].json`",
        ),
        (serde_json::json!([nested(9)]), "nested more than 8 deep"),
        (many(65), "one condition too many"),
        (
            serde_json::json!([{"json": format!("/{}", "x".repeat(2000)), "exists": true}]),
            "at most 1024",
        ),
        (
            serde_json::json!([{"json": "/a", "in": vec![1; 300]}]),
            "at most 256",
        ),
    ];
    for (written, expected) in table {
        let refused = Filter::new("when", &conditions(written.clone()))
            .expect_err(expected)
            .to_string();
        assert!(refused.contains(expected), "{written}: {refused}");
    }
    assert!(Filter::new("when", &conditions(serde_json::json!([nested(8)]))).is_ok());
    assert!(Filter::new("when", &conditions(many(64))).is_ok());
    let infinite = Condition::json("/a").equals(f64::INFINITY);
    assert!(
        Filter::new("when", &[infinite])
            .is_err_and(|why| why.to_string().contains("JSON can't represent"))
    );
}

#[test]
fn condition_round_trips_through_its_stored_json() {
    let written = [
        Condition::json("/a").is_in([1, 2]),
        Condition::any([
            Condition::event("a.*"),
            Condition::header("x-shop").starts_with("b"),
        ]),
        Condition::not(Condition::all([
            Condition::json("/b").exists(),
            Condition::json("/b").is_null(),
        ])),
    ];
    let stored = serde_json::to_value(&written).expect("JSON");
    assert_eq!(
        stored,
        serde_json::json!([
            {"json": "/a", "in": [1, 2]},
            {"any": [{"event": "a.*"}, {"header": "x-shop", "prefix": "b"}]},
            {"not": {"all": [{"json": "/b", "exists": true}, {"json": "/b", "null": true}]}},
        ])
    );
    assert_eq!(
        Filter::stored(&stored),
        Filter::new("when", &written).expect("good conditions")
    );
}

#[test]
fn unknown_stored_condition_from_a_newer_release_matches_nothing() {
    let newer = serde_json::json!([{"json": "/a", "matches": ".*"}]);
    let fields = Fields::new(std::borrow::Cow::Owned(Headers::new()), None, b"");
    let subject = Subject::literal(Some("a"), &fields, &[]);
    assert!(Filter::stored(&newer).excludes(subject));
    assert!(Filter::stored(&serde_json::json!({"of": "another shape"})).excludes(subject));
}
