//! The documentation of each library crate shows a dependency line that works.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::path::{Path, PathBuf};

fn manifest(folder: &Path) -> toml::Table {
    std::fs::read_to_string(folder.join("Cargo.toml"))
        .unwrap()
        .parse()
        .unwrap()
}

/// Cargo finds a git dependency by its package name, in any folder of the repository.
#[test]
fn each_crate_shows_a_git_dependency_on_its_own_package() {
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    let workspace = &manifest(&root)["workspace"];
    let repository = workspace["package"]["repository"].as_str().unwrap();
    let for_users = [
        ".",
        "providers",
        "idempotency",
        "crates/embedded",
        "crates/probe",
        "packaging/commit",
    ];
    for folder in for_users.map(|member| root.join(member)) {
        let package = &manifest(&folder)["package"];
        let name = package["name"].as_str().unwrap();
        let page = package
            .get("readme")
            .map_or("src/lib.rs", |readme| readme.as_str().unwrap());
        let text = std::fs::read_to_string(folder.join(page)).unwrap();
        let lines = text.lines().map(|line| line.trim_start_matches("//! "));
        let shown: Vec<&str> = lines
            .filter(|line| line.starts_with(&format!("{name} = ")))
            .collect();
        assert_eq!(
            shown,
            [format!("{name} = {{ git = \"{repository}\" }}")],
            "{page} of {name}"
        );
    }
}
