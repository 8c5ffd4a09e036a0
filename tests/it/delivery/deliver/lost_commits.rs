//! Tests connection loss while a job's result is being stored. The worker can't know whether the commit succeeded, but
//! the job must take effect exactly once.

use std::time::Duration;

use hookgate::config::Settings;
use hookgate::{HandlerError, Named, Order, Running, on};
use sqlx::{ConnectOptions, PgPool};

use crate::support::controlled_handler::{Calls, controlled_handler};
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, config, start, start_with};
use crate::support::lost_response::{COMMIT, DONE, DONE_UNORDERED, FAILED, LossyProxy};
use crate::support::postgres::{TestDatabase, server_of_its_own, use_fresh_databases};
use crate::support::work::{
    attempts, database_with_effects, dead_reasons, effects, execute, jobs, lanes, number,
    numbered_attempts, unfinished, workers,
};

struct LostCommitFixture {
    gateway: Running,
    pool: PgPool,
    calls: Calls,
    proxy: LossyProxy,
}

/// Returns the bytes that identify a successful job's commit in the Postgres traffic. If the handler `writes`, the job
/// ends with `COMMIT`. Otherwise a single statement stores the result.
fn settles(order: Order, writes: bool) -> &'static [u8] {
    match order {
        _ if writes => COMMIT,
        Order::None => DONE_UNORDERED,
        _ => DONE,
    }
}

/// Sets up two events with the same ordering key. The handler's concurrency is 1, so no job is claimed while another
/// runs.
async fn start_fixture(order: Order) -> LostCommitFixture {
    let (database, pool) = database_with_effects().await;
    start_fixture_in(&database, pool, order, |_| {}).await
}

async fn start_fixture_in(
    database: &TestDatabase,
    pool: PgPool,
    order: Order,
    set: impl FnOnce(&mut Settings),
) -> LostCommitFixture {
    let (proxy, through) = LossyProxy::to(database).await;
    let options = |named: Named| {
        named
            .order(order)
            .concurrency(1)
            .backoff(Duration::ZERO, 1, Duration::from_secs(60))
    };
    let (handler, calls) = controlled_handler(options(on("stripe", &["*"]).name("book")));
    // Pause the handler while both events are recorded, so that a worker later claims them together.
    let recording = start(database, "", vec![handler.clone()]).await;
    execute(&pool, "update hookgate.subscriptions set paused = true").await;
    for n in 1..=2 {
        Signed::stripe_event(&format!("evt_{n}"), "a.b", "in_1")
            .send(recording.ingest_addr().unwrap())
            .await;
    }
    recording.shutdown().await;
    execute(&pool, "update hookgate.subscriptions set paused = false").await;
    let mut config = config(&through, "");
    // Set a long `lane_turn`, so that both jobs of a lane run under one claim, however long the first job takes.
    config.worker.lane_turn = QUIET;
    set(&mut config);
    let gateway = start_with(config, vec![handler]).await;
    LostCommitFixture {
        gateway,
        pool,
        calls,
        proxy,
    }
}

impl LostCommitFixture {
    async fn end(self, expected_attempts: usize) {
        eventually("no unfinished job", 0, async || {
            unfinished(&self.pool).await
        })
        .await;
        assert!(self.proxy.has_dropped());
        assert!(
            lanes(&self.pool)
                .await
                .iter()
                .all(|(_, state, pending)| (state.as_str(), *pending) == ("idle", 0))
        );
        assert_eq!(
            attempts(&self.pool).await.len(),
            expected_attempts,
            "{:?}",
            attempts(&self.pool).await
        );
        let doubled = "select count(*) from (select from hookgate.attempts where outcome = 'ok'
                        group by delivery, event, subscription, run having count(*) > 1) d";
        assert_eq!(
            (
                number(&self.pool, doubled).await,
                dead_reasons(&self.pool).await.len()
            ),
            (0, 0)
        );
        assert_eq!(workers(&self.pool).await, 1, "nobody was taken for dead");
        self.gateway.shutdown().await;
    }
}

#[tokio::test]
#[ignore = "system: waits through an outage"]
async fn a_job_does_not_run_again_when_the_response_to_its_commit_is_lost() {
    use_fresh_databases();
    for order in [Order::None, Order::Lane] {
        for writes in [true, false] {
            let mut fixture = start_fixture(order).await;
            let first = fixture.calls.next().await;
            let settled = first.delivery;
            if writes {
                first.write_effect().await;
            }
            fixture.proxy.drop_response_to(settles(order, writes));
            first.succeed();
            let second = fixture.calls.next().await;
            assert_ne!(second.delivery, settled, "the first ran again");
            assert_eq!(second.attempt, 1);
            if writes {
                second.write_effect().await;
            }
            second.succeed();
            let pool = fixture.pool.clone();
            fixture.end(2).await;
            assert_eq!(effects(&pool, "in_1").await, if writes { 2 } else { 0 });
            assert_eq!(
                number(
                    &pool,
                    "select count(*) from hookgate.attempts where outcome = 'ok' and attempt = 1"
                )
                .await,
                2
            );
        }
    }
}

#[tokio::test]
#[ignore = "system: waits through an outage"]
async fn after_a_lost_commit_a_job_runs_again_only_if_it_had_writes() {
    use_fresh_databases();
    for order in [Order::None, Order::Lane] {
        // If the handler made no database writes, the worker only retries storing the result. If it made some, they
        // were rolled back together with the result, so the job runs again.
        for (writes, runs) in [(true, 2), (false, 1)] {
            let mut fixture = start_fixture(order).await;
            let first = fixture.calls.next().await;
            let lost = first.delivery;
            if writes {
                first.write_effect().await;
            }
            fixture.proxy.drop_message(settles(order, writes));
            first.succeed();
            let mut seen = 1;
            for _ in 0..runs {
                let call = fixture.calls.next().await;
                seen += i32::from(call.delivery == lost);
                if writes {
                    call.write_effect().await;
                }
                call.succeed();
            }
            assert_eq!(seen, runs);
            let pool = fixture.pool.clone();
            fixture.end(usize::try_from(runs).expect("small") + 1).await;
            assert_eq!(effects(&pool, "in_1").await, if writes { 2 } else { 0 });
        }
    }
}

#[tokio::test]
#[ignore = "system: waits through an outage"]
async fn a_failure_counts_once_when_the_response_to_storing_it_is_lost() {
    use_fresh_databases();
    for order in [Order::None, Order::Lane] {
        let mut fixture = start_fixture(order).await;
        let first = fixture.calls.next().await;
        let failed = first.delivery;
        fixture.proxy.drop_response_to(FAILED);
        first.end(HandlerError::because("later").retry_after(Duration::from_secs(30)));
        eventually(
            "one failure",
            vec![("waiting".to_owned(), 1, 1)],
            async || {
                let jobs = jobs(&fixture.pool)
                    .await
                    .into_iter()
                    .filter(|job| job.failures > 0);
                jobs.map(|job| (job.state, job.failures, job.attempt))
                    .collect::<Vec<_>>()
            },
        )
        .await;
        execute(
            &fixture.pool,
            "update hookgate.lanes set due = now(); update hookgate.jobs set due = now()",
        )
        .await;
        let mut of_the_failed = Vec::new();
        for _ in 0..2 {
            let call = fixture.calls.next().await;
            if call.delivery == failed {
                of_the_failed.push(call.attempt);
            }
            call.succeed();
        }
        assert_eq!(of_the_failed, [2]);
        fixture.end(3).await;
    }
}

#[tokio::test]
#[ignore = "system: waits through an outage"]
async fn a_connection_killed_during_commit_neither_loses_nor_duplicates_writes() {
    use_fresh_databases();
    for order in [Order::None, Order::Lane] {
        let mut fixture = start_fixture(order).await;
        // This deferred trigger kills its own database session during the first attempt's COMMIT.
        execute(
            &fixture.pool,
            "create function end_me() returns trigger language plpgsql as
                $$ begin if new.attempt = 1 and pg_terminate_backend(pg_backend_pid()) then null; end if; return null; end $$;
             create constraint trigger end_me after insert on effect deferrable initially deferred
                for each row execute function end_me()",
        )
        .await;
        for _ in 0..4 {
            let call = fixture.calls.next().await;
            call.write_effect().await;
            call.succeed();
        }
        eventually("no unfinished job", 0, async || {
            unfinished(&fixture.pool).await
        })
        .await;
        assert_eq!(
            (
                effects(&fixture.pool, "in_1").await,
                fixture.calls.has_more()
            ),
            (2, false)
        );
        let mut outcomes = attempts(&fixture.pool).await;
        outcomes.sort();
        let twice = |expected: &[&str]| {
            numbered_attempts(expected)
                .into_iter()
                .flat_map(|one| [one.clone(), one])
                .collect::<Vec<_>>()
        };
        assert_eq!(outcomes, twice(&["failed", "ok"]));
        fixture.gateway.shutdown().await;
    }
}

/// An interval that is too long to elapse during a test.
const QUIET: Duration = Duration::from_secs(60);

#[tokio::test]
#[ignore = "system: starts or restores a Postgres of its own"]
async fn a_result_is_on_disk_before_the_next_job_of_its_key_starts() {
    let (server, _watchdog, database) = server_of_its_own().await;
    let pool = database.pool().await;
    // Slow down the WAL writer and the heartbeats, so that neither flushes the WAL. A commit then reaches the disk only
    // if it is synchronous.
    execute(&pool, "alter system set wal_writer_delay = '10s'").await;
    execute(&pool, "select pg_reload_conf()").await;
    let at_rest =
        |config: &mut Settings| (config.worker.heartbeat, config.worker.lease) = (QUIET, 4 * QUIET);
    let mut fixture = start_fixture_in(&database, pool, Order::Lane, at_rest).await;
    fixture.calls.next().await.succeed();
    let second = fixture.calls.next().await;

    let mut bystander = database.options().connect().await.expect("a connection");
    let backend = number(&fixture.pool, "select pg_backend_pid()::bigint").await;
    // Killing one backend makes Postgres end every session and run crash recovery from the data on disk.
    let killed = std::process::Command::new("kill")
        .args(["-9", &backend.to_string()])
        .status()
        .expect("kill");
    assert!(killed.success());
    // Postgres accepts connections until it notices the crash, so a successful connection would prove nothing yet.
    // First wait until Postgres ends this session.
    sqlx::query("select pg_sleep(20)")
        .execute(&mut bystander)
        .await
        .expect_err("the crash ends every session");
    eventually("the server is back", true, async || {
        database.options().connect().await.is_ok()
    })
    .await;
    fixture.pool = database.pool().await;
    assert_eq!(
        (
            unfinished(&fixture.pool).await,
            attempts(&fixture.pool).await.len()
        ),
        (1, 1),
        "the first has ended"
    );
    second.succeed();
    eventually("no unfinished job", 0, async || {
        unfinished(&fixture.pool).await
    })
    .await;
    let once = [numbered_attempts(&["ok"]), numbered_attempts(&["ok"])].concat();
    assert_eq!(
        (attempts(&fixture.pool).await, fixture.calls.has_more()),
        (once, false)
    );
    fixture.gateway.shutdown().await;
    server.stop().await.expect("stop Postgres");
}

#[tokio::test]
async fn a_job_whose_result_a_failover_lost_runs_again_before_its_successor() {
    let mut fixture = start_fixture(Order::Lane).await;
    let first = fixture.calls.next().await;
    execute(
        &fixture.pool,
        "create table jobs_then as table hookgate.jobs; create table lanes_then as table hookgate.lanes",
    )
    .await;
    let undone = first.delivery;
    first.succeed();
    let second = fixture.calls.next().await;
    // Simulate failover to a standby that missed the last commit. Use DELETE, because TRUNCATE could deadlock with the
    // worker's reads.
    execute(
        &fixture.pool,
        "begin; delete from hookgate.jobs; delete from hookgate.lanes; delete from hookgate.attempts;
         insert into hookgate.lanes table lanes_then; insert into hookgate.jobs table jobs_then; commit",
    )
    .await;
    second.succeed();
    let again = fixture.calls.next().await;
    assert_eq!(again.delivery, undone);
    again.succeed();
    fixture.calls.next().await.succeed();
    fixture.end(2).await;
}
