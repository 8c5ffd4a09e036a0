//! Tests that a request is not acknowledged while only the primary has it, even if its commit has returned.

use std::time::{Duration, Instant};

use hookgate::{Running, on};
use serde_json::json;
use sqlx::PgPool;
use tokio_util::task::AbortOnDropHandle;

use super::{Pair, accepts, builder, get, names, send};
use crate::support::controlled_handler::controlled_handler;
use crate::support::eventually::eventually;
use crate::support::gateway::{STRIPE_SECRET, Signed, client, enable_housekeeping, toml};

const WAITING: &str = "from pg_stat_activity where wait_event = 'SyncRep'";

impl Pair {
    /// Freezes the standby when the next row of `table` is inserted: after the gateway has found all well, and before
    /// it commits. If `is_noticed`, the primary also loses its connection to the standby.
    fn lose_standby_at(&self, table: &str, is_noticed: bool) {
        let name = format!("lose_{}", uuid::Uuid::now_v7().simple());
        self.sql(&format!(
            "create sequence {name};
             create function {name}() returns trigger language plpgsql security definer as $f$ begin
                 if nextval('{name}') = 1 then
                     copy (select where false) to program $p$cd ..; {}$p$;
                     perform pg_terminate_backend(pid) from pg_stat_replication where {is_noticed};
                 end if;
                 return null;
             end $f$;
             create trigger {name} after insert on hookgate.{table} for each row execute function {name}()",
            self.site.signalling("standby", "STOP")
        ));
    }

    /// Lets the standby go on, and waits until the gateway has noticed.
    async fn regain_standby(&self, gateway: &Running) {
        self.site.signal("standby", "CONT");
        accepts(gateway, &uuid::Uuid::now_v7().to_string()).await;
    }
}

/// Cancels each wait for the standby, so that every commit returns as a success.
fn cancelling(pool: PgPool) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(tokio::spawn(async move {
        loop {
            let cancel = sqlx::AssertSqlSafe(format!(
                "select pg_cancel_backend(pid) {WAITING} and {IS_LOST}"
            ));
            sqlx::query(cancel).execute(&pool).await.unwrap();
            tokio::time::sleep(Duration::from_millis(25)).await;
        }
    }))
}

/// Tells a lasting wait from those of a healthy standby. A cancel that came too late would hit the next statement.
const IS_LOST: &str = "query_start < clock_timestamp() - interval '150 ms'";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn neither_a_request_nor_its_retry_is_acknowledged_even_after_the_primary_restarts() {
    enable_housekeeping();
    let pair = Pair::new().await;
    let gateway = builder(&pair.toml("")).start().await.unwrap();
    accepts(&gateway, "evt_0").await;
    let is_stored =
        |port, id: &str| pair.count(port, &format!("deliveries where provider_id = '{id}'")) == 1;
    let waits = async || {
        pair.sql(&format!(
            "select count(*) > 0 {WAITING} and application_name = 'hookgate ingest'"
        ))
    };

    // The primary goes on listing a frozen standby, so only its position tells.
    pair.lose_standby_at("deliveries", false);
    let canceller = cancelling(pair.database("postgres").pool().await);
    assert_eq!(send(&gateway, "cancelled").await, 503);
    eventually("the primary has it", true, async || {
        is_stored(pair.primary, "cancelled")
    })
    .await;
    names(&gateway, "have not confirmed a commit").await;
    assert_eq!(send(&gateway, "cancelled").await, 503);
    drop(canceller);
    pair.regain_standby(&gateway).await;

    pair.lose_standby_at("deliveries", true);
    let releasing = async {
        eventually("the commit waits", "t".to_owned(), waits).await;
        pair.set("synchronous_standby_names = ''");
    };
    assert_eq!(tokio::join!(send(&gateway, "released"), releasing).0, 503);
    eventually("the primary has it", true, async || {
        is_stored(pair.primary, "released")
    })
    .await;
    pair.set("synchronous_standby_names = 'standby'");
    pair.regain_standby(&gateway).await;

    pair.lose_standby_at("deliveries", true);
    assert_eq!(send(&gateway, "restarted").await, 503);
    eventually("the commit waits", "t".to_owned(), waits).await;
    pair.site
        .run("pg_ctl -D primary -l primary.log -m immediate -w restart");
    assert!(is_stored(pair.primary, "restarted"));
    names(&gateway, "too few synchronous standbys").await;
    assert_eq!(send(&gateway, "restarted").await, 503);
    pair.regain_standby(&gateway).await;

    for id in ["cancelled", "released", "restarted"] {
        accepts(&gateway, id).await;
        eventually("the standby has it once", true, async || {
            is_stored(pair.standby, id)
        })
        .await;
    }
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn every_kind_of_acknowledgement_and_the_intake_drain_wait_for_the_standby() {
    enable_housekeeping();
    let pair = Pair::new().await;
    let sources = format!(
        "secrets.sealing_key = {{ literal = '{}=' }}\n\
         source.paired = {{ provider = 'asana', secrets = [] }}\n\
         source.orders = {{ provider = 'api', secrets = [{{ name = 'shop', literal = 'token-of-the-shop' }}] }}\n\
         [source.asks]\nprovider = 'stripe'\nsecrets = [{{ literal = '{STRIPE_SECRET}' }}]\nrespond_within = '2s'",
        "A".repeat(43)
    );
    let (handler, mut calls) = controlled_handler(on("asks", &["*"]).name("answer").respond());
    let gateway = builder(&pair.toml(&sources))
        .handler(handler)
        .start()
        .await
        .unwrap();
    let to = gateway.ingest_addr().unwrap();
    let window = format!(
        "http://{}/api/v1/sources/paired/pair",
        gateway.operator_addr().unwrap()
    );
    accepts(&gateway, "evt_1").await;
    client()
        .post(window)
        .json(&json!({ "for": "10m" }))
        .send()
        .await
        .unwrap()
        .error_for_status()
        .unwrap();
    let _canceller = cancelling(pair.database("postgres").pool().await);

    let signed = |signed: Signed| {
        let request = client()
            .post(format!("http://{to}/in/stripe"))
            .body(signed.body);
        signed
            .headers
            .iter()
            .fold(request, |request, (name, value)| {
                request.header(name, value)
            })
    };
    let order = |request: reqwest::RequestBuilder| request.bearer_auth("token-of-the-shop");
    let table = [
        (
            "copies",
            signed(Signed::stripe_event("evt_1", "a.b", "in_1")),
        ),
        (
            "conflicts",
            signed(Signed::stripe_event("evt_1", "a.b", "in_2")),
        ),
        (
            "deliveries",
            order(
                client()
                    .post(format!("http://{to}/in/orders/pay"))
                    .header("idempotency-key", "k"),
            ),
        ),
        (
            "paired_secrets",
            client()
                .post(format!("http://{to}/in/paired"))
                .header("x-hook-secret", "s".repeat(32)),
        ),
    ];
    let status = async |request: &reqwest::RequestBuilder| {
        request.try_clone().unwrap().send().await.unwrap().status()
    };
    let state = order(client().get(format!("http://{to}/in/orders/pay/k")));
    for (table, request) in table {
        let before = pair.count(pair.primary, table);
        pair.lose_standby_at(table, true);
        assert_eq!(status(&request).await, 503, "{table}");
        eventually("the primary has it", true, async || {
            pair.count(pair.primary, table) > before
        })
        .await;
        assert_eq!(
            [status(&request).await, status(&state).await],
            [503, 503],
            "{table}"
        );
        pair.regain_standby(&gateway).await;
        eventually(table, true, async || status(&request).await.is_success()).await;
    }
    assert_eq!(status(&state).await, 200);

    // The request is on the standby and its answer is not, so the sender gets the plain acknowledgement.
    let ask = async || {
        Signed::stripe_event("evt_2", "a.b", "in_1")
            .to("asks")
            .send(to)
            .await
            .status
    };
    let answering = async {
        let call = calls.next().await;
        pair.lose_standby_at("answers", true);
        call.respond(203, "text/plain", "yes");
        call.succeed();
    };
    assert_ne!(tokio::join!(ask(), answering).0, 203);
    eventually("the primary has it", 1, async || {
        pair.count(pair.primary, "answers")
    })
    .await;
    assert_eq!(ask().await, 503);
    pair.regain_standby(&gateway).await;
    eventually("the stored answer is given", 203, ask).await;
    gateway.shutdown().await;

    let folder = tempfile::tempdir().unwrap();
    let intake = format!(
        "intake = {{ log = 'local', folder = {:?} }}\n{sources}",
        folder.path()
    );
    let gateway = builder(&pair.toml(&intake)).start().await.unwrap();
    let buffered = async || get(&gateway, "api/v1/intake").await["deliveries"].clone();
    pair.set("synchronous_standby_names = ''");
    let spooled = async || {
        Signed::stripe_event("evt_1", "a.b", "in_1")
            .send(gateway.ingest_addr().unwrap())
            .await
            .outcome()
            == "spooled"
    };
    eventually("requests go to the log", true, spooled).await;
    assert_eq!(send(&gateway, "drained").await, 202);
    pair.lose_standby_at("deliveries", true);
    pair.set("synchronous_standby_names = 'standby'");
    eventually("the primary has it", 1, async || {
        pair.count(pair.primary, "deliveries where provider_id = 'drained'")
    })
    .await;
    let is_named = async || {
        get(&gateway, "readyz")
            .await
            .to_string()
            .contains("too few synchronous standbys")
    };
    eventually("the loss is noticed", true, is_named).await;
    assert_ne!(buffered().await, 0);
    pair.site.signal("standby", "CONT");
    eventually("the log is empty", json!(0), buffered).await;
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn a_proxy_sends_nothing_under_a_key_that_only_the_primary_has() {
    enable_housekeeping();
    // The API refuses connections, so 502 shows that the proxy went on to send.
    let api = tokio::net::TcpSocket::new_v4().unwrap();
    api.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let pair = Pair::new().await;
    let proxy = format!(
        "[proxy.pay]\nlisten = '127.0.0.1:0'\nto = 'http://{}'",
        api.local_addr().unwrap()
    );
    let gateway = builder(&pair.toml(&proxy)).start().await.unwrap();
    let url = format!("http://{}/charges", gateway.proxy_addr("pay").unwrap());
    let charge = async || {
        client()
            .post(&url)
            .header("idempotency-key", "k")
            .send()
            .await
            .unwrap()
            .status()
            .as_u16()
    };
    eventually("the request is sent", 502, async || charge().await).await;

    pair.lose_standby_at("proxy_keys", false);
    let canceller = cancelling(pair.database("postgres").pool().await);
    assert_eq!(charge().await, 503);
    drop(canceller);
    pair.regain_standby(&gateway).await;
    eventually("the key is free again", 502, async || charge().await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn without_a_standby_admin_changes_get_503_and_status_reports_no_missing_process() {
    enable_housekeeping();
    let pair = Pair::new().await;
    let (handler, _calls) = controlled_handler(on("stripe", &["*"]).name("all"));
    let gateway = builder(&pair.toml(""))
        .handler(handler)
        .start()
        .await
        .unwrap();
    accepts(&gateway, "evt_0").await;
    let change = async |path: &str| {
        let url = format!("http://{}/api/v1/{path}", gateway.operator_addr().unwrap());
        let answer = client()
            .post(url)
            .json(&json!({"handler": "all"}))
            .send()
            .await
            .unwrap();
        (answer.status().as_u16(), answer.text().await.unwrap())
    };
    // As if the heartbeats had waited for long. Their rows stay old, like those of commits that never end.
    pair.sql(
        "create function stale() returns trigger language plpgsql as $$ begin new.seen_at = 'epoch'; return new; end $$;
         create trigger stale before update on hookgate.processes for each row execute function stale();
         update hookgate.processes set seen_at = 'epoch'",
    );
    let misses = async || {
        get(&gateway, "api/v1/attention")
            .await
            .to_string()
            .contains("Start a process")
    };
    eventually("with a standby, that counts", true, misses).await;

    pair.lose_standby_at("audit", false);
    for (path, words) in [
        ("pause", "may still take effect"),
        ("resume", "Nothing was changed"),
    ] {
        let (status, text) = change(path).await;
        assert!(
            status == 503 && text.contains(words) && text.contains("have not confirmed a commit"),
            "{text}"
        );
    }
    names(&gateway, "have not confirmed a commit").await;
    assert!(!misses().await);
    pair.regain_standby(&gateway).await;
    eventually("changes are made again", 200, async || {
        change("resume").await.0
    })
    .await;
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn readiness_names_a_missing_standby_even_if_replication_is_not_required() {
    enable_housekeeping();
    let pair = Pair::new().await;
    let config = toml(&pair.database("app"), "");
    let gateway = builder(&config).start().await.unwrap();
    accepts(&gateway, "evt_0").await;

    pair.set("synchronous_standby_names = 'gone'");
    eventually("a webhook is rejected", 503, async || {
        send(&gateway, &uuid::Uuid::now_v7().to_string()).await
    })
    .await;

    // A failed write alone keeps a gateway unready for five seconds.
    let rejected_at = Instant::now();
    eventually("it stays unready", true, async || {
        assert_eq!(get(&gateway, "readyz").await["ready"], false);
        rejected_at.elapsed() > Duration::from_secs(8)
    })
    .await;
    names(&gateway, "synchronous standby").await;

    pair.set("synchronous_standby_names = 'standby'");
    eventually("it is ready without a webhook", json!(true), async || {
        get(&gateway, "readyz").await["ready"].clone()
    })
    .await;
    gateway.shutdown().await;
}
