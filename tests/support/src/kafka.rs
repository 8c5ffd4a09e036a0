//! Apache Kafka, and librdkafka's mock cluster of three brokers, behind a front for each test: see the folder `kafka/`.

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};
use std::sync::OnceLock;

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::python::python;
use super::skipped::skipped;

/// The port for orders. There is one cluster for this process, and it ends when its standard input does.
fn cluster() -> Option<u16> {
    static CLUSTER: OnceLock<Option<(u16, Child)>> = OnceLock::new();
    let cluster = CLUSTER.get_or_init(|| {
        let mut python = python();
        python.args([
            "-B",
            concat!(env!("CARGO_MANIFEST_DIR"), "/src/kafka/server.py"),
        ]);
        let mut child = python
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .ok()?;
        let port = BufReader::new(child.stdout.take()?).lines().next()?.ok()?;
        Some((port.parse().ok()?, child))
    });
    if cluster.is_none() {
        skipped(
            "Kafka's mock does not start: install tests/support/requirements.txt, and name that Python in HOOKGATE_TEST_PYTHON",
        );
    }
    cluster.as_ref().map(|(port, _)| *port)
}

/// Runs a method of `Cluster` in `cluster.py`, or an order of `server.py`.
pub async fn order(order: Value) -> Value {
    let mut stream = TcpStream::connect(("127.0.0.1", cluster().expect("a cluster")))
        .await
        .expect("connect");
    stream
        .write_all(format!("{order}\n").as_bytes())
        .await
        .expect("write");
    let mut result = Vec::new();
    stream.read_to_end(&mut result).await.expect("read");
    serde_json::from_slice(&result)
        .unwrap_or_else(|_| panic!("{order} failed: see the output of Python"))
}

/// Runs a method of `Apache` in `apache.py`.
pub async fn apache(method: Value) -> Value {
    order(json!(["apache", method])).await
}

/// Listeners before the brokers 1, 2, ….
pub struct Front {
    number: u64,
    pub ports: Vec<u16>,
}

impl Front {
    /// With the paths `ca`, `certificate` and `key` in `tls`, clients need TLS and a certificate. Returns `None` if the
    /// mock is not installed.
    pub async fn open(tls: Option<Value>) -> Option<Self> {
        cluster()?;
        let (number, ports) =
            serde_json::from_value(order(json!(["open", tls])).await).expect("ports");
        Some(Self { number, ports })
    }

    /// Starts Apache Kafka the first time. Returns `None` if that is not installed.
    pub async fn before_apache() -> Option<Self> {
        if std::env::var_os("HOOKGATE_TEST_KAFKA").is_none() {
            skipped(
                "Apache Kafka is missing: set HOOKGATE_TEST_KAFKA to what tests/support/src/kafka/install prints",
            );
            return None;
        }
        cluster()?;
        let (number, ports) =
            serde_json::from_value(order(json!(["open_apache"])).await).expect("ports");
        Some(Self { number, ports })
    }

    /// Lets the broker have the batches that `keeps` has held back.
    pub async fn release(&self) {
        order(json!(["release", self.number])).await;
    }

    /// Sets fields of `Front` in `front.py`.
    pub async fn change(&self, fields: Value) {
        order(json!(["change", self.number, fields])).await;
    }

    pub async fn connections(&self) -> Value {
        order(json!(["connections", self.number])).await
    }
}
