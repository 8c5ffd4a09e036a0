use super::*;

#[test]
fn script_clock_is_frozen_and_uses_utc() {
    let text = "event => ({ body: [Date.now(), performance.now(), Date(), new Date().toLocaleString(), new Date().getHours(),
        new Date(2024, 0, 15, 10), ...['2024-01-15T10:00', '2024-01-15 10:00', 'Jan 15 2024 11:00 +0100'].map(Date.parse),
    ].join('|') })";
    assert_eq!(
        sent(&script(text), json("{}")),
        "1700000000000|0|Tue Nov 14 2023 22:13:20 GMT+0000 (Coordinated Universal Time)|11/14/2023, 10:13:20 PM|22|\
         Mon Jan 15 2024 10:00:00 GMT+0000 (Coordinated Universal Time)|1705312800000|1705312800000|1705312800000"
    );
}

#[test]
fn random_numbers_are_determined_by_the_seed() {
    let script = script("const first = Math.random(); event => ({ body: [first, Math.random()] })");
    // A new version must send the bytes that the old one sent.
    let pinned = "[0.1726807425604715,0.034668111940791335]";
    assert_eq!(
        [sent(&script, json("{}")), sent(&script, json("{}"))],
        [pinned; 2]
    );
    assert_ne!(
        sent(
            &script,
            Input {
                seed: [1; 32],
                ..json("{}")
            }
        ),
        pinned
    );
}

#[test]
fn script_state_does_not_leak_between_runs() {
    for holder in [
        "outer",
        "transform",
        "env",
        "globalThis",
        "Object.prototype",
        "Object.prototype.toString",
        "console.log",
        "URL.prototype",
        "structuredClone",
        "Object.getPrototypeOf(event)",
        "Object.getPrototypeOf([].values())",
        "Object.getPrototypeOf([].values().map(String))",
        "Object.getPrototypeOf(async function* () {}).prototype",
        "Object.getOwnPropertyDescriptor(event, 'body').get",
    ] {
        let script = script(&format!(
            "const outer = {{}};
            function transform(event, env) {{ const it = {holder}; it.runs = (it.runs ?? 0) + 1; return {{ body: it.runs }} }}"
        ));
        assert_eq!(
            [sent(&script, json("{}")), sent(&script, json("{}"))],
            ["1"; 2],
            "{holder}"
        );
    }
    let late = script(
        "event => { Promise.resolve().then(() => Math.random()); if (event.body) throw 1;
        return { body: Math.random() } }",
    );
    let first = sent(&late, json("false"));
    wait(late.run(json("true"))).unwrap_err();
    assert_eq!(sent(&late, json("false")), first);
}

#[test]
fn script_can_shadow_properties_of_frozen_built_ins() {
    let text =
        "event => { try { const error = new Error(), copy = {}; error.name = 'Own'; copy.constructor = error.name;
        return { body: copy } } catch { return null } }";
    assert_eq!(sent(&script(text), json("{}")), r#"{"constructor":"Own"}"#);
}

#[test]
fn only_a_test_event_has_the_test_property() {
    let script = script("e => ({ body: ['test' in e, e.test === true] })");
    assert_eq!(sent(&script, json("{}")), "[false,false]");
    assert_eq!(
        sent(
            &script,
            Input {
                test: true,
                ..json("{}")
            }
        ),
        "[true,true]"
    );
}
