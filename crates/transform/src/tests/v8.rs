//! A script gives the result that V8 gives, or fails and says what is missing.

use super::*;

#[test]
fn expressions_have_the_results_that_node_recorded() {
    let running = script(
        "event => { try { return { body: [(0, eval)(event.text)] } } catch (error) { return { body: error.name } } }",
    );
    let differs = |row: &str| {
        let (code, expected) = row.split_once('\t').unwrap();
        let result = wait(running.run(typed("text/plain", code.as_bytes())));
        let found = result.map_or_else(
            |error| error.text,
            |it| String::from_utf8_lossy(&it.unwrap().body.unwrap()).into(),
        );
        (found != expected).then(|| format!("{code}\n  node: {expected}\n  here: {found}\n"))
    };
    let differences: String = include_str!("v8/results.tsv")
        .lines()
        .filter_map(differs)
        .collect();
    assert!(differences.is_empty(), "{differences}");
}

#[test]
fn unsupported_javascript_features_fail_even_inside_try() {
    for (code, advice) in [
        (
            "new Date().toLocaleDateString('en-GB')",
            "Intl for the locale en-GB",
        ),
        (
            "new Date().toLocaleString('en-US', { timeZone: 'Europe/Berlin' })",
            "`timeZone`",
        ),
        (
            "new Date().toLocaleTimeString([], { hour12: false })",
            "`hour12`",
        ),
        (
            "1.5.toLocaleString('en-US', { style: 'currency', currency: 'USD' })",
            "use toFixed",
        ),
        ("[1n].toLocaleString('de')", "no Intl"),
        ("'a'.localeCompare('ä', 'sv')", "no Intl"),
        ("'i'.toLocaleUpperCase('tr')", "use toUpperCase"),
        ("/(a)/.test('a') && RegExp.$1", "`match` or `exec`"),
        ("new Intl.NumberFormat()", "no locales"),
        ("JSON.parse('1234567890123456789') % 10", "Number(value)"),
        ("[3, NaN, 2, 1].sort((a, b) => a - b)", "gave NaN"),
        ("new Date().getYear()", "getFullYear"),
    ] {
        fails(
            &format!("event => ({{ body: {code} }})"),
            LIMITS,
            &["line 1: ", advice],
        );
        fails(
            &format!("event => {{ try {{ {code} }} catch {{}} return null }}"),
            LIMITS,
            &[advice],
        );
    }
}

#[test]
fn the_web_globals_can_be_returned_and_replaced() {
    let text = "_ => ({ body: new URLSearchParams('2=a&1=é'), query: new URL('http://a/?b=c d').searchParams })";
    let Output {
        body,
        content_type,
        query,
        ..
    } = output(&script(text), json("{}"));
    assert_eq!(
        (body.unwrap(), query.unwrap()),
        ("2=a&1=%C3%A9".into(), "b=c+d".into())
    );
    assert_eq!(content_type.unwrap(), FORM);
    assert_eq!(
        sent(
            &script("globalThis.URL = 'own'; export default _ => ({ body: URL })"),
            json("{}")
        ),
        "own"
    );
    fails(
        "_ => ({ body: [new URLSearchParams()] })",
        LIMITS,
        &["JSON can't hold"],
    );
}
