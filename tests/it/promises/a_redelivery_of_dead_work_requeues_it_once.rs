//! Promise: resending an event requeues its dead jobs once, and makes its waiting jobs due. No new job is created.

use std::time::Duration;

use futures_util::future::join_all;
use hookgate::{HandlerError, Named, Order, on};

use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, config, start, start_receiving, start_with};
use crate::support::postgres::database;
use crate::support::recording_handler::{failing_first, recording_handler};
use crate::support::rows::{count, duplicate_actions};

/// Declares the handler `build`, which receives all GitHub events.
fn build() -> Named {
    on("github", &["*"]).name("build")
}

async fn dead_work_comes_back_once(handler: fn() -> Named) {
    let database = database().await;
    let pool = database.pool().await;
    let (breaks, mut ran) =
        failing_first(handler(), 1, || HandlerError::because("broken").permanent());
    let gateway = start(
        &database,
        "",
        vec![
            breaks,
            recording_handler(on("github", &["*"]).name("other")).0,
        ],
    )
    .await;
    let sent = Signed::github("dead", "push", "{}");
    let id = sent
        .send(gateway.ingest_addr().expect("an address"))
        .await
        .id()
        .to_owned();
    ran.next().await;
    eventually("one is dead and the other done", (1, 0), async || {
        (count(&pool, "dead").await, count(&pool, "jobs").await)
    })
    .await;
    gateway.shutdown().await;

    // Start gateways without workers, so that the requeued jobs stay in the queue for the test to inspect.
    let receiving = [
        start_receiving(&database, "").await,
        start_receiving(&database, "").await,
    ];
    let answers =
        join_all((0..10).map(|n| sent.send(receiving[n % 2].ingest_addr().expect("an address"))))
            .await;
    let mut outcomes: Vec<_> = answers.iter().map(|answer| answer.outcome()).collect();
    outcomes.sort_unstable();
    assert_eq!(outcomes[..9], ["duplicate"; 9], "{outcomes:?}");
    assert_eq!(outcomes[9], "requeued");
    assert!(
        answers
            .iter()
            .all(|answer| answer.status == 202 && answer.id() == id)
    );
    assert_eq!(
        (count(&pool, "dead").await, count(&pool, "jobs").await),
        (0, 1),
        "only the dead one, and once"
    );
    for gateway in receiving {
        gateway.shutdown().await;
    }

    let (fixed, mut ran) = recording_handler(handler());
    let gateway = start(&database, "", vec![fixed]).await;
    assert_eq!(ran.next().await, id);
    eventually("done at last", 0, async || count(&pool, "jobs").await).await;
    gateway.shutdown().await;
    assert_eq!(ran.try_next(), None, "ran twice");
    assert_eq!(
        count(&pool, "attempts where outcome = 'permanent'").await,
        1,
        "the history stays"
    );
}

#[tokio::test]
async fn ten_concurrent_redeliveries_requeue_a_dead_job_once() {
    dead_work_comes_back_once(build).await;
}

#[tokio::test]
async fn concurrent_redeliveries_requeue_a_dead_job_in_a_lane_once() {
    dead_work_comes_back_once(|| build().order(Order::Lane)).await;
}

async fn waiting_work_becomes_due(handler: Named) {
    let database = database().await;
    let pool = database.pool().await;
    let (handler, mut ran) = failing_first(handler, 1, || {
        HandlerError::because("later").retry_after(Duration::from_secs(600))
    });
    let gateway = start(&database, "", vec![handler]).await;
    let to = gateway.ingest_addr().expect("an address");
    let sent = Signed::github("waits", "push", "{}");
    let id = sent.send(to).await.id().to_owned();
    ran.next().await;
    eventually(
        "it waits for ten minutes, in its lane if it has one",
        1,
        async || count(&pool, "jobs where state = 'waiting'").await,
    )
    .await;

    let answer = sent.send(to).await;
    assert_eq!((answer.outcome(), answer.id()), ("duplicate", id.as_str()));
    assert_eq!(duplicate_actions(&pool).await, ["hastened"]);
    assert_eq!(ran.next().await, id);
    eventually("it is done", 0, async || count(&pool, "jobs").await).await;
    gateway.shutdown().await;
    assert_eq!(ran.try_next(), None, "ran twice");
}

#[tokio::test]
async fn a_redelivery_makes_a_waiting_job_due_now() {
    waiting_work_becomes_due(build()).await;
}

#[tokio::test]
async fn a_redelivery_makes_the_waiting_head_of_a_lane_due_now() {
    waiting_work_becomes_due(build().order(Order::Lane)).await;
}

#[tokio::test]
async fn a_redelivery_of_a_waiting_job_wakes_the_worker_before_its_next_poll() {
    let database = database().await;
    let pool = database.pool().await;
    let later = || HandlerError::because("later").retry_after(Duration::from_secs(600));
    let (handler, mut ran) = failing_first(build(), 1, later);
    let mut config = config(&database, "");
    config.worker.poll = Duration::from_secs(3600);
    let gateway = start_with(config, vec![handler]).await;
    let to = gateway.ingest_addr().expect("an address");
    let sent = Signed::github("waits", "push", "{}");
    let id = sent.send(to).await.id().to_owned();
    ran.next().await;
    eventually("it waits", 1, async || {
        count(&pool, "jobs where state = 'waiting'").await
    })
    .await;
    assert_eq!(sent.send(to).await.outcome(), "duplicate");
    assert_eq!(ran.next().await, id);
    gateway.shutdown().await;
}

/// Duplicates of finished, dead, waiting and conflicting events arrive together. Each must be treated as if it had
/// arrived alone.
#[tokio::test(flavor = "multi_thread")]
async fn concurrent_duplicates_of_done_dead_and_waiting_jobs_each_act_as_if_alone() {
    const EVENTS: i64 = 10;
    const COPIES: i64 = 3;
    let database = database().await;
    let pool = database.pool().await;
    let named = |event: &'static str| on("github", &[event]).name(event);
    let (done, _runs) = recording_handler(named("done"));
    let (dies, _deaths) = failing_first(named("dies"), 100, || {
        HandlerError::because("hopeless").permanent()
    });
    let later = || HandlerError::because("later").retry_after(Duration::from_secs(600));
    let (waits, _waits) = failing_first(named("waits"), 100, later);
    let gateway = start(&database, "", vec![done, dies, waits]).await;
    let sent = |kind: &str, n| Signed::github(&format!("{kind}-{n}"), kind, "{}");
    let kinds = ["done", "dies", "waits"];
    let to = gateway.ingest_addr().expect("an address");
    join_all(
        kinds
            .iter()
            .flat_map(|kind| (0..EVENTS).map(move |n| async move { sent(kind, n).send(to).await })),
    )
    .await;
    eventually("each has its fate", (EVENTS, EVENTS, EVENTS), async || {
        let ended = count(&pool, "attempts where outcome = 'ok'").await;
        (
            ended,
            count(&pool, "dead").await,
            count(&pool, "jobs where state = 'waiting'").await,
        )
    })
    .await;
    gateway.shutdown().await;

    // Start a gateway without workers, so that the test can inspect how the duplicates change the queue.
    let gateway = start_receiving(&database, "").await;
    let to = gateway.ingest_addr().expect("an address");
    let copies = (0..COPIES).flat_map(|_| {
        kinds
            .iter()
            .flat_map(|kind| (0..EVENTS).map(move |n| sent(kind, n)))
    });
    let others =
        (0..EVENTS).map(|n| Signed::github(&format!("done-{n}"), "done", r#"{"other": true}"#));
    let crowd = copies
        .chain(others)
        .map(|request| async move { request.send(to).await });
    let answers = join_all(crowd).await;
    let told = |outcome| {
        answers
            .iter()
            .filter(|answer| answer.outcome() == outcome)
            .count() as i64
    };
    assert_eq!((told("requeued"), told("conflict")), (EVENTS, EVENTS));
    assert_eq!(told("duplicate"), (COPIES * 3 - 1) * EVENTS);
    let acted = async |act| count(&pool, &format!("copies where act = '{act}'")).await;
    assert_eq!(
        (acted("requeued").await, acted("hastened").await),
        (EVENTS, COPIES * EVENTS)
    );
    assert_eq!(acted("noted").await, (COPIES * 2 - 1) * EVENTS);
    let due = (
        count(&pool, "dead").await,
        count(&pool, "jobs where due <= now()").await,
    );
    assert_eq!(
        due,
        (0, 2 * EVENTS),
        "the dead are back and the waiting are due"
    );
    gateway.shutdown().await;
}
