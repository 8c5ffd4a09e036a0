//! Cargo compiles a crate anew for each set of its features. So the usual commands must all ask for the same sets.

use std::collections::BTreeSet;
use std::process::Command;

/// Each crate that this selection builds, with its features.
fn crates(selection: &str) -> BTreeSet<String> {
    let mut tree = Command::new(env!("CARGO"));
    tree.args(["tree", "--offline", "--prefix=none", "--format={p} [{f}]"])
        .args(selection.split(' '));
    let tree = tree.output().unwrap();
    assert!(
        tree.status.success(),
        "{}",
        String::from_utf8_lossy(&tree.stderr)
    );
    String::from_utf8(tree.stdout)
        .unwrap()
        .lines()
        .map(|line| line.replace(" (*)", ""))
        .collect()
}

#[test]
fn running_the_program_and_testing_compile_no_dependency_twice() {
    let of_all_tests = crates("--workspace");
    for selection in ["-p hookgate", "-p hookgate --edges no-dev"] {
        let twice: Vec<_> = crates(selection)
            .into_iter()
            .filter(|built| !of_all_tests.contains(built))
            .collect();
        assert!(
            twice.is_empty(),
            "`{selection}` lacks features of {twice:#?}: name them in [workspace.dependencies]"
        );
    }
}
