//! Tests a request that contains thousands of events.

use hookgate::{Order, on};
use hookgate_providers::MAX_EVENTS;

use super::identity::{batch, event, source};
use crate::support::gateway::{enable_housekeeping, start, start_receiving};
use crate::support::postgres::{database, use_fresh_databases};
use crate::support::recording_handler::recording_handler;
use crate::support::rows::{count, recorded};
use crate::support::work::execute;

const EVENTS: usize = 10_000;

/// The gateway limits the time of each statement, and answers 503 if one takes longer. That can happen on a busy machine,
/// so the test sends again, as a provider does. Work that grows with the square of the events would fail every time.
const TRIES: u32 = 20;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn a_batch_of_ten_thousand_events_is_accepted_deduplicated_and_requeued_in_time() {
    use_fresh_databases();
    enable_housekeeping();
    for order in [Order::None, Order::Lane] {
        let database = database().await;
        let pool = database.pool().await;
        start(
            &database,
            &source(""),
            vec![recording_handler(on("payments", &["*"]).name("all").order(order)).0],
        )
        .await
        .shutdown()
        .await;
        // Only the limits on statements should end a request.
        let gateway = start_receiving(
            &database,
            &format!("recorder.timeout = '30s'\n{}", source("")),
        )
        .await;
        let to = gateway.ingest_addr().unwrap();
        let events: Vec<_> = (0..EVENTS)
            .map(|n| event(&format!("EV{n}"), &format!("PM{}", n / 2)))
            .collect();
        let all = EVENTS as i64;
        let states = [
            ("accepted", "select"),
            ("duplicate", "select"),
            ("duplicate", "update hookgate.jobs set state = 'waiting', due = now() + interval '1 hour'"),
            (
                "requeued",
                "with gone as (delete from hookgate.jobs returning *), idle as (update hookgate.lanes set pending = 0, state = 'idle')
                 insert into hookgate.dead (delivery, event, subscription, run, retention, lane, seq, attempt, reason)
                 select delivery, event, subscription, run, retention, lane, seq, 1, 'exhausted' from gone",
            ),
        ];
        for (expected, before) in states {
            execute(&pool, before).await;
            let (mut answer, mut tries) = (batch(&events).send(to).await, 1);
            while answer.status == 503 && tries < TRIES {
                (answer, tries) = (batch(&events).send(to).await, tries + 1);
            }
            // A request that got 503 may have been stored all the same.
            let is_expected =
                |outcome| outcome == expected || (tries > 1 && outcome == "duplicate");
            assert!(
                answer.status == 202 && is_expected(answer.outcome()),
                "{order:?}, {expected}: {}",
                answer.text
            );
            assert_eq!(recorded(&pool).await, (all, 1, all));
        }
        gateway.shutdown().await;
    }
}

#[tokio::test]
async fn a_batch_with_too_many_events_gets_413_with_the_limit() {
    let database = database().await;
    let gateway = start_receiving(&database, &source("")).await;
    let answer = batch(&vec![event("EV1", "PM1"); MAX_EVENTS + 1])
        .send(gateway.ingest_addr().unwrap())
        .await;
    assert_eq!(
        (answer.status, answer.text),
        (
            413,
            format!("too many events: a request may have {MAX_EVENTS}")
        )
    );
    assert_eq!(count(&database.pool().await, "deliveries").await, 0);
    gateway.shutdown().await;
}
