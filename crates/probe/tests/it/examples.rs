//! Runs the probe against the example services. Each buggy example must fail the check that it demonstrates, and the
//! correct example must pass.

use std::fs::read_to_string;

use hookgate_probe::{Outcome, Report, Routes};
use sqlx::ConnectOptions;

use crate::support::postgres::new_database;
use crate::support::{Service, folder, found, probe};

/// Runs an example's service and its scenario.
async fn probed(example: &str, variables: &[(&str, &str)]) -> Report {
    let service = Service::start(example, variables);
    let scenario = read_to_string(folder(example).join("probe.toml")).expect("the scenario");
    probe(&service.url, &scenario)
        .await
        .expect("the scenario runs")
}

#[tokio::test]
async fn a_race_between_check_and_act_is_caught() {
    let report = probed("check_then_act", &[]).await;
    let (outcome, detail) = found(&report, "race");
    assert_eq!(outcome, Outcome::Failed, "{report:?}");
    assert!(
        detail.starts_with("two concurrent identical requests made 2 records: /orders went from "),
        "{detail}"
    );
    // The bug needs concurrent requests, so the checks that send one request at a time pass.
    for check in ["once", "repeat", "other_body"] {
        assert_eq!(found(&report, check).0, Outcome::Passed, "{report:?}");
    }
}

#[tokio::test]
async fn put_that_publishes_on_every_retry_fails_the_repeat_check() {
    let report = probed("put_that_publishes", &[]).await;
    assert_eq!(
        found(&report, "repeat"),
        (
            Outcome::Failed,
            "the second identical request made a second record: /published went from 1 to 2"
        )
    );
    // The `other_body` check must not run, because this PUT has no idempotency key to reuse.
    assert!(
        report
            .findings
            .iter()
            .all(|finding| finding.check.name() != "other_body")
    );
}

#[tokio::test]
async fn a_service_with_one_transaction_passes_every_check() {
    let database = new_database().await.to_url_lossy().to_string();
    let report = probed("one_transaction", &[("DATABASE_URL", &database)]).await;
    assert!(report.passed(), "{report:#?}");
    assert_eq!(report.findings.len(), 5);
}

#[test]
fn testing_guide_contains_the_tested_scenarios() {
    let page = include_str!("../../../../docs/apis/testing.md");
    for example in ["check_then_act", "new_key_each_try"] {
        let scenario = read_to_string(folder(example).join("probe.toml")).expect("the scenario");
        assert!(
            page.contains(&scenario),
            "copy the scenario of {example} into its page"
        );
    }
    let routes = page
        .split("```toml\n")
        .find(|block| block.contains("[[route]]"))
        .and_then(|block| block.split("```").next());
    assert!(Routes::read(routes.expect("a mock's file")).is_ok());
}
