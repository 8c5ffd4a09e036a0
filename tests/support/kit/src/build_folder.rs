//! Finds the folder into which cargo builds.

use std::path::PathBuf;

/// The folder of the running test's profile, such as `target/debug`.
pub fn build_folder() -> PathBuf {
    let program = std::env::current_exe().expect("this program");
    // Each test program has a folder of its own: target/debug/build/PACKAGE/HASH/out.
    let folder = program.ancestors().nth(5).expect("a build folder");
    folder.to_owned()
}
