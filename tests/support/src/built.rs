//! The programs that tests run. `cargo test` of one crate or one test program does not build them, so the tests could
//! otherwise run an outdated binary.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

/// The path of the program `hookgate`, which the first call builds.
pub fn hookgate() -> &'static Path {
    static PROGRAM: LazyLock<PathBuf> = LazyLock::new(|| build("--bin", "hookgate").join("hookgate"));
    &PROGRAM
}

/// Builds an example and returns its path.
pub fn example(name: &str) -> PathBuf {
    build("--example", name).join("examples").join(name)
}

/// Builds a target of the root package, and returns the folder of the build, such as `target/debug`.
fn build(kind: &str, name: &str) -> PathBuf {
    let mut build = Command::new(env!("CARGO"));
    build.args(["build", "--quiet", kind, name]).current_dir(super::repository());
    // Remove the package variables that `cargo test` sets. Otherwise Cargo sees a changed environment and rebuilds
    // `ring` and everything that depends on it.
    for (name, _) in std::env::vars() {
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            build.env_remove(name);
        }
    }
    let built = build.output().expect("run cargo");
    assert!(built.status.success(), "{name} does not build: {}", String::from_utf8_lossy(&built.stderr));
    let this = std::env::current_exe().expect("this program");
    // target/debug/deps/it-… → target/debug
    this.ancestors().nth(2).expect("a target folder").to_owned()
}
