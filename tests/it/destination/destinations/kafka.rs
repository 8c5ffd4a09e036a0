//! Forwards to librdkafka's mock cluster. confluent-kafka reads the records back.
//!
//! Unless a test says otherwise, it allows no idempotent producer.

mod apache;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rcgen::ExtendedKeyUsagePurpose;
use serde::Deserialize;
use serde_json::{Value, json};

use super::fixture::{DestinationFixture, forward};
use super::{Fault, Received, SECRET, Server};
use crate::destination::forwards::tls::{Authority, write};
use crate::support::eventually::eventually;
use crate::support::fake_dns::FakeDns;
use crate::support::gateway::Signed;
use crate::support::kafka::{Front, order};
use crate::support::postgres::database;
use crate::support::work::{attempts, dead_reasons, last_error, number, unfinished};

super::conformance::conformance!(#[ignore = "system: needs a broker"] Topic; without proxies);

/// A job gets one attempt until the test lets time pass.
const PATIENT: &str = "retry = ['1h', '1h']\nbreaker = false";

const PARTITIONS: usize = 7;

/// SCRAM has to escape both signs.
const USER: &str = "hook,gate=";

const NOT_ENOUGH_REPLICAS: i16 = 19;
const NOT_LEADER: i16 = 6;

/// A topic of the test's own. Its brokers ask for a login.
struct Topic {
    front: Front,
    name: String,
}

#[derive(Deserialize)]
struct Record {
    partition: usize,
    key: Option<String>,
    headers: BTreeMap<String, String>,
    body: Option<String>,
}

impl From<Record> for Received {
    fn from(Record { headers, body, .. }: Record) -> Self {
        Self {
            headers,
            body: hex::decode(body.unwrap()).unwrap(),
        }
    }
}

impl Server for Topic {
    const UNREACHABLE: &str = "no connection to kafka://127.0.0.1:";
    const DEDUPLICATES: bool = false;
    const KEY_TTL: Duration = Duration::from_secs(24 * 3600);
    const FALLS_SILENT: bool = true;
    const TOO_LARGE: Option<(usize, &str)> = Some((1 << 20, "is 1048588 bytes"));

    async fn with(fault: Fault) -> Option<Self> {
        let topic = Self::new(PARTITIONS).await?;
        let fault = match fault {
            Fault::None => json!({}),
            Fault::Unreachable => json!({ "down": [1, 2, 3] }),
            Fault::Refusing => json!({ "refusal": NOT_ENOUGH_REPLICAS }),
            Fault::LosesAnswer => json!({ "loses_answer": true }),
        };
        topic.front.change(fault).await;
        Some(topic)
    }

    async fn recover(&mut self) {
        self.front.change(json!({ "down": [], "refusal": 0 })).await;
    }

    fn settings(&self) -> String {
        let (a, b) = (self.front.ports[0], self.front.ports[1]);
        let login = login("scram-sha-512", SECRET);
        format!(
            "to = 'kafka://127.0.0.1:{a},127.0.0.1:{b}'\ntopic = '{}'\ncompression = 'none'\n{login}",
            self.name
        )
    }

    async fn received(&self) -> Vec<Received> {
        records(&self.name)
            .await
            .into_iter()
            .map(Received::from)
            .collect()
    }
}

impl Topic {
    async fn new(partitions: usize) -> Option<Self> {
        let front = Front::open(None).await?;
        front
            .change(json!({ "login": ["SCRAM-SHA-512", USER, SECRET] }))
            .await;
        Some(Self {
            front,
            name: created(partitions).await,
        })
    }

    async fn start_gateway(self, more: &str) -> DestinationFixture<Self> {
        let forward = forward(&self, "app", "*", &format!("{PATIENT}\n{more}"));
        DestinationFixture::with_forwards(self, database().await, &forward).await
    }
}

/// The time for connecting includes the login, whose hashing is slow on a busy machine.
fn login(sasl: &str, password: &str) -> String {
    format!(
        "connect_timeout = '20s'\nsasl = '{sasl}'\nauth.basic = {{ user = '{USER}', password = '{password}' }}"
    )
}

async fn created(partitions: usize) -> String {
    let name = uuid::Uuid::new_v4().to_string();
    order(json!(["create", name, partitions])).await;
    name
}

async fn records(topic: &str) -> Vec<Record> {
    serde_json::from_value(order(json!(["read", topic])).await).unwrap()
}

async fn partitions_by_key(topic: &str) -> BTreeMap<String, usize> {
    records(topic)
        .await
        .into_iter()
        .filter_map(|record| Some((record.key?, record.partition)))
        .collect()
}

/// Waits until `count` attempts have ended, and returns each forward's last error, which is empty after a success.
async fn errors<S>(fixture: &DestinationFixture<S>, count: usize) -> BTreeMap<String, String> {
    eventually("the attempts", count, async || {
        attempts(&fixture.pool).await.len()
    })
    .await;
    let errors = "select h.name, coalesce(a.error, '') from hookgate.attempts a \
                  join hookgate.subscriptions s on s.id = a.subscription \
                  join hookgate.handlers h on h.id = s.handler order by a.started_at";
    sqlx::query_as::<_, (String, String)>(errors)
        .fetch_all(&fixture.pool)
        .await
        .unwrap()
        .into_iter()
        .collect()
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn keys_get_the_same_partition_as_in_other_clients_and_keyless_events_are_spread() {
    let Some(topic) = Topic::new(PARTITIONS).await else {
        return;
    };
    // A broker that reports a quota has stored the records.
    topic
        .front
        .change(json!({ "throttle_ms": 1, "gives_ids": true }))
        .await;
    let fixture = topic.start_gateway("").await;
    let keys: Vec<String> = (0..12).map(|n| format!("é{}", "k".repeat(n))).collect();
    for (n, key) in keys.iter().enumerate() {
        fixture
            .post(&Signed::stripe_event(&format!("evt_{n}"), "a.b", key))
            .await;
        fixture
            .post(&Signed::github(
                &format!("evt_{n}"),
                "push",
                format!("{{\"n\":{n}}}"),
            ))
            .await;
    }
    fixture.settle().await;
    let theirs = created(PARTITIONS).await;
    order(json!(["produce", theirs, keys])).await;
    assert_eq!(
        partitions_by_key(&fixture.server.name).await,
        partitions_by_key(&theirs).await
    );
    let all = records(&fixture.server.name).await;
    assert_eq!(all.len(), 24);
    let spread: BTreeSet<usize> = all
        .iter()
        .filter(|it| it.key.is_none())
        .map(|it| it.partition)
        .collect();
    assert!(spread.len() > 1, "{spread:?}");
    fixture.gateway.shutdown().await;
    eventually("the connections end", json!(0), async || {
        fixture.server.front.connections().await
    })
    .await;
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn a_moved_leader_is_followed_within_the_attempt_unless_the_old_one_may_have_the_record() {
    let Some(topic) = Topic::new(1).await else {
        return;
    };
    let fixture = topic.start_gateway("").await;
    let Topic { front, name } = &fixture.server;
    let outcome_of = async |n: usize| {
        fixture.send(&format!("evt_{n}")).await;
        errors(&fixture, n).await.remove("app").unwrap()
    };
    assert_eq!(outcome_of(1).await, "");
    order(json!(["lead", name, 0, 2])).await;
    assert_eq!(outcome_of(2).await, "", "the old leader refuses");
    // Both brokers in `to` fail, so only the advertised one is left.
    order(json!(["lead", name, 0, 3])).await;
    front.change(json!({ "down": [2], "silent": [1] })).await;
    assert_eq!(outcome_of(3).await, "", "the old leader is down");
    front.change(json!({ "late_error": NOT_LEADER })).await;
    assert!(outcome_of(4).await.contains("has no leader"));
    assert_eq!(records(name).await.len(), 4, "nothing was sent twice");
    front.change(json!({ "down": [3], "silent": [] })).await;
    let error = outcome_of(5).await;
    assert!(
        error.contains(&format!(
            "127.0.0.1:{} (its `advertised.listeners`)",
            front.ports[2]
        )),
        "{error}"
    );
    fixture.gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn added_partitions_are_used_and_an_advertised_broker_obeys_outbound() {
    let Some(topic) = Topic::new(2).await else {
        return;
    };
    topic
        .front
        .change(json!({ "hidden": 1, "host": "broker.test" }))
        .await;
    let (database, names) = (database().await, FakeDns::new());
    let gateway = names
        .gateway(&database, &forward(&topic, "app", "*", PATIENT))
        .await;
    let pool = database.pool().await;
    let send = async || {
        let before = attempts(&pool).await.len();
        // With two partitions, this key belongs to the second.
        let event = Signed::stripe_event(&uuid::Uuid::new_v4().to_string(), "a.b", "abc");
        event
            .send_with_retries(gateway.ingest_addr().unwrap())
            .await;
        eventually("its attempt", before + 1, async || {
            attempts(&pool).await.len()
        })
        .await;
        partitions_by_key(&topic.name).await["abc"]
    };
    assert_eq!(send().await, 0);
    topic.front.change(json!({ "hidden": 0 })).await;
    eventually("the key moves", 1, &send).await;
    // Every name leads to the front on loopback, which a public name must not.
    topic
        .front
        .change(json!({ "host": "broker.example.com" }))
        .await;
    eventually("it is refused", true, async || {
        send().await;
        unfinished(&pool).await > 0
    })
    .await;
    let error = last_error(&pool).await;
    assert!(
        error.contains("broker.example.com") && error.contains("`outbound.allow`"),
        "{error}"
    );
    gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn only_a_record_above_the_topics_max_message_bytes_fails() {
    let Some(topic) = Topic::new(1).await else {
        return;
    };
    topic
        .front
        .change(json!({ "limit": 20_000, "holds": true, "gives_ids": true }))
        .await;
    let fixture = topic.start_gateway("").await;
    let front = &fixture.server.front;
    let send = async |id: &str, size: usize| {
        fixture
            .post(&Signed::github(
                id,
                "push",
                format!("{{\"{id}\":\"{}\"}}", "x".repeat(size)),
            ))
            .await
    };
    // They wait behind the first, and then share a batch.
    for (n, size) in [10, 10, 20_000, 15_000, 15_000].into_iter().enumerate() {
        send(&format!("evt_{n}"), size).await;
    }
    let running = "select count(*) from hookgate.jobs where state = 'running'";
    eventually("all wait", 5, async || number(&fixture.pool, running).await).await;
    front.change(json!({ "holds": false })).await;
    fixture.settle().await;
    assert_eq!(
        (
            attempts(&fixture.pool).await.len(),
            dead_reasons(&fixture.pool).await.len()
        ),
        (5, 1)
    );
    assert_eq!(records(&fixture.server.name).await.len(), 4);
    let saying = async |words: &str| {
        number(
            &fixture.pool,
            &format!("select count(*) from hookgate.attempts where error like '%{words}%'"),
        )
        .await
    };
    assert_eq!(
        saying("`max.message.bytes` of the topic % is 20000 bytes").await,
        1
    );

    front
        .change(json!({ "limit": 1_200_000, "tells_limit": false }))
        .await;
    send("evt_5", 1_100_000).await;
    send("evt_6", 1_200_000).await;
    fixture.settle().await;
    assert_eq!(
        (
            records(&fixture.server.name).await.len(),
            dead_reasons(&fixture.pool).await.len()
        ),
        (5, 2)
    );
    assert_eq!(saying("which is above `max.message.bytes`").await, 1);
    fixture.gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn a_template_or_script_chooses_the_topic_and_a_missing_or_invalid_one_is_reported() {
    let Some(topic) = Topic::new(1).await else {
        return;
    };
    let name = topic.name.clone();
    let script = |result: &str| format!("{PATIENT}\ntransform = 'event => ({result})'");
    let forwards = [
        forward(&topic, "typed", "*", PATIENT)
            .replace(&name, &format!("{name}.{{source}}.{{event}}")),
        forward(&topic, "keyed", "*", &script(r#"{ key: "ours" }"#)),
        forward(&topic, "invalid", "*", &script(r#"{ subject: "a b" }"#)),
    ];
    let fixture =
        DestinationFixture::with_forwards(topic, database().await, &forwards.concat()).await;
    fixture
        .post(&Signed::stripe_event("evt_1", "orders/create", "in_1"))
        .await;
    let (errors, typed) = (
        errors(&fixture, 3).await,
        format!("{name}.stripe.orders_create"),
    );
    assert!(
        errors["typed"].contains(&typed) && errors["typed"].contains("does not exist: create it"),
        "{errors:?}"
    );
    assert!(
        errors["invalid"].contains("the topic \"a b\" has characters other than"),
        "{errors:?}"
    );
    assert_eq!(
        Vec::from_iter(partitions_by_key(&name).await.into_keys()),
        ["ours"]
    );
    order(json!(["create", typed, 1])).await;
    fixture.settle().await;
    assert_eq!(
        (
            records(&typed).await.len(),
            dead_reasons(&fixture.pool).await.len()
        ),
        (1, 1)
    );
    fixture.gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn each_sasl_mechanism_logs_in_over_tls_and_errors_hide_the_password() {
    let (ours, folder) = (Authority::new("ours"), tempfile::tempdir().unwrap());
    let (ca, client) = write(folder.path(), &ours, &ours);
    let (certificate, key) = ours.issue(ExtendedKeyUsagePurpose::ServerAuth);
    let mut paths = json!({});
    for (name, pem) in [
        ("ca", ours.pem()),
        ("certificate", certificate.pem()),
        ("key", key.serialize_pem()),
    ] {
        std::fs::write(folder.path().join(name), pem).unwrap();
        paths[name] = json!(folder.path().join(name));
    }
    let Some(topic) = Topic::new(1).await else {
        return;
    };
    let front = async |fields: Value| {
        let front = Front::open(Some(paths.clone())).await.unwrap();
        front.change(fields).await;
        format!("to = 'kafka+tls://127.0.0.1:{}'", front.ports[0])
    };
    let tls = format!("tls = {{ {ca}, {client} }}");
    let mut cases = Vec::new();
    for sasl in ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"] {
        let to = front(json!({ "login": [sasl, USER, SECRET] })).await;
        cases.push((format!("{to}\n{tls}\n{}", login(sasl, SECRET)), ""));
        cases.push((
            format!("{to}\n{tls}\n{}", login(sasl, &format!("{SECRET}-2"))),
            "the password is wrong",
        ));
    }
    let msk = front(json!({ "login": ["OAUTHBEARER", "eu-west-1", SECRET] })).await;
    for (secret, expected) in [(SECRET, ""), ("wrong", "allow `kafka-cluster:Connect`")] {
        let keys = format!(
            "access_key_id = 'test', secret_access_key = '{secret}', session_token = 'a+b/c='"
        );
        let login = format!(
            "connect_timeout = '20s'\nsasl = 'aws-msk-iam'\naws = {{ region = 'eu-west-1', {keys} }}"
        );
        cases.push((format!("{msk}\n{tls}\n{login}"), expected));
    }
    let (open, misnamed) = (
        front(json!({})).await,
        front(json!({ "host": "localhost" })).await,
    );
    let with_login = format!("to = 'kafka://127.0.0.1:{}'", topic.front.ports[0]);
    cases.extend([
        (format!("{open}\n{tls}"), ""),
        (format!("{open}\ntls = {{ {ca} }}"), "`tls.client_cert`"),
        (open.replace("+tls", ""), "kafka+tls://"),
        (
            format!("{open}\n{tls}\n{}", login("plain", SECRET)),
            "remove `sasl` and `auth`",
        ),
        (
            format!("{misnamed}\n{tls}"),
            "not valid for name \"localhost\"",
        ),
        (
            format!("{with_login}\n{}", login("plain", SECRET)),
            "does not offer PLAIN, but SCRAM-SHA-512",
        ),
        (with_login, "set `sasl` and `auth`"),
    ]);
    let forwards = cases.iter().enumerate().map(|(n, (lines, _))| {
        format!(
            "[[forward]]\nname = 'f{n}'\nfrom = 'stripe'\ntopic = '{}'\n{PATIENT}\n{lines}\n",
            topic.name
        )
    });
    let forwards: String = forwards.collect();
    let fixture = DestinationFixture::with_forwards(topic, database().await, &forwards).await;
    fixture.send("evt_1").await;
    let errors = errors(&fixture, cases.len()).await;
    for (n, (lines, expected)) in cases.iter().enumerate() {
        let error = &errors[&format!("f{n}")];
        assert!(
            error.contains(expected) && error.is_empty() == expected.is_empty(),
            "{lines}\n{error}"
        );
        assert!(!error.contains(SECRET), "{error}");
    }
    assert_eq!(records(&fixture.server.name).await.len(), 5);
    fixture.gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn requests_stay_under_a_megabyte_and_a_missing_producer_id_logs_a_warning() {
    let log = crate::support::log::Log::default();
    let _listening = log.listen(tracing::Level::WARN);
    let Some(topic) = Topic::new(PARTITIONS).await else {
        return;
    };
    for partition in 0..PARTITIONS {
        order(json!(["lead", topic.name, partition, 1])).await;
    }
    topic
        .front
        .change(json!({ "largest_request": 1_000_000, "holds": true }))
        .await;
    let fixture = topic.start_gateway("").await;
    for n in 0..10 {
        fixture
            .post(&Signed::github(
                &format!("evt_{n}"),
                "push",
                format!("\"{n}{}\"", "x".repeat(400_000)),
            ))
            .await;
    }
    let running = "select count(*) from hookgate.jobs where state = 'running'";
    eventually("all wait", 10, async || {
        number(&fixture.pool, running).await
    })
    .await;
    fixture.server.front.change(json!({ "holds": false })).await;
    fixture.settle().await;
    assert_eq!(
        attempts(&fixture.pool).await,
        vec![(1, "ok".to_owned()); 10]
    );
    assert_eq!(log.text().matches("forward.not_deduplicated").count(), 1);
    fixture.gateway.shutdown().await;
}
