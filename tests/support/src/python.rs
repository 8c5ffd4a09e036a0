//! The Python that runs the emulators and their clients. The tests and the benchmarks use this.

use std::process::Command;

/// It gets none of this machine's variables for AWS or proxies.
pub(crate) fn python() -> Command {
    let mut python =
        Command::new(std::env::var_os("HOOKGATE_TEST_PYTHON").unwrap_or_else(|| "python3".into()));
    let kept = ["PATH", "HOOKGATE_TEST_KAFKA", "HOOKGATE_TEST_BROKERS"];
    python.env_clear().envs(
        kept.into_iter()
            .filter_map(|name| Some((name, std::env::var_os(name)?))),
    );
    python.envs([
        ("AWS_ACCESS_KEY_ID", "test"),
        ("AWS_SECRET_ACCESS_KEY", "test"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
    ]);
    python
}
