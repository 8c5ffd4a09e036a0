//! Forwards to a real `nats-server` with JetStream.

mod server;

use std::time::Duration;

use hookgate::{Context, Handler, HandlerError, Order, Running, on};
use serde_json::{Value, json};

use super::faulty_proxy::{FaultyProxy, Loss};
use super::fixture::DestinationFixture;
use super::{Fault, Received, SECRET, Server};
use crate::support::eventually::eventually;
use crate::support::fake_dns::{FakeDns, NEW, listen_on_both};
use crate::support::gateway::{Signed, client, start};
use crate::support::nats_identities::{self, Identity};
use crate::support::one_forward::OneForward;
use crate::support::postgres::database;
use crate::support::work::{attempts, dead_reasons, execute, last_error, number, unfinished};
use server::Nats;

super::conformance::conformance!(
    #[ignore = "system: needs a broker"]
    Stream
);

/// The stream `EVENTS`, behind a proxy that can fail.
struct Stream {
    nats: Nats,
    proxy: FaultyProxy,
}

impl Server for Stream {
    const UNREACHABLE: &str = "no connection to nats://127.0.0.1:";
    const DEDUPLICATES: bool = true;
    const REFUSAL: Option<i32> = Some(404);
    const KEY_TTL: Duration = Duration::from_secs(120);
    const TOO_LARGE: Option<(usize, &str)> =
        Some((1 << 20, "the server's `max_payload` is 1048576 bytes"));
    const FALLS_SILENT: bool = true;

    async fn with(fault: Fault) -> Option<Self> {
        let nats = Nats::start().await?;
        if fault != Fault::Refusing {
            nats.stream(None).await;
        }
        let loss = Loss {
            is_silent: true,
            ..Loss::USUAL
        };
        Some(Self {
            proxy: FaultyProxy::losing(([127, 0, 0, 1], nats.port).into(), fault, loss),
            nats,
        })
    }

    async fn recover(&mut self) {
        self.proxy.open();
        // Creating a stream again with the same settings changes nothing.
        self.nats.stream(None).await;
    }

    fn settings(&self) -> String {
        let auth = format!("auth.basic = {{ user = 'hookgate', password = '{SECRET}' }}");
        format!(
            "to = 'nats://{}'\nsubject = 'hooks.{{source}}'\n{auth}",
            self.proxy.addr
        )
    }

    fn proxies(&self) -> &[FaultyProxy] {
        std::slice::from_ref(&self.proxy)
    }

    async fn received(&self) -> Vec<Received> {
        let mut received = Vec::new();
        for seq in 1..=self.nats.count().await {
            received.push(self.nats.message(seq).await.1);
        }
        received
    }
}

impl Nats {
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

/// Publishes a message about the event's object.
async fn announce(event: Value, cx: &mut Context) -> Result<(), HandlerError> {
    let id = cx.delivery().event_id().unwrap_or_default().to_owned();
    cx.publish(
        "order.paid",
        json!({ "order": event["data"]["object"]["id"], "event": id }),
    )
    .await
}

fn announces() -> Vec<Handler> {
    vec![
        on("stripe", &["*"])
            .name("announce")
            .order(Order::Lane)
            .run(announce),
    ]
}

async fn deliver(gateway: &Running, id: &str, object: &str) {
    let sent = Signed::stripe_event(id, "invoice.paid", object)
        .send(gateway.ingest_addr().unwrap())
        .await;
    assert_eq!(sent.outcome(), "accepted");
}

/// Replays all published messages, so that the forward sends them again.
async fn send_again(gateway: &Running, pool: &sqlx::PgPool) {
    let messages = "select d.id from hookgate.deliveries d join hookgate.sources s on s.id = d.source where s.name = '@outbox'";
    let ids: Vec<uuid::Uuid> = sqlx::query_scalar(messages).fetch_all(pool).await.unwrap();
    for id in ids {
        let to = format!(
            "http://{}/api/v1/deliveries/{id}/replay",
            gateway.operator_addr().unwrap()
        );
        let answer = client()
            .post(to)
            .json(&json!({ "force": true }))
            .send()
            .await
            .unwrap();
        assert_eq!(answer.status(), 202);
    }
    eventually("it is sent again", 0, async || unfinished(pool).await).await;
}

/// Consumes a message idempotently, like `examples/consumers`: the side effect and the message id are committed in one
/// transaction.
async fn consume(pool: &sqlx::PgPool, message: &Received) {
    let id = &message.headers["webhook-id"];
    let mut tx = pool.begin().await.unwrap();
    if hookgate_idempotency::inbox::claim(&mut tx, "shipping", id)
        .await
        .unwrap()
    {
        sqlx::query("insert into effect (message) values ($1)")
            .bind(id)
            .execute(&mut *tx)
            .await
            .unwrap();
    }
    tx.commit().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: needs a broker"]
async fn a_forced_replay_is_stored_again_and_a_consumer_can_skip_it() {
    let Some(server) = Nats::start().await else {
        return;
    };
    server.stream(None).await;
    let database = database().await;
    let pool = database.pool().await;
    hookgate_idempotency::migrate(&pool)
        .await
        .expect("the consumer's tables");
    execute(&pool, "create table effect (message text not null)").await;
    let gateway = start(&database, &server.forward(), announces()).await;
    deliver(&gateway, "evt_1", "in_1").await;
    eventually("it is stored", 1, async || server.count().await).await;
    eventually("it is done", 0, async || unfinished(&pool).await).await;
    send_again(&gateway, &pool).await;
    assert_eq!(
        (attempts(&pool).await.len(), server.count().await),
        (3, 2),
        "the handler's attempt, and two messages"
    );
    for seq in [1, 2] {
        let (subject, message) = server.message(seq).await;
        let payload: Value = serde_json::from_slice(&message.body).unwrap();
        assert_eq!(
            (subject.as_str(), payload),
            (
                "hooks.order.paid",
                json!({ "order": "in_1", "event": "evt_1" })
            )
        );
        assert_eq!(
            message.headers["nats-msg-id"] == message.headers["webhook-id"],
            seq == 1
        );
        consume(&pool, &message).await;
    }
    assert_eq!(
        number(&pool, "select count(*) from effect").await,
        1,
        "one effect"
    );
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: needs a broker"]
async fn events_of_a_key_are_stored_in_order_though_the_server_restarts() {
    let Some(mut server) = Nats::start().await else {
        return;
    };
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(
        &database,
        &format!("{}breaker = false\n", server.forward()),
        announces(),
    )
    .await;
    deliver(&gateway, "evt_00", "in_0").await;
    let error = "select count(*) from hookgate.attempts where status = 404 and error like 'no stream takes `hooks.order.paid`%'";
    eventually("nobody takes it", true, async || {
        number(&pool, error).await > 0
    })
    .await;
    server.stream(None).await;
    for n in 1..30 {
        if n == 10 {
            server.restart();
        }
        deliver(&gateway, &format!("evt_{n:02}"), &format!("in_{}", n % 2)).await;
    }
    eventually("all is done", 0, async || {
        // Count the outbox too, because messages that are still there have no jobs yet.
        number(
            &pool,
            "select (select count(*) from hookgate.jobs) + (select count(*) from hookgate.outbox)",
        )
        .await
    })
    .await;
    assert_eq!(dead_reasons(&pool).await.len(), 0);
    assert_eq!(server.count().await, 30, "each once");
    let mut stored = Vec::new();
    for seq in 1..=30 {
        let payload: Value = serde_json::from_slice(&server.message(seq).await.1.body).unwrap();
        stored.push((
            payload["order"].as_str().unwrap().to_owned(),
            payload["event"].as_str().unwrap().to_owned(),
        ));
    }
    for key in ["in_0", "in_1"] {
        let events: Vec<&String> = stored
            .iter()
            .filter(|(order, _)| order == key)
            .map(|(_, event)| event)
            .collect();
        assert!(events.is_sorted() && events.len() == 15, "{events:?}");
    }
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: needs a broker"]
async fn the_nats_connection_follows_a_dns_change() {
    let (Some(old), Some(new)) = (Nats::start().await, Nats::start().await) else {
        return;
    };
    let listeners = listen_on_both().await;
    let port = listeners[0].local_addr().unwrap().port();
    for (listener, server) in listeners.into_iter().zip([&old, &new]) {
        server.stream(None).await;
        let to = ("127.0.0.1", server.port);
        tokio::spawn(async move {
            while let Ok((mut near, _)) = listener.accept().await {
                let mut far = tokio::net::TcpStream::connect(to).await.unwrap();
                tokio::spawn(
                    async move { tokio::io::copy_bidirectional(&mut near, &mut far).await },
                );
            }
        });
    }
    let (database, name) = (database().await, FakeDns::new());
    let forward = format!(
        "[[forward]]\nname = 'app'\nfrom = 'stripe'\nto = 'nats://nats.test:{port}'\nsubject = 'hooks.a'\n\
         auth.basic = {{ user = 'hookgate', password = '{SECRET}' }}"
    );
    let (gateway, pool) = (
        name.gateway(&database, &forward).await,
        database.pool().await,
    );
    let counts_after = async |id: &str| {
        Signed::stripe_event(id, "a.b", "in_1")
            .send_with_retries(gateway.ingest_addr().unwrap())
            .await;
        eventually("it is done", 0, async || unfinished(&pool).await).await;
        (old.count().await, new.count().await)
    };
    assert_eq!(counts_after("evt_1").await, (1, 0));
    name.resolve_to(&[]);
    let lookups = name.lookups();
    eventually("checks fail", true, async || name.lookups() > lookups + 1).await;
    assert_eq!(counts_after("evt_2").await, (2, 0));
    name.resolve_to(&[NEW]);
    eventually("it has moved", 1, async || {
        counts_after(&uuid::Uuid::new_v4().to_string()).await.1
    })
    .await;
    assert_eq!(
        number(
            &pool,
            "select count(*) from hookgate.attempts where outcome <> 'ok'"
        )
        .await,
        0
    );
    gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn a_reload_closes_the_former_connection_and_the_server_obeys_a_configured_header() {
    let Some(nats) = Nats::start().await else {
        return;
    };
    nats.stream(None).await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (addr, to) = (listener.local_addr().unwrap(), ("127.0.0.1", nats.port));
    let (closed, closings) = tokio::sync::mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Ok((mut near, _)) = listener.accept().await {
            let (mut far, closed) = (
                tokio::net::TcpStream::connect(to).await.unwrap(),
                closed.clone(),
            );
            tokio::spawn(async move {
                closed.send(tokio::io::copy_bidirectional(&mut near, &mut far).await)
            });
        }
    });
    let lines = format!(
        "to = 'nats://hookgate:{SECRET}@{addr}'\nsubject = 'hooks.a'\nheaders.Nats-Expected-Stream = {{ env = 'STREAM' }}"
    );
    let gateway = OneForward::start(&lines, &[("STREAM", "EVENTS")]).await;
    assert_eq!(
        gateway
            .attempt(Signed::stripe_event("evt_1", "a.b", "in_1"))
            .await
            .outcome,
        "ok"
    );
    gateway.reload_with("STREAM", "OTHERS").await;
    let refused = gateway
        .attempt(Signed::stripe_event("evt_2", "a.b", "in_1"))
        .await;
    assert!(
        refused.error.contains("expected stream does not match"),
        "{refused:?}"
    );
    eventually("the former connection is closed", false, async || {
        closings.is_empty()
    })
    .await;
    gateway.running.shutdown().await;
}

/// A forward of the events of this type to `hooks.TYPE`.
fn of_type(name: &str, to: &str, more: &str) -> String {
    format!(
        "[[forward]]\nname = '{name}'\nfrom = 'stripe'\nevents = ['{name}']\nto = '{to}'\nsubject = 'hooks.{{event}}'\n\
         retry = ['1h']\n{more}\n"
    )
}

impl Stream {
    async fn on_server(nats: Nats, largest: Option<i32>) -> Self {
        nats.stream(largest).await;
        Self {
            proxy: FaultyProxy::to(([127, 0, 0, 1], nats.port).into(), Fault::None),
            nats,
        }
    }
}

impl DestinationFixture<Stream> {
    /// Sends an event of this type, and returns the error of its first attempt.
    async fn error_of(&self, name: &str) -> String {
        let before = attempts(&self.pool).await.len();
        self.post(&Signed::stripe_event(
            &format!("evt_{before}"),
            name,
            "in_1",
        ))
        .await;
        eventually("an attempt", before + 1, async || {
            attempts(&self.pool).await.len()
        })
        .await;
        last_error(&self.pool).await
    }
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn server_failover_and_nkey_login_work_and_missing_permissions_are_reported() {
    let user = Identity::user();
    let limited = |name: &str, permissions: &str| {
        format!("{{ user: {name}, password: pw, permissions: {{ {permissions} }} }}")
    };
    let users = [
        format!("{{ nkey: {} }}", user.public()),
        limited("mute", "publish: other"),
        limited("deaf", "subscribe: other"),
    ];
    let Some(nats) = Nats::with_users(&users.join(", ")).await else {
        return;
    };
    let server = Stream::on_server(nats, None).await;
    let (up, down) = (
        server.proxy.addr,
        FaultyProxy::to(server.proxy.addr, Fault::Unreachable),
    );
    let forwards = [
        of_type(
            "listed",
            &format!("nats://hookgate:{SECRET}@{},{up}", down.addr),
            "",
        ),
        of_type(
            "nkey",
            &format!("nats://{up}"),
            &format!("nkey = '{}'", user.seed()),
        ),
        of_type(
            "wrong",
            &format!("nats://hookgate:x{SECRET}@{},{up}", down.addr),
            "",
        ),
        of_type("mute", &format!("nats://mute:pw@{up}"), ""),
        of_type("deaf", &format!("nats://deaf:pw@{up}"), ""),
    ];
    let fixture =
        DestinationFixture::with_forwards(server, database().await, &forwards.concat()).await;
    assert_eq!(
        [
            fixture.error_of("listed").await,
            fixture.error_of("nkey").await
        ],
        ["", ""]
    );
    assert_eq!(fixture.server.nats.count().await, 2);
    let wrong = fixture.error_of("wrong").await;
    let has_both_reasons =
        wrong.contains("refused") && wrong.contains(&format!("; {up}: authorization violation"));
    assert!(has_both_reasons && !wrong.contains(SECRET), "{wrong}");
    assert_eq!(
        fixture.error_of("mute").await,
        "this user may not publish to `hooks.mute`: allow that on the server"
    );
    assert!(
        fixture
            .error_of("deaf")
            .await
            .ends_with("subscribe to `_INBOX.>`")
    );
    let handlers: Value = client()
        .get(fixture.api("handlers"))
        .send()
        .await
        .unwrap()
        .json()
        .await
        .unwrap();
    let listed = handlers["items"]
        .as_array()
        .unwrap()
        .iter()
        .find(|handler| handler["name"] == "listed")
        .unwrap();
    assert_eq!(listed["to"], format!("nats://{},nats://{up}", down.addr));
    assert_eq!(listed["place"], "subject hooks.{event}");
    fixture.gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn a_credentials_file_logs_in_and_an_oversized_message_names_max_msg_size() {
    let login =
        || async_nats::ConnectOptions::with_credentials(&nats_identities::credentials()).unwrap();
    let Some(nats) = Nats::configured(&nats_identities::operator_mode(), login).await else {
        return;
    };
    let server = Stream::on_server(nats, Some(2000)).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, nats_identities::credentials().replace('\n', "\r\n")).unwrap();
    let more = format!("nats_credentials = {{ file = {:?} }}", file.path());
    let forward = of_type("paid", &format!("nats://{}", server.proxy.addr), &more);
    let fixture = DestinationFixture::with_forwards(server, database().await, &forward).await;
    assert_eq!(fixture.error_of("paid").await, "");
    fixture
        .post(&Signed::stripe(
            json!({ "id": "evt_large", "type": "paid", "filler": "x".repeat(2000) }).to_string(),
        ))
        .await;
    eventually("it is dead", 1, async || {
        dead_reasons(&fixture.pool).await.len()
    })
    .await;
    let error = last_error(&fixture.pool).await;
    assert!(
        error.contains("the `max_msg_size` of the stream EVENTS is 2000 bytes"),
        "{error}"
    );
    fixture.gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn a_script_can_choose_the_subject_but_not_a_system_subject() {
    let Some(server) = Stream::with(Fault::None).await else {
        return;
    };
    let script = "transform = 'e => ({ a: { subject: `hooks.of.${e.id}` }, b: { subject: `$JS.API.INFO` }, c: { path: `/c` } })[e.type]'";
    let forward = super::fixture::forward(&server, "app", "stripe", script);
    let fixture = DestinationFixture::with_forwards(server, database().await, &forward).await;
    assert_eq!(fixture.error_of("a").await, "");
    assert_eq!(fixture.server.nats.message(1).await.0, "hooks.of.evt_0");
    assert!(
        fixture
            .error_of("b")
            .await
            .contains("is a subject of the server itself")
    );
    assert!(fixture.error_of("c").await.contains("`path`"));
    assert_eq!(dead_reasons(&fixture.pool).await.len(), 2);
    fixture.gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn a_plain_subscriber_does_not_hide_that_a_subject_has_no_stream() {
    let Some(fixture) = DestinationFixture::<Stream>::with(Fault::Refusing, "timeout = '6s'").await
    else {
        return;
    };
    let monitor = fixture.server.nats.client().await;
    let _listening = monitor.subscribe("hooks.>").await.unwrap();
    monitor.request("$JS.API.INFO", "".into()).await.unwrap();
    fixture.send("evt_1").await;
    assert_eq!(
        fixture.first_attempt().await,
        ("failed".to_owned(), Some(404))
    );
    fixture.gateway.shutdown().await;
}
