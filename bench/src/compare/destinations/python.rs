//! The servers that the tests start from Python, with their Python clients: Apache Kafka, and moto for SQS.

use std::path::PathBuf;
use std::time::Duration;

use super::daemon::{Daemon, folder};
use super::interpreter::python;
use super::{Load, Server};
use crate::compare::testbed::Testbed;
use crate::{BoxError, documents};

const FILES: [(&str, &str); 5] = [
    (
        "apache.py",
        include_str!("../../../../tests/support/src/kafka/apache.py"),
    ),
    (
        "serve_aws.py",
        include_str!("../../../../tests/support/src/aws/server.py"),
    ),
    (
        "kafka_client.py",
        include_str!("../../../clients/kafka_client.py"),
    ),
    (
        "sqs_client.py",
        include_str!("../../../clients/sqs_client.py"),
    ),
    ("aws_key", "test"),
];

pub(super) struct Emulator {
    folder: PathBuf,
    client: &'static str,
    address: String,
    /// The lines of a forward, in which `{queue}` stands for the queue's name.
    lines: String,
    _daemon: Daemon,
}

pub(super) async fn kafka(testbed: &Testbed<'_>) -> Result<Emulator, BoxError> {
    let (folder, client) = (prepare(testbed)?, "kafka_client.py");
    let (_daemon, line) =
        Daemon::start(python().args([client, "serve"]), &folder, "listening on").await?;
    let address = line.rsplit(' ').next().unwrap_or_default().to_owned();
    let lines = format!("to = \"kafka://{address}\"\ntopic = \"{{queue}}\"");
    Ok(Emulator {
        folder,
        client,
        address,
        lines,
        _daemon,
    })
}

pub(super) async fn sqs(testbed: &Testbed<'_>) -> Result<Emulator, BoxError> {
    let folder = prepare(testbed)?;
    // The first line is the port, unless it begins an error.
    let (_daemon, line) = Daemon::start(python().arg("serve_aws.py"), &folder, "").await?;
    let port: u16 = line
        .parse()
        .map_err(|_| "moto does not start: pip install 'moto[server]'")?;
    let (address, key) = (
        format!("127.0.0.1:{port}"),
        format!("{{ file = {:?} }}", folder.join("aws_key")),
    );
    let lines = format!(
        "to = \"sqs+http://{address}/123456789012/{{queue}}\"\n\
         aws = {{ region = \"us-east-1\", access_key_id = {key}, secret_access_key = {key} }}"
    );
    Ok(Emulator {
        folder,
        client: "sqs_client.py",
        address,
        lines,
        _daemon,
    })
}

fn prepare(testbed: &Testbed<'_>) -> Result<PathBuf, BoxError> {
    let folder = folder(testbed, &FILES)?;
    std::fs::write(
        folder.join("documents.json"),
        serde_json::to_string(&documents::all())?,
    )?;
    Ok(folder)
}

impl Emulator {
    /// Runs a function of the client, and returns what it prints.
    async fn call(&self, action: &str, queue: &str, numbers: &[usize]) -> Result<String, BoxError> {
        let mut command = tokio::process::Command::from(python());
        command
            .args([self.client, action, self.address.as_str(), queue])
            .args(numbers.iter().map(usize::to_string));
        let output = command
            .current_dir(&self.folder)
            .kill_on_drop(true)
            .output()
            .await?;
        if !output.status.success() {
            return Err(format!(
                "{} {action}: {}",
                self.client,
                String::from_utf8_lossy(&output.stderr)
            )
            .into());
        }
        Ok(String::from_utf8(output.stdout)?.trim().to_owned())
    }
}

impl Server for Emulator {
    async fn create(&self, queue: &str) -> Result<String, BoxError> {
        self.call("create", queue, &[]).await?;
        Ok(self.lines.replace("{queue}", queue))
    }

    async fn send(&self, queue: &str, load: &Load) -> Result<Duration, BoxError> {
        Ok(Duration::try_from_secs_f64(
            self.call("send", queue, &[load.events, load.places])
                .await?
                .parse()?,
        )?)
    }

    async fn remove(&self, queue: &str) -> Result<usize, BoxError> {
        Ok(self.call("count", queue, &[]).await?.parse()?)
    }
}
