//! Skips tests whose external program is not installed. With `HOOKGATE_SKIP=never`, those tests fail instead.

/// Says why the rest of a test is skipped. Fails with `HOOKGATE_SKIP=never`, which `.ci/run` sets for root.
pub(crate) fn skipped(why: &str) {
    assert!(std::env::var_os("HOOKGATE_SKIP").is_none_or(|skip| skip != "never"), "{why}");
    eprintln!("skipped: {why}");
}
