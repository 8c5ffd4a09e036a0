use super::*;

fn run(code: &str) -> Result<Option<Output>, ScriptError> {
    let input = Input {
        event_type: Some("a.b".into()),
        ..json(r#"{"email":"a@b","comment":{"body":"hi"}}"#)
    };
    wait(script(&format!("function handler(w) {{ {code}; return w }}")).run(input))
}

#[test]
fn a_script_for_svix_does_what_it_does_there() {
    let body = |code| run(code).unwrap().unwrap().body;
    assert_eq!(
        body("if (w.eventType === 'a.b') w.payload = { text: w.payload.comment.body }").unwrap(),
        r#"{"text":"hi"}"#
    );
    assert_eq!(
        body("const { payload } = w; delete payload.comment").unwrap(),
        r#"{"email":"a@b"}"#
    );
    assert_eq!(body("w.cancel = w.eventType !== 'a.b'"), None);
    assert_eq!(
        run("if (w['event' + 'Type'] === 'a.b') w.cancel = true"),
        Ok(None)
    );
    assert_eq!(body("w.headers.via = 'webhook.site'"), None);
}

#[test]
fn otherwise_it_is_refused() {
    for code in [
        "w = { ...w }; if (w.eventType === 'a.b') w.cancel = true",
        "w = { ...w }; delete w.payload?.email",
        "w = { ...w, payload: {} }",
        "delete w.payload",
        "w.url += '/a'",
        "if (w.env?.QUIET) w.cancel = true",
    ] {
        assert!(run(code).expect_err(code).text.contains("Svix"), "{code}");
    }
    fails(
        "w => w.eventType === 'a.b' ? null : w",
        LIMITS,
        &["has no type"],
    );
}

#[test]
fn a_copy_decides_neither_the_body_nor_whether_to_cancel() {
    for code in [
        "w.payload = { inner: { ...w }.payload }",
        "w.cancel = !{ ...w }.payload",
    ] {
        fails(
            &format!("function handler(w) {{ {code}; return w }}"),
            LIMITS,
            &["a script for Svix"],
        );
    }
}
