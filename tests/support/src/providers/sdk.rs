//! Runs a provider's official SDK against our fake of its API, to check that the fake is realistic.

use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::skipped::skipped;

/// Runs `tests/system/interop/fakes/SCRIPT` with `input` as JSON in its argument, and returns the JSON that it prints. `None`
/// if the npm package is not installed.
pub async fn run_sdk(package: &str, script: &str, input: &Value) -> Option<Value> {
    let interop = Path::new(env!("CARGO_MANIFEST_DIR")).join("../system/interop");
    if !interop.join("node_modules").join(package).exists() {
        skipped(&format!(
            "the npm package {package} is not installed: run `tests/system/interop/run install`"
        ));
        return None;
    }
    let mut node = Command::new("node");
    // It gets none of this machine's variables for proxies or credentials.
    node.env_clear()
        .envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    node.arg(interop.join("fakes").join(script))
        .arg(input.to_string());
    // The fake answers on the test's own thread.
    let output = tokio::task::spawn_blocking(move || node.output())
        .await
        .expect("wait for node")
        .expect("start node");
    assert!(
        output.status.success(),
        "{script} failed: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Some(serde_json::from_slice(&output.stdout).expect("the script prints JSON"))
}
