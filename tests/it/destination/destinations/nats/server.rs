//! Runs `nats-server` with JetStream.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use async_nats::{Client, ConnectOptions};
use serde_json::{Value, json};

use crate::destination::destinations::{Received, SECRET};
use crate::support::ports::free_port;
use crate::support::postgres::fresh_folder;
use crate::support::skipped::skipped;

/// A server of the test's own. Killed when dropped.
pub(super) struct Nats {
    child: Child,
    folder: PathBuf,
    pub(super) port: u16,
    /// How the test itself logs in.
    login: fn() -> ConnectOptions,
}

impl Nats {
    /// Returns `None` if `nats-server` is not installed.
    pub(super) async fn start() -> Option<Self> {
        Self::with_users("").await
    }

    /// A server that knows these users besides `hookgate`.
    pub(super) async fn with_users(users: &str) -> Option<Self> {
        let settings = format!(
            "authorization {{ users = [{{ user: hookgate, password: \"{SECRET}\" }}, {users}] }}"
        );
        Self::configured(&settings.replace(", ]", "]"), || {
            ConnectOptions::with_user_and_password("hookgate".into(), SECRET.into())
        })
        .await
    }

    pub(super) async fn configured(settings: &str, login: fn() -> ConnectOptions) -> Option<Self> {
        if Command::new("nats-server")
            .arg("--version")
            .output()
            .is_err()
        {
            skipped("nats-server is not installed");
            return None;
        }
        let (port, folder) = (free_port(), fresh_folder());
        std::fs::write(folder.join("nats.conf"), settings).unwrap();
        let child = Self::run(port, &folder);
        let server = Self {
            child,
            folder,
            port,
            login,
        };
        server.client().await;
        Some(server)
    }

    fn run(port: u16, folder: &std::path::Path) -> Child {
        Command::new("nats-server")
            .args(["-js", "-a", "127.0.0.1", "-p", &port.to_string(), "-sd"])
            .arg(folder)
            .arg("-c")
            .arg(folder.join("nats.conf"))
            .stderr(Stdio::null())
            .spawn()
            .expect("start nats-server")
    }

    /// Kills the server and restarts it with the same port and data folder.
    pub(super) fn restart(&mut self) {
        self.child.kill().expect("kill it");
        self.child.wait().expect("its end");
        self.child = Self::run(self.port, &self.folder);
    }

    pub(super) async fn client(&self) -> Client {
        for _ in 0..500 {
            match (self.login)()
                .connect(format!("nats://127.0.0.1:{}", self.port))
                .await
            {
                Ok(client) => return client,
                Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
        panic!("nats-server does not answer");
    }

    /// A request to JetStream's API.
    pub(super) async fn api(&self, what: &str, body: Value) -> Value {
        let answer = self
            .client()
            .await
            .request(format!("$JS.API.{what}"), body.to_string().into())
            .await;
        serde_json::from_slice(&answer.expect("an answer").payload).expect("JSON")
    }

    /// Creates the stream `EVENTS` for `hooks.>`, with this `max_msg_size`.
    pub(super) async fn stream(&self, largest: Option<i32>) {
        let stream = json!({ "name": "EVENTS", "subjects": ["hooks.>"], "retention": "limits", "storage": "file",
                             "num_replicas": 1, "max_msg_size": largest.unwrap_or(-1) });
        let made = self.api("STREAM.CREATE.EVENTS", stream).await;
        assert!(made["error"].is_null(), "{made}");
    }

    pub(super) async fn count(&self) -> u64 {
        self.api("STREAM.INFO.EVENTS", json!({})).await["state"]["messages"]
            .as_u64()
            .expect("a number")
    }

    /// A stored message and its subject.
    pub(super) async fn message(&self, seq: u64) -> (String, Received) {
        use base64::Engine as _;
        let message = self
            .api("STREAM.MSG.GET.EVENTS", json!({ "seq": seq }))
            .await["message"]
            .clone();
        let read = |part: &str| {
            let text = message[part]
                .as_str()
                .unwrap_or_else(|| panic!("{message}"));
            base64::prelude::BASE64_STANDARD.decode(text).unwrap()
        };
        let head = String::from_utf8(read("hdrs")).unwrap();
        let headers = head.lines().filter_map(|line| line.split_once(": "));
        let headers = headers
            .map(|(name, value)| {
                (
                    if name.starts_with("Nats-") {
                        name.to_lowercase()
                    } else {
                        name.to_owned()
                    },
                    value.to_owned(),
                )
            })
            .collect();
        (
            message["subject"].as_str().unwrap().to_owned(),
            Received {
                headers,
                body: read("data"),
            },
        )
    }
}

impl Drop for Nats {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}
