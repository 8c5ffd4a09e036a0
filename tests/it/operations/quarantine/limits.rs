//! The quarantine's limits. Storing refused requests must not slow senders down.

use std::time::Duration;

use sqlx::Executor;

use super::{WRONG, kept, order, refuse, shop};
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, client, enable_housekeeping, start};
use crate::support::metric;
use crate::support::postgres::database;
use crate::support::rows::count;
use crate::support::work::execute;

fn outcome(source: &str, outcome: &str) -> u64 {
    metric::counter(&format!(
        "hookgate_quarantined_total{{source=\"{source}\",outcome=\"{outcome}\"}}"
    ))
}

#[tokio::test]
async fn the_newest_requests_of_a_source_are_kept_over_all_gateways() {
    let database = database().await;
    let pool = database.pool().await;
    let limits = |requests, size| {
        format!(
            "{}[quarantine]\nrequests = {requests}\nsize = {size:?}\n",
            shop(WRONG, "")
        )
    };
    let one = start(&database, &limits(3, "64MB"), vec![]).await;
    let other = start(&database, &limits(3, "64MB"), vec![]).await;
    refuse(&one, &pool, &["evt_1", "evt_2"]).await;
    refuse(&other, &pool, &["evt_3"]).await;
    // Backdate the ids of these three requests, so that they sort before the two requests that follow. An id contains
    // its gateway's time, and the two gateways' clocks may differ slightly.
    execute(
        &pool,
        "update hookgate.refusals set id = overlay(id::text placing '0180' from 1)::uuid",
    )
    .await;
    let before = kept(&one, "").await;
    for (gateway, id) in [(&one, "evt_4"), (&other, "evt_5")] {
        assert_eq!(
            order(id)
                .send(gateway.ingest_addr().expect("listens"))
                .await
                .status,
            401
        );
    }
    let newer = async || {
        kept(&one, "")
            .await
            .iter()
            .filter(|id| !before.contains(id))
            .count()
    };
    eventually("the newer ones are kept", 2, newer).await;
    assert_eq!(kept(&one, "").await[2..], before[..1], "the oldest went");
    // Another source has its own limit.
    let to = one.ingest_addr().expect("listens");
    assert_eq!(
        Signed::github("1", "push", "{}")
            .with("x-hub-signature-256", "sha256=00")
            .send(to)
            .await
            .status,
        401
    );
    eventually("it is kept", 4, async || count(&pool, "refusals").await).await;
    one.shutdown().await;
    other.shutdown().await;

    let small = start(&database, &limits(3, "1kB"), vec![]).await;
    let url = format!(
        "http://{}/api/v1/configuration",
        small.operator_addr().expect("it has an API")
    );
    let shown: serde_json::Value = client()
        .get(&url)
        .send()
        .await
        .expect("an answer")
        .json()
        .await
        .expect("JSON");
    let confirm = client()
        .post(format!("{url}/confirm"))
        .json(&serde_json::json!({"code": shown["announced"]["code"]}));
    assert_eq!(confirm.send().await.expect("an answer").status(), 200);
    let longer = Signed::stripe("x".repeat(700)).to("shop");
    assert_eq!(
        longer
            .send(small.ingest_addr().expect("listens"))
            .await
            .status,
        401
    );
    eventually("as many as 1 kB holds", 1, async || {
        kept(&small, "?source=shop").await.len()
    })
    .await;
    small.shutdown().await;
}

/// Each `outcome` renders the metrics of all tests so far, which blocks its thread. The gateways need other threads, or
/// their writes can time out meanwhile.
#[tokio::test(flavor = "multi_thread")]
async fn the_quarantine_rate_limit_of_a_source_is_shared_by_all_gateways() {
    metric::counting();
    let database = database().await;
    let pool = database.pool().await;
    let source = "[source.rated]\nprovider = \"stripe\"\nsecrets = [{ literal = \"whsec_wrong\" }]\n[quarantine]\nrate = \"3/h\"\n";
    let (one, other) = (
        start(&database, source, vec![]).await,
        start(&database, source, vec![]).await,
    );
    for n in 0..10 {
        let to = if n % 2 == 0 { &one } else { &other }
            .ingest_addr()
            .expect("listens");
        assert_eq!(
            order(&format!("evt_{n}")).to("rated").send(to).await.status,
            401
        );
    }
    eventually("each is counted", [3, 7, 0], async || {
        ["kept", "rate", "failed"].map(|name| outcome("rated", name))
    })
    .await;
    assert_eq!(count(&pool, "refusals").await, 3);
    one.shutdown().await;
    other.shutdown().await;
}

#[tokio::test]
#[ignore = "system: waits for a lock timeout"]
async fn a_request_is_kept_if_its_first_write_times_out() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, &shop(WRONG, ""), vec![]).await;

    // Hold the quarantine's lock, as a slow write of another gateway would.
    let mut held = pool.begin().await.expect("a transaction");
    held.execute("select pg_advisory_xact_lock(hashtext('hookgate.refusals'))")
        .await
        .expect("the lock");
    let to = gateway.ingest_addr().expect("listens");
    assert_eq!(order("evt_1").send(to).await.status, 401);

    let waiting_transaction = async || {
        let query = "select max(xact_start)::text from pg_stat_activity
                      where datname = current_database() and wait_event = 'advisory' and query like '%hookgate.refusals%'";
        sqlx::query_scalar::<_, Option<String>>(query)
            .fetch_one(&pool)
            .await
            .expect("a row")
    };
    eventually("the write waits", true, async || {
        waiting_transaction().await.is_some()
    })
    .await;
    let first = waiting_transaction().await;
    eventually("the write times out", true, async || {
        waiting_transaction().await != first
    })
    .await;
    held.rollback().await.expect("released");

    eventually("it is kept", 1, async || count(&pool, "refusals").await).await;
    gateway.shutdown().await;
}

#[tokio::test]
async fn quarantine_can_be_disabled_for_one_source_or_for_all() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, &shop(WRONG, "quarantine = false"), vec![]).await;
    let to = gateway.ingest_addr().expect("listens");
    assert_eq!(order("evt_1").send(to).await.status, 401);
    let other = Signed::github("1", "push", "{}").with("x-hub-signature-256", "sha256=00");
    assert_eq!(other.send(to).await.status, 401);
    eventually("the later one is kept", 1, async || {
        count(&pool, "refusals").await
    })
    .await;
    assert_eq!(kept(&gateway, "?source=github").await.len(), 1);
    gateway.shutdown().await;

    let all = format!("{}[source_defaults]\nquarantine = false\n", shop(WRONG, ""));
    let gateway = start(&database, &all, vec![]).await;
    assert_eq!(
        order("evt_2")
            .send(gateway.ingest_addr().expect("listens"))
            .await
            .status,
        401
    );
    gateway.shutdown().await;
    assert_eq!(
        count(&pool, "refusals").await,
        1,
        "a stopped gateway has written everything"
    );
}

/// While the quarantine can't be written to, all requests still get their usual responses. The refused ones are
/// stored afterwards.
#[tokio::test]
#[ignore = "system: puts the gateway under load"]
async fn a_blocked_quarantine_delays_no_requests_and_loses_none() {
    metric::counting();
    let database = database().await;
    let pool = database.pool().await;
    let source = "[source.flooded]\nprovider = \"stripe\"\nsecrets = [{ literal = \"whsec_wrong\" }]\n[quarantine]\nrate = \"100000/s\"\n";
    let gateway = start(&database, source, vec![]).await;
    let to = gateway.ingest_addr().expect("listens");
    let mut held = pool.begin().await.expect("a transaction");
    held.execute("lock table hookgate.refusals")
        .await
        .expect("the lock");
    let flood = async {
        for n in 0..40 {
            assert_eq!(
                order(&format!("evt_{n}"))
                    .to("flooded")
                    .send(to)
                    .await
                    .status,
                401
            );
        }
    };
    let good = async {
        for n in 0..40 {
            assert_eq!(
                Signed::stripe_event(&format!("evt_{n}"), "a.b", "x")
                    .send_with_retries(to)
                    .await
                    .status,
                202
            );
        }
    };
    tokio::time::timeout(Duration::from_secs(60), async { tokio::join!(flood, good) })
        .await
        .expect("no request waits");
    // The outage outlasts several of the writer's attempts.
    tokio::time::sleep(Duration::from_secs(21)).await;
    held.rollback().await.expect("released");
    eventually("all are kept", 40, async || outcome("flooded", "kept")).await;
    assert!(
        Signed::stripe("x".repeat(1 << 20))
            .to("flooded")
            .send(to)
            .await
            .status
            == 401
    );
    eventually("a very large one is not kept", 1, async || {
        outcome("flooded", "too_large")
    })
    .await;
    gateway.shutdown().await;
}

#[tokio::test]
async fn quarantined_requests_expire_with_their_sources_retention_unless_they_are_authentic() {
    enable_housekeeping();
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, &shop(WRONG, "retention = \"short\""), vec![]).await;
    refuse(&gateway, &pool, &["evt_1", "evt_2", "evt_3"]).await;
    gateway.shutdown().await;
    execute(
        &pool,
        "update hookgate.refusals set received_at = received_at - interval '8 days' where id = (select min(id::text)::uuid from hookgate.refusals)",
    )
    .await;
    let authentic = "update hookgate.refusals set received_at = received_at - interval '8 days', reason = 'secret_corrected'
                      where id = (select max(id::text)::uuid from hookgate.refusals)";
    execute(&pool, authentic).await;
    let gateway = start(&database, &shop(WRONG, "retention = \"short\""), vec![]).await;
    eventually("the old one is gone", 2, async || {
        count(&pool, "refusals").await
    })
    .await;
    assert_eq!(
        count(&pool, "refusals where reason = 'secret_corrected'").await,
        1
    );
    gateway.shutdown().await;
}
