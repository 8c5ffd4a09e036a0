//! Two sealing keys, and the command that changes from the one to the other.

use std::fs;
use std::process::{Command, Output};

use super::postgres::TestDatabase;

/// Each key is 32 bytes long.
pub const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";
pub const NEXT_KEY: &str = "ZmVkY2JhOTg3NjU0MzIxMGZlZGNiYTk4NzY1NDMyMTA=";

/// Runs `hookgate rewrap` with the new sealing key. `old` is the content of `sealing_key_old`, and is empty to simulate
/// a lost key.
pub fn rewrap(database: &TestDatabase, old: &str, arguments: &[&str]) -> Output {
    let folder = tempfile::tempdir().unwrap();
    let toml = format!(
        "[database]\nurl = {:?}\n[secrets]\nsealing_key = {{ env = \"NEXT\" }}\nsealing_key_old = [{old}]\n",
        database.url()
    );
    fs::write(folder.path().join("hookgate.toml"), toml).unwrap();
    let mut command = Command::new(super::built::hookgate());
    command
        .current_dir(folder.path())
        .env("NEXT", NEXT_KEY)
        .env("OLD", KEY);
    command
        .args(["rewrap", "--json"])
        .args(arguments)
        .output()
        .unwrap()
}
