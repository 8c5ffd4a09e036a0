//! Runs a gateway as a child process, so that a test can read its log without lines from other tests.

use std::process::Command;

use super::gateway::toml;
use super::postgres::{TestDatabase, fresh_folder};

/// A gateway in a process of its own, so that its log has no lines of other tests.
pub struct GatewayWithLog(std::process::Child, std::path::PathBuf);

impl GatewayWithLog {
    pub fn start(database: &TestDatabase) -> Self {
        let folder = fresh_folder();
        std::fs::write(folder.join("hookgate.toml"), toml(database, ""))
            .expect("write the configuration");
        let log = std::fs::File::create(folder.join("log")).expect("make the log");
        let mut serve = Command::new(super::built::hookgate());
        serve
            .current_dir(&folder)
            .args(["dev", "--config", "hookgate.toml"])
            .env("HOOKGATE__WORKER__LEASE", "2s");
        let child = serve
            .stdout(std::process::Stdio::null())
            .stderr(log)
            .spawn()
            .expect("start a gateway");
        Self(child, folder)
    }

    pub fn log(&self) -> String {
        std::fs::read_to_string(self.1.join("log")).expect("read the log")
    }
}

impl Drop for GatewayWithLog {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
        let _ = std::fs::remove_dir_all(&self.1);
    }
}
