//! Tests for how long rejected requests are reported.

use hookgate::{Running, on};
use serde_json::Value;
use sqlx::PgPool;

use super::{incident_types, skip_alert_delays};
use crate::operations::quarantine::{WRONG, order, refuse, shop};
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, client, shorten_intervals, start};
use crate::support::operator::{command, get};
use crate::support::postgres::database;
use crate::support::recording_handler::recording_handler;
use crate::support::rows::count;
use crate::support::work::execute;

const TWO_OLD: &str = "2 requests were rejected at source shop (signature_mismatch), and it has accepted no webhook since";

async fn summaries(gateway: &Running) -> Vec<String> {
    let attention = get(gateway, "attention").await;
    let findings = attention["findings"].as_array().unwrap().iter();
    let summary = |finding: &Value| finding["summary"].as_str().unwrap().to_owned();
    findings
        .filter(|finding| finding["kind"] == "request.refused")
        .map(summary)
        .collect()
}

async fn let_two_hours_pass(pool: &PgPool) {
    execute(
        pool,
        "update hookgate.refusals set received_at = received_at - interval '2 hours';
         update hookgate.sources set refusals_dismissed_at = refusals_dismissed_at - interval '2 hours'",
    )
    .await;
}

#[tokio::test]
async fn rejected_webhooks_are_reported_until_the_source_accepts_a_later_one() {
    shorten_intervals();
    let database = database().await;
    let pool = database.pool().await;
    let (reader, _runs) = recording_handler(on("hookgate", &["*"]).name("reader"));
    let config = "[source.shop]\nprovider = 'github'\nsecrets = [{ literal = \"It's a Secret to Everybody\" }]";
    let gateway = start(&database, config, vec![reader]).await;
    let address = gateway.ingest_addr().unwrap();
    let push = |id| Signed::github(id, "push", "{\"ref\": \"main\"}").to("shop");
    let reject = async |id, total: i64| {
        let body = b"{\"ref\": \"other\"}".to_vec();
        assert_eq!(Signed { body, ..push(id) }.send(address).await.status, 401);
        eventually("it is quarantined", total, async || {
            count(&pool, "refusals").await
        })
        .await;
        let_two_hours_pass(&pool).await;
    };

    for _ in 0..3 {
        let scan = client()
            .post(format!("http://{address}/in/shop"))
            .body("user=admin");
        assert_eq!(scan.send().await.unwrap().status(), 401);
    }
    reject("first", 4).await;
    assert_eq!(
        summaries(&gateway).await,
        [""; 0],
        "a scanner and one forgery"
    );

    reject("second", 5).await;
    assert_eq!(summaries(&gateway).await, [TWO_OLD]);
    eventually("the alert", true, async || {
        skip_alert_delays(&pool).await;
        incident_types(&pool).await.contains("request.refused")
    })
    .await;

    assert_eq!(push("third").send(address).await.outcome(), "unrouted");
    assert_eq!(summaries(&gateway).await, [""; 0]);
    gateway.shutdown().await;

    let restarted = start(&database, config, Vec::new()).await;
    assert_eq!(summaries(&restarted).await, [""; 0]);
    restarted.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dismissed_requests_stay_in_quarantine_and_later_ones_are_reported() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, &shop(WRONG, ""), Vec::new()).await;
    for ids in [["evt_1", "evt_2"], ["evt_3", "evt_4"]] {
        let_two_hours_pass(&pool).await;
        refuse(&gateway, &pool, &ids).await;
        let_two_hours_pass(&pool).await;
        assert_eq!(summaries(&gateway).await, [TWO_OLD]);

        let (_, said) = command(&gateway, "refusals dismiss --source shop").await;
        assert!(
            said.starts_with("Dismissed 2 quarantined requests"),
            "{said}"
        );
        assert_eq!(summaries(&gateway).await, [""; 0]);
    }
    assert_eq!(count(&pool, "refusals").await, 4);
    assert_eq!(
        count(&pool, "audit where action = 'refusals.dismiss'").await,
        2
    );
    assert_ne!(
        command(&gateway, "refusals dismiss --source shpo").await.0,
        Some(0)
    );
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_outside_the_quarantine_can_be_dismissed_too() {
    let database = database().await;
    let gateway = start(&database, &shop(WRONG, "quarantine = false"), Vec::new()).await;
    assert_eq!(
        order("evt_1")
            .send(gateway.ingest_addr().unwrap())
            .await
            .status,
        401
    );
    assert_eq!(summaries(&gateway).await.len(), 1);
    eventually("it is dismissed", 0, async || {
        // The gateway's estimate of the database's clock may be slightly ahead.
        command(&gateway, "refusals dismiss --source shop").await;
        summaries(&gateway).await.len()
    })
    .await;
    gateway.shutdown().await;
}
