//! One RabbitMQ node for all tests of this process. Its users and virtual hosts are there from the start.

use std::sync::OnceLock;

use amqprs::connection::{Connection, OpenConnectionArguments};
use serde_json::json;

use crate::SECRET;
use crate::daemon::{Daemon, installed};
use crate::skipped::skipped;

pub const MAX_MESSAGE_SIZE: usize = 300_000;

/// The lowest that RabbitMQ 4 allows.
pub const FRAME_MAX: usize = 8192;

pub struct Broker {
    pub port: u16,
    pub tls_port: u16,
    /// The setting with which a forward trusts the broker's certificate.
    pub trust: String,
    _daemon: Daemon,
}

impl Broker {
    /// Returns `None` if RabbitMQ is not installed.
    pub fn shared() -> Option<&'static Self> {
        static BROKER: OnceLock<Option<Broker>> = OnceLock::new();
        let broker = BROKER.get_or_init(Self::start).as_ref();
        if broker.is_none() {
            skipped("rabbitmq-server is not installed");
        }
        broker
    }

    fn start() -> Option<Self> {
        // What Debian puts into `PATH` runs only as root, and with the system's data.
        let program = installed("rabbitmq-server", &["/usr/lib/rabbitmq/bin"])?;
        let mut daemon = Daemon::new();
        let [port, tls_port, epmd_port, node_port] = [(); 4].map(|()| daemon.port());
        let trust = daemon.certify();
        let user = |name| json!({ "name": name, "password": SECRET, "tags": "" });
        let right = |user, vhost, others, write| json!({ "user": user, "vhost": vhost, "configure": others, "read": others, "write": write });
        let definitions = json!({
            "vhosts": [{ "name": "/" }, { "name": "shop/eu" }],
            "users": [user("hookgate"), user("tests"), user("stranger")],
            "permissions": [
                right("tests", "/", ".*", ".*"),
                right("hookgate", "/", "^$", "^(amq\\.default|test-.*)$"),
                right("hookgate", "shop/eu", "^$", "^$"),
            ],
        });
        let (definitions, folder) = (
            daemon.write("definitions.json", &definitions.to_string()),
            daemon.folder.display(),
        );
        // The Erlang format saves the time for translating a .conf file.
        let config = format!(
            r#"[{{rabbit, [
                {{tcp_listeners, [{{"127.0.0.1", {port}}}]}},
                {{ssl_listeners, [{{"127.0.0.1", {tls_port}}}]}},
                {{ssl_options, [{{certfile, "{folder}/certificate.pem"}}, {{keyfile, "{folder}/key.pem"}}, {{verify, verify_none}}]}},
                {{max_message_size, {MAX_MESSAGE_SIZE}}},
                {{frame_max, {FRAME_MAX}}},
                {{disk_free_limit, 1}},
                {{load_definitions, {definitions:?}}}
            ]}}]."#
        );
        daemon.write("rabbitmq.config", &config);
        daemon.write("rabbitmq.sh", include_str!("rabbitmq.sh"));
        let script = format!("exec sh rabbitmq.sh {program:?} {epmd_port} {node_port}");
        daemon.start(&script, "Server startup complete");
        Some(Self {
            port,
            tls_port,
            trust,
            _daemon: daemon,
        })
    }

    /// Connects with a client that shares no code with hookgate's.
    pub async fn connect(&self) -> Connection {
        Connection::open(&OpenConnectionArguments::new(
            "127.0.0.1",
            self.port,
            "tests",
            SECRET,
        ))
        .await
        .unwrap()
    }
}
