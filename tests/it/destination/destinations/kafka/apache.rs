//! Forwards to Apache Kafka, with TLS and SCRAM. Kafka's own consumer reads the records back.

use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde_json::{Value, json};

use super::{NOT_ENOUGH_REPLICAS, PATIENT, Record, errors};
use crate::destination::destinations::faulty_proxy::FaultyProxy;
use crate::destination::destinations::fixture::{DestinationFixture, forward};
use crate::destination::destinations::rejected_settings::{DELIVERS, try_each};
use crate::destination::destinations::{Fault, Received, SECRET, Server};
use crate::support::eventually::eventually;
use crate::support::gateway::Signed;
use crate::support::kafka::{Front, apache};
use crate::support::postgres::{database, use_fresh_databases};
use crate::support::work::{attempts, numbered_attempts};

crate::destination::destinations::conformance::conformance!(
    #[ignore = "system: needs a broker"]
    Topic
);

/// A topic of the test's own, behind proxies and a front that pass everything on unless there is a fault.
struct Topic {
    front: Front,
    proxies: Vec<FaultyProxy>,
    address: Value,
    name: String,
}

impl Server for Topic {
    const UNREACHABLE: &str = "no connection to kafka+tls://127.0.0.1:";
    const DEDUPLICATES: bool = true;
    const RESENDS: bool = true;
    const KEY_TTL: Duration = Duration::from_secs(24 * 3600);
    const TOO_LARGE: Option<(usize, &str)> = Some((300_000, "is 300000 bytes"));

    async fn with(fault: Fault) -> Option<Self> {
        let front = Front::before_apache().await?;
        let of_proxies = if fault == Fault::Unreachable {
            fault
        } else {
            Fault::None
        };
        let proxies: Vec<_> = front
            .ports
            .iter()
            .map(|port| FaultyProxy::to(([127, 0, 0, 1], *port).into(), of_proxies))
            .collect();
        let ports: Vec<_> = proxies.iter().map(|proxy| proxy.addr.port()).collect();
        let refusal = if fault == Fault::Refusing {
            NOT_ENOUGH_REPLICAS
        } else {
            0
        };
        front
            .change(json!({ "ports": ports, "refusal": refusal, "hangs_up": u8::from(fault == Fault::LosesAnswer) }))
            .await;
        let name = created(3, json!({ "max.message.bytes": "300000" })).await;
        Some(Self {
            front,
            proxies,
            address: apache(json!(["address"])).await,
            name,
        })
    }

    async fn recover(&mut self) {
        self.proxies.iter_mut().for_each(FaultyProxy::open);
        self.front.change(json!({ "refusal": 0 })).await;
    }

    fn settings(&self) -> String {
        let to = self.at(self.proxies[0].addr.port(), &self.name);
        format!(
            "{to}\nconnect_timeout = '20s'\n{}",
            login("scram-sha-512", SECRET)
        )
    }

    fn proxies(&self) -> &[FaultyProxy] {
        &self.proxies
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
    fn at(&self, port: impl std::fmt::Display, topic: &str) -> String {
        format!(
            "to = 'kafka+tls://127.0.0.1:{port}'\ntopic = '{topic}'\ntls.ca.file = {}",
            self.address["ca"]
        )
    }

    /// The settings for the brokers themselves, without a login.
    fn direct(&self, topic: &str) -> String {
        self.at(&self.address["ports"][0], topic)
    }
}

fn login(sasl: &str, password: &str) -> String {
    format!("sasl = '{sasl}'\nauth.basic = {{ user = 'hookgate', password = '{password}' }}")
}

async fn created(partitions: usize, settings: Value) -> String {
    let name = uuid::Uuid::new_v4().to_string();
    apache(json!(["create", name, partitions, settings])).await;
    name
}

async fn records(topic: &str) -> Vec<Record> {
    serde_json::from_value(apache(json!(["read", topic])).await).unwrap()
}

async fn ids(topic: &Topic) -> Vec<String> {
    let id = |it: &Received| {
        serde_json::from_slice::<Value>(&it.body).unwrap()["id"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    topic.received().await.iter().map(id).collect()
}

/// A token without a signature, as Kafka's default validator takes it.
fn token(expires: u64) -> String {
    let parts = [
        json!({ "alg": "none" }),
        json!({ "sub": "hookgate", "exp": expires }),
    ];
    parts
        .map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string()) + ".")
        .concat()
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn each_sasl_mechanism_logs_in_and_a_rejected_token_is_replaced() {
    let Some(topic) = Topic::with(Fault::None).await else {
        return;
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let oauth2 = format!(
        "oauth2 = {{ token_url = 'http://{}', client_id = 'a', client_secret = 'b' }}",
        listener.local_addr().unwrap()
    );
    let expires = std::sync::Arc::new(std::sync::Mutex::new(1));
    let told = expires.clone();
    let grant = async move || {
        axum::Json(
            json!({ "access_token": token(*told.lock().unwrap()), "token_type": "Bearer", "expires_in": 3600 }),
        )
    };
    tokio::spawn(async move { axum::serve(listener, axum::Router::new().fallback(grant)).await });
    let bearer = format!(
        "sasl = 'oauthbearer'\nauth.bearer = '{}'\nsasl_extensions.logicalCluster = 'lkc-1'",
        token(9_000_000_000)
    );
    let cases = [
        (
            login("plain", SECRET) + "\ntls.server_name = 'kafka.test'",
            DELIVERS,
        ),
        (login("scram-sha-256", SECRET), DELIVERS),
        (bearer, DELIVERS),
        (
            login("plain", SECRET) + "\ntls.server_name = 'other.test'",
            (None, "`tls.server_name`"),
        ),
        (
            login("scram-sha-256", "s3cret-but-wrong"),
            (None, "the password is wrong"),
        ),
        (
            format!("sasl = 'oauthbearer'\n{oauth2}"),
            (None, "it refused the token"),
        ),
        (String::new(), (None, "set `sasl` and `auth`")),
    ];
    let cases =
        cases.map(|(lines, result)| (format!("{}\n{lines}", topic.direct(&topic.name)), result));
    let fixture = try_each(topic, &cases).await;
    assert_eq!(ids(&fixture.server).await.len(), 3);
    *expires.lock().unwrap() = 9_000_000_000;
    fixture.send("evt_2").await;
    eventually("the new token works", 7, async || {
        ids(&fixture.server).await.len()
    })
    .await;
    fixture.gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn records_are_compressed_if_configured_or_too_large_and_null_is_a_tombstone() {
    let Some(topic) = Topic::with(Fault::None).await else {
        return;
    };
    let cases = [
        ("compression = 'zstd'", Some(2_000), 4),
        ("compression = 'gzip'", Some(2_000), 1),
        ("", Some(2_000), 0),
        ("", Some(1_100_000), 1),
        ("", Some(0), 0),
        ("", None, 0),
    ];
    let forward = |name: &str, option: &str, size: Option<usize>| {
        let body = size.map_or("null".to_owned(), |size| format!("`x`.repeat({size})"));
        let script = format!(
            "transform = 'e => ({{ body: {body} }})'\ntransform_limits = {{ time = '5s', output = '2MB' }}"
        );
        format!(
            "{}\n{}\n{option}\n{script}",
            topic.direct(name),
            login("plain", SECRET)
        )
    };
    let (mut names, mut forwards) = (Vec::new(), Vec::new());
    for (option, size, _) in cases {
        let name = created(1, json!({ "cleanup.policy": "compact" })).await;
        forwards.push((forward(&name, option, size), DELIVERS));
        names.push(name);
    }
    forwards.push((
        forward(&names[0], "compression = 'none'", Some(1_100_000)),
        (Some(413), "is 1048588 bytes"),
    ));
    forwards.push((
        forward(
            &names[0],
            "compression = 'none'\nmax_request = '4kB'",
            Some(4_000),
        ),
        (Some(413), "`max_request`"),
    ));
    let fixture = try_each(topic, &forwards).await;
    for (name, (option, size, codec)) in names.iter().zip(cases) {
        let [Record { body, key, .. }] = &records(name).await[..] else {
            panic!("not one record")
        };
        assert!(
            *body == size.map(|size| "78".repeat(size)) && key.as_deref() == Some("in_1"),
            "{option} {size:?}"
        );
        assert_eq!(
            apache(json!(["codec", name])).await,
            codec,
            "{option} {size:?}"
        );
    }
    fixture.gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn a_retry_is_deduplicated_and_an_abandoned_batch_is_fenced() {
    let Some(topic) = Topic::with(Fault::None).await else {
        return;
    };
    let forward = forward(
        &topic,
        "app",
        "*",
        "attempts = 50\nretry = ['1h']\nbreaker = false\ntimeout = '4s'",
    );
    let fixture = DestinationFixture::with_forwards(
        topic,
        database().await,
        &forward.replace("scram-sha-512", "plain"),
    )
    .await;
    let front = &fixture.server.front;
    let send_with = async |id: &str, fault: Value| {
        front.change(fault).await;
        let count = attempts(&fixture.pool).await.len();
        fixture.send(id).await;
        let error = errors(&fixture, count + 1).await.remove("app").unwrap();
        front.change(json!({ "hangs_up": 0, "keeps": false })).await;
        error
    };
    fixture.send("evt_1").await;
    fixture.settle().await;
    assert!(
        send_with("evt_2", json!({ "hangs_up": 1000 }))
            .await
            .contains("did not confirm")
    );
    fixture.settle().await;
    assert_eq!(ids(&fixture.server).await, ["evt_1", "evt_2"]);

    assert!(
        send_with("evt_3", json!({ "keeps": true }))
            .await
            .contains("did not confirm")
    );
    assert_eq!(send_with("evt_4", json!({})).await, "");
    front.release().await;
    assert_eq!(ids(&fixture.server).await, ["evt_1", "evt_2", "evt_4"]);
    fixture.settle().await;

    // Under the number of an unconfirmed record, another would be taken for a repeat.
    assert!(
        send_with("evt_5", json!({ "hangs_up": 1000 }))
            .await
            .contains("did not confirm")
    );
    assert_eq!(send_with("evt_6", json!({})).await, "");
    assert_eq!(ids(&fixture.server).await[3..], ["evt_3", "evt_5", "evt_6"]);
    fixture.gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn a_leader_that_fails_after_storing_causes_no_second_record() {
    let Some(fixture) = DestinationFixture::<Topic>::with(Fault::None, PATIENT).await else {
        return;
    };
    // No longer the leader, timed out, and too few replicas after the append.
    for (count, error) in (1..).zip([6, 7, 20]) {
        fixture
            .server
            .front
            .change(json!({ "late_error": error }))
            .await;
        fixture.send(&format!("evt_{count}")).await;
        assert_eq!(errors(&fixture, count).await["app"], "");
    }
    assert_eq!(
        attempts(&fixture.pool).await,
        [(); 3].map(|()| numbered_attempts(&["ok"])).concat()
    );
    assert_eq!(ids(&fixture.server).await, ["evt_1", "evt_2", "evt_3"]);
    fixture.gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn a_reconnect_gets_a_new_producer_id_and_waits_for_a_slow_broker() {
    let Some(mut topic) = Topic::with(Fault::None).await else {
        return;
    };
    topic.name = created(1, json!({})).await;
    let forward = forward(
        &topic,
        "app",
        "*",
        "attempts = 50\nretry = ['1h']\nbreaker = false\ntimeout = '6s'",
    );
    let fixture = DestinationFixture::with_forwards(
        topic,
        database().await,
        &forward.replace("scram-sha-512", "plain"),
    )
    .await;
    fixture.send("evt_1").await;
    fixture.settle().await;
    fixture
        .server
        .front
        .change(json!({ "down": [1, 2, 3] }))
        .await;
    fixture
        .server
        .front
        .change(json!({ "down": [], "takes": 3.2 }))
        .await;
    fixture.send("evt_2").await;
    fixture.settle().await;
    assert_eq!(ids(&fixture.server).await, ["evt_1", "evt_2"]);
    let producers = apache(json!(["producers", fixture.server.name])).await;
    assert_ne!(producers[0], producers[1]);
    fixture.gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "long kafka: needs three brokers"]
async fn killing_leaders_loses_and_duplicates_no_records_and_keeps_key_order() {
    use_fresh_databases();
    let topic = Topic::with(Fault::None).await.unwrap();
    let (to, login) = (topic.direct(&topic.name), login("scram-sha-512", SECRET));
    let more = "order = 'lane'\nattempts = 1000\nretry = ['200ms']\nbreaker = false";
    let fixture = DestinationFixture::with_forwards(
        topic,
        database().await,
        &format!("[[forward]]\nname = 'app'\nfrom = '*'\n{to}\n{login}\n{more}\n"),
    )
    .await;
    let is_over = std::cell::Cell::new(false);
    let killing = async {
        for _ in 0..3 {
            tokio::time::sleep(Duration::from_secs(3)).await;
            apache(json!(["kill_leader", fixture.server.name])).await;
        }
        is_over.set(true);
    };
    let sending = async |key: usize| {
        let mut sent = Vec::new();
        while !is_over.get() {
            let id = format!("evt_{key}_{}", sent.len());
            fixture
                .post(&Signed::stripe_event(&id, "a.b", &format!("in_{key}")))
                .await;
            sent.push(id);
            tokio::time::sleep(Duration::from_millis(150)).await;
        }
        sent
    };
    let (sent, ()) = tokio::join!(
        futures_util::future::join_all((0..10).map(sending)),
        killing
    );
    fixture.settle().await;
    let stored = ids(&fixture.server).await;
    for (key, sent) in sent.iter().enumerate() {
        assert_eq!(
            Vec::from_iter(
                stored
                    .iter()
                    .filter(|id| id.starts_with(&format!("evt_{key}_")))
            ),
            Vec::from_iter(sent)
        );
    }
    eprintln!(
        "{} events in {} attempts",
        stored.len(),
        attempts(&fixture.pool).await.len()
    );
    fixture.gateway.shutdown().await;
}
