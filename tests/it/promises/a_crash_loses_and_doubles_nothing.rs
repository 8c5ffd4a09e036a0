//! Promise: whenever a process crashes, no acknowledged event is lost and no write through `cx.tx()` is applied twice.
//! A worker that was presumed dead and lost its job can't store a result (E04 in docs/CASES.md).

use serde_json::{Value, json};
use sqlx::{PgPool, Postgres, Transaction};

use crate::support::eventually::eventually;
use crate::support::gateway::{SHORT_LEASE, Signed};
use crate::support::postgres::{each_case, use_fresh_databases};
use crate::support::process::{Ledger, booked, database_with_ledger, open_gate, reached};
use crate::support::work::{
    attempts, dead_reasons, execute, job, lanes, number, numbered_attempts, unfinished,
};

/// Two event types. The first has an ordered handler, and the second has an unordered handler.
const KINDS: [&str; 2] = ["payment_intent.succeeded", "charge.succeeded"];

fn payment(kind: &str, id: &str, drill: Value) -> Signed {
    let object = json!({"id": id, "amount": 100, "drill": drill});
    let event = json!({"id": format!("evt_{id}"), "type": kind, "created": 1_700_000_000, "data": {"object": object}});
    Signed::stripe(event.to_string())
}

async fn deliver(to: &Ledger, kind: &str, id: &str, drill: Value) {
    let answer = payment(kind, id, drill).send(to.ingest()).await;
    assert_eq!(
        (answer.status, answer.outcome()),
        (202, "accepted"),
        "{}",
        answer.text
    );
}

async fn all_done(pool: &PgPool) {
    eventually("no unfinished job", 0, async || unfinished(pool).await).await;
}

/// A transaction that locks a table until it is dropped or ended.
async fn locked(pool: &PgPool, table: &str, mode: &str) -> Transaction<'static, Postgres> {
    let mut lock = pool.begin().await.expect("begin");
    let sql = format!("lock table hookgate.{table} in {mode} mode");
    sqlx::raw_sql(sqlx::AssertSqlSafe(sql))
        .execute(&mut *lock)
        .await
        .expect("lock");
    lock
}

/// Waits until a gateway query containing `text` is blocked on a lock.
async fn blocked(pool: &PgPool, text: &str) {
    let sql = format!(
        "select count(*) from pg_stat_activity
          where datname = current_database() and application_name like 'hookgate%' and wait_event_type = 'Lock'
            and query like '%{text}%'"
    );
    eventually(text, true, async || number(pool, &sql).await > 0).await;
}

#[tokio::test]
#[ignore = "system: kills processes"]
async fn a_kill_before_the_commit_acknowledges_nothing_and_the_retry_is_handled_once() {
    use_fresh_databases();
    // Postgres may or may not finish a statement after its client is killed, so test both cases.
    for (kind, server_goes_on) in KINDS
        .into_iter()
        .flat_map(|kind| [(kind, false), (kind, true)])
    {
        let (database, pool) = database_with_ledger().await;
        let mut killed = Ledger::start(&database);
        let lock = locked(&pool, "receipts", "share").await;
        let event = payment(kind, "p1", json!({}));
        let to = killed.ingest();
        let answer = tokio::spawn({
            let event = event.clone();
            async move { event.try_send(to).await }
        });
        blocked(&pool, "insert into hookgate.receipts").await;
        killed.kill();
        assert!(
            answer.await.expect("no panic").is_none(),
            "answered before the commit"
        );
        let sessions = "pg_stat_activity where application_name = 'hookgate ingest' and datname = current_database()";
        if !server_goes_on {
            execute(
                &pool,
                &format!("select pg_terminate_backend(pid) from {sessions}"),
            )
            .await;
        }
        lock.rollback().await.expect("unlock");
        eventually("the server's side ended", 0, async || {
            number(&pool, &format!("select count(*) from {sessions}")).await
        })
        .await;
        assert_eq!(
            number(&pool, "select count(*) from hookgate.deliveries").await,
            i64::from(server_goes_on)
        );

        let next = Ledger::start(&database);
        let answer = event.send(next.ingest()).await;
        let outcome = if server_goes_on {
            "duplicate"
        } else {
            "accepted"
        };
        assert_eq!(
            (answer.status, answer.outcome()),
            (202, outcome),
            "{}",
            answer.text
        );
        all_done(&pool).await;
        assert_eq!(
            (booked(&pool, "p1").await, attempts(&pool).await),
            (1, numbered_attempts(&["ok"]))
        );
    }
}

#[tokio::test]
#[ignore = "system: kills processes"]
async fn after_a_kill_between_the_acknowledgement_and_the_handler_another_gateway_runs_it() {
    use_fresh_databases();
    for kind in KINDS {
        let (database, pool) = database_with_ledger().await;
        let mut killed = Ledger::start(&database);
        // The query that claims jobs reads `subscriptions`, but storing a webhook does not. So this lock blocks only
        // claims.
        let lock = locked(&pool, "subscriptions", "access exclusive").await;
        deliver(&killed, kind, "p1", json!({})).await;
        killed.kill();
        lock.rollback().await.expect("unlock");
        assert_eq!(
            (booked(&pool, "p1").await, job(&pool).await.attempt),
            (0, 0)
        );

        let next = Ledger::start(&database);
        all_done(&pool).await;
        assert_eq!(
            (booked(&pool, "p1").await, attempts(&pool).await),
            (1, numbered_attempts(&["ok"]))
        );
        let again = payment(kind, "p1", json!({})).send(next.ingest()).await;
        assert_eq!((again.status, again.outcome()), (202, "duplicate"));
    }
}

#[tokio::test]
#[ignore = "system: kills processes"]
async fn a_kill_inside_the_handler_applies_its_write_exactly_once() {
    for kind in KINDS {
        for step in each_case(["called", "booked"]) {
            let (database, pool) = database_with_ledger().await;
            let mut killed = Ledger::start(&database);
            deliver(&killed, kind, "p1", json!({"waits_at": [step]})).await;
            reached(&pool, "p1", step, 1).await;
            killed.kill();
            open_gate(&pool, "p1", step).await;
            assert_eq!(
                (job(&pool).await.state.as_str(), booked(&pool, "p1").await),
                ("running", 0)
            );

            // Two workers run crash recovery, but the job must be requeued only once.
            let _rescuers = [
                Ledger::start_worker(&database),
                Ledger::start_worker(&database),
            ];
            all_done(&pool).await;
            assert_eq!(
                (booked(&pool, "p1").await, attempts(&pool).await),
                (1, numbered_attempts(&["lost", "ok"])),
                "{kind} {step}"
            );
            eventually("the dead worker's row is gone", 2, async || {
                number(&pool, "select count(*) from hookgate.workers").await
            })
            .await;
        }
    }
}

/// Blocks workers from storing job results until the returned transaction ends. They block when inserting into
/// `attempts`.
async fn stop_settles(pool: &PgPool) -> Transaction<'static, Postgres> {
    execute(
        pool,
        "create function wait_here() returns trigger language plpgsql as
            $$ begin if new.outcome = 'ok' then perform pg_advisory_xact_lock_shared(6); end if; return new; end $$;
         create trigger wait_here before insert on hookgate.attempts for each row execute function wait_here()",
    )
    .await;
    let mut lock = pool.begin().await.expect("begin");
    sqlx::query("select pg_advisory_xact_lock(6)")
        .execute(&mut *lock)
        .await
        .expect("lock");
    lock
}

#[tokio::test]
#[ignore = "system: kills processes"]
async fn a_kill_while_storing_a_result_applies_the_handlers_write_exactly_once() {
    use_fresh_databases();
    for kind in KINDS {
        let (database, pool) = database_with_ledger().await;
        let lock = stop_settles(&pool).await;
        let mut killed = Ledger::start(&database);
        deliver(&killed, kind, "p1", json!({})).await;
        blocked(&pool, "insert into hookgate.attempts").await;
        killed.kill();
        lock.rollback().await.expect("unlock");

        let _next = Ledger::start_worker(&database);
        all_done(&pool).await;
        assert_eq!(
            (booked(&pool, "p1").await, attempts(&pool).await),
            (1, numbered_attempts(&["lost", "ok"]))
        );
    }
}

#[tokio::test]
#[ignore = "system: kills processes"]
async fn a_worker_frozen_while_storing_a_result_blocks_neither_ingest_nor_rescue() {
    use_fresh_databases();
    for kind in KINDS {
        let (database, pool) = database_with_ledger().await;
        let lock = stop_settles(&pool).await;
        let stopped = Ledger::start(&database);
        deliver(&stopped, kind, "p1", json!({})).await;
        blocked(&pool, "insert into hookgate.attempts").await;
        stopped.stop();
        // Once this lock is released, the worker's statement finishes. But the suspended worker can't commit, so its
        // transaction stays open and keeps the lane's row locked.
        lock.rollback().await.expect("unlock");

        let next = Ledger::start(&database);
        all_done(&pool).await;
        let answer = payment(kind, "p2", json!({})).send(next.ingest()).await;
        assert_eq!(
            (answer.status, answer.outcome()),
            (202, "accepted"),
            "{}",
            answer.text
        );
        all_done(&pool).await;
        stopped.resume();
        // Wait until the resumed worker logs that its job's result was refused or could not be stored. Until then, the
        // closure returns the whole log, so that `eventually` prints it on failure.
        eventually("the stopped worker is told", String::new(), async || {
            let log = stopped.log();
            let told =
                log.contains("attempt.fenced") || log.contains(r#"step.failed step="settle""#);
            if told { String::new() } else { log }
        })
        .await;
        assert_eq!(
            (booked(&pool, "p1").await, booked(&pool, "p2").await),
            (1, 1)
        );
        assert_eq!(
            attempts(&pool).await.len(),
            3,
            "lost, ok, and the other payment's ok"
        );
    }
}

#[tokio::test]
#[ignore = "system: kills processes"]
async fn a_frozen_workers_result_is_fenced_after_its_job_was_rescued() {
    use_fresh_databases();
    for kind in KINDS {
        // Test both with and without an open transaction in the handler.
        for (step, drill) in [
            (
                "called",
                json!({"waits_at": ["called"], "writes_nothing": true}),
            ),
            ("called", json!({"waits_at": ["called"]})),
            ("booked", json!({"waits_at": ["booked"]})),
        ] {
            let (database, pool) = database_with_ledger().await;
            let stopped = Ledger::start(&database);
            deliver(&stopped, kind, "p1", drill.clone()).await;
            reached(&pool, "p1", step, 1).await;
            stopped.stop();

            let _other = Ledger::start_worker(&database);
            reached(&pool, "p1", step, 2).await;
            open_gate(&pool, "p1", step).await;
            all_done(&pool).await;
            let expected = i64::from(drill.get("writes_nothing").is_none());
            assert_eq!(
                (booked(&pool, "p1").await, attempts(&pool).await),
                (expected, numbered_attempts(&["lost", "ok"]))
            );

            stopped.resume();
            eventually("it is told", true, async || {
                stopped.log().contains("attempt.fenced")
            })
            .await;
            eventually("its transaction is over", 0, async || {
                number(&pool, "select count(*) from pg_stat_activity where datname = current_database() and state like 'idle in transaction%'").await
            })
            .await;
            assert_eq!(
                (booked(&pool, "p1").await, attempts(&pool).await),
                (expected, numbered_attempts(&["lost", "ok"]))
            );
            assert_eq!(
                (unfinished(&pool).await, dead_reasons(&pool).await.len()),
                (0, 0)
            );
            // The resumed worker must process new events normally.
            deliver(&stopped, kind, "p2", json!({})).await;
            all_done(&pool).await;
            assert_eq!(booked(&pool, "p2").await, 1);
        }
    }
}

#[tokio::test]
#[ignore = "system: kills processes"]
async fn a_lone_gateway_frozen_beyond_its_lease_keeps_its_jobs() {
    use_fresh_databases();
    for kind in KINDS {
        let (database, pool) = database_with_ledger().await;
        let alone = Ledger::start(&database);
        deliver(&alone, kind, "p1", json!({"waits_at": ["called"]})).await;
        reached(&pool, "p1", "called", 1).await;
        alone.stop();
        let heard = async |within: &str| {
            let sql = format!(
                "select count(*) from hookgate.workers where heartbeat_at > clock_timestamp() - interval '{within}'"
            );
            number(&pool, &sql).await
        };
        eventually("its lease is over", 0, async || heard("2.5 s").await).await;
        // Block heartbeats, so that the resumed worker runs crash recovery while its own heartbeat is still stale. It
        // must not requeue its own jobs.
        let silenced = locked(&pool, "workers", "share").await;
        alone.resume();
        blocked(&pool, "update hookgate.workers").await;
        tokio::time::sleep(SHORT_LEASE / 2).await;
        silenced.rollback().await.expect("its end");
        eventually("it speaks", 1, async || heard("1 s").await).await;
        open_gate(&pool, "p1", "called").await;
        all_done(&pool).await;
        assert_eq!(
            (booked(&pool, "p1").await, attempts(&pool).await),
            (1, numbered_attempts(&["ok"]))
        );
    }
}

#[tokio::test]
#[ignore = "system: kills processes"]
async fn a_frozen_workers_result_is_fenced_while_another_worker_still_runs_the_job() {
    use_fresh_databases();
    for kind in KINDS {
        let (database, pool) = database_with_ledger().await;
        // A process uses its own `worker.lease` to decide whether other workers are dead. The process `other` has a
        // short lease, so it takes the job over quickly. Give `stopped` a long lease, so that it won't take the job
        // back while `other` is suspended.
        let long_lease = [("HOOKGATE__WORKER__LEASE", "60s")];
        let stopped = Ledger::start_with(
            &database,
            r#"["ingest", "worker", "operator"]"#,
            &long_lease,
        );
        deliver(&stopped, kind, "p1", json!({"waits_at": ["booked"]})).await;
        reached(&pool, "p1", "booked", 1).await;
        stopped.stop();
        let other = Ledger::start_worker(&database);
        reached(&pool, "p1", "booked", 2).await;

        // Suspend the second process while the first resumes and tries to finish the job.
        other.stop();
        stopped.resume();
        open_gate(&pool, "p1", "booked").await;
        eventually("it is told", true, async || {
            stopped.log().contains("attempt.fenced")
        })
        .await;
        assert_eq!(booked(&pool, "p1").await, 0);
        other.resume();
        all_done(&pool).await;
        assert_eq!(booked(&pool, "p1").await, 1);
        let attempts = attempts(&pool).await;
        assert_eq!(
            attempts.last().map(|(_, outcome)| outcome.as_str()),
            Some("ok"),
            "{attempts:?}"
        );
        assert_eq!(
            attempts
                .iter()
                .filter(|(_, outcome)| outcome == "ok")
                .count(),
            1,
            "{attempts:?}"
        );
    }
}

#[tokio::test]
#[ignore = "system: kills processes"]
async fn a_job_that_kills_its_process_three_times_is_dead_and_its_lane_goes_on() {
    use_fresh_databases();
    for kind in KINDS {
        let (database, pool) = database_with_ledger().await;
        let mut first = Ledger::start(&database);
        let lock = locked(&pool, "subscriptions", "access exclusive").await;
        deliver(&first, kind, "p1", json!({"dies_at": "called"})).await;
        if kind == "payment_intent.succeeded" {
            deliver_behind(&first, kind, "evt_behind").await;
        }
        lock.rollback().await.expect("unlock");
        first.wait();
        for _ in 0..2 {
            Ledger::start_worker(&database).wait();
        }
        let fourth = Ledger::start(&database);
        eventually("poison", vec!["poison".to_owned()], async || {
            dead_reasons(&pool).await
        })
        .await;
        deliver_behind(&fourth, kind, "evt_later").await;
        all_done(&pool).await;
        let later = "select count(*) from ledger where amount = 7";
        assert_eq!(
            number(&pool, later).await,
            if kind == "payment_intent.succeeded" {
                2
            } else {
                1
            }
        );
        assert_eq!(
            number(&pool, "select count(*) from ledger where amount <> 7").await,
            0
        );
        let lost = "select count(*) from hookgate.attempts
                     where outcome = 'lost' and delivery in (select delivery from hookgate.dead)";
        assert_eq!(number(&pool, lost).await, 3);
        assert_eq!(
            number(
                &pool,
                "select count(*) from hookgate.attempts where outcome = 'lost'"
            )
            .await,
            3
        );
        assert!(
            lanes(&pool)
                .await
                .iter()
                .all(|(_, state, pending)| (state.as_str(), *pending) == ("idle", 0))
        );
    }
}

/// Sends a normal event with the ordering key `p1`. Its payload does not make the handler crash or wait.
async fn deliver_behind(to: &Ledger, kind: &str, id: &str) {
    let event = json!({"id": id, "type": kind, "data": {"object": {"id": "p1", "amount": 7}}});
    let answer = Signed::stripe(event.to_string()).send(to.ingest()).await;
    assert_eq!(
        (answer.status, answer.outcome()),
        (202, "accepted"),
        "{}",
        answer.text
    );
}
