//! Tests a handshake whose content the operator needs to finish setting up the webhook.

use super::call::{Call, source};
use crate::support::eventually::eventually;
use crate::support::gateway::start_receiving;
use crate::support::postgres::database;
use crate::support::rows::count;

#[tokio::test]
async fn a_marketing_cloud_verification_key_is_quarantined_and_creates_no_delivery() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start_receiving(&database, &source("ens", "salesforce-mc-ens", "")).await;
    let verification = Call::post(
        "/in/ens",
        r#"{"callbackId":"65b885ab","verificationKey":"the-key"}"#,
    );
    assert_eq!(
        verification
            .send(gateway.ingest_addr().unwrap())
            .await
            .status,
        200
    );
    let kept = "refusals where reason = 'handshake_kept' and position('the-key' in body) > 0";
    eventually("the request is in the quarantine", 1, async || {
        count(&pool, kept).await
    })
    .await;
    assert_eq!(count(&pool, "deliveries").await, 0);
    gateway.shutdown().await;
}
