//! Tests gateways that start while their database is away.

mod program;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use hookgate::config::{Mode, Settings};
use hookgate::{Running, on};
use hookgate_config::ProcessRole;
use serde_json::json;
use sqlx::PgPool;
use tempfile::TempDir;

use crate::support::eventually::eventually;
use crate::support::gateway::{
    GITHUB_SECRET, Signed, client, config, enable_housekeeping, gateway_builder, start, start_with,
    toml,
};
use crate::support::operator::{get, post};
use crate::support::postgres::{TestDatabase, database, use_fresh_databases};
use crate::support::proxy::Proxy;
use crate::support::recording_handler::recording_handler;
use crate::support::rows::{count, tables_with};
use crate::support::s3::S3;
use crate::support::work::execute;

/// A database behind a proxy that is cut, and a folder for an intake log.
struct Outage {
    database: TestDatabase,
    pool: PgPool,
    proxy: Proxy,
    through: TestDatabase,
    folder: TempDir,
}

impl Outage {
    async fn new() -> Self {
        let database = database().await;
        let (proxy, through) = Proxy::before(&database).await;
        proxy.cut();
        Self {
            pool: database.pool().await,
            database,
            proxy,
            through,
            folder: tempfile::tempdir().unwrap(),
        }
    }

    fn with_log(&self, more: &str) -> Settings {
        config(
            &self.through,
            &format!(
                "[intake]\nlog = 'local'\nfolder = {:?}\n{more}",
                self.folder.path()
            ),
        )
    }
}

async fn status(at: SocketAddr, path: &str) -> u16 {
    client()
        .get(format!("http://{at}{path}"))
        .send()
        .await
        .unwrap()
        .status()
        .as_u16()
}

/// Sends an event that must be buffered, and returns its delivery's id.
async fn spool(gateway: &Running, event: Signed) -> String {
    let answer = event.send(gateway.ingest_addr().unwrap()).await;
    assert_eq!(answer.outcome(), "spooled");
    answer.id().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn events_buffered_at_startup_stay_sealed_and_reach_every_handler_in_order() {
    const MARK: &str = "a-customers-private-words";
    let outage = Outage::new().await;
    let sealing = format!(
        "[secrets]\nseal_payloads = true\nsealing_key = {{ literal = '{}=' }}",
        "A".repeat(43)
    );
    let (all, mut all_runs) = recording_handler(
        on("stripe", &["*"])
            .name("all")
            .order(hookgate::Order::Lane),
    );
    let (paid, mut paid_runs) = recording_handler(on("stripe", &["invoice.paid"]).name("paid"));
    let gateway = start_with(outage.with_log(&sealing), vec![all, paid]).await;
    let (ingest, operator) = (
        gateway.ingest_addr().unwrap(),
        gateway.operator_addr().unwrap(),
    );

    let event = |id: &str, kind: &str| {
        Signed::stripe(
            json!({"id": id, "type": kind, "note": MARK, "data": {"object": {"id": "in_1"}}})
                .to_string(),
        )
    };
    let ids = [
        spool(&gateway, event("evt_1", "a.b")).await,
        spool(&gateway, event("evt_2", "invoice.paid")).await,
    ];
    let mut forged = event("evt_3", "a.b");
    forged.body.push(b' ');
    assert_eq!(forged.send(ingest).await.status, 401);
    for (at, path, expected) in [
        (ingest, "/healthz", 200),
        (ingest, "/readyz", 200),
        (operator, "/readyz", 200),
        (operator, "/metrics", 200),
        (operator, "/api/v1/refusals", 200),
        (operator, "/api/v1/deliveries", 503),
    ] {
        assert_eq!(status(at, path).await, expected, "{path}");
    }
    assert_eq!(get(&gateway, "intake").await["deliveries"], 2);
    for file in std::fs::read_dir(outage.folder.path()).unwrap() {
        // A temporary file may be gone by now.
        let bytes = std::fs::read(file.unwrap().path()).unwrap_or_default();
        assert!(!String::from_utf8_lossy(&bytes).contains(MARK));
    }

    outage.proxy.open();
    gateway.started().await.unwrap();
    assert_eq!([all_runs.next().await, all_runs.next().await], ids);
    assert_eq!(paid_runs.next().await, ids[1]);
    eventually("the forged one is kept", 1, async || {
        count(&outage.pool, "refusals where data_key is not null").await
    })
    .await;
    assert_eq!(
        count(&outage.pool, "deliveries where data_key is not null").await,
        2
    );
    assert_eq!(tables_with(&outage.pool, MARK).await, Vec::<String>::new());
    assert_eq!(status(operator, "/api/v1/deliveries").await, 200);
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn a_platforms_first_gateway_buffers_in_a_bucket_and_then_makes_the_schema() {
    use_fresh_databases();
    enable_housekeeping();
    let (outage, s3) = (Outage::new().await, S3::start().await);
    execute(&outage.pool, "drop schema hookgate cascade").await;
    let more = format!(
        "{}[intake]\nlog = 's3'\nurl = 's3://hooks/intake'\n\
         [secrets]\nseal_payloads = true\nsealing_key = {{ literal = '{}=' }}",
        s3.section(),
        "A".repeat(43)
    );
    let file = toml(&outage.through, &more).replace("[server]\n", "[server]\nplatform = true\n");
    let settings = Settings::from_toml(&file, &BTreeMap::new(), Mode::Dev).unwrap();
    let (handler, mut runs) = recording_handler(
        on("stripe", &["*"])
            .name("book")
            .order(hookgate::Order::Lane),
    );
    let gateway = gateway_builder()
        .settings(settings)
        .handler(handler)
        .start()
        .await
        .unwrap();
    let event = |id| Signed::stripe_event(id, "a.b", "in_1");
    let ids = [
        spool(&gateway, event("evt_1")).await,
        spool(&gateway, event("evt_2")).await,
    ];
    assert_eq!(status(gateway.ingest_addr().unwrap(), "/readyz").await, 200);

    outage.proxy.open();
    gateway.started().await.unwrap();
    assert_eq!([runs.next().await, runs.next().await], ids);
    assert_eq!(
        count(&outage.pool, "deliveries where data_key is not null").await,
        2
    );
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_that_need_the_database_get_503_while_startup_waits_for_it() {
    let outage = Outage::new().await;
    let sources = format!(
        "[source.payments]\nprovider = 'api'\nsecrets = [{{ name = 'acme', literal = 'token-of-acme-01' }}]\n\
         [source.elsewhere]\nprovider = 'github'\nsecrets = [{{ literal = {GITHUB_SECRET:?} }}]\nrespond_within = '2s'"
    );
    let (responder, _runs) =
        recording_handler(on("github", &["issues"]).name("responder").respond());
    let gateway = start_with(outage.with_log(&sources), vec![responder]).await;
    let at = gateway.ingest_addr().unwrap();

    spool(&gateway, Signed::github("1", "push", "{}")).await;
    let by_another_clock =
        Signed::standard_at("msg_1", "{}", chrono::Utc::now().timestamp() - 3600);
    for request in [
        Signed::github("2", "issues", "{}"),
        Signed::github("3", "push", "{}").to("elsewhere"),
        by_another_clock,
    ] {
        let answer = request.send(at).await;
        assert!(
            answer.status == 503 && answer.headers.contains_key("retry-after"),
            "{answer:?}"
        );
    }
    let url = format!("http://{at}/in/payments/pay");
    for command in [
        client()
            .post(&url)
            .header("idempotency-key", "k1")
            .body("{}"),
        client().get(format!("{url}/k1")),
    ] {
        assert_eq!(
            command
                .bearer_auth("token-of-acme-01")
                .send()
                .await
                .unwrap()
                .status(),
            503
        );
    }
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_an_intake_log_start_fails_in_an_outage_unless_wait_for_database_is_set() {
    let outage = Outage::new().await;
    let builder = || gateway_builder().settings(config(&outage.through, ""));
    assert!(builder().start().await.unwrap_err().is_database());
    let impatient = gateway_builder()
        .settings(outage.with_log(""))
        .wait_for_database(false);
    assert!(impatient.start().await.unwrap_err().is_database());

    outage.proxy.silence();
    let gateway = builder().wait_for_database(true).start().await.unwrap();
    let (at, event) = (
        gateway.ingest_addr().unwrap(),
        Signed::stripe_event("evt_1", "a.b", "in_1"),
    );
    assert_eq!(
        (status(at, "/healthz").await, status(at, "/readyz").await),
        (200, 503)
    );
    assert_eq!(event.send(at).await.status, 503);

    outage.proxy.open();
    gateway.started().await.unwrap();
    assert_eq!(event.send_with_retries(at).await.outcome(), "unrouted");
    eventually("it is ready", 200, async || {
        status(gateway.operator_addr().unwrap(), "/readyz").await
    })
    .await;
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schema_error_aborts_startup_and_the_next_start_records_buffered_events() {
    let outage = Outage::new().await;
    let gateway = start_with(outage.with_log(""), Vec::new()).await;
    let id = spool(&gateway, Signed::stripe_event("evt_1", "a.b", "in_1")).await;
    execute(
        &outage.pool,
        "update hookgate.migrations set version = -version where version = 1",
    )
    .await;
    outage.proxy.open();
    let fault = gateway.started().await.unwrap_err();
    assert!(
        fault.is_schema() && fault.to_string().contains("hookgate migrate"),
        "{fault}"
    );
    gateway.stopped().await;
    gateway.shutdown().await;
    // A fault that is found at once leaves the log free too.
    assert!(
        gateway_builder()
            .settings(outage.with_log(""))
            .start()
            .await
            .unwrap_err()
            .is_schema()
    );
    assert_eq!(count(&outage.pool, "deliveries").await, 0);

    execute(
        &outage.pool,
        "update hookgate.migrations set version = abs(version)",
    )
    .await;
    let (handler, mut runs) = recording_handler(on("stripe", &["*"]).name("book"));
    let gateway = start_with(outage.with_log(""), vec![handler]).await;
    assert_eq!(runs.next().await, id);
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_without_a_worker_lets_workers_register_before_it_records() {
    let outage = Outage::new().await;
    let mut receiving = outage.with_log("");
    receiving.server.roles = [ProcessRole::Ingest].into();
    let gateway = start_with(receiving, Vec::new()).await;
    let id = spool(&gateway, Signed::stripe_event("evt_1", "a.b", "in_1")).await;
    outage.proxy.open();
    eventually("it has met the database", 1, async || {
        count(&outage.pool, "processes").await
    })
    .await;

    let (handler, mut runs) = recording_handler(on("stripe", &["*"]).name("book"));
    let worker = start(&outage.database, "", vec![handler]).await;
    assert_eq!(runs.next().await, id);
    tokio::join!(gateway.shutdown(), worker.shutdown());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn a_gateway_that_must_refuse_all_endpoints_is_not_ready() {
    let outage = Outage::new().await;
    let with_key = async |letter: &str| {
        let key = format!(
            "[secrets]\nsealing_key = {{ literal = '{}A=' }}",
            letter.repeat(42)
        );
        let log = format!(
            "[intake]\nlog = 'local'\nfolder = {:?}",
            outage.folder.path().join(letter)
        );
        let file = toml(
            &outage.through,
            &format!("{key}\n{log}\n[source.shop]\nprovider = 'github'\ntemplate = true"),
        );
        gateway_builder()
            .settings(Settings::from_toml(&file, &BTreeMap::new(), Mode::Dev).unwrap())
            .start()
            .await
            .unwrap()
    };
    let answers = async |gateway: &Running| {
        let (ingest, operator) = (
            gateway.ingest_addr().unwrap(),
            gateway.operator_addr().unwrap(),
        );
        [
            status(ingest, "/readyz").await,
            status(operator, "/readyz").await,
        ]
    };
    let gateway = with_key("A").await;
    assert_eq!(
        answers(&gateway).await,
        [503, 503],
        "it has read no endpoints"
    );
    outage.proxy.open();
    eventually("it has read them", [200, 200], async || {
        answers(&gateway).await
    })
    .await;
    let endpoint = json!({"name": "shop.acme", "secret": GITHUB_SECRET});
    eventually("one is made", true, async || {
        post(&gateway, "endpoints", endpoint.clone())
            .await
            .0
            .is_success()
    })
    .await;

    let other_key = with_key("B").await;
    assert_eq!(answers(&other_key).await, [503, 503], "it can open none");
    outage.proxy.cut();
    assert_eq!(
        answers(&gateway).await,
        [200, 200],
        "it knows them in an outage"
    );
    tokio::join!(gateway.shutdown(), other_key.shutdown());
}
