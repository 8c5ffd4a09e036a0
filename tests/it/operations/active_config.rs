//! Tests which configuration is active when processes with different files share a database. These tests
//! run the real binary. This file has their helpers, which start a gateway and run commands against it.

mod checking;
mod incomplete_files;
mod late_work;
mod renames;
mod retention;
mod rollbacks;
mod routing;
mod skipped_events;

use std::fs::File;
use std::io::Read;
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use crate::support::gateway::{GITHUB_SECRET, Signed, speedup_environment};
use crate::support::postgres::TestDatabase;

const SHOP: &str = "[source.shop]\nprovider = 'github'\nsecrets = [{ env = 'SECRET' }]\n";
const TOKEN: &str = "a-token-of-an-administrator";

/// A folder with a configuration file, in which the program can be run.
struct ConfigFolder {
    folder: TempDir,
    url: String,
}

/// The exit code of a command, and all that it printed.
#[derive(Debug)]
struct CommandOutput {
    code: i32,
    text: String,
}

impl ConfigFolder {
    fn new(database: &TestDatabase, text: &str) -> Self {
        let place = Self {
            folder: tempfile::tempdir().unwrap(),
            url: database.url(),
        };
        place.write(text);
        place
    }

    fn write(&self, text: &str) {
        let rest = "[server]\ningest = '127.0.0.1:0'\noperator = '127.0.0.1:0'\n[database]\nurl = { env = 'URL' }\n";
        std::fs::write(
            self.folder.path().join("hookgate.toml"),
            format!("{text}\n{rest}"),
        )
        .unwrap();
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(crate::support::built::hookgate());
        command
            .current_dir(self.folder.path())
            .env_remove("HOOKGATE_CONFIG")
            .args(line.split_whitespace());
        command
            .env("URL", &self.url)
            .env("SECRET", GITHUB_SECRET)
            .env("HOOKGATE_TOKEN", TOKEN)
            .envs(speedup_environment())
            .stdin(Stdio::null());
        command
    }

    fn run(&self, line: &str) -> CommandOutput {
        let output = self.command(line).output().unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        CommandOutput {
            code: output.status.code().unwrap(),
            text,
        }
    }

    /// Runs `hookgate serve` with these roles. Returns the log if it refuses to start.
    fn serve(self, roles: &str) -> Result<GatewayProcess, String> {
        let log = File::create(self.folder.path().join("log")).unwrap();
        let mut serve = self.command(&format!("serve --json --roles {roles}"));
        let mut child = serve.stdout(Stdio::piped()).stderr(log).spawn().unwrap();
        let output: &mut dyn Read = child.stdout.as_mut().unwrap();
        let addresses = serde_json::Deserializer::from_reader(output)
            .into_iter::<Value>()
            .next()
            .and_then(Result::ok);
        let served = GatewayProcess {
            addresses: addresses.unwrap_or_default(),
            child,
            place: self,
        };
        if served.addresses.is_null() {
            Err(served.log())
        } else {
            Ok(served)
        }
    }
}

/// A running `hookgate serve`. It is killed on drop.
struct GatewayProcess {
    place: ConfigFolder,
    child: Child,
    addresses: Value,
}

impl GatewayProcess {
    fn start(database: &TestDatabase, text: &str) -> Self {
        Self::with_roles(database, text, "ingest,worker,operator")
    }

    fn with_roles(database: &TestDatabase, text: &str, roles: &str) -> Self {
        ConfigFolder::new(database, text).serve(roles).unwrap()
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.place.folder.path().join("log")).unwrap()
    }

    /// Runs a command against this process's API.
    fn ask(&self, line: &str) -> CommandOutput {
        self.place.run(&format!(
            "{line} --api {}",
            self.addresses["operator"].as_str().unwrap()
        ))
    }

    fn json(&self, line: &str) -> Value {
        let said = self.ask(&format!("{line} --json"));
        serde_json::from_str(&said.text).unwrap_or_else(|_| panic!("{said:?}"))
    }

    fn reload(&self, text: &str) -> CommandOutput {
        self.place.write(text);
        self.ask("reload")
    }

    /// Confirms the shorter retention that is announced.
    fn confirm(&self) {
        let shown = self.json("config show");
        let done = self.ask(&format!(
            "config confirm {}",
            shown["announced"]["code"].as_str().expect("announced")
        ));
        assert_eq!(done.code, 0, "{done:?}");
    }

    fn ingest(&self) -> SocketAddr {
        self.addresses["ingest"]
            .as_str()
            .unwrap()
            .trim_start_matches("http://")
            .trim_end_matches('/')
            .parse()
            .unwrap()
    }

    async fn send(
        &self,
        source: &'static str,
        id: &str,
        event: &str,
    ) -> crate::support::gateway::GatewayResponse {
        Signed::github(id, event, format!("{{\"n\": \"{id}\"}}"))
            .to(source)
            .send(self.ingest())
            .await
    }

    fn stop(mut self) {
        let pid = rustix::process::Pid::from_child(&self.child);
        rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
        self.child.wait().unwrap();
    }
}

impl Drop for GatewayProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
