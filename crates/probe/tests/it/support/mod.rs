//! Test helpers that start services, locate the example programs and run scenarios.

#[allow(
    dead_code,
    reason = "the tests of hookgate-idempotency need more of it"
)]
#[path = "../../../../../idempotency/tests/it/support/postgres.rs"]
pub(crate) mod postgres;

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use axum::Router;
use hookgate_probe::{Outcome, Report, Scenario, Surroundings, Trouble};
use hookgate_testkit::build_folder;
use tokio::net::TcpListener;

/// Serves a router until the test ends. Returns its URL.
pub(crate) async fn serve(router: Router) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    tokio::spawn(async { axum::serve(listener, router).await });
    url
}

/// Runs a scenario against a service.
pub(crate) async fn probe(url: &str, scenario: &str) -> Result<Report, Trouble> {
    let surroundings = Surroundings {
        url: Some(url.to_owned()),
        ..Surroundings::default()
    };
    Scenario::read(scenario, &surroundings)
        .unwrap_or_else(|error| panic!("{error}"))
        .run()
        .await
}

/// Returns the outcome and the message of a check.
pub(crate) fn found<'r>(report: &'r Report, check: &str) -> (Outcome, &'r str) {
    let finding = report
        .findings
        .iter()
        .find(|finding| finding.check.name() == check);
    finding
        .map(|finding| (finding.outcome, finding.detail.as_str()))
        .unwrap_or_else(|| panic!("{check}: {report:?}"))
}

/// Returns an example's source folder, which contains its `probe.toml`.
pub(crate) fn folder(example: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("examples")
        .join(example)
}

/// Returns the path of an example's binary, which `cargo test -p hookgate-probe` builds.
pub(crate) fn program(example: &str) -> PathBuf {
    let program = build_folder().join("examples").join(example);
    assert!(
        program.exists(),
        "run `cargo test -p hookgate-probe`, which builds {}",
        program.display()
    );
    program
}

/// A running example service. Dropping this value kills the process.
pub(crate) struct Service {
    child: Child,
    pub(crate) url: String,
}

impl Service {
    pub(crate) fn start(example: &str, variables: &[(&str, &str)]) -> Self {
        let mut command = Command::new(program(example));
        command
            .arg("127.0.0.1:0")
            .envs(variables.iter().copied())
            .stdin(Stdio::null())
            .stdout(Stdio::piped());
        let mut child = command.spawn().expect("start the example");
        let mut url = String::new();
        BufReader::new(child.stdout.take().expect("its output"))
            .read_line(&mut url)
            .expect("its URL");
        let service = Self {
            child,
            url: url.trim().to_owned(),
        };
        assert!(
            service.url.starts_with("http://"),
            "{example} did not start"
        );
        service
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
