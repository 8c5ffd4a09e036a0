//! Tests hookgate on hosts that give it one port and no files, and the health checks that hosts use.

mod demo;
mod health;
mod one_port;
mod variables;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::Command;

use hookgate::config::{ConfigError, LoadOptions, Mode, Settings};

use crate::support::gateway::client;
use crate::support::ports::free_address;
use crate::support::postgres::{TestDatabase, database};
use crate::support::work::execute;

fn load(variables: &[(&str, &str)]) -> Result<Settings, ConfigError> {
    let env: BTreeMap<_, _> = variables
        .iter()
        .map(|(name, value)| ((*name).into(), (*value).into()))
        .collect();
    Settings::load(&LoadOptions {
        file: None,
        env,
        mode: Mode::Dev,
    })
}

async fn empty_database() -> TestDatabase {
    let database = database().await;
    execute(&database.pool().await, "drop schema hookgate cascade").await;
    database
}

async fn status(at: SocketAddr, path: &str) -> u16 {
    client()
        .get(format!("http://{at}{path}"))
        .send()
        .await
        .unwrap()
        .status()
        .as_u16()
}

/// Runs the program in an empty folder with only these variables. Returns its exit code and all that it printed.
async fn run(line: &str, variables: &[(&str, &str)]) -> (i32, String) {
    let folder = tempfile::tempdir().unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_hookgate"));
    command
        .current_dir(folder.path())
        .env_clear()
        .envs(variables.iter().copied())
        .args(line.split_whitespace());
    let done = tokio::task::spawn_blocking(move || command.output())
        .await
        .unwrap()
        .unwrap();
    let said = String::from_utf8([done.stdout, done.stderr].concat()).unwrap();
    assert!(
        !folder.path().join("hookgate-data/socket").exists(),
        "it started a Postgres: {said}"
    );
    (done.status.code().unwrap(), said)
}
