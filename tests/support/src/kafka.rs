//! librdkafka's mock cluster of three brokers, behind a front for each test. The folder `kafka/` has both.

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
        python.args(["-B", concat!(env!("CARGO_MANIFEST_DIR"), "/src/kafka/server.py")]);
        let mut child = python.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().ok()?;
        let port = BufReader::new(child.stdout.take()?).lines().next()?.ok()?;
        Some((port.parse().ok()?, child))
    });
    if cluster.is_none() {
        skipped(
            "Kafka's mock does not start: pip install confluent-kafka, and name that Python in HOOKGATE_TEST_PYTHON",
        );
    }
    cluster.as_ref().map(|(port, _)| *port)
}

/// Runs a method of `Cluster` in `cluster.py`, or an order of `server.py`.
pub async fn order(order: Value) -> Value {
    let mut stream = TcpStream::connect(("127.0.0.1", cluster().expect("a cluster"))).await.expect("connect");
    stream.write_all(format!("{order}\n").as_bytes()).await.expect("write");
    let mut result = Vec::new();
    stream.read_to_end(&mut result).await.expect("read");
    serde_json::from_slice(&result).unwrap_or_else(|_| panic!("{order} failed: see the output of Python"))
}

/// Listeners before the brokers 1, 2 and 3.
pub struct Front {
    number: u64,
    pub ports: [u16; 3],
}

impl Front {
    /// With the paths `ca`, `certificate` and `key` in `tls`, clients need TLS and a certificate. Returns `None` if the
    /// mock is not installed.
    pub async fn open(tls: Option<Value>) -> Option<Self> {
        cluster()?;
        let (number, ports) = serde_json::from_value(order(json!(["open", tls])).await).expect("ports");
        Some(Self { number, ports })
    }

    /// Sets fields of `Front` in `front.py`.
    pub async fn change(&self, fields: Value) {
        order(json!(["change", self.number, fields])).await;
    }

    pub async fn connections(&self) -> Value {
        order(json!(["connections", self.number])).await
    }
}
