//! A real broker that takes the place of the destination of `books`, the ordered handler.
//!
//! The brokers are set up to drop no repeat from one step to the next, so that each is seen.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use amqprs::channel::{BasicGetArguments, Channel, QueueDeclareArguments};
use base64::Engine as _;
use hookgate_test_support::daemon::{Daemon, installed};
use hookgate_test_support::kafka::{Front, apache};
use hookgate_test_support::rabbitmq;
use hookgate_test_support::skipped::skipped;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::task::AbortOnDropHandle;

use crate::destination::{Call, Fate};
use crate::wire::events_in;

pub(crate) const KINDS: &[&str] = &["redis", "nats", "rabbitmq", "kafka"];

pub(crate) struct Queue {
    /// The lines of a forward. The file `queue-password` must hold the password.
    pub(crate) settings: String,
    /// While this is set, a connection breaks as soon as a gateway writes to it.
    pub(crate) is_cut: Arc<AtomicBool>,
    name: String,
    consumer: Consumer,
    _lines: Vec<AbortOnDropHandle<()>>,
    _daemon: Option<Daemon>,
}

enum Consumer {
    Redis(redis::Connection),
    /// With the number of messages that were read.
    Nats(async_nats::Client, u64),
    RabbitMq {
        channel: Channel,
        _connection: amqprs::connection::Connection,
    },
    /// Likewise.
    Kafka(usize),
}

impl Queue {
    /// `None` if the broker is not installed.
    pub(crate) async fn start(kind: &str) -> Option<Self> {
        let name = format!("test-{}", uuid::Uuid::new_v4());
        let (is_cut, mut lines, mut daemon) = (Arc::new(AtomicBool::new(false)), Vec::new(), None);
        let mut line_to = async |port| {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let own = listener.local_addr().unwrap().port();
            lines.push(AbortOnDropHandle::new(tokio::spawn(accept(
                listener,
                port,
                is_cut.clone(),
            ))));
            own
        };
        let mut run = |program: &str, arguments: &str, ready| {
            let Some(program) = installed(program, &["/usr/sbin"]) else {
                skipped(&format!("{program} is not installed"));
                return None;
            };
            let daemon = daemon.insert(Daemon::new());
            let port = daemon.port();
            daemon.start(
                &format!("exec {program:?} {arguments} --port {port}"),
                ready,
            );
            Some(port)
        };
        let login = "auth.basic = { user = 'hookgate', password = { file = 'queue-password' } }";
        let (settings, consumer) = match kind {
            "redis" => {
                let port = run(
                    "redis-server",
                    "--bind 127.0.0.1 --save ''",
                    "Ready to accept",
                )?;
                let connection = redis::Client::open(("127.0.0.1", port))
                    .unwrap()
                    .get_connection()
                    .unwrap();
                (
                    format!(
                        "to = 'redis://127.0.0.1:{}'\nstream = '{name}'",
                        line_to(port).await
                    ),
                    Consumer::Redis(connection),
                )
            }
            "nats" => {
                let port = run("nats-server", "-js -sd . -a 127.0.0.1", "Server is ready")?;
                let client = async_nats::connect(format!("127.0.0.1:{port}"))
                    .await
                    .unwrap();
                ask(
                    &client,
                    "CREATE",
                    &name,
                    json!({ "name": name, "duplicate_window": 100_000_000 }),
                )
                .await;
                (
                    format!(
                        "to = 'nats://127.0.0.1:{}'\nsubject = '{name}'",
                        line_to(port).await
                    ),
                    Consumer::Nats(client, 0),
                )
            }
            "rabbitmq" => {
                let broker = rabbitmq::Broker::shared()?;
                let connection = broker.connect().await;
                let channel = connection.open_channel(None).await.unwrap();
                channel
                    .queue_declare(QueueDeclareArguments::durable_client_named(&name))
                    .await
                    .unwrap();
                let settings = format!(
                    "to = 'amqp://127.0.0.1:{}'\nrouting_key = '{name}'\n{login}",
                    line_to(broker.port).await
                );
                (
                    settings,
                    Consumer::RabbitMq {
                        channel,
                        _connection: connection,
                    },
                )
            }
            _ => {
                let (front, mut ports) = (Front::before_apache().await?, Vec::new());
                for port in &front.ports {
                    ports.push(line_to(*port).await);
                }
                front.change(json!({ "ports": ports })).await;
                apache(json!(["create", name, 1])).await;
                let (port, ca) = (ports[0], &apache(json!(["address"])).await["ca"]);
                let settings = format!(
                    "to = 'kafka+tls://127.0.0.1:{port}'\ntopic = '{name}'\ntls.ca.file = {ca}\nsasl = 'plain'\n{login}"
                );
                (settings, Consumer::Kafka(0))
            }
        };
        Some(Self {
            settings,
            is_cut,
            name,
            consumer,
            _lines: lines,
            _daemon: daemon,
        })
    }

    /// The messages since the last time, in order.
    pub(crate) async fn take(&mut self) -> Vec<Call> {
        let (name, mut calls) = (&self.name, Vec::new());
        let mut got = |key: &str, body: &[u8]| {
            let text = String::from_utf8_lossy(body).into_owned();
            calls.push(Call {
                handler: "books".into(),
                key: key.into(),
                events: events_in(&text),
                text,
                fate: Fate::Ok,
            });
        };
        match &mut self.consumer {
            Consumer::Redis(connection) => {
                let mut both = redis::pipe();
                both.atomic()
                    .cmd("XRANGE")
                    .arg(name)
                    .arg("-")
                    .arg("+")
                    .cmd("FLUSHALL")
                    .ignore();
                for entry in both.query::<(Vec<redis::Value>,)>(connection).unwrap().0 {
                    let (_, fields): (String, BTreeMap<String, String>) =
                        redis::from_redis_value(entry).unwrap();
                    got(&fields["webhook-id"], fields["body"].as_bytes());
                }
            }
            Consumer::Nats(client, read) => {
                while let Some(message) = ask(client, "MSG.GET", name, json!({ "seq": *read + 1 }))
                    .await
                    .get("message")
                {
                    let part = |part: &str| {
                        base64::prelude::BASE64_STANDARD
                            .decode(message[part].as_str().unwrap())
                            .unwrap()
                    };
                    let head = String::from_utf8(part("hdrs")).unwrap();
                    got(
                        head.lines()
                            .find_map(|line| line.strip_prefix("webhook-id: "))
                            .unwrap(),
                        &part("data"),
                    );
                    *read += 1;
                }
            }
            Consumer::RabbitMq { channel, .. } => {
                let get = || channel.basic_get(BasicGetArguments::new(name).no_ack(true).finish());
                while let Some((_, properties, body)) = get().await.unwrap() {
                    let key = properties
                        .headers()
                        .unwrap()
                        .get(&"webhook-id".try_into().unwrap())
                        .unwrap();
                    got(&TryInto::<String>::try_into(key.clone()).unwrap(), &body);
                }
            }
            Consumer::Kafka(read) => {
                for record in &apache(json!(["read", name])).await.as_array().unwrap()[*read..] {
                    got(
                        record["headers"]["webhook-id"].as_str().unwrap(),
                        &hex::decode(record["body"].as_str().unwrap()).unwrap(),
                    );
                    *read += 1;
                }
            }
        }
        calls
    }
}

async fn ask(client: &async_nats::Client, action: &str, stream: &str, body: Value) -> Value {
    let reply = client
        .request(
            format!("$JS.API.STREAM.{action}.{stream}"),
            body.to_string().into(),
        )
        .await;
    serde_json::from_slice(&reply.unwrap().payload).unwrap()
}

async fn accept(listener: TcpListener, port: u16, is_cut: Arc<AtomicBool>) {
    while let Ok((client, _)) = listener.accept().await {
        tokio::spawn(carry(client, port, is_cut.clone()));
    }
}

async fn carry(mut client: TcpStream, port: u16, is_cut: Arc<AtomicBool>) -> std::io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
    let (mut up, mut down) = (vec![0; 8192], vec![0; 8192]);
    loop {
        tokio::select! {
            read = client.read(&mut up) => match read? {
                read if read == 0 || is_cut.load(Ordering::Relaxed) => return Ok(()),
                read => server.write_all(&up[..read]).await?,
            },
            read = server.read(&mut down) => match read? {
                0 => return Ok(()),
                read => client.write_all(&down[..read]).await?,
            },
        }
    }
}
