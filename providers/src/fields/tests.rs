//! Tests what is found at a field, and when that is unclear.

use proptest::prelude::*;

use super::*;

const FORM: &str = "application/x-www-form-urlencoded";
const PARTS: &str = "multipart/form-data; boundary=\"b\"";

/// The value, `absent`, or the cause of the doubt.
fn read(content_type: &str, body: &[u8], field: Field) -> String {
    let headers: Headers = [("content-type", content_type)].into_iter().collect();
    match Fields::new(Cow::Owned(headers), Some("q=1"), body).find(&field) {
        Found::Absent => "absent".to_owned(),
        Found::Unclear(doubt) => format!("{:?}", doubt.cause),
        found => found.into_text().expect("text").into_owned(),
    }
}

fn form(content_type: &str, body: &[u8], name: &str) -> String {
    read(content_type, body, Field::Form(name.to_owned()))
}

/// Each part is what follows `form-data; `.
fn parts(parts: &[&[u8]]) -> Vec<u8> {
    let each = parts
        .iter()
        .flat_map(|part| [b"--b\r\nContent-Disposition: form-data; ", *part, b"\r\n"].concat());
    each.chain(*b"--b--\r\n").collect()
}

#[test]
fn repeated_form_field_has_a_value_only_if_all_occurrences_agree() {
    for (body, expected) in [
        ("a=x+y%21", "x y!"),
        ("a=1&A=1&%61=1", "1"),
        ("&&=&a", ""),
        ("ab=1", "absent"),
        ("a=1&a=2", "Repeated"),
        ("a=1&A=2", "Repeated"),
        ("A=1", "OtherCase"),
        ("a=%ff", "NoText"),
    ] {
        assert_eq!(form(FORM, body.as_bytes(), "a"), expected, "{body}");
    }
    assert_eq!(form(FORM, b"q=2", "q"), "Contradicted");
    assert_eq!(
        form(
            "Application/X-WWW-Form-Urlencoded ; charset=utf-8",
            b"a=1",
            "a"
        ),
        "1"
    );
    assert_eq!(form(&format!("{FORM}2"), b"a=1", "a"), "OtherFormat");
}

#[test]
fn repeated_json_key_has_a_value_only_if_all_occurrences_agree() {
    for (body, expected) in [
        (r#"{"a":{"b":1},"\ud83d":2}"#, "1"),
        (r#"{"a":{"b":1,"B":1,"b":1}}"#, "1"),
        (r#"{"a":[1]}"#, "absent"),
        (r#"{"a":{"b":1,"b":2}}"#, "Repeated"),
        (r#"{"A":{},"a":{"b":1}}"#, "Repeated"),
        (r#"{"a":{"B":1}}"#, "OtherCase"),
        (r#"{"a":{"b":1},"x":NaN}"#, "Malformed"),
        ("a=1", "OtherFormat"),
    ] {
        assert_eq!(
            read(
                "application/json",
                body.as_bytes(),
                Field::Json("/a/b".into())
            ),
            expected,
            "{body}"
        );
    }
    for declared in [
        "application/cloudevents+json",
        "text/json",
        "application/x-www-form-urlencoded",
    ] {
        assert_eq!(
            read(declared, br#" {"a":1,"x":NaN}"#, Field::Json("/a".into())),
            "Malformed",
            "{declared}"
        );
    }
}

#[test]
fn multipart_field_is_read_up_to_the_boundary_and_malformed_parts_are_rejected() {
    let table: [(&[&[u8]], &str); 10] = [
        (
            &[b"name=\"a\"\r\n\r\n1\r\n--bb\r\n+%41"],
            "1\r\n--bb\r\n+%41",
        ),
        (&[b"name=a\r\n\r\n"], ""),
        (&[b"\r\n\tNAME=\"a\"\r\n\r\n1", b"name=\"A\"\r\n\r\n1"], "1"),
        (
            &[b"filename=\"\xe9\\\"; name=a\"; name=\"f\"\r\n\r\n\xff\0"],
            "absent",
        ),
        (&[b"name=a\r\n\r\n1", b"name=a\r\n\r\n2"], "Repeated"),
        (&[b"name=a; filename=\"a.txt\"\r\n\r\n1"], "NoText"),
        (
            &[b"name=a\r\nContent-Transfer-Encoding: base64\r\n\r\nMQ=="],
            "NoText",
        ),
        (&[b"name=x; name=a\r\n\r\n1"], "Malformed"),
        (&[b"name=x; name*=utf-8''a\r\n\r\n1"], "Malformed"),
        (
            &[b"name=a\r\n\r\n1\r\n--b--", b"name=a\r\n\r\n2"],
            "Malformed",
        ),
    ];
    for (each, expected) in table {
        assert_eq!(
            form(PARTS, &parts(each), "a"),
            expected,
            "{}",
            parts(each).escape_ascii()
        );
    }
    let whole = parts(&[b"name=a\r\n\r\n1"]);
    assert_eq!(
        form(PARTS, &[b"a preamble\r\n", &whole[..]].concat(), "a"),
        "1"
    );
    assert_eq!(form("multipart/form-data", &whole, "a"), "Malformed");
    for end in 1..whole.len() - 2 {
        assert_eq!(form(PARTS, &whole[..end], "a"), "Malformed", "{end}");
    }
}

#[test]
fn text_is_read_in_the_declared_character_set() {
    let latin = format!("{FORM}; charset=ISO-8859-1");
    assert_eq!(form(&latin, b"gr%F6%DFe=K%F6ln", "größe"), "Köln");
    assert_eq!(
        form(&latin, b"a=K%C3%B6ln", "a"),
        "Köln",
        "as senders mislabel it"
    );
    assert_eq!(form(FORM, b"a=%E4%E0&_charset_=windows-1251", "a"), "да");
    let own = parts(&[b"name=a\r\nContent-Type: text/plain; charset=shift_jis\r\n\r\n\x93\xfa"]);
    assert_eq!(form(PARTS, &own, "a"), "日");
    let listed = parts(&[
        b"name=a\r\n\r\n\x1b$BF|\x1b(B",
        b"name=charsets\r\n\r\n{\"a\":\"iso-2022-jp\"}",
    ]);
    assert_eq!(form(PARTS, &listed, "a"), "日");

    let json = |content_type, body: &[u8], pointer: &str| {
        read(content_type, body, Field::Json(pointer.into()))
    };
    let body = b"{\"a\":\"K\xf6ln\",\"n\":1}";
    assert_eq!(
        json("application/json; charset=\"latin1\"", body, "/a"),
        "Köln"
    );
    assert_eq!(
        [
            json("application/json", body, "/a"),
            json("application/json", body, "/n")
        ],
        ["NoText", "1"]
    );
    let wide: Vec<u8> = "{\"a\":\"日\"}"
        .encode_utf16()
        .flat_map(u16::to_be_bytes)
        .collect();
    assert_eq!(json("application/json; charset=utf-16", &wide, "/a"), "日");
}

proptest! {
    #[test]
    fn json_pointer_lookup_agrees_with_serde_json(pointer in "(/(a|b|0|1|a~1b|~0)){1,4}") {
        let document = serde_json::json!({"a": [{"b": 1, "a/b": "x"}, [null]], "b": {"0": true, "~": {}}});
        let (text, expected) = (document.to_string(), document.pointer(&pointer).map(ToString::to_string));
        let expected = expected.as_deref().map_or(Found::Absent, |json| Found::Value(Value::Json(json)));
        let fields = Fields::new(Cow::Owned(Headers::new()), None, text.as_bytes());
        prop_assert_eq!(&fields.last_values(&[&pointer])[0], &expected);
        prop_assert_eq!(fields.find(&Field::Json(pointer)), expected);
    }

    #[test]
    fn no_multipart_body_causes_a_panic(body in "(--b|--|\r\n|\n|\t|content-disposition:|form-data;|name=a|\"|;|=){0,24}") {
        form(PARTS, body.as_bytes(), "a");
    }
}
