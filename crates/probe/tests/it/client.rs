//! Tests the probe's client check, which drops responses and watches how the client retries.

use std::fs::read_to_string;

use hookgate_probe::{Outcome, Report, Scenario, Surroundings, Trouble};

use crate::support::{folder, found, program};

/// Runs the scenario of the example `new_key_each_try`, with more arguments for the client.
async fn probed(arguments: &str, timeout: &str) -> Result<Report, Trouble> {
    let example = folder("new_key_each_try");
    let scenario = read_to_string(example.join("probe.toml")).expect("the scenario");
    let built = program("new_key_each_try");
    // The scenario hard-codes `target/debug`, so substitute the path where the example was actually built.
    let scenario = scenario.replace(
        "target/debug/examples/new_key_each_try",
        built.to_str().expect("a path"),
    );
    let scenario = format!("{timeout}\n{}", scenario.replace("\"{url}\"", arguments));
    let surroundings = Surroundings {
        folder: example,
        ..Surroundings::default()
    };
    Scenario::read(&scenario, &surroundings)
        .expect("a scenario")
        .run()
        .await
}

#[tokio::test]
async fn client_that_generates_a_new_key_for_each_retry_fails() {
    let report = probed(r#""{url}""#, "").await.expect("it runs");
    let (outcome, detail) = found(&report, "lost_answer");
    assert_eq!(outcome, Outcome::Failed);
    assert!(
        detail.starts_with(
            "the client generated a new key for its retry: POST /payments came under "
        ),
        "{detail}"
    );
    assert!(detail.ends_with(" and had 3 effects"), "{detail}");
}

#[tokio::test]
async fn a_client_with_one_key_for_all_tries_passes() {
    let report = probed(r#""{url}", "order-7""#, "").await.expect("it runs");
    assert_eq!(
        found(&report, "lost_answer"),
        (
            Outcome::Passed,
            "the client lost a response and retried with the same key"
        )
    );
}

#[tokio::test]
async fn probe_returns_an_error_if_the_client_gave_it_nothing_to_check() {
    // Point the client at a path that the mock does not serve, so that no response is dropped and nothing can be
    // checked.
    let trouble = probed(r#""{url}/other""#, "")
        .await
        .expect_err("nothing was checked")
        .to_string();
    assert!(
        trouble.contains("no response was dropped") && trouble.contains("POST /other/payments"),
        "{trouble}"
    );

    let scenario = |command: &str, timeout: &str| {
        format!("timeout = '{timeout}'\n[client]\ncommand = {command}\nmock = 'payments.toml'\n")
    };
    let surroundings = Surroundings {
        folder: folder("new_key_each_try"),
        ..Surroundings::default()
    };
    for (command, timeout, part) in [
        ("['true', '{url}']", "20s", "sent no request"),
        ("['no-such-client', '{url}']", "20s", "can't be run"),
        (
            "['sh', '-c', 'sleep 60', '{url}']",
            "200ms",
            "did not end within 200ms",
        ),
    ] {
        let scenario =
            Scenario::read(&scenario(command, timeout), &surroundings).expect("a scenario");
        let trouble = scenario
            .run()
            .await
            .expect_err("nothing was checked")
            .to_string();
        assert!(trouble.contains(part), "{command}: {trouble}");
    }
}
