//! Tests that erasures and legal holds select quarantined requests as they select deliveries.

use hookgate::Running;
use serde_json::json;
use sqlx::PgPool;

use super::erase;
use super::keys::{CUSTOMER, hold, invoice, ordering, plan, with_key};
use crate::operations::quarantine::{WRONG, shop};
use crate::support::eventually::eventually;
use crate::support::gateway::{enable_housekeeping, start};
use crate::support::postgres::each_case;
use crate::support::work::{database_with_effects, execute};

/// Sends invoice number `n` of this customer to a source with a wrong secret, and waits until it is in the quarantine.
async fn refuse(gateway: &Running, pool: &PgPool, n: u32, customer: &str) {
    assert_eq!(
        invoice(n, customer)
            .to("shop")
            .send(gateway.ingest_addr().expect("listens"))
            .await
            .status,
        401
    );
    eventually("it is kept", true, async || {
        kept(pool).await.contains(&format!("evt_{n}"))
    })
    .await;
}

async fn kept(pool: &PgPool) -> Vec<String> {
    let sql = "select convert_from(body, 'UTF8')::json ->> 'id' from hookgate.refusals order by id";
    sqlx::query_scalar(sql)
        .fetch_all(pool)
        .await
        .expect("read refusals")
}

/// Every request mentions `cus_1`, but only the first has that key.
#[tokio::test]
async fn an_erasure_and_its_plan_match_rejected_requests_by_exact_key() {
    let by_source = (
        shop(WRONG, &format!("ordering_key = {CUSTOMER:?}")),
        Vec::new(),
    );
    let by_handler = (shop(WRONG, ""), vec![ordering("shop", "billing", CUSTOMER)]);
    for (source, handlers) in each_case([by_source, by_handler]) {
        let (database, pool) = database_with_effects().await;
        let gateway = start(&database, &source, handlers).await;
        for (n, customer) in [(1, "cus_1"), (2, "cus_10"), (3, "cus_2")] {
            refuse(&gateway, &pool, n, customer).await;
        }
        let planned = plan(&gateway, with_key("cus_1")).await;
        let erasure = erase(&gateway, with_key("cus_1")).await;
        assert_eq!(kept(&pool).await, ["evt_2", "evt_3"]);
        assert_eq!(
            (&planned["refusals"], &erasure["refusals"]),
            (&json!(1), &json!(1)),
            "{planned} {erasure}"
        );
        gateway.shutdown().await;
    }
}

#[tokio::test]
async fn a_legal_hold_by_key_or_event_protects_rejected_requests() {
    let (database, pool) = database_with_effects().await;
    let gateway = start(
        &database,
        &shop(WRONG, ""),
        vec![ordering("shop", "billing", CUSTOMER)],
    )
    .await;
    hold(&gateway, with_key("cus_2")).await;
    for (n, customer) in [(1, "cus_2"), (2, "cus_20"), (3, "cus_3")] {
        refuse(&gateway, &pool, n, customer).await;
    }
    hold(
        &gateway,
        json!({"filter": {"ordering_key": "in_3", "event": "invoice.*"}}),
    )
    .await;
    let all = json!({"filter": {"source": "shop"}});
    let planned = plan(&gateway, all.clone()).await;
    let erasure = erase(&gateway, all).await;
    assert_eq!(kept(&pool).await, ["evt_1", "evt_3"]);
    for counts in [planned, erasure] {
        assert_eq!(
            (&counts["refusals"], &counts["held_refusals"]),
            (&json!(1), &json!(2)),
            "{counts}"
        );
    }
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_rejected_request_under_legal_hold_survives_the_quarantine_limit_and_expiry() {
    enable_housekeeping();
    let (database, pool) = database_with_effects().await;
    let settings = format!("{}[quarantine]\nrequests = 2\n", shop(WRONG, ""));
    let gateway = start(&database, &settings, Vec::new()).await;
    hold(&gateway, with_key("in_1")).await;
    for n in 1..=4 {
        refuse(&gateway, &pool, n, "cus_1").await;
    }
    eventually(
        "the limit spares it",
        ["evt_1", "evt_4"].map(str::to_owned).to_vec(),
        async || kept(&pool).await,
    )
    .await;
    gateway.shutdown().await;
    execute(
        &pool,
        "update hookgate.refusals set received_at = now() - interval '10 years'",
    )
    .await;
    let gateway = start(&database, &settings, Vec::new()).await;
    eventually("expiry spares it", vec!["evt_1".to_owned()], async || {
        kept(&pool).await
    })
    .await;
    gateway.shutdown().await;
}
