//! Crashes, lost messages and a pooler, for a batch of unordered events and for one of a single key.

use std::time::Duration;

use hookgate::{Batch, Order};

use super::fixture::{BatchFixture, when_full};
use super::has_history;
use crate::support::eventually::eventually;
use crate::support::gateway::{config, pooled};
use crate::support::lost_response::{COMMIT, LossyProxy};
use crate::support::pgbouncer;
use crate::support::postgres::{each_case, use_fresh_databases};
use crate::support::rows::count;
use crate::support::work::{database_with_effects, execute, make_jobs_due, number, unfinished};

const EVENTS: [&str; 3] = ["a1", "a2", "a3"];

/// Limits with which [`EVENTS`] are one batch, and a retry need not wait for others.
fn both_kinds() -> [(Order, Batch); 2] {
    [
        (Order::None, when_full(3)),
        (Order::Lane, Batch::new().wait(Duration::ZERO)),
    ]
}

async fn has_each_effect_once(fixture: &BatchFixture, order: Order) {
    eventually("all is done", 0, async || {
        make_jobs_due(&fixture.pool).await;
        unfinished(&fixture.pool).await
    })
    .await;
    assert_eq!(fixture.effects().await, EVENTS, "{order:?}");
    assert_eq!(count(&fixture.pool, "lanes where pending <> 0").await, 0);
    assert_eq!(count(&fixture.pool, "attempts where out_of_order").await, 0);
}

#[tokio::test]
#[ignore = "system: waits for crash recovery"]
async fn after_a_crash_in_a_batch_each_event_takes_effect_once() {
    use_fresh_databases();
    for (order, limits) in both_kinds() {
        let (database, pool) = database_with_effects().await;
        // The handler stops between its insert and its commit.
        let mut blocking = pool.begin().await.unwrap();
        sqlx::raw_sql("lock table hookgate.outbox in share mode")
            .execute(&mut *blocking)
            .await
            .unwrap();
        let doomed = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let starting =
            BatchFixture::with(config(&database, ""), pool.clone(), limits, move |named| {
                named.order(order)
            });
        let crashing = doomed.spawn(starting).await.unwrap();
        crashing.backlog(&EVENTS).await;
        let has_written = "select count(*) from pg_locks l join pg_database d on d.oid = l.database
                            where datname = current_database() and relation = 'effect'::regclass";
        eventually("it has written", 1, async || {
            number(&pool, has_written).await
        })
        .await;
        // Its tasks end where they are, and its connections close.
        tokio::task::spawn_blocking(move || drop(doomed))
            .await
            .unwrap();
        std::mem::forget(crashing);
        blocking.rollback().await.unwrap();
        execute(
            &pool,
            "update hookgate.workers set heartbeat_at = now() - interval '1 minute'",
        )
        .await;

        let fixture = BatchFixture::with(config(&database, ""), pool, limits, |named| {
            named.order(order)
        })
        .await;
        has_history(&fixture.pool, "a1:lost a1:ok a2:lost a2:ok a3:lost a3:ok").await;
        has_each_effect_once(&fixture, order).await;
        assert_eq!(
            fixture.sequences().len(),
            3,
            "each may have caused the crash, and runs alone"
        );
    }
}

#[tokio::test]
#[ignore = "system: waits through an outage"]
async fn a_lost_batch_commit_or_commit_response_duplicates_no_writes() {
    use_fresh_databases();
    for (order, limits) in both_kinds() {
        for has_committed in [true, false] {
            let (database, pool) = database_with_effects().await;
            let (proxy, through) = LossyProxy::to(&database).await;
            let fixture = BatchFixture::with(config(&through, ""), pool, limits, |named| {
                named.order(order)
            })
            .await;
            if has_committed {
                proxy.drop_response_to(COMMIT);
            } else {
                proxy.drop_message(COMMIT);
            }
            fixture.backlog(&EVENTS).await;
            has_each_effect_once(&fixture, order).await;
            eventually("it was lost", true, async || proxy.has_dropped()).await;
            let BatchFixture {
                gateway,
                pool,
                calls,
            } = fixture;
            gateway.shutdown().await;
            let (calls, attempts) = (
                calls.lock().unwrap().len(),
                if has_committed { (1, 3) } else { (4, 6) },
            );
            assert_eq!(
                (calls, count(&pool, "attempts").await),
                attempts,
                "{order:?}"
            );
        }
    }
}

#[tokio::test]
async fn a_job_that_is_taken_over_before_or_while_its_batch_commits_leaves_no_write() {
    for is_before in each_case([true, false]) {
        let fixture = BatchFixture::new(when_full(2), |named| named).await;
        let (mut blocking, mut taking) = (
            fixture.pool.begin().await.unwrap(),
            fixture.pool.begin().await.unwrap(),
        );
        sqlx::raw_sql("lock table effect")
            .execute(&mut *blocking)
            .await
            .unwrap();
        let ids = fixture.send(&["a", "b"]).await;
        eventually("the call", 1, async || fixture.batches().len()).await;
        let take =
            "update hookgate.jobs set state = 'waiting', due = now() + interval '1 day', worker = null, claim = null
                 where delivery = $1::uuid";
        sqlx::query(take)
            .bind(&ids[0])
            .execute(&mut *taking)
            .await
            .unwrap();
        if is_before {
            taking.commit().await.unwrap();
            blocking.rollback().await.unwrap();
        } else {
            blocking.rollback().await.unwrap();
            let waits = "select count(*) from pg_stat_activity where datname = current_database() and wait_event = 'transactionid'";
            eventually("the commit waits", 1, async || {
                number(&fixture.pool, waits).await
            })
            .await;
            taking.commit().await.unwrap();
        }
        has_history(&fixture.pool, "b:ok").await;
        assert_eq!(fixture.effects().await, ["b"]);
    }
}

#[tokio::test]
#[ignore = "system: needs PgBouncer"]
async fn batches_commit_behind_a_pooler() {
    use_fresh_databases();
    for (order, limits) in both_kinds() {
        let (database, pool) = database_with_effects().await;
        let Some(through) = pgbouncer::before(&database) else {
            return;
        };
        let fixture = BatchFixture::with(pooled(&through, ""), pool, limits, |named| {
            named.order(order)
        })
        .await;
        fixture.backlog(&EVENTS).await;
        has_each_effect_once(&fixture, order).await;
        assert_eq!(fixture.batches(), ["a1 a2 a3"]);
    }
}
