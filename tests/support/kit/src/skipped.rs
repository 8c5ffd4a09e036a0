//! Skips tests whose external program is not installed. With `HOOKGATE_SKIP=never`, those tests fail instead.

use std::io::Write;

/// Prints why the rest of a test is skipped. Panics if `HOOKGATE_SKIP=never`, which `.ci/run` sets when it runs as
/// root.
pub fn skipped(why: &str) {
    assert!(
        std::env::var_os("HOOKGATE_SKIP").is_none_or(|skip| skip != "never"),
        "{why}"
    );

    // The test harness captures `eprintln!`, and would show it only if the test failed.
    let _ = writeln!(std::io::stderr(), "skipped: {why}");
}
