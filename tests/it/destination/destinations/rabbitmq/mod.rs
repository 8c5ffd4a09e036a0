//! Forwards to a real RabbitMQ.

use std::net::SocketAddr;
use std::time::Duration;

use amqprs::channel::{
    BasicGetArguments, Channel, ExchangeDeclareArguments, QueueBindArguments, QueueDeclareArguments,
};
use amqprs::connection::Connection;
use amqprs::{BasicProperties, FieldTable, FieldValue};
use futures_util::future::join_all;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, oneshot};

use super::faulty_proxy::FaultyProxy;
use super::fixture::DestinationFixture;
use super::rejected_settings::{DELIVERS, results, try_each};
use super::{Fault, Received, SECRET, Server};
use crate::support::eventually::eventually;
use crate::support::gateway::Signed;
use crate::support::postgres::database;
use crate::support::rabbitmq::{Broker, FRAME_MAX, MAX_MESSAGE_SIZE};
use crate::support::work::{dead_reasons, last_error};

super::conformance::conformance!(
    #[ignore = "system: needs a broker"]
    Queue
);

/// A message's routing key, properties and body.
type Taken = (String, BasicProperties, Vec<u8>);

/// A queue, and a topic exchange of the same name, behind a proxy that can fail.
struct Queue {
    broker: &'static Broker,
    name: String,
    proxy: FaultyProxy,
    channel: Channel,
    _connection: Connection,
    /// What has been fetched from the queue.
    taken: Mutex<Vec<Taken>>,
}

impl Server for Queue {
    const UNREACHABLE: &str = "no connection to amqp://127.0.0.1:";
    const DEDUPLICATES: bool = false;
    const KEY_TTL: Duration = Duration::from_secs(24 * 60 * 60);
    const TOO_LARGE: Option<(usize, &str)> =
        Some((MAX_MESSAGE_SIZE, "`max_message_size` is 300000 bytes"));

    async fn with(fault: Fault) -> Option<Self> {
        let queue = Self::new(fault, &[]).await?;
        if fault != Fault::Refusing {
            queue.bind("#").await;
        }
        Some(queue)
    }

    async fn recover(&mut self) {
        self.proxy.open();
        self.bind("#").await;
    }

    fn settings(&self) -> String {
        format!(
            "{}\nexchange = '{}'",
            to(&format!("amqp://{}", self.proxy.addr)),
            self.name
        )
    }

    fn proxies(&self) -> &[FaultyProxy] {
        std::slice::from_ref(&self.proxy)
    }

    async fn received(&self) -> Vec<Received> {
        let read = |(_, properties, body): Taken| {
            let headers = properties.headers().unwrap().as_ref().iter();
            let headers = headers.filter_map(|(name, value)| {
                Some((name.to_string(), value.clone().try_into().ok()?))
            });
            Received {
                headers: headers.collect(),
                body,
            }
        };
        self.messages().await.into_iter().map(read).collect()
    }
}

/// The settings for this URL, with a login that may only publish.
fn to(url: &str) -> String {
    format!("to = '{url}'\nauth.basic = {{ user = 'hookgate', password = '{SECRET}' }}")
}

impl Queue {
    /// Declares the queue with these arguments, but not yet its exchange.
    async fn new(fault: Fault, arguments: &[(&str, FieldValue)]) -> Option<Self> {
        let broker = Broker::shared()?;
        let connection = broker.connect().await;
        let channel = connection.open_channel(None).await.unwrap();
        let name = format!("test-{}", uuid::Uuid::now_v7());
        let mut table = FieldTable::new();
        for (name, value) in arguments {
            table.insert((*name).try_into().unwrap(), value.clone());
        }
        channel
            .queue_declare(
                QueueDeclareArguments::durable_client_named(&name)
                    .arguments(table)
                    .finish(),
            )
            .await
            .unwrap();
        let proxy = FaultyProxy::to(([127, 0, 0, 1], broker.port).into(), fault);
        Some(Self {
            broker,
            name,
            proxy,
            channel,
            _connection: connection,
            taken: Mutex::default(),
        })
    }

    async fn bind(&self, pattern: &str) {
        self.channel
            .exchange_declare(ExchangeDeclareArguments::new(&self.name, "topic"))
            .await
            .unwrap();
        self.channel
            .queue_bind(QueueBindArguments::new(&self.name, &self.name, pattern))
            .await
            .unwrap();
    }

    /// All that the queue has ever had.
    async fn messages(&self) -> Vec<Taken> {
        let mut taken = self.taken.lock().await;
        let get = || {
            self.channel
                .basic_get(BasicGetArguments::new(&self.name).no_ack(true).finish())
        };
        while let Some((got, properties, body)) = get().await.unwrap() {
            taken.push((got.routing_key().clone(), properties, body));
        }
        taken.clone()
    }

    async fn start_gateway(self, more: &str) -> DestinationFixture<Self> {
        let forward =
            super::fixture::forward(&self, "app", "*", &format!("retry = ['1h']\n{more}"));
        DestinationFixture::with_forwards(self, database().await, &forward).await
    }
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn each_address_form_delivers_and_each_error_suggests_a_fix() {
    let Some(queue) = Queue::with(Fault::None).await else {
        return;
    };
    let Broker {
        port,
        tls_port,
        trust,
        ..
    } = queue.broker;
    let (name, plain, secure) = (
        &queue.name,
        format!("amqp://127.0.0.1:{port}"),
        format!("amqps://127.0.0.1:{tls_port}"),
    );
    let down = FaultyProxy::to(queue.proxy.addr, Fault::Unreachable);
    let at = |url: &str| format!("{}\nrouting_key = '{name}'", to(url));
    let in_url =
        |login: &str| format!("to = 'amqp://{login}@127.0.0.1:{port}'\nrouting_key = '{name}'");
    let cases = [
        (at(&plain), DELIVERS),
        (at(&format!("{plain}/")), DELIVERS),
        (
            at(&format!("{plain}/%2f?heartbeat=30")) + "\nexchange = 'amq.default'",
            DELIVERS,
        ),
        (
            at(&format!("amqp://{},127.0.0.1:{port}", down.addr)),
            DELIVERS,
        ),
        (format!("{}\n{trust}", at(&secure)), DELIVERS),
        (in_url(&format!("hookgate:{SECRET}")), DELIVERS),
        (
            in_url("hookgate:s3cret-but-wrong"),
            (None, "refused the login: correct the user and password"),
        ),
        (
            format!("to = '{plain}'\nexchange = 'a'"),
            (None, "refused the login as `guest`"),
        ),
        (
            in_url(&format!("stranger:{SECRET}")),
            (None, "let the user in with `rabbitmqctl set_permissions`"),
        ),
        (
            at(&format!("{plain}/none")),
            (None, "create it with `rabbitmqctl add_vhost`"),
        ),
        (
            at(&format!("{plain}/shop%2Feu")),
            (Some(403), "in vhost 'shop/eu'"),
        ),
        (
            at(&plain) + "\nexchange = 'test-none'",
            (Some(503), "the exchange `test-none` does not exist"),
        ),
        (
            to(&plain) + "\nrouting_key = 'no.{event}'",
            (Some(404), "the default exchange has no queue `no.a.b`"),
        ),
    ];
    let fixture = try_each(queue, &cases).await;
    assert_eq!(fixture.server.received().await.len(), 6);
    fixture.gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn a_message_has_its_amqp_properties_and_none_of_the_senders_broker_headers() {
    let Some(queue) = Queue::with(Fault::None).await else {
        return;
    };
    let fixture = queue
        .start_gateway("routing_key = '{source}'\nheaders = { x-delay = '5' }")
        .await;
    let (long_name, long_type) = ("n".repeat(256), "t".repeat(256));
    let event = Signed::github("evt_1", "push", "{}")
        .with(&long_name, "v")
        .with("x-long", &long_type);
    let steering = ["CC", "BCC", "x-delay", "x-death", "x-stream-filter-value"];
    fixture
        .post(
            &steering
                .iter()
                .fold(event, |event, name| event.with(name, "theirs")),
        )
        .await;
    fixture.settle().await;
    fixture
        .post(&Signed::github("evt_2", &long_type, "{ }"))
        .await;
    fixture.settle().await;

    let [(key, properties, _), (_, without_type, _)] = &fixture.server.messages().await[..] else {
        panic!("not two")
    };
    let [Received { headers, .. }, second] = &fixture.server.received().await[..] else {
        panic!("not two")
    };
    assert_eq!(
        (key.as_str(), properties.delivery_mode()),
        ("github", Some(2))
    );
    assert_eq!(properties.message_id(), Some(&headers["webhook-id"]));
    let texts = [
        properties.content_type(),
        properties.message_type(),
        properties.app_id(),
    ];
    assert_eq!(
        texts.map(|text| text.unwrap().as_str()),
        ["application/json", "push", "hookgate"]
    );
    assert!(
        properties
            .timestamp()
            .unwrap()
            .abs_diff(chrono::Utc::now().timestamp() as u64)
            < 3600
    );
    assert_eq!(
        (headers["x-delay"].as_str(), &headers["x-long"]),
        ("5", &long_type)
    );
    assert!(
        !headers.values().any(|value| value == "theirs") && !headers.contains_key(&long_name),
        "{headers:?}"
    );
    assert_eq!(
        (
            without_type.message_type(),
            &second.headers["hookgate-event"]
        ),
        (None, &long_type)
    );

    fixture
        .post(&Signed::github("evt_3", "push", "{  }").with("x-huge", &"h".repeat(FRAME_MAX)))
        .await;
    fixture.settle().await;
    assert!(
        last_error(&fixture.pool)
            .await
            .contains("`frame_max` is 8192 bytes")
    );
    assert_eq!(dead_reasons(&fixture.pool).await.len(), 1);
    fixture.gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn a_script_can_set_the_routing_key_and_broker_headers() {
    let Some(queue) = Queue::with(Fault::None).await else {
        return;
    };
    let script = "transform = 'e => ({ [e.type]: `by.${e.type}`, headers: { ...e.headers, \"x-delay\": \"7\" } })'";
    let fixture = queue.start_gateway(script).await;
    for field in ["subject", "key"] {
        let event = Signed::github(&format!("evt_{field}"), field, format!("[\"{field}\"]"));
        fixture
            .post(&event.with("x-delay", "theirs").with("x-death", "theirs"))
            .await;
        fixture.settle().await;
    }
    let keys: Vec<String> = fixture
        .server
        .messages()
        .await
        .into_iter()
        .map(|(key, ..)| key)
        .collect();
    assert_eq!(
        keys,
        ["by.subject", "by.key"],
        "{}",
        last_error(&fixture.pool).await
    );
    let headers = fixture.server.received().await.remove(0).headers;
    assert_eq!(
        (headers["x-delay"].as_str(), headers.get("x-death")),
        ("7", None)
    );
    fixture.gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn each_of_many_messages_in_flight_gets_its_own_confirmation_or_error() {
    let Some(queue) = Queue::new(Fault::None, &[("x-queue-type", "quorum".into())]).await else {
        return;
    };
    queue.bind("good").await;
    let name = queue.name.clone();
    let fixture = queue.start_gateway("concurrency = 20").await;
    let event = |n: usize| {
        let (kind, size) = match n % 10 {
            3 => ("good".to_owned(), MAX_MESSAGE_SIZE),
            5 | 6 => ("unbound".to_owned(), 2 * FRAME_MAX),
            7 => ("k".repeat(256), 0),
            _ => ("good".to_owned(), n * 1000),
        };
        Signed::github(
            &format!("evt_{n}"),
            &kind,
            format!("[{n:2},\"{}\"]", "x".repeat(size)),
        )
    };
    let events: Vec<Signed> = (0..30).map(event).collect();
    join_all(events.iter().map(|event| fixture.post(event))).await;
    eventually("an attempt of each", 30, async || {
        results(&fixture).await.len()
    })
    .await;

    let results = results(&fixture).await;
    let count = |words: &str| {
        results
            .iter()
            .filter(|(_, error)| error.contains(words))
            .count()
    };
    let unroutable = format!("the exchange `{name}` has no queue for the routing key `unbound`");
    assert_eq!(
        ["max_message_size", &unroutable, "routing key has 256 bytes"].map(count),
        [3, 6, 3],
        "{results:?}"
    );
    assert_eq!(dead_reasons(&fixture.pool).await.len(), 6);
    let mut bodies: Vec<Vec<u8>> = fixture
        .server
        .received()
        .await
        .into_iter()
        .map(|message| message.body)
        .collect();
    bodies.sort();
    let innocent = (0..30)
        .filter(|n| ![3, 5, 6, 7].contains(&(n % 10)))
        .map(|n| &events[n].body);
    assert!(
        bodies.iter().eq(innocent),
        "each other message arrives once"
    );
    fixture.gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn a_full_queue_fails_with_503_until_it_has_room() {
    let limit = [
        ("x-max-length", FieldValue::I(1)),
        ("x-overflow", "reject-publish".into()),
    ];
    let Some(queue) = Queue::new(Fault::None, &limit).await else {
        return;
    };
    queue.bind("#").await;
    let fixture = queue.start_gateway("").await;
    fixture.send("evt_1").await;
    fixture.settle().await;
    fixture.send("evt_2").await;
    eventually("an attempt of each", 2, async || {
        results(&fixture).await.len()
    })
    .await;
    let (status, error) = results(&fixture).await.remove(1);
    assert!(
        status == Some(503) && error.contains("it is full"),
        "{error}"
    );
    assert_eq!(fixture.server.received().await.len(), 1);
    fixture.settle().await;
    assert_eq!(fixture.server.received().await.len(), 2);
    fixture.gateway.shutdown().await;
}

/// Does to one connection what RabbitMQ does during an alarm, which would stop the other tests: at the first event, it
/// says that the connection is blocked, and reads no further until the alarm ends.
async fn raise_alarm(
    listener: TcpListener,
    to: SocketAddr,
    began: oneshot::Sender<()>,
    ends: oneshot::Receiver<()>,
) {
    const BLOCKED: &[u8] = b"\x01\0\0\0\0\0\x12\0\x0a\0\x3c\x0dlow on memory\xce";
    const UNBLOCKED: &[u8] = b"\x01\0\0\0\0\0\x04\0\x0a\0\x3d\xce";
    let (mut client, mut broker) = (
        listener.accept().await.unwrap().0,
        TcpStream::connect(to).await.unwrap(),
    );
    let held = loop {
        let (mut up, mut down) = (Vec::with_capacity(FRAME_MAX), Vec::with_capacity(FRAME_MAX));
        let read = tokio::select! {
            read = client.read_buf(&mut up) => read,
            read = broker.read_buf(&mut down) => read,
        };
        assert_ne!(read.unwrap(), 0);
        if up.windows(4).any(|bytes| bytes == b"evt_") {
            break up;
        }
        broker.write_all(&up).await.unwrap();
        client.write_all(&down).await.unwrap();
    };
    client.write_all(BLOCKED).await.unwrap();
    began.send(()).unwrap();
    ends.await.unwrap();
    client.write_all(UNBLOCKED).await.unwrap();
    broker.write_all(&held).await.unwrap();
    let _ = tokio::io::copy_bidirectional(&mut client, &mut broker).await;
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn a_memory_alarm_fails_with_503_and_causes_no_duplicate_messages() {
    let Some(mut queue) = Queue::with(Fault::None).await else {
        return;
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let broker = std::mem::replace(&mut queue.proxy.addr, listener.local_addr().unwrap());
    let ((begin, began), (end, ends)) = (oneshot::channel(), oneshot::channel());
    let relay = tokio::spawn(raise_alarm(listener, broker, begin, ends));
    let fixture = queue.start_gateway("timeout = '2m'").await;
    fixture.send("evt_1").await;
    began.await.unwrap();
    fixture.send("evt_2").await;
    assert_eq!(
        fixture.first_attempt().await,
        ("failed".to_owned(), Some(503))
    );
    assert!(
        last_error(&fixture.pool)
            .await
            .contains("blocks all publishers (low on memory)")
    );
    end.send(()).unwrap();
    eventually("the first is confirmed", 2, async || {
        results(&fixture).await.len()
    })
    .await;
    fixture.settle().await;
    assert_eq!(fixture.server.received().await.len(), 2);
    fixture.gateway.shutdown().await;
    eventually("the connection has ended", true, async || {
        relay.is_finished()
    })
    .await;
}
