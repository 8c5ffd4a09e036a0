//! Forwards to a real `nats-server` with JetStream.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use async_nats::Client;
use hookgate::{Context, Handler, HandlerError, Order, Running, on};
use serde_json::{Value, json};

use super::line::{Line, Loss};
use super::{Fault, Received, SECRET, Server};
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, client, start};
use crate::support::moving::{MovingName, NEW, on_both};
use crate::support::postgres::{database, fresh_folder};
use crate::support::skipped::skipped;
use crate::support::work::{attempts, deaths, execute, number, unfinished};

super::conformance::conformance!(Stream);

/// The stream `EVENTS`, behind a line that can fail.
struct Stream {
    nats: Nats,
    line: Line,
}

impl Server for Stream {
    const UNREACHABLE: &str = "no connection to nats://127.0.0.1:";
    const DEDUPLICATES: bool = true;
    const KEY_TTL: Duration = Duration::from_secs(120);
    const TOO_LARGE: Option<(usize, &str)> = Some((1 << 20, "the server's `max_payload` is 1048576 bytes"));
    const FALLS_SILENT: bool = true;

    async fn with(fault: Fault) -> Option<Self> {
        let nats = Nats::start().await?;
        if fault != Fault::Refusing {
            nats.stream(Self::KEY_TTL).await;
        }
        let loss = Loss { is_silent: true, ..Loss::USUAL };
        Some(Self { line: Line::losing(([127, 0, 0, 1], nats.port).into(), fault, loss), nats })
    }

    async fn recover(&mut self) {
        self.line.open();
        // Creating a stream again with the same settings changes nothing.
        self.nats.stream(Self::KEY_TTL).await;
    }

    fn settings(&self) -> String {
        let auth = format!("auth.basic = {{ user = 'hookgate', password = '{SECRET}' }}");
        format!("to = 'nats://{}'\nsubject = 'hooks.{{source}}'\n{auth}", self.line.addr)
    }

    async fn received(&self) -> Vec<Received> {
        let mut received = Vec::new();
        for seq in 1..=self.nats.count().await {
            received.push(self.nats.message(seq).await.1);
        }
        received
    }
}

/// A server of the test's own. Killed when dropped.
struct Nats {
    child: Child,
    folder: PathBuf,
    port: u16,
}

impl Nats {
    /// Returns `None` if `nats-server` is not installed.
    async fn start() -> Option<Self> {
        if Command::new("nats-server").arg("--version").output().is_err() {
            skipped("nats-server is not installed");
            return None;
        }
        let free = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let (port, folder) = (free.local_addr().unwrap().port(), fresh_folder());
        drop(free);
        let child = Self::run(port, &folder);
        let server = Self { child, folder, port };
        server.client().await;
        Some(server)
    }

    fn run(port: u16, folder: &std::path::Path) -> Child {
        Command::new("nats-server")
            .args(["-js", "-a", "127.0.0.1", "--user", "hookgate", "--pass", SECRET, "-p", &port.to_string(), "-sd"])
            .arg(folder)
            .stderr(Stdio::null())
            .spawn()
            .expect("start nats-server")
    }

    /// Kills the server and restarts it with the same port and data folder.
    fn restart(&mut self) {
        self.child.kill().expect("kill it");
        self.child.wait().expect("its end");
        self.child = Self::run(self.port, &self.folder);
    }

    async fn client(&self) -> Client {
        let options = || async_nats::ConnectOptions::with_user_and_password("hookgate".into(), SECRET.into());
        for _ in 0..500 {
            match options().connect(format!("nats://127.0.0.1:{}", self.port)).await {
                Ok(client) => return client,
                Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
        panic!("nats-server does not answer");
    }

    /// A request to JetStream's API.
    async fn api(&self, what: &str, body: Value) -> Value {
        let answer = self.client().await.request(format!("$JS.API.{what}"), body.to_string().into()).await;
        serde_json::from_slice(&answer.expect("an answer").payload).expect("JSON")
    }

    /// Creates the stream `EVENTS` for `hooks.>`, with this deduplication window.
    async fn stream(&self, window: Duration) {
        let stream = json!({ "name": "EVENTS", "subjects": ["hooks.>"], "retention": "limits", "storage": "file",
                             "num_replicas": 1, "duplicate_window": window.as_nanos() as u64 });
        let made = self.api("STREAM.CREATE.EVENTS", stream).await;
        assert!(made["error"].is_null(), "{made}");
    }

    async fn count(&self) -> u64 {
        self.api("STREAM.INFO.EVENTS", json!({})).await["state"]["messages"].as_u64().expect("a number")
    }

    /// A stored message and its subject.
    async fn message(&self, seq: u64) -> (String, Received) {
        use base64::Engine as _;
        let message = self.api("STREAM.MSG.GET.EVENTS", json!({ "seq": seq })).await["message"].clone();
        let read = |part: &str| {
            let text = message[part].as_str().unwrap_or_else(|| panic!("{message}"));
            String::from_utf8(base64::prelude::BASE64_STANDARD.decode(text).unwrap()).unwrap()
        };
        let head = read("hdrs");
        let headers = head.lines().filter_map(|line| line.split_once(": "));
        let headers = headers.map(|(name, value)| (name.to_lowercase(), value.to_owned())).collect();
        (message["subject"].as_str().unwrap().to_owned(), Received { headers, body: read("data").into_bytes() })
    }

    /// The configuration of a forward of all messages to this server.
    fn forward(&self) -> String {
        format!(
            r#"
[[forward]]
name = "stream"
from = "@outbox"
to = "nats://127.0.0.1:{}"
subject = "hooks.{{event}}"
auth = {{ basic = {{ user = "hookgate", password = {{ literal = "{SECRET}" }} }} }}
order = "lane"
retry = {:?}
"#,
            self.port,
            [["50ms"; 14], ["1s"; 14]].concat()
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

/// Publishes a message about the event's object.
async fn announce(event: Value, cx: &mut Context) -> Result<(), HandlerError> {
    let id = cx.delivery().event_id().unwrap_or_default().to_owned();
    cx.publish("order.paid", json!({ "order": event["data"]["object"]["id"], "event": id })).await
}

fn announces() -> Vec<Handler> {
    vec![on("stripe", &["*"]).name("announce").order(Order::Lane).run(announce)]
}

async fn deliver(gateway: &Running, id: &str, object: &str) {
    let sent = Signed::stripe_event(id, "invoice.paid", object).send(gateway.ingest_addr().unwrap()).await;
    assert_eq!(sent.outcome(), "accepted");
}

/// Replays all published messages, so that the forward sends them again.
async fn send_again(gateway: &Running, pool: &sqlx::PgPool) {
    let messages =
        "select d.id from hookgate.deliveries d join hookgate.sources s on s.id = d.source where s.name = '@outbox'";
    let ids: Vec<uuid::Uuid> = sqlx::query_scalar(messages).fetch_all(pool).await.unwrap();
    for id in ids {
        let to = format!("http://{}/api/v1/deliveries/{id}/replay", gateway.operator_addr().unwrap());
        let answer = client().post(to).json(&json!({ "force": true })).send().await.unwrap();
        assert_eq!(answer.status(), 202);
    }
    eventually("it is sent again", 0, async || unfinished(pool).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dispatcher_publishes_the_same_event_twice() {
    let Some(server) = Nats::start().await else { return };
    server.stream(Duration::from_secs(120)).await;
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, &server.forward(), announces()).await;
    deliver(&gateway, "evt_1", "in_1").await;
    eventually("it is stored", 1, async || server.count().await).await;
    eventually("it is done", 0, async || unfinished(&pool).await).await;
    send_again(&gateway, &pool).await;
    assert_eq!(attempts(&pool).await.len(), 3, "the handler's one, and the forward's two");
    assert_eq!(server.count().await, 1, "one message");
    let (subject, Received { headers, body }) = server.message(1).await;
    let payload: Value = serde_json::from_slice(&body).unwrap();
    assert_eq!((subject.as_str(), payload), ("hooks.order.paid", json!({ "order": "in_1", "event": "evt_1" })));
    assert_eq!(headers["nats-msg-id"], headers["webhook-id"]);
    gateway.shutdown().await;
}

/// Consumes a message idempotently, like `examples/consumers`: the side effect and the message id are committed in one
/// transaction.
async fn consume(pool: &sqlx::PgPool, message: &Received) {
    let id = &message.headers["webhook-id"];
    let mut tx = pool.begin().await.unwrap();
    if hookgate_idempotency::inbox::claim(&mut tx, "shipping", id).await.unwrap() {
        sqlx::query("insert into effect (message) values ($1)").bind(id).execute(&mut *tx).await.unwrap();
    }
    tx.commit().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn it_republishes_after_the_nats_window_one_effect() {
    let Some(server) = Nats::start().await else { return };
    // This is the shortest deduplication window that the server accepts.
    let window = Duration::from_millis(100);
    server.stream(window).await;
    let database = database().await;
    let pool = database.pool().await;
    hookgate_idempotency::migrate(&pool).await.expect("the consumer's tables");
    execute(&pool, "create table effect (message text not null)").await;
    let gateway = start(&database, &server.forward(), announces()).await;
    deliver(&gateway, "evt_1", "in_1").await;
    eventually("it is stored", 1, async || server.count().await).await;
    eventually("it is done", 0, async || unfinished(&pool).await).await;
    // Keep resending, because NATS may remember a message id for a while after the deduplication window ends.
    eventually("it is stored again", true, async || {
        tokio::time::sleep(window * 2).await;
        send_again(&gateway, &pool).await;
        server.count().await > 1
    })
    .await;
    for seq in 1..=server.count().await {
        consume(&pool, &server.message(seq).await.1).await;
    }
    assert_eq!(number(&pool, "select count(*) from effect").await, 1, "one effect");
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn events_of_a_key_are_stored_in_order_though_the_server_restarts() {
    let Some(mut server) = Nats::start().await else { return };
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, &format!("{}breaker = false\n", server.forward()), announces()).await;
    deliver(&gateway, "evt_00", "in_0").await;
    let error = "select count(*) from hookgate.attempts where status = 503 and error like 'no stream takes `hooks.order.paid`%'";
    eventually("nobody takes it", true, async || number(&pool, error).await > 0).await;
    server.stream(Duration::from_secs(120)).await;
    for n in 1..30 {
        if n == 10 {
            server.restart();
        }
        deliver(&gateway, &format!("evt_{n:02}"), &format!("in_{}", n % 2)).await;
    }
    eventually("all is done", 0, async || {
        // Count the outbox too, because messages that are still there have no jobs yet.
        number(&pool, "select (select count(*) from hookgate.jobs) + (select count(*) from hookgate.outbox)").await
    })
    .await;
    assert_eq!(deaths(&pool).await.len(), 0);
    assert_eq!(server.count().await, 30, "each once");
    let mut stored = Vec::new();
    for seq in 1..=30 {
        let payload: Value = serde_json::from_slice(&server.message(seq).await.1.body).unwrap();
        stored.push((payload["order"].as_str().unwrap().to_owned(), payload["event"].as_str().unwrap().to_owned()));
    }
    for key in ["in_0", "in_1"] {
        let events: Vec<&String> = stored.iter().filter(|(order, _)| order == key).map(|(_, event)| event).collect();
        assert!(events.is_sorted() && events.len() == 15, "{events:?}");
    }
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_that_has_moved_is_followed() {
    let (Some(old), Some(new)) = (Nats::start().await, Nats::start().await) else { return };
    let listeners = on_both().await;
    let port = listeners[0].local_addr().unwrap().port();
    for (listener, server) in listeners.into_iter().zip([&old, &new]) {
        server.stream(Duration::from_secs(120)).await;
        let to = ("127.0.0.1", server.port);
        tokio::spawn(async move {
            while let Ok((mut near, _)) = listener.accept().await {
                let mut far = tokio::net::TcpStream::connect(to).await.unwrap();
                tokio::spawn(async move { tokio::io::copy_bidirectional(&mut near, &mut far).await });
            }
        });
    }
    let (database, name) = (database().await, MovingName::new());
    let forward = format!(
        "[[forward]]\nname = 'app'\nfrom = 'stripe'\nto = 'nats://nats.test:{port}'\nsubject = 'hooks.a'\n\
         auth.basic = {{ user = 'hookgate', password = '{SECRET}' }}"
    );
    let (gateway, pool) = (name.gateway(&database, &forward).await, database.pool().await);
    let counts_after = async |id: &str| {
        Signed::stripe_event(id, "a.b", "in_1").insist(gateway.ingest_addr().unwrap()).await;
        eventually("it is done", 0, async || unfinished(&pool).await).await;
        (old.count().await, new.count().await)
    };
    assert_eq!(counts_after("evt_1").await, (1, 0));
    name.lead_to(&[]);
    let lookups = name.lookups();
    eventually("checks fail", true, async || name.lookups() > lookups + 1).await;
    assert_eq!(counts_after("evt_2").await, (2, 0));
    name.lead_to(&[NEW]);
    eventually("it has moved", 1, async || counts_after(&uuid::Uuid::new_v4().to_string()).await.1).await;
    assert_eq!(number(&pool, "select count(*) from hookgate.attempts where outcome <> 'ok'").await, 0);
    gateway.shutdown().await;
}
