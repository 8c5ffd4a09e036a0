//! Tests that lanes are locked before jobs, and in sorted order. Transactions that need several locks then wait for
//! each other instead of deadlocking.

use std::time::Duration;

use hookgate::{HandlerError, Order, Running, on};
use serde_json::json;
use sqlx::{AssertSqlSafe, Executor, PgPool};

use crate::support::controlled_handler::{Calls, controlled_handler};
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, client, start};
use crate::support::postgres::TestDatabase;
use crate::support::work::{database_with_effects, dead_reasons, jobs, number};

/// Starts a gateway with two ordered handlers for the same source.
async fn two_handlers(database: &TestDatabase) -> (Running, Calls, Calls) {
    let named = |name: &str| controlled_handler(on("stripe", &["*"]).name(name).order(Order::Lane));
    let ((one, one_calls), (other, other_calls)) = (named("one"), named("other"));
    (
        start(database, "", vec![one, other]).await,
        one_calls,
        other_calls,
    )
}

fn much_later() -> HandlerError {
    HandlerError::because("later").retry_after(Duration::from_secs(600))
}

async fn waiting(pool: &PgPool) -> usize {
    jobs(pool)
        .await
        .iter()
        .filter(|job| job.state == "waiting")
        .count()
}

/// Locks a lane's row, as a worker or a transaction that stores webhooks would, and waits until `act` blocks on that
/// lock. Then checks that `act` has not locked any row that such a transaction might need next. If it had, the two
/// could deadlock.
async fn while_held<T: Send + 'static>(
    pool: &PgPool,
    lane: &str,
    act: impl Future<Output = T> + Send + 'static,
    wanted: &str,
) -> T {
    let mut holder = pool.begin().await.expect("begin");
    let hold = format!("select from hookgate.lanes where lane = ({lane}) for update");
    holder
        .execute(AssertSqlSafe(hold))
        .await
        .expect("lock the lane");
    let act = tokio::spawn(act);
    eventually("it waits for the lane", true, async || {
        let sql = "select count(*) from pg_stat_activity
                    where datname = current_database() and wait_event_type = 'Lock'";
        number(pool, sql).await > 0
    })
    .await;
    let free = holder
        .execute(AssertSqlSafe(format!("{wanted} for update nowait")))
        .await;
    free.unwrap_or_else(|error| panic!("what waits for the lane has locked more already: {error}"));
    holder.rollback().await.expect("roll back");
    act.await.expect("no panic")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_locks_all_its_lanes_before_any_job() {
    let (database, pool) = database_with_effects().await;
    let (gateway, mut one, mut other) = two_handlers(&database).await;
    let answer = Signed::stripe_event("evt_1", "a.b", "in_1")
        .send(gateway.ingest_addr().unwrap())
        .await;
    one.next().await.end(much_later());
    other.next().await.end(much_later());
    eventually("both wait", 2, async || waiting(&pool).await).await;

    let url = format!(
        "http://{}/api/v1/deliveries/{}/replay",
        gateway.operator_addr().unwrap(),
        answer.id()
    );
    let replay = async move {
        client()
            .post(url)
            .json(&json!({}))
            .send()
            .await
            .expect("an answer")
            .status()
    };
    let last = "select lane from hookgate.jobs order by lane desc limit 1";
    let first_job = "select from hookgate.jobs where lane = (select lane from hookgate.jobs order by lane limit 1)";
    assert!(
        while_held(&pool, last, replay, first_job)
            .await
            .is_success()
    );
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redelivery_of_waiting_and_dead_work_locks_their_lanes_in_order() {
    let (database, pool) = database_with_effects().await;
    let (gateway, mut one, mut other) = two_handlers(&database).await;
    let to = gateway.ingest_addr().unwrap();
    // This test needs the dead job's lane to sort after the waiting job's lane. A lane's id is a hash, so try object
    // ids until the lanes are in that order.
    let mut n = 0;
    let signed = loop {
        n += 1;
        let signed = Signed::stripe_event(&format!("evt_{n}"), "a.b", &format!("in_{n}"));
        let answer = signed.send(to).await;
        one.next()
            .await
            .end(HandlerError::because("hopeless").permanent());
        other.next().await.end(much_later());
        eventually("one is dead and one waits", (n, n), async || {
            (dead_reasons(&pool).await.len(), waiting(&pool).await)
        })
        .await;
        let of = format!("where delivery = '{}'", answer.id());
        let after = format!(
            "select count(*) from hookgate.dead {of} and lane > (select lane from hookgate.jobs {of})"
        );
        if number(&pool, &after).await == 1 {
            break signed;
        }
    };
    let newest = "(select max(delivery::text)::uuid from hookgate.jobs)";
    let lane = format!("select lane from hookgate.jobs where delivery = {newest}");
    let later = format!(
        "select from hookgate.lanes where lane = (select lane from hookgate.dead where delivery = {newest})"
    );
    while_held(&pool, &lane, async move { signed.send(to).await }, &later).await;
    gateway.shutdown().await;
}
