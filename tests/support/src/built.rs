//! The executables that tests run.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use hookgate_testkit::build_folder;

/// The path of the `hookgate` binary, which cargo builds for every integration test of the root package.
pub fn hookgate() -> &'static Path {
    static PROGRAM: LazyLock<PathBuf> = LazyLock::new(|| build_folder().join("hookgate"));
    &PROGRAM
}

/// Builds an example and returns its path. `cargo test --test it` builds no examples, so they could be outdated.
pub fn example(name: &str) -> PathBuf {
    let built = cargo()
        .args(["build", "--quiet", "--example", name])
        .output()
        .expect("run cargo");
    assert!(
        built.status.success(),
        "{name} does not build: {}",
        String::from_utf8_lossy(&built.stderr)
    );

    build_folder().join("examples").join(name)
}

/// A command that runs cargo in the repository.
pub fn cargo() -> Command {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.current_dir(super::repository());
    // Remove the package variables that `cargo test` sets. Otherwise Cargo sees a changed environment and rebuilds
    // `ring` and everything that depends on it.
    for (name, _) in std::env::vars() {
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(name);
        }
    }
    // CI sets this variable only to run the tests, and it would cause a rebuild too.
    cargo.env_remove("RUSTC_BOOTSTRAP");
    cargo
}
