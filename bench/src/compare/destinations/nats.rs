//! Sets up NATS with a JetStream stream on disk for the `destinations` benchmark. As a baseline for hookgate's forward,
//! it also sends the same messages directly with the crate `async-nats`.

use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use super::daemon::{Daemon, folder, installed, ports};
use super::headers::HEADERS;
use super::{Load, Server};
use crate::BoxError;
use crate::compare::testbed::Testbed;

pub(super) struct Nats {
    url: String,
    client: async_nats::Client,
    _daemon: Daemon,
}

pub(super) async fn start(testbed: &Testbed<'_>) -> Result<Nats, BoxError> {
    let [port] = ports()?;
    let mut command = Command::new(installed("nats-server", "/usr/sbin")?);
    command.args([
        "--jetstream",
        "--store_dir",
        ".",
        "--addr",
        "127.0.0.1",
        "--port",
        &port.to_string(),
    ]);
    let (_daemon, _) =
        Daemon::start(&mut command, &folder(testbed, &[])?, "Server is ready").await?;
    let url = format!("nats://127.0.0.1:{port}");
    Ok(Nats {
        client: async_nats::connect(url.as_str()).await?,
        url,
        _daemon,
    })
}

impl Nats {
    async fn call(&self, action: &str, stream: &str, body: String) -> Result<Value, BoxError> {
        let reply = self
            .client
            .request(format!("$JS.API.STREAM.{action}.{stream}"), body.into())
            .await?;
        let reply: Value = serde_json::from_slice(&reply.payload)?;
        if reply["error"].is_null() {
            Ok(reply)
        } else {
            Err(reply.to_string().into())
        }
    }
}

impl Server for Nats {
    async fn create(&self, queue: &str) -> Result<String, BoxError> {
        self.call(
            "CREATE",
            queue,
            json!({ "name": queue, "subjects": [queue] }).to_string(),
        )
        .await?;
        Ok(format!("to = {:?}\nsubject = {queue:?}", self.url))
    }

    async fn send(&self, queue: &str, load: &Load) -> Result<Duration, BoxError> {
        load.timed(async |_, body| {
            let mut headers = async_nats::HeaderMap::new();
            for (name, value) in HEADERS {
                headers.insert(name, value);
            }
            headers.insert("Nats-Msg-Id", uuid::Uuid::new_v4().to_string());
            Ok(self
                .client
                .request_with_headers(queue.to_owned(), headers, body)
                .await
                .map(drop)?)
        })
        .await
    }

    async fn remove(&self, queue: &str) -> Result<usize, BoxError> {
        let count = self.call("INFO", queue, String::new()).await?["state"]["messages"].take();
        self.call("DELETE", queue, String::new()).await?;
        Ok(serde_json::from_value(count)?)
    }
}
