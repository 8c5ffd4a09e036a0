//! `reorder_window`: events that arrive close together start in the provider's order.

use std::time::Duration;

use hookgate::{Named, Order};
use uuid::Uuid;

use super::{OrderFixture, outcomes};
use crate::support::eventually::eventually;
use crate::support::work::{execute, number};

const DUE_IN: &str =
    "select ceil(extract(epoch from due - clock_timestamp()))::bigint from hookgate.lanes";

/// Sends events with these versions while the lane's window is open, and then ends the window.
async fn after_window(order: Order, versions: &[i64]) -> (OrderFixture, Vec<Uuid>) {
    let fixture = OrderFixture::new(|handler: Named| {
        handler.order(order).reorder_window(Duration::from_secs(5))
    })
    .await;
    let mut sent = Vec::new();
    for (n, version) in versions.iter().enumerate() {
        sent.push(fixture.send(&format!("evt_{n}"), "hot", *version).await);
        let due_in = number(&fixture.pool, DUE_IN).await;
        if n == 0 {
            assert!((1..=5).contains(&due_in), "an idle lane waits: {due_in}");
        } else if order == Order::Lane {
            assert!(
                due_in > 3000,
                "what comes meanwhile neither ends the window nor begins another: {due_in}"
            );
        }
        execute(
            &fixture.pool,
            "update hookgate.lanes set due = now() + interval '1 hour'",
        )
        .await;
    }
    execute(&fixture.pool, "update hookgate.lanes set due = now()").await;
    (fixture, sent)
}

#[tokio::test]
async fn events_within_reorder_window_run_by_version_and_ties_are_marked_ambiguous() {
    let (mut fixture, sent) = after_window(Order::Lane, &[30, 10, 20, 10]).await;
    let order = [1, 3, 2, 0];
    let mut sequence = 0;
    for (n, expected) in order.into_iter().enumerate() {
        let call = fixture.calls.next().await;
        assert_eq!(call.delivery, sent[expected], "number {n}");
        let at = call.sequence.unwrap();
        assert!(at > sequence, "places rise in the order in which jobs run");
        sequence = at;
        call.succeed();
    }
    fixture.lane_is("idle", 0).await;
    for (n, expected) in [(0, "ok"), (1, "ok?"), (2, "ok"), (3, "ok?")] {
        assert_eq!(
            outcomes(&fixture.pool, sent[n]).await,
            [expected],
            "number {n}"
        );
    }
    // This event is too late for the window. It runs, and is marked as out of order.
    let late = fixture.send("evt_late", "hot", 15).await;
    execute(&fixture.pool, "update hookgate.lanes set due = now()").await;
    fixture.calls.next().await.succeed();
    eventually("it is marked", vec!["ok!".to_owned()], async || {
        outcomes(&fixture.pool, late).await
    })
    .await;
    fixture.all_done().await;
}

#[tokio::test]
async fn queued_jobs_are_sorted_by_version_but_never_overtake_a_started_job() {
    let mut fixture = OrderFixture::new(|handler| {
        handler
            .order(Order::Lane)
            .reorder_window(Duration::from_secs(5))
    })
    .await;
    let first = fixture.send("evt_0", "hot", 50).await;
    execute(&fixture.pool, "update hookgate.lanes set due = now()").await;
    let running = fixture.calls.next().await;
    let mut sent = Vec::new();
    for version in [80, 60, 70, 40] {
        sent.push(
            fixture
                .send(&format!("evt_{version}"), "hot", version)
                .await,
        );
    }
    running.fail();
    let waiting = "select count(*) from hookgate.jobs where state = 'waiting'";
    eventually("it waits", 1, async || number(&fixture.pool, waiting).await).await;
    crate::support::work::make_jobs_due(&fixture.pool).await;
    for expected in [first, sent[3], sent[1], sent[2], sent[0]] {
        let call = fixture.calls.next().await;
        assert_eq!(call.delivery, expected);
        call.succeed();
    }
    eventually("it is marked", vec!["ok!".to_owned()], async || {
        outcomes(&fixture.pool, sent[3]).await
    })
    .await;
    fixture.all_done().await;
}

#[tokio::test]
async fn with_order_latest_only_the_newest_event_in_the_reorder_window_runs() {
    let (mut fixture, sent) = after_window(Order::Latest, &[20, 30, 10]).await;
    let call = fixture.calls.next().await;
    assert_eq!(call.delivery, sent[1]);
    call.succeed();
    fixture.lane_is("idle", 0).await;
    for n in [0, 2] {
        assert_eq!(outcomes(&fixture.pool, sent[n]).await, ["superseded"]);
    }
    let late = fixture.send("evt_late", "hot", 15).await;
    execute(&fixture.pool, "update hookgate.lanes set due = now()").await;
    eventually("it is stale", vec!["stale".to_owned()], async || {
        outcomes(&fixture.pool, late).await
    })
    .await;
    assert!(!fixture.calls.has_more());
    fixture.all_done().await;
}
