//! Tests that forwards to an unreachable destination are retried, and that the error tells the operator what to check.

use super::{first_error, forward};
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, start};
use crate::support::work::{database_with_effects, number};

/// Forwards an event to `to`, expects a retryable failure, and returns the error.
async fn error_of(to: &str) -> String {
    let (database, pool) = database_with_effects().await;
    let gateway = start(&database, &forward(to, ""), vec![]).await;
    Signed::stripe_event("evt_1", "a.b", "in_1").send(gateway.ingest_addr().unwrap()).await;
    let failed = "select count(*) from hookgate.attempts where outcome = 'failed'";
    eventually("two attempts", true, async || number(&pool, failed).await >= 2).await;
    gateway.shutdown().await;
    first_error(&pool).await.expect("an error")
}

#[tokio::test]
async fn a_name_that_does_not_resolve_is_tried_again_and_told() {
    let error = error_of("http://nowhere.invalid/hooks?token=s3cret").await;
    assert!(error.starts_with("the name of nowhere.invalid:80 could not be resolved"), "{error}");
    assert!(!error.contains("s3cret") && !error.contains("/hooks"), "{error}");
}

#[tokio::test]
async fn a_port_where_nothing_listens_is_tried_again_and_told() {
    // A socket that is bound but does not listen refuses connections, and no other test can take its port.
    let closed = tokio::net::TcpSocket::new_v4().expect("a socket");
    closed.bind("127.0.0.1:0".parse().expect("an address")).expect("a port");
    let free = closed.local_addr().expect("an address");
    let error = error_of(&format!("http://{free}/hooks?token=s3cret")).await;
    assert!(error.starts_with(&format!("nothing listens at {free}")), "{error}");
    assert!(!error.contains("s3cret") && !error.contains("/hooks"), "{error}");
}
