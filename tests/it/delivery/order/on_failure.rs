//! Tests each `on_failure` policy when the first job in a lane keeps failing until it is dead (E02 in docs/CASES.md).

use std::time::Duration;

use hookgate::{HandlerError, OnFailure, Order};
use sqlx::PgPool;
use uuid::Uuid;

use super::{OrderFixture, outcomes};
use crate::support::eventually::eventually;
use crate::support::gateway::enable_housekeeping;
use crate::support::postgres::each_case;
use crate::support::work::{
    database_with_effects, dead_reasons, execute, jobs, lanes, make_jobs_due, number, unfinished,
};

const FIVE_MINUTES: Duration = Duration::from_secs(300);
const POLICIES: [OnFailure; 3] = [OnFailure::Block, OnFailure::Skip, OnFailure::Halt];

async fn lane_state(pool: &PgPool) -> String {
    lanes(pool).await.remove(0).1
}

/// Sends three events with the same ordering key. The first event always fails. Returns which events ran, in order, and
/// how often the lane halted. A halted lane is resumed until its first job is dead, and then that job is skipped.
async fn log(on_failure: OnFailure, attempts: u32) -> (Vec<usize>, usize) {
    let at_once = (Duration::from_millis(1), 1, Duration::from_millis(1));
    let mut fixture = OrderFixture::new(|handler| {
        handler
            .order(Order::Lane)
            .on_failure(on_failure)
            .attempts(attempts)
            .backoff(at_once.0, at_once.1, at_once.2)
    })
    .await;
    let mut deliveries: Vec<Uuid> = vec![fixture.send("evt_1", "hot", 1).await];
    let mut call = fixture.calls.next().await;
    for n in 2..=3 {
        deliveries.push(fixture.send(&format!("evt_{n}"), "hot", n).await);
    }
    let (mut order, mut resumed) = (Vec::new(), 0);
    loop {
        let n = deliveries
            .iter()
            .position(|delivery| *delivery == call.delivery)
            .unwrap();
        order.push(n + 1);
        if n == 0 {
            call.fail()
        } else {
            call.succeed()
        }
        let ended = order.len() as i64;
        let settled = "select count(*) from hookgate.attempts";
        eventually("it is settled", true, async || {
            number(&fixture.pool, settled).await >= ended
        })
        .await;
        if lane_state(&fixture.pool).await == "halted" {
            resumed += 1;
            assert!(
                !fixture.calls.has_more(),
                "nothing runs in a lane that halted"
            );
            fixture
                .act(if dead_reasons(&fixture.pool).await.is_empty() {
                    "resume"
                } else {
                    "skip"
                })
                .await;
        }
        if unfinished(&fixture.pool).await == 0 {
            break;
        }
        call = fixture.calls.next().await;
    }
    assert_eq!(dead_reasons(&fixture.pool).await, ["exhausted"]);
    fixture.all_done().await;
    (order, resumed)
}

#[tokio::test]
async fn each_on_failure_policy_gives_its_order_with_one_or_several_attempts() {
    assert_eq!(log(OnFailure::Block, 1).await, (vec![1, 2, 3], 0));
    assert_eq!(log(OnFailure::Block, 3).await, (vec![1, 1, 1, 2, 3], 0));
    assert_eq!(log(OnFailure::Halt, 1).await, (vec![1, 2, 3], 1));
    assert_eq!(log(OnFailure::Halt, 3).await, (vec![1, 1, 1, 2, 3], 3));
    assert_eq!(log(OnFailure::Skip, 1).await, (vec![1, 2, 3], 0));
    let (order, resumed) = log(OnFailure::Skip, 3).await;
    let of_others: Vec<usize> = order.iter().copied().filter(|n| *n != 1).collect();
    assert_eq!(
        (order[0], of_others, order.len(), resumed),
        (1, vec![2, 3], 5, 0),
        "{order:?}"
    );
}

#[tokio::test]
async fn with_on_failure_skip_a_failed_head_retries_outside_its_lane_marked_out_of_order() {
    let mut fixture =
        OrderFixture::new(|handler| handler.order(Order::Lane).on_failure(OnFailure::Skip)).await;
    let first = fixture.send("evt_1", "hot", 1).await;
    let head = fixture.calls.next().await;
    let second = fixture.send("evt_2", "hot", 2).await;
    head.end(HandlerError::because("later").retry_after(FIVE_MINUTES));
    let next = fixture.calls.next().await;
    assert_eq!(next.delivery, second, "the lane goes on at once");
    next.succeed();
    fixture.lane_is("idle", 0).await;
    let shown = &fixture.read("lanes?state=idle").await["items"][0];
    assert_eq!(
        (shown["outside"].as_i64(), shown["gaps"].as_i64()),
        (Some(1), Some(0)),
        "{shown}"
    );
    let job = &jobs(&fixture.pool).await[0];
    assert_eq!(
        (job.state.as_str(), job.in_lane, job.out_of_order),
        ("waiting", false, true)
    );
    make_jobs_due(&fixture.pool).await;
    fixture.calls.next().await.succeed();
    eventually(
        "it is told",
        vec!["failed".to_owned(), "ok!".to_owned()],
        async || outcomes(&fixture.pool, first).await,
    )
    .await;
    fixture.all_done().await;
}

#[tokio::test]
async fn a_halted_lane_is_listed_with_its_head_which_runs_first_on_resume() {
    let mut fixture =
        OrderFixture::new(|handler| handler.order(Order::Lane).on_failure(OnFailure::Halt)).await;
    let first = fixture.send("evt_1", "hot", 1).await;
    let head = fixture.calls.next().await;
    let second = fixture.send("evt_2", "hot", 2).await;
    head.end(HandlerError::because("later").retry_after(FIVE_MINUTES));
    fixture.lane_is("halted", 2).await;
    fixture.send("evt_3", "hot", 3).await;
    fixture.send("evt_other", "other", 1).await;
    fixture.calls.next().await.succeed();
    eventually("other keys go on", 3, async || {
        unfinished(&fixture.pool).await
    })
    .await;

    let listed = fixture
        .read("lanes?state=halted&handler=ordered&source=stripe&key=hot")
        .await;
    let lane = &listed["items"][0];
    assert_eq!(
        (lane["state"].as_str(), lane["pending"].as_i64()),
        (Some("halted"), Some(3)),
        "{listed}"
    );
    assert_eq!(lane["head"]["delivery"], first.to_string(), "{listed}");
    assert_eq!(
        (
            lane["head"]["failures"].as_i64(),
            lane["head"]["attempt"].as_i64()
        ),
        (Some(1), Some(1))
    );
    assert!(
        lane["head"]["blocked_seconds"]
            .as_f64()
            .is_some_and(|seconds| seconds >= 0.0),
        "{listed}"
    );
    assert!(!fixture.calls.has_more());

    let id = lane["id"].as_str().unwrap();
    assert_eq!(
        fixture
            .post(&format!("lanes/{id}/resume"), serde_json::json!({}))
            .await
            .0,
        200
    );
    for expected in [first, second] {
        let call = fixture.calls.next().await;
        assert_eq!(call.delivery, expected);
        call.succeed();
    }
    fixture.calls.next().await.succeed();
    fixture.all_done().await;
}

#[tokio::test]
#[ignore = "system: waits for crash recovery"]
async fn with_on_failure_halt_a_poison_job_halts_its_lane() {
    let mut fixture =
        OrderFixture::new(|handler| handler.order(Order::Lane).on_failure(OnFailure::Halt)).await;
    let first = fixture.send("evt_1", "hot", 1).await;
    let _held = fixture.calls.next().await;
    fixture.send("evt_2", "hot", 2).await;
    // Simulate a third worker crash during this job: record two earlier crashes, and assign the lane to a worker that
    // does not exist.
    execute(
        &fixture.pool,
        "update hookgate.jobs set rescues = 2 where state = 'running'",
    )
    .await;
    execute(
        &fixture.pool,
        "update hookgate.lanes set worker = '00000000-0000-4000-8000-000000000001'",
    )
    .await;
    fixture.lane_is("halted", 1).await;
    assert_eq!(dead_reasons(&fixture.pool).await, ["poison"]);
    let shown = &fixture.read("lanes?state=halted").await["items"][0];
    assert_eq!(
        (&shown["gaps"], &shown["head"]["uncertain"]),
        (&1.into(), &true.into()),
        "{shown}"
    );
    let resume = format!("lanes/{}/resume", shown["id"].as_str().unwrap());
    assert_eq!(
        fixture.post(&resume, serde_json::json!({})).await.1["uncertain"],
        true
    );
    let again = fixture.calls.next().await;
    assert_eq!(again.delivery, first);
    again.succeed();
    fixture.calls.next().await.succeed();
    fixture.all_done().await;
}

#[tokio::test]
async fn a_snooze_is_not_a_failure_under_any_on_failure_policy() {
    for on_failure in each_case(POLICIES) {
        let mut fixture =
            OrderFixture::new(|handler| handler.order(Order::Lane).on_failure(on_failure)).await;
        let first = fixture.send("evt_1", "hot", 1).await;
        let head = fixture.calls.next().await;
        let second = fixture.send("evt_2", "hot", 2).await;
        head.end(HandlerError::snooze(FIVE_MINUTES));
        let next = fixture.calls.next().await;
        assert_eq!(next.delivery, second, "{on_failure:?}: passed over");
        next.succeed();
        let back = fixture.calls.next().await;
        assert_eq!(
            (back.delivery, jobs(&fixture.pool).await[0].failures),
            (first, 0),
            "{on_failure:?}"
        );
        back.succeed();
        fixture.all_done().await;
    }
}

#[tokio::test]
async fn an_idle_lane_with_a_dead_job_is_not_purged() {
    enable_housekeeping();
    let (database, pool) = database_with_effects().await;
    let (handler, mut calls) = crate::support::controlled_handler::controlled_handler(
        hookgate::on("stripe", &["*"])
            .name("gap")
            .order(Order::Lane),
    );
    let gateway = crate::support::gateway::start(&database, "", vec![handler]).await;
    for (id, key) in [("evt_1", "gap"), ("evt_2", "whole")] {
        crate::support::gateway::Signed::stripe_event(id, "a.b", key)
            .send(gateway.ingest_addr().unwrap())
            .await;
        let call = calls.next().await;
        if key == "gap" {
            call.end(HandlerError::because("hopeless").permanent())
        } else {
            call.succeed()
        }
    }
    eventually("both ended", 0, async || unfinished(&pool).await).await;
    gateway.shutdown().await;
    execute(
        &pool,
        "update hookgate.lanes set touched_at = now() - interval '2 hours'",
    )
    .await;
    // Start a new gateway, so that maintenance runs and deletes old idle lanes. Maintenance must keep the lane `gap`,
    // because that lane has a dead job.
    let (handler, _calls) = crate::support::controlled_handler::controlled_handler(
        hookgate::on("stripe", &["*"])
            .name("gap")
            .order(Order::Lane),
    );
    let gateway = crate::support::gateway::start(&database, "", vec![handler]).await;
    let left = vec![("gap".to_owned(), "idle".to_owned(), 0)];
    eventually("the lane without a gap is gone", left, async || {
        lanes(&pool).await
    })
    .await;
    gateway.shutdown().await;
}
