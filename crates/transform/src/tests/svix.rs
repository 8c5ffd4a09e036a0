use super::*;

fn run(code: &str) -> Result<Option<Output>, ScriptError> {
    let input = Input {
        event_type: Some("a.b".into()),
        ..json(r#"{"email":"a@b","comment":{"body":"hi"}}"#)
    };
    wait(script(&format!("function handler(w) {{ {code}; return w }}")).run(input))
}

#[test]
fn svix_style_script_can_edit_the_payload_and_cancel() {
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
fn unsupported_svix_script_features_fail_with_an_error_naming_svix() {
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
fn svix_script_that_sets_payload_or_cancel_from_a_spread_copy_fails() {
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
