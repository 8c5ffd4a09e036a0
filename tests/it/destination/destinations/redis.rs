//! Forwards to a real `redis-server`.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use redis::{AsyncConnectionConfig, FromRedisValue};
use tracing::Level;

use super::daemon::{Daemon, installed};
use super::faulty_proxy::FaultyProxy;
use super::fixture::{DestinationFixture, forward};
use super::rejected_settings::{DELIVERS, results, try_each};
use super::{Fault, Received, SECRET, Server};
use crate::support::eventually::eventually;
use crate::support::gateway::Signed;
use crate::support::log::Log;
use crate::support::postgres::{database, use_fresh_databases};
use crate::support::skipped::skipped;
use crate::support::work::{dead_reasons, last_error};

super::conformance::conformance!(
    #[ignore = "system: needs a broker"]
    Redis
);
super::conformance::conformance!(
    #[ignore = "system: needs a broker"]
    Redis,
    after_a_long_outage_the_backlog_drains_in_order_by_itself
);

/// The rights that the guide lists.
const MINIMAL_ACL: &str = "~hooks* ~hookgate:* +xadd +eval +get +set +select";

/// A server of the test's own, behind a proxy that can fail.
struct Redis {
    port: u16,
    tls_port: u16,
    /// The setting with which a forward trusts the server's certificate.
    trust: String,
    proxy: FaultyProxy,
    _daemon: Daemon,
}

impl Server for Redis {
    const UNREACHABLE: &str = "no connection to redis://127.0.0.1:";
    const DEDUPLICATES: bool = true;
    const KEY_TTL: Duration = Duration::from_secs(60 * 60);
    const TOO_LARGE: Option<(usize, &str)> =
        Some((1 << 20, "`proto-max-bulk-len` is 1048576 bytes"));

    async fn with(fault: Fault) -> Option<Self> {
        let redis = Self::start(fault, false)?;
        redis
            .allow("hookgate", &format!("{MINIMAL_ACL} +config|get"))
            .await;
        if fault == Fault::Refusing {
            redis.run("CONFIG SET maxmemory 1").await;
        }
        Some(redis)
    }

    async fn recover(&mut self) {
        self.proxy.open();
        self.run("CONFIG SET maxmemory 0").await;
    }

    fn settings(&self) -> String {
        to(&format!("redis://{}", self.proxy.addr), "hookgate", "hooks")
    }

    fn proxies(&self) -> &[FaultyProxy] {
        std::slice::from_ref(&self.proxy)
    }

    async fn received(&self) -> Vec<Received> {
        self.entries(0, "hooks").await
    }
}

fn to(url: &str, user: &str, stream: &str) -> String {
    format!(
        "to = '{url}'\nstream = '{stream}'\nauth.basic = {{ user = '{user}', password = '{SECRET}' }}"
    )
}

impl Redis {
    fn start(fault: Fault, is_clustered: bool) -> Option<Self> {
        let Some(program) = installed("redis-server", &[]) else {
            skipped("redis-server is not installed");
            return None;
        };
        let mut daemon = Daemon::new();
        let [port, tls_port, bus_port] = [(); 3].map(|()| daemon.port());
        let trust = daemon.certify();
        let cluster = if is_clustered { "yes" } else { "no" };
        let script = format!(
            "exec {program:?} --bind 127.0.0.1 --port {port} --save '' --requirepass {SECRET} --proto-max-bulk-len 1mb \
             --tls-port {tls_port} --tls-cert-file certificate.pem --tls-key-file key.pem --tls-auth-clients no \
             --cluster-enabled {cluster} --cluster-port {bus_port} --bind-source-addr 127.0.0.1"
        );
        daemon.start(&script, "Ready to accept connections");
        Some(Self {
            port,
            tls_port,
            trust,
            proxy: FaultyProxy::to(([127, 0, 0, 1], port).into(), fault),
            _daemon: daemon,
        })
    }

    fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port)
    }

    async fn ask<T: FromRedisValue>(&self, database: u8, command: &str) -> T {
        let client = redis::Client::open(format!(
            "redis://:{SECRET}@127.0.0.1:{}/{database}",
            self.port
        ))
        .unwrap();
        let patient = AsyncConnectionConfig::new()
            .set_connection_timeout(None)
            .set_response_timeout(None);
        let mut connection = client
            .get_multiplexed_async_connection_with_config(&patient)
            .await
            .unwrap();
        let words: Vec<&str> = command.split(' ').collect();
        redis::Cmd::new()
            .arg(words)
            .query_async(&mut connection)
            .await
            .unwrap()
    }

    async fn run(&self, command: &str) {
        self.ask::<redis::Value>(0, command).await;
    }

    async fn allow(&self, user: &str, rights: &str) {
        self.run(&format!("ACL SETUSER {user} on >{SECRET} {rights}"))
            .await;
    }

    async fn entries(&self, database: u8, stream: &str) -> Vec<Received> {
        let entries: Vec<redis::Value> = self.ask(database, &format!("XRANGE {stream} - +")).await;
        let read = |entry| {
            let (_, mut headers): (String, BTreeMap<String, String>) =
                redis::from_redis_value(entry).unwrap();
            Received {
                body: headers.remove("body").unwrap().into_bytes(),
                headers,
            }
        };
        entries.into_iter().map(read).collect()
    }
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn each_address_form_delivers_and_each_error_suggests_a_fix() {
    let log = Log::default();
    let _listening = log.listen(Level::WARN);
    let Some(redis) = Redis::with(Fault::None).await else {
        return;
    };
    redis.allow("no-scripts", "~hooks +xadd").await;
    redis.allow("no-markers", "~hooks +@all").await;
    redis.allow("no-set", &format!("{MINIMAL_ACL} -set")).await;
    redis.run("SET hooks:text 1").await;
    let (url, port) = (redis.url(), redis.port);
    let down = FaultyProxy::to(redis.proxy.addr, Fault::Unreachable);
    let in_url = |login: &str| format!("to = 'redis://{login}127.0.0.1:{port}'\nstream = 'hooks'");
    let cases = [
        (
            to(&format!("{url}/3"), "hookgate", "hooks:{source}:{event}"),
            DELIVERS,
        ),
        (
            to(
                &format!("rediss://127.0.0.1:{}", redis.tls_port),
                "hookgate",
                "hooks",
            ) + "\n"
                + &redis.trust,
            DELIVERS,
        ),
        (
            to(&format!("redis://{},{url}", down.addr), "hookgate", "hooks"),
            DELIVERS,
        ),
        (in_url(&format!(":{SECRET}@")), DELIVERS),
        (
            format!("{}\nauth.bearer = '{SECRET}'", in_url("")),
            DELIVERS,
        ),
        (to(&url, "no-scripts", "hooks"), DELIVERS),
        (to(&url, "no-markers", "hooks"), DELIVERS),
        (to(&url, "no-set", "hooks"), DELIVERS),
        (
            to(&url, "no-scripts", "hooks") + "\nidempotent = true",
            (Some(403), "with `idempotent`, the user needs EVAL"),
        ),
        (
            to(&url, "hookgate", "other"),
            (Some(403), "let the user run XADD on this key"),
        ),
        (
            to(&url, "hookgate", "hooks:text"),
            (Some(409), "something else than a stream"),
        ),
        (
            to(&format!("{url}/99"), "hookgate", "hooks"),
            (None, "does not select database 99"),
        ),
        (in_url(""), (None, "wants a login (NOAUTH)")),
        (
            in_url("hookgate:s3cret-but-wrong@"),
            (None, "refused the login (WRONGPASS)"),
        ),
    ];
    let fixture = try_each(redis, &cases).await;
    let redis = &fixture.server;
    assert_eq!(
        (
            redis.received().await.len(),
            redis.entries(3, "hooks:stripe:a.b").await.len()
        ),
        (7, 1)
    );
    assert_eq!(
        log.text().matches("forward.not_deduplicated").count(),
        3,
        "{}",
        log.text()
    );
    let markers: Vec<String> = redis.ask(0, "KEYS hookgate:*").await;
    assert_eq!(
        markers.len(),
        4,
        "an entry that was not added has no marker: {markers:?}"
    );
    fixture.gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn the_stream_keeps_its_newest_entries_and_markers_last_for_key_ttl() {
    let more = "stream_max_length = 2\norder = 'lane'\nidempotent = true\nkey_ttl = '10h'";
    let Some(fixture) = DestinationFixture::<Redis>::with(Fault::None, more).await else {
        return;
    };
    let events = ["evt_1", "evt_2", "evt_3"]
        .map(|id| Signed::stripe_event(id, "a.b", "in_1").with("body", "forged"));
    for event in &events {
        fixture.post(event).await;
    }
    fixture.settle().await;
    let received = fixture.server.received().await;
    assert!(
        received
            .iter()
            .map(|entry| &entry.body)
            .eq(events[1..].iter().map(|event| &event.body)),
        "{received:?}"
    );
    let marker = format!("hookgate:{{hooks}}:{}", received[0].headers["webhook-id"]);
    let hours = fixture.server.ask::<i64>(0, &format!("TTL {marker}")).await / 3600;
    assert!((9..=10).contains(&hours), "{hours}");
    fixture.gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn without_config_permission_only_the_oversized_entry_fails() {
    use_fresh_databases();
    let Some(fixture) = DestinationFixture::<Redis>::with(Fault::None, "retry = ['1h']").await
    else {
        return;
    };
    fixture.server.allow("hookgate", "-config").await;
    let sizes = [0, 1, 8_000_000, 2, 1_000_000, 3];
    let events = sizes.map(|size| {
        Signed::github(
            &format!("evt_{size}"),
            "push",
            format!("\"{}\"", "x".repeat(size)),
        )
    });
    join_all(events.iter().map(|event| fixture.post(event))).await;
    eventually("an attempt of each", 6, async || {
        results(&fixture).await.len()
    })
    .await;
    let failed: Vec<_> = results(&fixture)
        .await
        .into_iter()
        .filter(|(status, _)| *status != Some(200))
        .collect();
    let [(Some(413), error)] = &failed[..] else {
        panic!("{failed:?}")
    };
    assert!(error.contains("`proto-max-bulk-len`"), "{error}");
    assert_eq!(
        (
            dead_reasons(&fixture.pool).await.len(),
            fixture.server.received().await.len()
        ),
        (1, 5)
    );
    fixture.gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn after_a_failover_the_same_attempt_finds_the_new_primary() {
    let (Some(old), Some(new)) = (
        Redis::with(Fault::None).await,
        Redis::with(Fault::None).await,
    ) else {
        return;
    };
    let nowhere = FaultyProxy::to(old.proxy.addr, Fault::Unreachable);
    let demote = format!("REPLICAOF 127.0.0.1 {}", nowhere.addr.port());
    let both = forward(&old, "app", "*", "retry = ['1h']");
    let both = both.replace(
        &old.proxy.addr.to_string(),
        &format!("{},{}", old.proxy.addr, new.proxy.addr),
    );
    let fixture = DestinationFixture::with_forwards(old, database().await, &both).await;
    fixture.send("evt_1").await;
    fixture.settle().await;
    fixture.server.run(&demote).await;
    fixture.send("evt_2").await;
    fixture.settle().await;
    assert_eq!(
        (
            results(&fixture).await.len(),
            fixture.server.received().await.len(),
            new.received().await.len()
        ),
        (2, 1, 1)
    );
    new.run(&demote).await;
    fixture.send("evt_3").await;
    eventually("it fails", 3, async || results(&fixture).await.len()).await;
    assert!(last_error(&fixture.pool).await.contains("name the primary"));
    fixture.gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn in_a_cluster_the_marker_shares_the_streams_slot_and_one_address_finds_its_node() {
    let (Some(empty), Some(owner)) = (
        Redis::start(Fault::None, true),
        Redis::start(Fault::None, true),
    ) else {
        return;
    };
    owner.run("CLUSTER ADDSLOTSRANGE 0 16383").await;
    let (_, bus): (String, u16) = owner.ask(0, "CONFIG GET cluster-port").await;
    empty
        .run(&format!("CLUSTER MEET 127.0.0.1 {} {bus}", owner.port))
        .await;
    for node in [&empty, &owner] {
        eventually("the cluster is up", true, async || {
            node.ask::<String>(0, "CLUSTER INFO")
                .await
                .contains("state:ok")
        })
        .await;
    }
    let both = format!("{},{}", empty.url(), owner.url());
    let cases = [
        (
            to(&both, "default", "hooks") + "\nidempotent = true",
            DELIVERS,
        ),
        (
            to(&both, "default", "{hooks}:{source}") + "\nidempotent = true",
            DELIVERS,
        ),
        (to(&both, "default", "stray}brace"), DELIVERS),
        (to(&empty.url(), "default", "hooks"), DELIVERS),
    ];
    let fixture = try_each(owner, &cases).await;
    assert_eq!(fixture.server.received().await.len(), 2);
    fixture.server.run("FLUSHALL").await;
    let (slot, id): (u16, String) = (
        empty.ask(0, "CLUSTER KEYSLOT hooks").await,
        empty.ask(0, "CLUSTER MYID").await,
    );
    let former: String = fixture.server.ask(0, "CLUSTER MYID").await;
    empty
        .run(&format!("CLUSTER SETSLOT {slot} IMPORTING {former}"))
        .await;
    for node in [&empty, &fixture.server] {
        node.run(&format!("CLUSTER SETSLOT {slot} NODE {id}")).await;
    }
    fixture.send("evt_2").await;
    fixture.settle().await;
    assert_eq!(
        (results(&fixture).await.len(), empty.received().await.len()),
        (8, 2),
        "the slot has moved"
    );
    empty.run("FLUSHALL").await;
    empty.run("CLUSTER RESET HARD").await;
    fixture
        .server
        .run(&format!("CLUSTER SETSLOT {slot} NODE {former}"))
        .await;
    fixture.server.run(&format!("CLUSTER FORGET {id}")).await;
    fixture.send("evt_3").await;
    eventually("a node that has left is passed over", 1, async || {
        fixture.server.received().await.len()
    })
    .await;
    fixture.gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn a_job_is_done_only_when_a_replica_has_its_entry() {
    let Some(replica) = Redis::with(Fault::None).await else {
        return;
    };
    let more = "min_replicas = 1\ntimeout = '3s'\nattempts = 50\nretry = ['1h']\nbreaker = false";
    let primary = Redis::with(Fault::None).await.unwrap();
    let both = format!("{},{}", primary.proxy.addr, replica.proxy.addr);
    let both = forward(&primary, "app", "*", more).replace(&primary.proxy.addr.to_string(), &both);
    let fixture = DestinationFixture::with_forwards(primary, database().await, &both).await;
    fixture.server.allow("hookgate", "+wait").await;
    fixture.send("evt_1").await;
    assert_eq!(
        fixture.first_attempt().await,
        ("failed".to_owned(), Some(424))
    );
    assert!(
        last_error(&fixture.pool)
            .await
            .contains("`min_replicas` is not met")
    );
    fixture
        .server
        .run("CONFIG SET repl-diskless-sync-delay 0")
        .await;
    replica
        .run(&format!("CONFIG SET masterauth {SECRET}"))
        .await;
    replica
        .run(&format!("REPLICAOF 127.0.0.1 {}", fixture.server.port))
        .await;
    // The retry begins with the replica, which has the marker by then.
    eventually("it is in sync", true, async || {
        replica
            .ask::<String>(0, "INFO replication")
            .await
            .contains("link_status:up")
    })
    .await;
    fixture.settle().await;
    assert_eq!(
        (
            replica.received().await.len(),
            dead_reasons(&fixture.pool).await.len()
        ),
        (1, 0)
    );
    fixture.gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn with_several_servers_a_job_waits_for_a_replica_only_while_one_is_connected() {
    let (Some(primary), Some(replica)) = (
        Redis::with(Fault::None).await,
        Redis::with(Fault::None).await,
    ) else {
        return;
    };
    primary.allow("hookgate", "+role +wait").await;
    primary.run("CONFIG SET repl-diskless-sync-delay 0").await;
    let both = format!("{},{}", primary.proxy.addr, replica.proxy.addr);
    let both = forward(&primary, "app", "*", "timeout = '3s'\nretry = ['1h']")
        .replace(&primary.proxy.addr.to_string(), &both);
    let fixture = DestinationFixture::with_forwards(primary, database().await, &both).await;

    fixture.send("evt_1").await;
    fixture.settle().await;
    assert_eq!(results(&fixture).await.len(), 1);

    replica
        .run(&format!("CONFIG SET masterauth {SECRET}"))
        .await;
    replica
        .run(&format!("REPLICAOF 127.0.0.1 {}", fixture.server.port))
        .await;
    eventually("the replica is online", true, async || {
        let info: String = fixture.server.ask(0, "INFO replication").await;
        info.contains("state=online")
    })
    .await;

    // A paused replica stays connected, but applies nothing.
    replica.run("CLIENT PAUSE 60000 WRITE").await;
    fixture.send("evt_2").await;
    eventually("it fails", 2, async || results(&fixture).await.len()).await;
    let error = last_error(&fixture.pool).await;
    assert!(error.contains("`min_replicas` is not met"), "{error}");
    fixture.gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: needs a broker"]
async fn certificate_errors_suggest_a_fix_for_redis_kafka_rabbitmq_and_http() {
    let Some(redis) = Redis::with(Fault::None).await else {
        return;
    };
    let (mut daemon, mut cases, mut script) = (Daemon::new(), Vec::new(), String::new());
    let key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
    script += &format!(
        "openssl req -x509 {key} -keyout ca.key -out ca.pem -subj /CN=ca; openssl req {key} -keyout key -out csr -subj /CN=localhost\n"
    );
    for (extension, remedy) in [
        ("basicConstraints=CA:FALSE", "has only a common name"),
        ("", "subjectAltName=DNS:HOST"),
        ("subjectAltName=DNS:other.test", "`tls.server_name`"),
    ] {
        let port = daemon.port();
        let file = if extension.is_empty() {
            ""
        } else {
            "-extfile more"
        };
        script += &format!(
            "echo {extension} >more; openssl x509 -req -in csr -CA ca.pem -CAkey ca.key -set_serial 1 -out {port} {file}
             redis-server --bind 127.0.0.1 --port 0 --tls-port {port} --tls-cert-file {port} --tls-key-file key --tls-auth-clients no >{port}.log &
             until grep -q Ready {port}.log; do sleep 0.05; done\n"
        );
        let at = format!(
            "127.0.0.1:{port}'\ntls.ca.file = {:?}",
            daemon.folder.join("ca.pem")
        );
        for to in [
            "stream = 'a'\nto = 'rediss",
            "topic = 'a'\nto = 'kafka+tls",
            "exchange = 'a'\nto = 'amqps",
            "sign = 'none'\nto = 'https",
        ] {
            cases.push((format!("{to}://{at}"), (None, remedy)));
        }
        if extension.contains("other") {
            cases.push((
                format!("stream = 'a'\nto = 'rediss://{at}\ntls.server_name = 'other.test'"),
                DELIVERS,
            ));
        }
    }
    daemon.start(&(script + "echo all up; wait"), "all up");
    try_each(redis, &cases).await.gateway.shutdown().await;
}
