//! Tests that forwards to an unreachable destination are retried, and that the error tells the operator what to check.

use super::{first_error, forward};
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, start};
use crate::support::work::{database_with_effects, number};

/// Forwards an event to `to`, expects a retryable failure, and returns the error.
async fn error_of(to: &str) -> String {
    let (database, pool) = database_with_effects().await;
    let gateway = start(&database, &forward(to, ""), vec![]).await;
    Signed::stripe_event("evt_1", "a.b", "in_1")
        .send(gateway.ingest_addr().unwrap())
        .await;
    let failed = "select count(*) from hookgate.attempts where outcome = 'failed'";
    eventually("two attempts", true, async || {
        number(&pool, failed).await >= 2
    })
    .await;
    gateway.shutdown().await;
    first_error(&pool).await.expect("an error")
}

#[tokio::test]
async fn a_dns_failure_is_retried_and_its_error_names_only_the_host() {
    let error = error_of("http://nowhere.invalid/hooks?token=s3cret").await;
    assert!(
        error.starts_with("the name of nowhere.invalid:80 could not be resolved"),
        "{error}"
    );
    assert!(
        !error.contains("s3cret") && !error.contains("/hooks"),
        "{error}"
    );
}
