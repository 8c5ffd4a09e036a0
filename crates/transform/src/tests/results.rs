use super::*;

fn headers(output: &Output) -> Vec<(&str, Option<&str>)> {
    let listed = output.headers.iter();
    listed
        .map(|(name, value)| {
            (
                name.as_str(),
                value.as_ref().map(|value| value.to_str().unwrap()),
            )
        })
        .collect()
}

#[test]
fn event_body_is_parsed_as_json_or_a_form_and_is_otherwise_null() {
    let reading = script(
        "event => ({ body: [event.body, event.text.replace('\\ufffd', '?'), event.bytes.length] })",
    );
    for (input, expected) in [
        (
            typed(FORM, b"a=1&b=x+%C3%A9&a=2&__proto__"),
            r#"[{"a":["1","2"],"b":"x é","__proto__":""},"#,
        ),
        (typed(FORM, b"\xef\xbb\xbf{\"a\":1}"), r#"[{"a":1},"#),
        (
            Input {
                document_field: Some("payload"),
                ..typed(FORM, b"payload=[1]")
            },
            r#"[[1],"payload=[1]",11]"#,
        ),
        (typed("image/png", b"\xff\0a"), "[null,\"?\\u0000a\",3]"),
        (json(""), r#"[null,"",0]"#),
    ] {
        let sent = sent(&reading, input);
        assert!(sent.starts_with(expected), "{sent}");
    }
}

#[test]
fn a_new_body_gets_a_fitting_type() {
    let xml = || typed("text/xml", b"<a/>");
    for (result, input, body, content_type) in [
        (
            "{ body: event.body }",
            typed(FORM, b"a=1"),
            &br#"{"a":"1"}"#[..],
            Some("application/json"),
        ),
        (
            "{ body: JSON.stringify([1]) }",
            xml(),
            b"[1]",
            Some("application/json"),
        ),
        (
            "{ body: 'a\\ud800' }",
            json("{}"),
            "a\u{fffd}".as_bytes(),
            Some("text/plain; charset=utf-8"),
        ),
        (
            "{ body: event.text.replace('a', 'b') }",
            xml(),
            b"<b/>",
            Some("text/xml"),
        ),
        (
            "{ body: new Uint8Array([0, 255, 1]).subarray(1) }",
            json("{}"),
            b"\xff\x01",
            Some("application/octet-stream"),
        ),
        ("{ body: null }", json("{}"), b"", None),
        (
            "(event.body.b = 'é&', event)",
            typed(FORM, b"a=1"),
            b"a=1&b=%C3%A9%26",
            Some(FORM),
        ),
        (
            "{ ...event, body: { a: 2 } }",
            typed(FORM, b"a=1"),
            br#"{"a":2}"#,
            Some("application/json"),
        ),
        (
            &format!("{{ body: {{ a: [1, 2] }}, headers: {{ 'Content-Type': '{FORM}' }} }}"),
            json("{}"),
            b"a=1&a=2",
            None,
        ),
    ] {
        let output = output(&script(&format!("event => ({result})")), input);
        assert_eq!(output.body.as_deref(), Some(body), "{result}");
        assert_eq!(
            output.content_type.as_ref().map(|it| it.to_str().unwrap()),
            content_type,
            "{result}"
        );
    }
}

#[test]
fn a_returned_event_changes_only_what_the_script_changed() {
    let unchanged = Output {
        headers: vec![("x-team".parse().unwrap(), "ops".parse().ok())],
        ..Output::default()
    };
    for script in ["event => event", "event => ({ ...event })"].map(script) {
        for input in [
            json("{ \"a\": \"\\u00e9\\/\" }"),
            typed(FORM, b"a=x+y"),
            typed("image/png", b"\xff"),
            json(""),
        ] {
            assert_eq!(output(&script, input), unchanged);
        }
    }
    let text =
        "event => { delete event.headers['x-team']; event.headers.N = 5; event.query.c = 1; event.method = 'put';
        return event }";
    let changed = output(&script(text), json("{}"));
    assert_eq!(headers(&changed), [("x-team", None), ("n", Some("5"))]);
    assert_eq!(
        (changed.method, changed.body, changed.key),
        (Some(http::Method::PUT), None, None)
    );
    assert_eq!(changed.query.unwrap(), "b=1&a=x+y&b=2&c=1");
}

#[test]
fn null_skips_the_event_and_removes_a_header_or_the_query() {
    assert_eq!(wait(script("event => null").run(json("{}"))), Ok(None));
    let output = output(
        &script("event => ({ headers: { a: null, b: undefined, c: true }, query: null })"),
        json("{}"),
    );
    assert_eq!(headers(&output), [("a", None), ("c", Some("true"))]);
    assert_eq!(output.query.unwrap(), "");
}

#[test]
fn a_script_can_still_write_a_set_with_a_replacer() {
    let text = "_ => ({ body: JSON.stringify({ a: new Set([1]) }, (_, it) => it instanceof Set ? [...it] : it) })";
    assert_eq!(sent(&script(text), json("{}")), r#"{"a":[1]}"#);
}

#[test]
fn invalid_script_result_fails_with_a_fix() {
    for (result, advice) in [
        ("undefined", "needs parentheses"),
        ("'text'", "returned a string: return { body"),
        ("event.body", "unknown field `id`"),
        ("{ url: 'http://127.0.0.1' }", "can't change the host"),
        ("{ body: event.body.misspelled }", "`body` is undefined"),
        (
            "{ body: new Map() }",
            "has a map, which JSON can't hold: write Object.fromEntries",
        ),
        (
            "{ body: { a: [{ tags: new Set([1]) }] } }",
            "a set at `tags`, which JSON can't hold: write [...value]",
        ),
        (
            "{ body: { a: new Map([[1, 2]]).keys() } }",
            "a map iterator at `a`",
        ),
        ("{ body: [(async () => 1)()] }", "await it"),
        ("{ body: { a: new TypeError('no') } }", "an error at `a`"),
        ("{ body: { a: event.bytes } }", "toBase64"),
        ("(event.body.id = new Set(), event)", "a set at `id`"),
        ("{ query: { a: new Set() } }", "a set at `a`"),
        ("{ ...event, type: 'other' }", "changed event.type"),
        ("{ headers: { a: 'b\\r\\nc: d' } }", "line break"),
        (
            "{ headers: { Twice: 1, twice: 2 } }",
            "`Twice` and `twice` are one header",
        ),
        ("{ headers: { 'a b': 1 } }", "not a header name"),
        ("{ method: 'GET /' }", "not a method"),
        (
            "{ args: ['a', event.body.misspelled] }",
            "`args[1]` is undefined",
        ),
        ("{ key: {} }", "`key` is an object"),
    ] {
        fails(&format!("event => ({result})"), LIMITS, &[advice]);
    }
}

#[test]
fn output_records_header_name_case_and_whether_the_body_is_null() {
    let of = |result: &str| output(&script(&format!("event => ({result})")), json("{}"));
    let spelled = of("{ headers: { ...event.headers, eventType: 1, __TypeId__: 2, Gone: null } }");
    assert_eq!(spelled.spellings, ["eventType", "__TypeId__"]);
    assert_eq!(
        headers(&of("{ headers: { ...event.headers, 'X-Team': 'b' } }")),
        [("x-team", Some("b"))]
    );
    let results = [
        "{ body: null }",
        "{ ...event, body: null }",
        "{ body: '' }",
        "{}",
    ];
    assert_eq!(
        results.map(|result| of(result).is_null),
        [true, true, false, false]
    );
}
