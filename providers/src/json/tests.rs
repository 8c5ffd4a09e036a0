//! Tests reading values from JSON by pointer.

use super::*;

fn text(document: &[u8], pointer: &str) -> Option<String> {
    scalar(scan(document, &[pointer])[0]?).map(Cow::into_owned)
}

#[test]
fn json_pointer_finds_scalar_values() {
    let document = br#"{"a":{"b":[{"c":1},{"c":"two"}],"d/e":{"~":true}},"":"empty","z":null}"#;
    assert_eq!(text(document, "/a/b/0/c").as_deref(), Some("1"));
    assert_eq!(text(document, "/a/b/1/c").as_deref(), Some("two"));
    assert_eq!(text(document, "/a/d~1e/~0").as_deref(), Some("true"));
    assert_eq!(text(document, "/").as_deref(), Some("empty"));
    for absent in [
        "/z",
        "/a",
        "/a/b",
        "/a/b/2/c",
        "/a/b/c",
        "/x",
        "/a/b/0/c/d",
        "",
    ] {
        assert_eq!(text(document, absent), None, "{absent}");
    }
    assert_eq!(text(b"\"top\"", "").as_deref(), Some("top"));
}

#[test]
fn scan_finds_both_a_value_and_its_nested_values() {
    let found = scan(br#"{"a":{"b":{"c":1}}}"#, &["/a", "/a/b/c", "/a/b"]);
    assert_eq!(
        found,
        [Some(r#"{"b":{"c":1}}"#), Some("1"), Some(r#"{"c":1}"#)]
    );
}

#[test]
fn last_duplicate_key_replaces_the_first_entirely() {
    assert_eq!(text(br#"{"id":1,"id":2}"#, "/id").as_deref(), Some("2"));
    assert_eq!(text(br#"{"a":{"id":1},"a":{"x":2}}"#, "/a/id"), None);
    assert_eq!(text(br#"{"a":{"id":1},"a":3}"#, "/a/id"), None);
    assert_eq!(
        text(br#"{"id":1,"\u0069d":2}"#, "/id").as_deref(),
        Some("2")
    );
}

#[test]
fn duplicate_key_is_detected_only_along_the_pointer_path() {
    for document in [
        r#"{"a":{"b":1,"\u0062":2}}"#,
        r#"{"a":{"b":1},"a":{"b":1}}"#,
        r#"{"a":1,"a":{"b":1}}"#,
    ] {
        assert!(repeats(document.as_bytes(), "/a/b"), "{document}");
    }
    for document in [
        r#"{"a":{"b":1},"c":1,"c":2}"#,
        r#"{"a":{"c":1,"c":2}}"#,
        "{}",
        "[]",
        "",
        r#"{"a":[{"b":1}]}"#,
    ] {
        assert!(!repeats(document.as_bytes(), "/a/b"), "{document}");
    }
}

#[test]
fn numbers_keep_every_digit() {
    let document = br#"{"big":123456789012345678901234567890,"exact":0.10,"huge":1e999}"#;
    assert_eq!(
        text(document, "/big").as_deref(),
        Some("123456789012345678901234567890")
    );
    assert_eq!(text(document, "/exact").as_deref(), Some("0.10"));
    assert_eq!(text(document, "/huge").as_deref(), Some("1e999"));
}

#[test]
fn strings_are_unescaped_exactly_and_one_with_a_lone_surrogate_is_absent() {
    assert_eq!(
        text(br#"{"id":"a\u0000b"}"#, "/id").as_deref(),
        Some("a\0b")
    );
    assert_eq!(
        text(br#"{"id":"\ud83d\ude80"}"#, "/id").as_deref(),
        Some("🚀")
    );
    assert_eq!(text(br#"{"id":"\ud83d","other":"kept"}"#, "/id"), None);
    assert_eq!(
        text(br#"{"id":"\ud83d","other":"kept"}"#, "/other").as_deref(),
        Some("kept")
    );
}

#[test]
fn invalid_unicode_does_not_hide_sibling_fields() {
    let beside: [&[u8]; 5] = [
        br#"{"\ud83d":1,"id":7,"a":{"id":8}}"#,
        br#"{"id":7,"a":{"x":{"\udc00\ud800":[]},"id":8}}"#,
        br#"{"id":7,"a":{"id":8},"b":"\ud83d"}"#,
        b"{\"\xff\":1,\"id\":7,\"a\":{\"id\":8}}",
        br#"{"id":7,"a":{"id":8,"b":{"c":"\ud83d"}}}"#,
    ];
    for document in beside {
        let found = scan(document, &["/id", "/a/id", "/b/c", "/a/b/c/d"]);
        assert_eq!(
            found,
            [Some("7"), Some("8"), None, None],
            "{}",
            String::from_utf8_lossy(document)
        );
    }
    // A duplicate key is detected even if another key contains a lone surrogate.
    assert!(repeats(br#"{"\ud83d":0,"id":1,"id":2}"#, "/id"));
}

#[test]
fn a_byte_order_mark_is_not_part_of_the_document() {
    assert_eq!(text(b"\xef\xbb\xbf{\"id\":1}", "/id").as_deref(), Some("1"));
}

#[test]
fn malformed_json_or_trailing_data_yields_no_values() {
    let broken: [&[u8]; 6] = [
        b"{\"id\":1",
        b"{\"id\":1}}",
        b"{\"id\":1} x",
        b"",
        b"{\"id\":1,}",
        b"id=1",
    ];
    for document in broken {
        assert_eq!(
            text(document, "/id"),
            None,
            "{}",
            String::from_utf8_lossy(document)
        );
    }
}

#[test]
fn deep_nesting_does_not_overflow_the_stack_or_hide_sibling_fields() {
    let deep = format!(
        "{{\"x\":{}{},\"id\":7}}",
        "[".repeat(100_000),
        "]".repeat(100_000)
    );
    assert_eq!(text(deep.as_bytes(), "/id").as_deref(), Some("7"));
    assert_eq!(text("[".repeat(100_000).as_bytes(), "/id"), None);
    let along = format!("{}1{}", "{\"a\":".repeat(100_000), "}".repeat(100_000));
    assert_eq!(text(along.as_bytes(), "/a/a/a"), None);
}

#[test]
fn array_is_split_into_raw_elements_up_to_a_limit() {
    assert_eq!(elements(r#"[{"a": 1}, 2]"#), Some(vec![r#"{"a": 1}"#, "2"]));
    assert_eq!(elements("[]"), Some(vec![]));
    assert_eq!(elements("{}"), None);
    assert_eq!(elements("[1] 2"), None);
    assert_eq!(
        (elements_up_to("[1,2]", 2), elements_up_to("[1,2,3]", 2)),
        (Some(vec!["1", "2"]), None)
    );
}

#[test]
fn presence_only_scan_agrees_with_a_full_scan() {
    let values: [&[u8]; 11] = [
        b"null",
        b"false",
        b"1e999",
        br#""\ud83d""#,
        b"\"\xff\"",
        b"[7]",
        b"{}",
        br#"{"id":null}"#,
        br#"{"id":7,"\ud83d":[]}"#,
        b"{\"id\":7,\"x\":\"\xff\"}",
        b"{\"id\":7",
    ];
    let pointers = ["/a", "/a/id", "/a/0", "/b"];
    let wanted =
        Wanted::new(
            pointers
                .into_iter()
                .zip([Need::Presence, Need::Text, Need::Text, Need::Text]),
        );
    for (first, last) in values
        .iter()
        .flat_map(|first| values.map(|last| (*first, last)))
    {
        let document = [
            &b"{\"a\":"[..],
            first,
            &b",\"b\":1,\"a\":"[..],
            last,
            &b"}"[..],
        ]
        .concat();
        let [found, expected] = [wanted.scan(&document), scan(&document, &pointers)]
            .map(|found| (found[0].map(|json| json == "null"), found[1..].to_vec()));
        assert_eq!(found, expected, "{}", String::from_utf8_lossy(&document));
    }
}
