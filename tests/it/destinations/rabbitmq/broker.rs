//! One RabbitMQ node for all tests of this process. Its users and virtual hosts are there from the start.

use std::sync::OnceLock;

use amqprs::connection::{Connection, OpenConnectionArguments};
use serde_json::json;

use super::super::SECRET;
use super::super::daemon::{Daemon, installed};
use crate::support::skipped::skipped;

pub(super) const MAX_MESSAGE_SIZE: usize = 300_000;

/// The lowest that RabbitMQ 4 allows.
pub(super) const FRAME_MAX: usize = 8192;

pub(super) struct Broker {
    pub(super) port: u16,
    pub(super) tls_port: u16,
    /// The setting with which a forward trusts the broker's certificate.
    pub(super) trust: String,
    _daemon: Daemon,
}

impl Broker {
    /// Returns `None` if RabbitMQ is not installed.
    pub(super) fn shared() -> Option<&'static Self> {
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
        let (definitions, folder) =
            (daemon.write("definitions.json", &definitions.to_string()), daemon.folder.display());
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
        // Erlang would start a port mapper that outlives the node, unless one runs already.
        let script = format!(
            r#"export HOME="$PWD" ERL_EPMD_ADDRESS=127.0.0.1 ERL_EPMD_PORT={epmd_port} RABBITMQ_DIST_PORT={node_port}
            export RABBITMQ_NODENAME=rabbit@localhost RABBITMQ_LOGS=- RABBITMQ_LOG_BASE="$PWD" RABBITMQ_MNESIA_BASE="$PWD"
            export RABBITMQ_CONFIG_FILE="$PWD/rabbitmq.config" RABBITMQ_ADVANCED_CONFIG_FILE="$PWD/none.config"
            export RABBITMQ_CONF_ENV_FILE="$PWD/none" RABBITMQ_ENABLED_PLUGINS_FILE="$PWD/plugins"
            export RABBITMQ_SERVER_ERL_ARGS='+S 1:1 +SDcpu 1:1 +SDio 2 +sbwt none +sbwtdcpu none +sbwtdio none'
            export RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS='-kernel inet_dist_use_interface {{127,0,0,1}}'
            epmd &
            exec {program:?}"#
        );
        daemon.start(&script, "Server startup complete");
        Some(Self { port, tls_port, trust, _daemon: daemon })
    }

    /// Connects with a client that shares no code with hookgate's.
    pub(super) async fn connect(&self) -> Connection {
        Connection::open(&OpenConnectionArguments::new("127.0.0.1", self.port, "tests", SECRET)).await.unwrap()
    }
}
