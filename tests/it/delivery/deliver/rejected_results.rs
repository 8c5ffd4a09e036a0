//! Tests job results that the database keeps rejecting. The job must either fail or free its concurrency slot for other
//! jobs.

use std::time::Duration;

use hookgate::{Order, on};

use crate::support::controlled_handler::controlled_handler;
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, start};
use crate::support::postgres::each_case;
use crate::support::work::{
    attempts, database_with_effects, execute, job, last_error, numbered_attempts, unfinished,
};

const ORDERS: [Order; 2] = [Order::None, Order::Lane];

/// Returns SQL for a trigger that rejects `event` (such as `delete`) on all existing jobs.
fn refusal(event: &str) -> String {
    format!(
        "create table refused as select delivery from hookgate.jobs;
         create function refuse() returns trigger language plpgsql as $$ begin
             if old.delivery in (select delivery from refused) and (tg_op = 'DELETE' or new.state <> 'running') then
                 raise exception 'as the test told it' using errcode = 'check_violation';
             end if;
             return coalesce(new, old);
         end $$;
         create trigger refuse before {event} on hookgate.jobs for each row execute function refuse()"
    )
}

#[tokio::test]
async fn a_success_that_the_database_rejects_becomes_a_failure_with_that_error() {
    for order in each_case(ORDERS) {
        let (database, pool) = database_with_effects().await;
        // Set a long retry delay. The default backoff may be close to zero, so the test could miss the waiting job.
        let named = on("stripe", &["*"])
            .name("refused")
            .order(order)
            .retry(&[Duration::from_secs(300)]);
        let (handler, mut calls) = controlled_handler(named);
        let gateway = start(&database, "", vec![handler]).await;
        Signed::stripe_event("evt_1", "a.b", "in_1")
            .send(gateway.ingest_addr().unwrap())
            .await;
        let call = calls.next().await;
        execute(&pool, &refusal("delete")).await;
        call.succeed();
        eventually("a failure", ("waiting".to_owned(), 1), async || {
            let job = job(&pool).await;
            (job.state, job.failures)
        })
        .await;
        assert_eq!(attempts(&pool).await, numbered_attempts(&["failed"]));
        assert!(
            last_error(&pool).await.contains("as the test told it"),
            "{}",
            last_error(&pool).await
        );
        gateway.shutdown().await;
    }
}

#[tokio::test]
#[ignore = "system: waits through an outage"]
async fn a_job_whose_result_cannot_be_stored_frees_its_slot_and_runs_again() {
    for order in each_case(ORDERS) {
        let (database, pool) = database_with_effects().await;
        let (handler, mut calls) = controlled_handler(
            on("stripe", &["*"])
                .name("stuck")
                .order(order)
                .concurrency(1),
        );
        let gateway = start(&database, "", vec![handler]).await;
        Signed::stripe_event("evt_1", "a.b", "in_1")
            .send(gateway.ingest_addr().unwrap())
            .await;
        let stuck = calls.next().await;
        let delivery = stuck.delivery;
        // Reject updates too, so that the stuck job can't be requeued and take the free concurrency slot before the
        // second job.
        execute(&pool, &refusal("delete or update")).await;
        Signed::stripe_event("evt_2", "a.b", "in_2")
            .send(gateway.ingest_addr().unwrap())
            .await;
        stuck.succeed();
        let other = calls.next().await;
        assert_ne!(other.delivery, delivery);
        execute(&pool, "drop trigger refuse on hookgate.jobs").await;
        other.succeed();
        let again = calls.next().await;
        assert_eq!((again.delivery, again.attempt), (delivery, 2));
        again.succeed();
        eventually("no unfinished job", 0, async || unfinished(&pool).await).await;
        gateway.shutdown().await;
    }
}
