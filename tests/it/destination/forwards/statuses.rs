//! Tests which response statuses end a job at once, and which are always retried.

use super::forward;
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, start};
use crate::support::work::{
    attempts, database_with_effects, dead_reasons, number, numbered_attempts, unfinished,
};

#[tokio::test]
async fn a_status_listed_in_permanent_makes_the_job_dead_and_says_why() {
    let (database, pool) = database_with_effects().await;
    let destination = Destination::answering(&[422]).await;
    let gateway = start(
        &database,
        &forward(&destination.url(), "permanent = [400, 422]"),
        vec![],
    )
    .await;
    Signed::stripe_event("evt_1", "a.b", "in_1")
        .send(gateway.ingest_addr().unwrap())
        .await;
    eventually("a dead job", vec!["permanent".to_owned()], async || {
        dead_reasons(&pool).await
    })
    .await;
    assert_eq!(attempts(&pool).await, numbered_attempts(&["permanent"]));
    let told = "select count(*) from hookgate.dead where error like '%422 Unprocessable Entity%422 is configured as permanent%'";
    assert_eq!(number(&pool, told).await, 1);
    gateway.shutdown().await;
}

#[tokio::test]
async fn statuses_408_425_and_429_are_retried_even_if_4xx_is_permanent() {
    let (database, pool) = database_with_effects().await;
    let destination = Destination::answering(&[429, 408, 425, 500, 503]).await;
    let gateway = start(
        &database,
        &forward(&destination.url(), "permanent = ['3xx', '4xx']"),
        vec![],
    )
    .await;
    Signed::stripe_event("evt_1", "a.b", "in_1")
        .send(gateway.ingest_addr().unwrap())
        .await;
    // The first response is a 429, which is recorded as `snoozed` and does not count as a failure.
    let all = numbered_attempts(&["snoozed", "failed", "failed", "failed", "failed", "ok"]);
    eventually("its end", all, async || attempts(&pool).await).await;
    assert_eq!(unfinished(&pool).await, 0);
    gateway.shutdown().await;
}

#[tokio::test]
async fn no_status_is_permanent_by_default() {
    let (database, pool) = database_with_effects().await;
    let destination = Destination::answering(&[400, 404, 410, 422, 301]).await;
    let gateway = start(&database, &forward(&destination.url(), ""), vec![]).await;
    Signed::stripe_event("evt_1", "a.b", "in_1")
        .send(gateway.ingest_addr().unwrap())
        .await;
    let all = numbered_attempts(&["failed", "failed", "failed", "failed", "failed", "ok"]);
    eventually("its end", all, async || attempts(&pool).await).await;
    gateway.shutdown().await;
}
