use std::pin::pin;
use std::task::{Context, Waker};

use super::*;

const BRIEF: Limits = Limits {
    time: Duration::from_millis(50),
    ..LIMITS
};

#[test]
fn an_endless_loop_fails_with_its_line_wherever_it_is() {
    for text in [
        "event => {\n  String(1);\n  while (true) {}\n}",
        "event => {\n\n  /(a+)+$/.test('a'.repeat(60) + 'b');\n  for (;;) {}\n}",
        "event => ({ body: {\n  get a() {\n    for (;;) {} } } })",
        "event => ({ body: {\n  toJSON() {\n    try { for (;;) {} } catch { return 1 } } } })",
        "async event => {\n\n  while (true) await 1;\n}",
        "event => new Promise(() => {\n\n  do {} while (true);\n})",
        "let a;\n\nwhile (true) {}\nexport default event => event",
    ] {
        fails(text, BRIEF, &["a.js, line 3: ", "time limit of 50ms"]);
    }
}

#[test]
fn stack_memory_output_and_io_limits_have_specific_errors() {
    fails(
        "const f = n =>\n  f(n + 1) + 1;\nexport default f",
        LIMITS,
        &["line 2: stack overflow"],
    );
    fails(
        "event => {\n  new Uint8Array(1e8) }",
        LIMITS,
        &["line 2: ", "memory limit of 32MB"],
    );
    let small = Limits {
        memory: 2 << 20,
        ..LIMITS
    };
    fails(
        "event => { for (const all = []; ; ) all.push({ all }) }",
        small,
        &["memory limit of 2MB"],
    );
    fails(
        "event => ({ body: 'x'.repeat(2e6) })",
        LIMITS,
        &["2000000 bytes", "output limit of 1MB"],
    );
    fails(
        "event => ({ args: ['x'.repeat(2e6)] })",
        LIMITS,
        &["output limit of 1MB"],
    );
    fails("event => new Promise(() => {})", LIMITS, &["never settles"]);
    fails(
        "event => fetch('http://127.0.0.1')",
        LIMITS,
        &["line 1: ", "no I/O"],
    );
}

#[test]
fn oversized_or_deeply_nested_body_fails_instead_of_being_read_as_text() {
    let script = compile(
        "event => ({ body: typeof event.body })",
        Limits {
            memory: 2 << 20,
            ..LIMITS
        },
    )
    .unwrap();
    let refusal = |body: String| wait(script.run(json(&body))).unwrap_err().text;
    assert!(
        refusal(format!("[{}0]", "{\"a\":[]},".repeat(100_000))).contains("memory limit of 2MB")
    );
    assert!(refusal(format!("\"{}\"", "a".repeat(3 << 20))).contains("memory limit of 2MB"));
    assert_eq!(sent(&script, json("{}")), "object");
    let deep =
        wait(self::script("event => ({ body: event.body })").run(json(&"[".repeat(200_000))));
    assert!(deep.unwrap_err().text.contains("nested too deeply"));
}

#[test]
fn an_exception_has_its_line_and_a_short_text_without_secrets() {
    fails(
        "event => {\n\n  return event.body.a.b }",
        LIMITS,
        &["a.js, line 3: TypeError"],
    );
    fails(
        "event => {\n  throw 'no' }",
        LIMITS,
        &["a.js, line 2: the script threw no"],
    );
    fails(
        "async event => { await 1;\n  throw new Error('no') }",
        LIMITS,
        &["a.js, line 2: Error: no"],
    );
    let text = "(_, env) => { const all = [env.KEY, JSON.stringify(env), encodeURIComponent(env.KEY), '\\n'];
        console.log(...all);
        for (let n = 0; n < 500; n++) console.warn({ n });
        throw new Error(all.join(' ').repeat(1000)) }";
    let (result, lines) = wait(script(text).run_logged(json("{}")));
    let (error, shown) = (
        result.unwrap_err().text,
        r#"*** {"CHANNEL":"ops","KEY":"***"} *** \n"#,
    );
    assert!(
        error.contains(shown) && !error.contains("hu") && error.len() < 500,
        "{error}"
    );
    assert_eq!(
        (lines.len(), lines[0].as_str(), lines[1].as_str()),
        (101, shown, r#"{"n":0}"#)
    );
}

#[test]
fn a_script_works_again_after_it_ran_out_of_time() {
    let script = compile(
        "event => { while (event.body) {} return { body: 'done' } }",
        BRIEF,
    )
    .unwrap();
    for _ in 0..2 {
        assert!(
            wait(script.run(json("true")))
                .unwrap_err()
                .text
                .contains("time limit")
        );
        assert_eq!(sent(&script, json("false")), "done");
    }
}

#[test]
#[ignore = "system: puts the gateway under load"]
fn thousands_of_events_for_a_looping_script_hold_up_no_other_script() {
    let looping = compile(
        "event => { for (;;) {} }",
        Limits {
            time: Duration::from_millis(200),
            ..LIMITS
        },
    )
    .unwrap();
    let is_waiting = |run: std::pin::Pin<&mut dyn Future<Output = _>>| {
        run.poll(&mut Context::from_waker(Waker::noop()))
            .is_pending()
    };
    let mut runs: Vec<_> = (0..5000)
        .map(|_| Box::pin(looping.run(json("{}"))))
        .collect();
    runs.iter_mut().for_each(|run| _ = is_waiting(run.as_mut()));
    let mut last = pin!(looping.run(json("{}")));
    assert!(is_waiting(last.as_mut()));

    assert_eq!(
        sent(&script("event => ({ body: 'other' })"), json("{}")),
        "other"
    );
    assert!(is_waiting(last.as_mut()));

    // Events that nobody waits for are not run, or this would take minutes.
    drop(runs);
    assert!(wait(last).unwrap_err().text.contains("time limit"));
}
