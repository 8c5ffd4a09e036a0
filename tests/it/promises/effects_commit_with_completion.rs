//! Promise: what a handler writes through `cx.tx()` commits together with the job's completion, or not at all.

use std::time::Duration;

use hookgate::{HandlerError, Named, Order, Running, on};
use sqlx::PgPool;

use crate::support::controlled_handler::{Calls, controlled_handler};
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, start};
use crate::support::postgres::each_case;
use crate::support::work::{
    attempts, database_with_effects, dead_reasons, effects, job, lanes, last_error,
    numbered_attempts, unfinished,
};

const ORDERS: [Order; 2] = [Order::None, Order::Lane];

struct CommitFixture {
    gateway: Running,
    pool: PgPool,
    calls: Calls,
}

/// Starts a gateway with one handler and sends it an event for the invoice `in_1`.
async fn start_fixture(order: Order, options: impl FnOnce(Named) -> Named) -> CommitFixture {
    let (database, pool) = database_with_effects().await;
    let (handler, calls) =
        controlled_handler(options(on("stripe", &["*"]).name("book").order(order)));
    let gateway = start(&database, "", vec![handler]).await;
    let answer = Signed::stripe_event("evt_1", "invoice.paid", "in_1")
        .send(gateway.ingest_addr().unwrap())
        .await;
    assert_eq!(
        (answer.status, answer.outcome()),
        (202, "accepted"),
        "{}",
        answer.text
    );
    CommitFixture {
        gateway,
        pool,
        calls,
    }
}

#[tokio::test]
async fn a_handlers_writes_become_visible_together_with_its_jobs_completion() {
    for order in each_case(ORDERS) {
        let CommitFixture {
            gateway,
            pool,
            mut calls,
        } = start_fixture(order, |handler| handler).await;
        let call = calls.next().await;
        call.write_effect().await;
        assert_eq!(
            (
                effects(&pool, "in_1").await,
                job(&pool).await.state.as_str()
            ),
            (0, "running")
        );
        call.succeed();
        // Read all counts in one statement, so that they come from one snapshot. The effect must be visible if, and
        // only if, the job is finished.
        let moment =
            "select (select count(*) from effect) * 10 + (select count(*) from hookgate.jobs)
                             + (select count(*) from hookgate.attempts) * 100";
        eventually("effect and completion", 110, async || {
            let seen = crate::support::work::number(&pool, moment).await;
            assert!(seen == 1 || seen == 110, "in between: {seen}");
            seen
        })
        .await;
        assert_eq!(attempts(&pool).await, numbered_attempts(&["ok"]));
        gateway.shutdown().await;
    }
}

/// Makes the next handler call insert a row and end with `outcome`. If the call times out first, tries again with the
/// job's next attempt.
async fn write_and_end(pool: &PgPool, calls: &mut Calls, outcome: &str) {
    for _ in 0..5 {
        let call = calls.next().await;
        assert_eq!(
            effects(pool, "in_1").await,
            0,
            "an earlier run left its effect"
        );
        let earlier = attempts(pool).await.len();
        if call
            .try_execute("insert into effect values ('in_1', 0)")
            .await
            != Some(Ok(()))
        {
            continue;
        }
        let attempt = call.attempt;
        match outcome {
            "failed" => call.fail(),
            "panic" => call.panic(),
            "permanent" => call.end(HandlerError::because("hopeless").permanent()),
            // The run hangs until its timeout.
            _ => {}
        }
        eventually("the attempt's end", true, async || {
            attempts(pool).await.len() > earlier
        })
        .await;
        let (number, ended) = attempts(pool).await.remove(earlier);
        assert_eq!(
            (number.unsigned_abs(), attempt as usize),
            (attempt, earlier + 1)
        );
        if ended == outcome {
            return;
        }
        assert_eq!(ended, "timeout", "expected {outcome}");
    }
    panic!(
        "no run wrote and ended as {outcome}: {:?}",
        attempts(pool).await
    );
}

#[tokio::test]
async fn a_failed_attempts_writes_are_rolled_back() {
    for order in each_case(ORDERS) {
        let second = Duration::from_secs(1);
        let no_wait = |handler: Named| {
            handler
                .attempts(99)
                .backoff(Duration::ZERO, 1, second)
                .timeout(second)
        };
        let CommitFixture {
            gateway,
            pool,
            mut calls,
        } = start_fixture(order, no_wait).await;
        for outcome in ["failed", "panic", "timeout", "permanent"] {
            write_and_end(&pool, &mut calls, outcome).await;
        }
        eventually("a dead job", vec!["permanent".to_owned()], async || {
            dead_reasons(&pool).await
        })
        .await;
        assert_eq!(
            (effects(&pool, "in_1").await, unfinished(&pool).await),
            (0, 0)
        );
        gateway.shutdown().await;
    }
}

#[tokio::test]
async fn a_handler_that_commits_by_itself_is_dead_and_not_run_again() {
    for order in ORDERS {
        for (sql, kept) in each_case([("commit", 1), ("rollback", 0), ("commit; begin", 1)]) {
            let CommitFixture {
                gateway,
                pool,
                mut calls,
            } = start_fixture(order, |handler| handler).await;
            let call = calls.next().await;
            call.write_effect().await;
            call.execute(sql).await.expect("end the transaction");
            call.succeed();
            eventually(sql, vec!["transaction_escaped".to_owned()], async || {
                dead_reasons(&pool).await
            })
            .await;
            assert_eq!(
                (effects(&pool, "in_1").await, attempts(&pool).await),
                (kept, numbered_attempts(&["permanent"])),
                "{sql}"
            );
            assert!(!calls.has_more(), "{sql}");
            gateway.shutdown().await;
        }
    }
}

#[tokio::test]
async fn a_handler_that_commits_by_itself_and_then_fails_is_not_run_again_either() {
    for order in ORDERS {
        for panics in each_case([false, true]) {
            let CommitFixture {
                gateway,
                pool,
                mut calls,
            } = start_fixture(order, |handler| handler).await;
            let call = calls.next().await;
            call.write_effect().await;
            call.execute("commit").await.expect("commit");
            if panics {
                call.panic()
            } else {
                call.fail()
            }
            eventually(
                "a dead job",
                vec!["transaction_escaped".to_owned()],
                async || dead_reasons(&pool).await,
            )
            .await;
            assert_eq!((effects(&pool, "in_1").await, calls.has_more()), (1, false));
            gateway.shutdown().await;
        }
    }
}

#[tokio::test]
async fn a_failed_statement_that_the_handler_swallowed_fails_the_run() {
    for order in each_case(ORDERS) {
        let CommitFixture {
            gateway,
            pool,
            mut calls,
        } = start_fixture(order, |handler| handler.attempts(1)).await;
        let call = calls.next().await;
        call.write_effect().await;
        call.execute("select 1 / 0")
            .await
            .expect_err("a broken transaction");
        call.succeed();
        eventually("a dead job", vec!["exhausted".to_owned()], async || {
            dead_reasons(&pool).await
        })
        .await;
        assert_eq!(
            (effects(&pool, "in_1").await, attempts(&pool).await),
            (0, numbered_attempts(&["failed"]))
        );
        gateway.shutdown().await;
    }
}

#[tokio::test]
async fn a_write_rejected_at_commit_counts_as_a_failed_attempt() {
    for order in each_case(ORDERS) {
        let options = |handler: Named| {
            handler
                .attempts(2)
                .backoff(Duration::ZERO, 1, Duration::from_secs(1))
        };
        let CommitFixture {
            gateway,
            pool,
            mut calls,
        } = start_fixture(order, options).await;
        crate::support::work::execute(
            &pool,
            "alter table effect add unique (object) deferrable initially deferred",
        )
        .await;
        for _ in 0..2 {
            let call = calls.next().await;
            call.write_effect().await;
            call.write_effect().await;
            call.succeed();
        }
        eventually("a dead job", vec!["exhausted".to_owned()], async || {
            dead_reasons(&pool).await
        })
        .await;
        assert_eq!(
            (effects(&pool, "in_1").await, attempts(&pool).await),
            (0, numbered_attempts(&["failed", "failed"]))
        );
        assert!(
            last_error(&pool).await.contains("did not commit"),
            "{}",
            last_error(&pool).await
        );
        gateway.shutdown().await;
    }
}

#[tokio::test]
async fn an_attempt_row_that_cannot_be_written_neither_undoes_nor_repeats_a_success() {
    const REFUSED: &str = "create function refuse() returns trigger language plpgsql as
            $$ begin raise exception 'the disk of the log is full'; end $$;
         create trigger refuse before insert on hookgate.attempts for each row execute function refuse()";
    let troubles = [
        (REFUSED, ""),
        (
            "alter table hookgate.attempts rename to a",
            "alter table hookgate.a rename to attempts",
        ),
    ];
    for (order, (trouble, end)) in each_case(
        ORDERS
            .into_iter()
            .flat_map(|order| troubles.map(|trouble| (order, trouble))),
    ) {
        let CommitFixture {
            gateway,
            pool,
            mut calls,
        } = start_fixture(order, |handler| handler).await;
        crate::support::work::execute(&pool, trouble).await;
        let call = calls.next().await;
        call.write_effect().await;
        call.succeed();
        eventually("the job's end", 0, async || unfinished(&pool).await).await;
        crate::support::work::execute(&pool, end).await;
        assert_eq!(
            (effects(&pool, "in_1").await, attempts(&pool).await),
            (1, vec![])
        );
        assert!(dead_reasons(&pool).await.is_empty() && !calls.has_more());
        gateway.shutdown().await;
    }
}

#[tokio::test]
async fn a_handlers_open_transaction_does_not_block_receiving_events_of_its_key() {
    let CommitFixture {
        gateway,
        pool,
        mut calls,
    } = start_fixture(Order::Lane, |handler| handler).await;
    let call = calls.next().await;
    call.write_effect().await;
    let ingest = gateway.ingest_addr().unwrap();
    for n in 2..=21 {
        let event = Signed::stripe_event(&format!("evt_{n}"), "invoice.paid", "in_1");
        let answer = tokio::time::timeout(Duration::from_secs(10), event.send(ingest))
            .await
            .expect("an answer in time");
        assert_eq!(
            (answer.status, answer.outcome()),
            (202, "accepted"),
            "{}",
            answer.text
        );
    }
    assert_eq!(
        lanes(&pool).await,
        [("in_1".to_owned(), "claimed".to_owned(), 21)]
    );
    call.succeed();
    for _ in 2..=21 {
        calls.next().await.succeed();
    }
    eventually(
        "an empty lane",
        vec![("in_1".to_owned(), "idle".to_owned(), 0)],
        async || lanes(&pool).await,
    )
    .await;
    gateway.shutdown().await;
}
