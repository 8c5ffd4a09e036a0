use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::test_runner::TestRunner;

use super::*;
use crate::fuzzed::transform_any;

const EVENT: &str = r#"{"id":1234567890123456789,"next":1234567890123456790,"price":1.10,"huge":1e400,"zero":-0,"ten":10.0,"plain":10,"none":0.0}"#;

/// What a script makes of `expression`, in which `b` is the body.
fn value(expression: &str, event: &str) -> String {
    sent(
        &script(&format!("({{ body: b }}) => ({{ body: {expression} }})")),
        json(event),
    )
}

#[test]
fn a_number_keeps_its_digits_wherever_it_is_put() {
    assert_eq!(value("{ ...b }", EVENT), EVENT);
    assert_eq!(value("JSON.parse(JSON.stringify(b))", EVENT), EVENT);
    assert_eq!(value("JSON.stringify(b)", EVENT), EVENT);
    assert_eq!(
        value(
            "[b.next, b.id, b.price, 1.1, b.huge, b.zero, b.ten, b.plain, 10]",
            EVENT
        ),
        "[1234567890123456790,1234567890123456789,1.10,1.1,1e400,-0,10.0,10,10]"
    );
    assert_eq!(
        value("`${b.id} ${b.price} 1.1 ${b.huge} ${b.zero}`", EVENT),
        "1234567890123456789 1.10 1.1 1e400 -0"
    );
    let long = r#"{"n":0.12345678901234567891,"price":1.10}"#;
    assert_eq!(
        value("`v1.${b.n}e1 7${b.price}.${b.price}`", long),
        "v1.0.12345678901234567891e1 71.10.1.10"
    );
    assert_eq!(
        value("`00${b.c}0 ${b.g}00`", r#"{"c":1.0,"d":1.00,"g":100.50}"#),
        "001.00 100.5000"
    );
    let routes = script(
        "({ body: b }) => ({ path: `/${b.id}`, key: b.next, args: [b.price], query: { t: b.ten } })",
    );
    let Output {
        path,
        key,
        args,
        query,
        ..
    } = output(&routes, json(EVENT));
    assert_eq!(
        [
            path.unwrap(),
            key.unwrap(),
            args.unwrap().concat(),
            query.unwrap()
        ],
        [
            "/1234567890123456789",
            "1234567890123456790",
            "1.10",
            "t=10.0"
        ]
    );
}

#[test]
fn a_number_behaves_as_a_number_however_it_is_spelled() {
    assert_eq!(
        value(
            "[b.price === 1.1, typeof b.price, !b.none, b.price * 2, b.ten + 1, b.price.toFixed(1), b.price]",
            EVENT
        ),
        r#"[true,"number",true,2.2,11,"1.1",1.10]"#
    );
    assert_eq!(value("b.ten === 10 ? b : null", EVENT), EVENT);
    let counting = "(() => { let n = 0; while (n !== b.ten) n++; return [n, b.price] })()";
    assert_eq!(value(counting, EVENT), "[10,1.10]");
}

#[test]
fn big_integers_compare_exactly_and_never_lose_digits_that_matter() {
    assert_eq!(
        value(
            "[b.id === b.next, b.id < b.next, b.id > 0, b.id + 1n === b.next, '#' + b.id]",
            EVENT
        ),
        r##"[false,true,true,true,"#1234567890123456789"]"##
    );
    assert_eq!(
        value(
            "[new Date(Number(b.at) / 1e6), b.at, '#' + b.at]",
            r#"{"at":1700000000123456789}"#
        ),
        r##"["2023-11-14T22:13:20.123Z",1700000000123456789,"#1700000000123456789"]"##
    );
    for (code, advice) in [
        ("b.id % 10", "write 1n in place of 1"),
        (
            "['’’’’’’’’', b.id / 1e6, b.id % b.plain]",
            "write 1n in place of 1",
        ),
        ("b.id >> 22", "write 1n in place of 1"),
        ("b.id & 15", "write 1n in place of 1"),
        ("(b.next - b.id) / 2", "two integers of this event equal"),
        (
            "[b.id / 1e6, b.id === 1234567890123456789n]",
            "Number(value)",
        ),
        (
            "['1234567890123456790', b.id === 1234567890123456789]",
            "write 1234567890123456789n",
        ),
    ] {
        let error =
            wait(script(&format!("({{ body: b }}) => ({{ body: {code} }})")).run(json(EVENT)))
                .unwrap_err()
                .text;
        assert!(
            error.contains("line 1: ") && error.contains(advice),
            "{error}"
        );
    }
    for code in [
        "e => ({ body: [e.body.id + 1] })",
        "e => ({ key: Math.max(e.body.id) })",
    ] {
        let error = wait(script(code).run(json(EVENT))).unwrap_err().text;
        assert!(error.contains("last digits were lost"), "{error}");
    }
    let exact = "[b.id == '1234567890123456789', b.id === 1234567890123456789n, b.id < 9223372036854775807]";
    assert_eq!(value(exact, EVENT), "[true,true,true]");
    let input = || Input {
        metadata: Some(serde_json::json!({"id": 1234567890123456789_u64})),
        ..json("{}")
    };
    assert_eq!(
        sent(&script("e => ({ ...e, body: e.metadata.id })"), input()),
        "1234567890123456789"
    );
}

#[test]
fn a_calculation_with_a_big_integer_rounds_nothing_else() {
    let event = r#"{"ns":1700000000123456789,"id":1234567890123456789,"next":1234567890123456790,"price":1.10}"#;
    for (code, expected) in [
        ("new Date(b.ns / 1e6)", r#""2023-11-14T22:13:20.123Z""#),
        (
            "new Date((b.ns + 1e9) / 1e6), '#' + b.ns",
            r##""2023-11-14T22:13:21.123Z","#1700000000123456789""##,
        ),
        (
            "Math.floor(b.ns * 1e-9) % 60, b.ns && +b.ns / 1e9 | 0",
            "20,1700000000",
        ),
        (
            "(() => { try { return Math.round(b.ns / 1e9) } catch { return 0 } })()",
            "1700000000",
        ),
        (
            "b.ns / 1e9 | 0, b.id === b.next, String(b.id) === '1234567890123456789'",
            "1700000000,false,true",
        ),
        (
            "b.ns / 1e9 | 0, b.id % 10n, structuredClone(b)",
            &format!("1700000000,9,{event}"),
        ),
    ] {
        assert_eq!(
            value(&format!("[{code}]"), event),
            format!("[{expected}]"),
            "{code}"
        );
    }

    let reused = script("({ body: b }) => ({ body: [b.ns ? b.ns / 1e9 | 0 : typeof b.id] })");
    assert_eq!(sent(&reused, json(event)), "[1700000000]");
    assert_eq!(sent(&reused, json(EVENT)), r#"["bigint"]"#);
}

#[test]
fn a_big_integer_is_formatted_with_all_its_digits() {
    assert_eq!(
        value("b.id.toFixed() + ' ' + b.id.toFixed(2)", EVENT),
        "1234567890123456789 1234567890123456789.00"
    );
}

/// JSON as JavaScript writes it, but for its numbers. No key is an index, because JavaScript sorts those.
fn any_json() -> impl Strategy<Value = String> {
    let quoted = |text: String| serde_json::Value::from(text).to_string();
    let leaf = prop_oneof![
        4 => "-?(0|1|10|[1-9][0-9]{0,24})(\\.[0-9]{0,20}0?[0-9])?([eE][+-]?[0-9]{1,3})?",
        2 => "-?(0|1|0\\.0|1\\.0|1\\.1|1\\.10|0\\.0000001|900719925474099[0-4]|12345678901234567[89]0)",
        2 => any::<String>().prop_map(quoted),
        1 => r#"null|true|false|"\\ud800"|"\\u0000"|"1\.10""#,
    ];
    leaf.prop_recursive(4, 40, 6, move |inner| {
        let key =
            "__proto__|constructor|toJSON|rawJSON|length|then||[a-z\"\\\\é]{1,3}".prop_map(quoted);
        let pairs = |map: std::collections::BTreeMap<String, String>| {
            map.iter()
                .map(|(key, value)| format!("{key}:{value}"))
                .collect::<Vec<_>>()
                .join(",")
        };
        prop_oneof![
            vec(inner.clone(), 0..6).prop_map(|items| format!("[{}]", items.join(","))),
            btree_map(key, inner, 0..6).prop_map(move |map| format!("{{{}}}", pairs(map))),
        ]
    })
}

#[test]
fn any_json_survives_a_script_that_passes_it_on_or_copies_it() {
    let copying = "const copy = it => Array.isArray(it) ? it.map(copy) : it === null || typeof it !== 'object' ? it
            : Object.fromEntries(Object.entries(it).map(([key, value]) => [key, copy(value)]));
        event => ({ body: [copy(event.body)] })";
    let [identity, copying, spreading] = [
        "event => ({ body: event.body })",
        copying,
        "event => ({ ...event })",
    ]
    .map(script);
    let property = |text: String| {
        prop_assert_eq!(&sent(&identity, json(&text)), &text);
        prop_assert_eq!(sent(&copying, json(&text)), format!("[{text}]"));
        prop_assert_eq!(output(&spreading, json(&format!(" {text}\n"))).body, None);
        Ok(())
    };
    TestRunner::deterministic()
        .run(&any_json(), property)
        .unwrap();
}

#[test]
fn corrupted_json_body_never_panics() {
    let damaged = (any_json(), any::<prop::sample::Index>(), any::<u8>());
    let property = |(text, at, byte): (String, prop::sample::Index, u8)| {
        let mut bytes = text.into_bytes();
        *at.get_mut(&mut bytes) = byte;
        transform_any(&bytes);
        Ok(())
    };
    TestRunner::deterministic().run(&damaged, property).unwrap();
}
