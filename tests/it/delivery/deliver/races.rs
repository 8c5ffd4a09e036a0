//! Tests races between workers, operators and senders. Each race must have one winner and leave no claim behind.

use std::time::Duration;

use hookgate::{Order, Running, on};

use crate::support::controlled_handler::{Calls, controlled_handler};
use crate::support::eventually::eventually;
use crate::support::gateway::{SHORT_LEASE, Signed, config, start, start_with};
use crate::support::postgres::{TestDatabase, each_case, use_fresh_databases};
use crate::support::work::{
    attempts, database_with_effects, effects, execute, lanes, number, numbered_attempts, unfinished,
};

const STRANGER: &str = "00000000-0000-4000-8000-000000000001";

async fn short_leased(database: &TestDatabase, order: Order) -> (Running, Calls) {
    let (handler, calls) = controlled_handler(on("stripe", &["*"]).name("book").order(order));
    let mut config = config(database, "");
    config.worker.lease = SHORT_LEASE;
    (start_with(config, vec![handler]).await, calls)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn a_worker_whose_heartbeats_are_blocked_starts_no_jobs_and_another_takes_over() {
    use_fresh_databases();
    for order in [Order::None, Order::Lane] {
        let (database, pool) = database_with_effects().await;
        let (mute, mut of_mute) = short_leased(&database, order).await;
        Signed::stripe_event("evt_1", "a.b", "in_1")
            .send(mute.ingest_addr().unwrap())
            .await;
        let held = of_mute.next().await;
        held.write_effect().await;
        // Lock the worker's row, which blocks its heartbeats. All its other statements succeed.
        let mut lock = pool.begin().await.unwrap();
        sqlx::query("select from hookgate.workers for update")
            .execute(&mut *lock)
            .await
            .unwrap();
        let (other, mut of_other) = short_leased(&database, order).await;

        let again = of_other.next().await;
        assert_eq!(again.attempt, 2);
        for n in 2..=6 {
            let event = Signed::stripe_event(&format!("evt_{n}"), "a.b", &format!("in_{n}"));
            event.send(mute.ingest_addr().unwrap()).await;
            let call = of_other.next().await;
            call.write_effect().await;
            call.succeed();
        }
        assert!(!of_mute.has_more(), "it started something after its lease");
        again.write_effect().await;
        again.succeed();
        eventually("no unfinished job", 0, async || unfinished(&pool).await).await;
        held.succeed();
        lock.rollback().await.unwrap();
        mute.shutdown().await;
        other.shutdown().await;
        for n in 1..=6 {
            assert_eq!(effects(&pool, &format!("in_{n}")).await, 1, "in_{n}");
        }
        let outcomes =
            "select count(*) filter (where outcome = 'ok') * 10 + count(*) from hookgate.attempts";
        assert_eq!(
            number(&pool, outcomes).await,
            67,
            "six times ok and once lost"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn a_worker_whose_heartbeats_are_blocked_releases_its_lane() {
    use_fresh_databases();
    let (database, pool) = database_with_effects().await;
    let (handler, mut calls) =
        controlled_handler(on("stripe", &["*"]).name("book").order(Order::Lane));
    let mut config = config(&database, "");
    config.worker.lease = Duration::from_secs(8);
    let gateway = start_with(config, vec![handler]).await;
    execute(&pool, "update hookgate.subscriptions set paused = true").await;
    for n in 1..=2 {
        Signed::stripe_event(&format!("evt_{n}"), "a.b", "in_1")
            .send(gateway.ingest_addr().unwrap())
            .await;
    }
    // Resume the handler now that both jobs are queued, so that the worker claims them together.
    execute(&pool, "update hookgate.subscriptions set paused = false").await;
    let first = calls.next().await;
    let mut lock = pool.begin().await.unwrap();
    sqlx::query("select from hookgate.workers for update")
        .execute(&mut *lock)
        .await
        .unwrap();
    let silent = "select count(*) from hookgate.workers where heartbeat_at < clock_timestamp() - interval '6.1 s'";
    eventually("its lease is all but over", 1, async || {
        number(&pool, silent).await
    })
    .await;
    first.succeed();
    let free = "select count(*) from hookgate.lanes where state = 'ready' and pending > 0";
    eventually("the lane is anybody's", 1, async || {
        number(&pool, free).await
    })
    .await;
    assert!(!calls.has_more());
    lock.rollback().await.unwrap();
    // Usually only the second job is left. But on a slow machine, the lease may have expired before the first job's
    // result was stored, and that job runs again too.
    for _ in 0..unfinished(&pool).await {
        calls.next().await.succeed();
    }
    eventually("no unfinished job", 0, async || unfinished(&pool).await).await;
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rescue_skips_a_job_whose_result_is_being_stored() {
    for order in each_case([Order::None, Order::Lane]) {
        let (database, pool) = database_with_effects().await;
        let (gateway, mut calls) = short_leased(&database, order).await;
        let mut held = Vec::new();
        for n in 1..=2 {
            let event = Signed::stripe_event(&format!("evt_{n}"), "a.b", &format!("in_{n}"));
            event.send(gateway.ingest_addr().unwrap()).await;
            held.push(calls.next().await);
        }
        // Simulate another worker that has claimed both jobs and appears dead while it is storing the first job's
        // result.
        let settled = held[0].delivery;
        let mut settle = pool.begin().await.unwrap();
        for sql in [
            format!(
                "insert into hookgate.workers (schema_version, id, host, release, config_hash, handlers, heartbeat_at)
                 values (1000, '{STRANGER}', 'here', 1, 'abc', '{{}}', 'infinity')"
            ),
            format!("update hookgate.lanes set worker = '{STRANGER}' where worker is not null"),
            format!("update hookgate.jobs set worker = '{STRANGER}' where worker is not null"),
        ] {
            sqlx::query(sqlx::AssertSqlSafe(sql)).execute(&pool).await.unwrap();
        }
        for sql in [
            format!(
                "select from hookgate.lanes where lane = (select lane from hookgate.jobs where delivery = '{settled}') for update"
            ),
            format!(
                "select from hookgate.jobs where delivery = '{settled}' and lane is null for update"
            ),
        ] {
            sqlx::query(sqlx::AssertSqlSafe(sql))
                .execute(&mut *settle)
                .await
                .unwrap();
        }
        execute(
            &pool,
            &format!("delete from hookgate.workers where id = '{STRANGER}'"),
        )
        .await;
        // Once the second job runs again, we know that crash recovery has run and skipped the first job.
        let again = calls.next().await;
        assert_eq!((again.delivery, again.attempt), (held[1].delivery, 2));
        for sql in [
            format!(
                "update hookgate.lanes set state = 'idle', pending = 0, worker = null, claim = null
                  where lane = (select lane from hookgate.jobs where delivery = '{settled}')"
            ),
            format!("delete from hookgate.jobs where delivery = '{settled}'"),
        ] {
            sqlx::query(sqlx::AssertSqlSafe(sql))
                .execute(&mut *settle)
                .await
                .unwrap();
        }
        settle.commit().await.unwrap();
        again.succeed();
        eventually("no unfinished job", 0, async || unfinished(&pool).await).await;
        for call in held {
            call.succeed();
        }
        gateway.shutdown().await;
        let of_settled =
            format!("select count(*) from hookgate.attempts where delivery = '{settled}'");
        assert_eq!(
            number(&pool, &of_settled).await,
            0,
            "the rescue touched what was being settled"
        );
        assert!(!calls.has_more());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_recorded_while_its_lane_is_being_released_still_runs() {
    let (database, pool) = database_with_effects().await;
    let (handler, mut calls) =
        controlled_handler(on("stripe", &["*"]).name("book").order(Order::Lane));
    let gateway = start(&database, "", vec![handler]).await;
    Signed::stripe_event("evt_1", "a.b", "in_1")
        .send(gateway.ingest_addr().unwrap())
        .await;
    let last = calls.next().await;
    // Simulate another gateway that has added a job to the lane but not committed yet. Our worker must wait for the
    // lane's row lock before it can store its result.
    let mut recording = pool.begin().await.unwrap();
    for sql in [
        "update hookgate.lanes set pending = pending + 1, next_seq = next_seq + 1",
        "insert into hookgate.jobs (delivery, event, subscription, run, retention, class, lane, seq)
         select delivery, event, subscription, 1, retention, 0, lane, seq + 1 from hookgate.jobs",
    ] {
        sqlx::query(sql).execute(&mut *recording).await.unwrap();
    }
    last.succeed();
    let waits = "select count(*) from pg_stat_activity where datname = current_database() and wait_event_type = 'Lock'
                    and query like '%update hookgate.lanes%'";
    eventually("the settle waits", true, async || {
        number(&pool, waits).await > 0
    })
    .await;
    recording.commit().await.unwrap();
    calls.next().await.succeed();
    eventually("no unfinished job", 0, async || unfinished(&pool).await).await;
    assert_eq!(
        lanes(&pool).await,
        [("in_1".to_owned(), "idle".to_owned(), 0)]
    );
    assert_eq!(
        attempts(&pool).await.len(),
        numbered_attempts(&["ok", "ok"]).len()
    );
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_workers_job_is_rescued_while_other_workers_share_a_host_name() {
    let (database, pool) = database_with_effects().await;
    let (before, mut calls) = short_leased(&database, Order::Lane).await;
    Signed::stripe_event("evt_1", "a.b", "in_1")
        .send(before.ingest_addr().unwrap())
        .await;
    let held = calls.next().await;
    let (after, mut of_after) = short_leased(&database, Order::Lane).await;
    let hosts = "select count(distinct host) * 10 + count(*) from hookgate.workers";
    assert_eq!(number(&pool, hosts).await, 12, "one host, two workers");
    // Simulate that the job's worker has died, by assigning the lane to a worker that sends no heartbeats. The job must
    // be requeued, although other workers on the same host are still alive.
    execute(
        &pool,
        &format!("update hookgate.lanes set worker = '{STRANGER}' where worker is not null"),
    )
    .await;
    let again = async {
        tokio::select! {
            call = of_after.next() => call,
            call = calls.next() => call,
        }
    };
    let again = again.await;
    assert_eq!(again.attempt, 2);
    again.succeed();
    held.succeed();
    eventually("no unfinished job", 0, async || unfinished(&pool).await).await;
    before.shutdown().await;
    after.shutdown().await;
}
