//! Tests graceful shutdown. Running jobs get time to finish, and are cancelled and requeued if they take too long.
//! Claimed jobs that have not started are requeued too.

use std::time::Duration;

use futures_util::FutureExt;
use hookgate::{Order, on};
use hookgate_config::ProcessRole;

use crate::support::controlled_handler::controlled_handler;
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, config, start, start_receiving, start_with};
use crate::support::postgres::each_case;
use crate::support::work::{
    attempts, database_with_effects, effects, job, jobs, lanes, numbered_attempts, unfinished,
    workers,
};

#[tokio::test]
async fn a_shutdown_finishes_the_running_job_and_returns_the_other_claimed_jobs() {
    let (database, pool) = database_with_effects().await;
    let (handler, mut calls) =
        controlled_handler(on("stripe", &["*"]).name("lane").order(Order::Lane));
    let mut works = config(&database, "");
    works.server.roles = [ProcessRole::Worker].into();
    let stopping = start_with(works, vec![handler.clone()]).await;
    let receiving = start_receiving(&database, "").await;
    let send = async |n: u32| {
        Signed::stripe_event(&format!("evt_{n}"), "a.b", "hot")
            .send(receiving.ingest_addr().unwrap())
            .await;
    };
    send(0).await;
    let first = calls.next().await;
    // Send ten events while the first job blocks the lane, so that the worker then claims all ten together.
    for n in 1..=10 {
        send(n).await;
    }
    first.succeed();
    let running = calls.next().await;
    let mut stopping = Box::pin(stopping.shutdown());
    // Poll the shutdown future once, to start it. That is enough to tell the worker to stop. This gateway has no
    // `ingest` role, so stopping the worker is the first step of its shutdown.
    assert!(
        (&mut stopping).now_or_never().is_none(),
        "the running one is waited for"
    );
    running.write_effect().await;
    running.succeed();
    stopping.await;

    assert_eq!(effects(&pool, "hot").await, 1);
    let left = jobs(&pool).await;
    assert_eq!(left.len(), 9);
    assert!(left.iter().all(
        |job| (job.state.as_str(), job.attempt, job.failures, job.rescues) == ("ready", 0, 0, 0)
    ));
    assert_eq!(
        lanes(&pool).await,
        [("hot".to_owned(), "ready".to_owned(), 9)]
    );
    assert_eq!(workers(&pool).await, 0);
    assert!(!calls.has_more());

    let next = start(&database, "", vec![handler]).await;
    for _ in 0..9 {
        calls.next().await.succeed();
    }
    eventually("no unfinished job", 0, async || unfinished(&pool).await).await;
    next.shutdown().await;
    receiving.shutdown().await;
}

#[tokio::test]
#[ignore = "system: waits for real timeouts"]
async fn a_job_that_outlasts_shutdown_grace_is_rolled_back_and_requeued_every_time() {
    for order in each_case([Order::None, Order::Lane]) {
        let (database, pool) = database_with_effects().await;
        let (handler, mut calls) =
            controlled_handler(on("stripe", &["*"]).name("endless").order(order));
        // Three crashes would mark the job dead as `poison`. Restart four times to show that shutdowns don't count as
        // crashes.
        for restart in 1..=4 {
            let mut config = config(&database, "");
            config.server.shutdown_grace = Duration::from_millis(100);
            let stopping = start_with(config, vec![handler.clone()]).await;
            if restart == 1 {
                Signed::stripe_event("evt_1", "a.b", "hot")
                    .send(stopping.ingest_addr().unwrap())
                    .await;
            }
            let endless = calls.next().await;
            endless.write_effect().await;
            tokio::time::timeout(Duration::from_secs(10), stopping.shutdown())
                .await
                .expect("its end, though a handler runs");
            assert_eq!((effects(&pool, "hot").await, workers(&pool).await), (0, 0));
            let left = job(&pool).await;
            assert_eq!(
                (
                    left.state.as_str(),
                    left.attempt,
                    left.failures,
                    left.rescues
                ),
                ("ready", restart, 0, 0)
            );
        }
        let next = start(&database, "", vec![handler]).await;
        let again = calls.next().await;
        assert_eq!(again.attempt, 5);
        again.write_effect().await;
        again.succeed();
        eventually("no unfinished job", 0, async || unfinished(&pool).await).await;
        let expected = numbered_attempts(&["lost", "lost", "lost", "lost", "ok"]);
        assert_eq!(
            (effects(&pool, "hot").await, attempts(&pool).await),
            (1, expected)
        );
        next.shutdown().await;
    }
}
