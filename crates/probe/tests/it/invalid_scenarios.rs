//! Scenarios that are refused before anything is sent.

use hookgate_probe::{Scenario, Surroundings};

const REQUEST: &str =
    "[request]\npath = '/orders'\nheaders = { Idempotency-Key = '{key}' }\nbody = '{random}'\n";
const STATE: &str = "[[state]]\nget = '/orders'\n";

fn refusal(scenario: &str) -> String {
    let surroundings = Surroundings {
        env: [
            ("BLANK".to_owned(), " ".to_owned()),
            ("LINES".to_owned(), "a\nb".to_owned()),
        ]
        .into(),
        ..Surroundings::default()
    };
    Scenario::read(scenario, &surroundings)
        .expect_err(scenario)
        .to_string()
}

#[test]
fn invalid_scenario_is_rejected_with_the_offending_option() {
    let url = "url = 'http://127.0.0.1:4000'\n";
    for (scenario, part) in [
        (String::new(), "nothing to check"),
        (format!("{REQUEST}{STATE}"), "`url` is missing"),
        (format!("{url}{REQUEST}"), "[[state]] is missing"),
        (
            format!("url = 'https://shop.example'\n{REQUEST}{STATE}"),
            "--allow-host shop.example",
        ),
        (
            format!("{url}{}{STATE}", REQUEST.replace("'/orders'", "'orders'")),
            "`request.path` is not a valid path",
        ),
        (
            format!(
                "{url}{}{STATE}",
                REQUEST.replace("'/orders'", "'/my orders'")
            ),
            "`request.path` is not a valid path",
        ),
        (
            format!(
                "{url}{}{STATE}",
                REQUEST.replace("[request]", "[request]\nmethod = 'GET'")
            ),
            "`GET`",
        ),
        (
            format!(
                "{url}{}{STATE}",
                REQUEST.replace("{key}", "7").replace("{random}", "")
            ),
            "the same for each check",
        ),
        (
            format!("{url}{}{STATE}", REQUEST.replace("{random}", "")),
            "`request.other_body`",
        ),
        (
            format!(
                "{url}checks = ['other_body']\n{}{STATE}",
                REQUEST.replace("{key}", "7")
            ),
            "a header with {key}",
        ),
        (
            format!("{url}checks = ['again']\n{REQUEST}{STATE}"),
            "unknown variant `again`",
        ),
        (
            format!("{url}{REQUEST}[[state]]\npointer = '/x'\n"),
            "`get` or `command`",
        ),
        (
            format!("{url}{REQUEST}{STATE}pointer = 'x'\n"),
            "`state.pointer` is `x`",
        ),
        (
            format!("{url}{REQUEST}{STATE}[expect]\nid = 'id'\n"),
            "`expect.id`",
        ),
        (
            format!("{url}{REQUEST}{STATE}[expect]\nrunning = 99\n"),
            "`expect.running`",
        ),
        (
            format!("{url}headers = {{ Authorization = 'Bearer abc' }}\n{REQUEST}{STATE}"),
            "a plaintext secret",
        ),
        (
            format!("{url}headers = {{ Authorization = '${{MISSING}}' }}\n{REQUEST}{STATE}"),
            "MISSING, which is not set",
        ),
        (
            format!("{url}headers = {{ Authorization = '${{BLANK}}' }}\n{REQUEST}{STATE}"),
            "BLANK, which is blank",
        ),
        (
            format!("{url}headers = {{ Authorization = '${{LINES}}' }}\n{REQUEST}{STATE}"),
            "a line break",
        ),
        (
            format!("{url}headers = {{ Authorization = '${{LINES' }}\n{REQUEST}{STATE}"),
            "without its `}`",
        ),
        (
            format!("{url}[client]\ncommand = ['x', '{{url}}']\nmock = 'x'\n"),
            "write two scenarios",
        ),
        (
            "[client]\ncommand = ['x']\nmock = 'x'\n".to_owned(),
            "needs {url}",
        ),
        (
            "[client]\ncommand = ['x', '{url}']\nmock = 'no-such-file'\n".to_owned(),
            "no-such-file",
        ),
        (format!("{url}\nsecret = 'abc\n"), "line 3"),
    ] {
        let refusal = refusal(&scenario);
        assert!(
            refusal.contains(part) && !refusal.contains("abc"),
            "{scenario}\n→ {refusal}"
        );
    }
}

#[test]
fn all_scenario_errors_are_reported_together() {
    let refusal = refusal("url = 'ftp://x'\n[request]\npath = 'x'\nmethod = 'get'\n");
    assert_eq!(refusal.lines().count(), 5, "{refusal}");
}

#[test]
fn allowed_host_is_accepted_as_a_target() {
    let scenario = format!("url = 'https://shop.example/v1'\n{REQUEST}{STATE}");
    let surroundings = Surroundings {
        allowed_hosts: vec!["shop.example".to_owned()],
        ..Surroundings::default()
    };
    assert!(Scenario::read(&scenario, &surroundings).is_ok());
}
