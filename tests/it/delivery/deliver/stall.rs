//! Tests that a worker reports a stall when jobs are due but none finishes.

use serde_json::json;

use crate::support::eventually::eventually;
use crate::support::gateway::Signed;
use crate::support::process::{Ledger, booked, database_with_ledger};
use crate::support::work::number;

#[tokio::test]
#[ignore = "system: kills processes"]
async fn a_stalled_worker_logs_the_handler_and_then_logs_its_recovery() {
    let (database, pool) = database_with_ledger().await;
    // Start and stop a worker just to register its handlers, so that received events get jobs.
    Ledger::start_worker(&database).terminate();
    let receiving = Ledger::start_with(&database, r#"["ingest"]"#, &[]);
    let event = json!({"id": "evt_1", "type": "payment_intent.succeeded", "data": {"object": {"id": "p1", "amount": 1}}});
    assert_eq!(
        Signed::stripe(event.to_string())
            .send(receiving.ingest())
            .await
            .status,
        202
    );
    // Cause a stall by locking the lane and the job. Workers skip rows that another session has locked.
    let mut lock = pool.begin().await.unwrap();
    for rows in [
        "select from hookgate.lanes for update",
        "select from hookgate.jobs for update",
    ] {
        assert_eq!(
            sqlx::query(rows)
                .execute(&mut *lock)
                .await
                .unwrap()
                .rows_affected(),
            1,
            "{rows}"
        );
    }

    let working = Ledger::start_worker(&database);
    let told = |what: &'static str| working.log().lines().any(|line| line.contains(what));
    eventually("it says so", true, async || told("worker.standstill")).await;
    let log = working.log();
    let line = log
        .lines()
        .find(|line| line.contains("worker.standstill"))
        .unwrap();
    assert!(line.contains("ledger: none is claimed"), "{line}");
    assert_eq!(
        number(
            &pool,
            "select count(*) from hookgate.jobs where state = 'ready'"
        )
        .await,
        1
    );

    lock.rollback().await.unwrap();
    eventually("it is handled", 1, async || booked(&pool, "p1").await).await;
    eventually("it says that, too", true, async || {
        told("worker.moves_again")
    })
    .await;
}

#[tokio::test]
#[ignore = "system: waits through an outage"]
async fn a_result_that_cannot_be_stored_is_reported_though_no_other_job_waits() {
    let (database, pool) = database_with_ledger().await;
    let working = Ledger::start(&database);
    let mut lock = pool.begin().await.unwrap();
    sqlx::raw_sql("lock table hookgate.attempts in share mode")
        .execute(&mut *lock)
        .await
        .unwrap();
    let event = json!({"id": "evt_1", "type": "payment_intent.succeeded", "data": {"object": {"id": "p1", "amount": 1}}});
    assert_eq!(
        Signed::stripe(event.to_string())
            .send(working.ingest())
            .await
            .status,
        202
    );
    let reason = "ledger: 1 wait for the database to take their results";
    eventually("the log names the cause", true, async || {
        working.log().contains(reason)
    })
    .await;
    lock.rollback().await.unwrap();
    eventually("the job is done", 1, async || booked(&pool, "p1").await).await;
}
