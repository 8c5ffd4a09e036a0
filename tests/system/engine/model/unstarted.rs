//! Tests that a job which was claimed but never started does not count as possibly run, however its claim ended.

use hookgate_deliver::claim::unclaim::sweep;
use hookgate_test_support::eventually::eventually;
use hookgate_test_support::rows::count;
use hookgate_test_support::work::execute;
use hookgate_testkit::postgres::database;
use sqlx::Executor;

use super::fixture::ModelFixture;
use super::operation::Subscribers;
use super::process::Process;

async fn with_one_job(subscribers: Subscribers) -> (ModelFixture, Process) {
    let fixture = ModelFixture::set(database().await.options()).await.unwrap();
    fixture
        .send(
            &fixture.gateway,
            fixture.arrival("evt_1", 0, subscribers, 0).unwrap(),
        )
        .await
        .unwrap();
    let process = fixture.process(0);
    (fixture, process)
}

async fn returns_untried(ModelFixture { pool, .. }: &ModelFixture, process: &Process) {
    eventually("the claim has committed", 1, async || {
        count(pool, "jobs where state = 'running'").await
    })
    .await;
    sweep(&process.worker, pool).await.unwrap();
    assert_eq!(
        (
            count(pool, "jobs where attempt = 0").await,
            count(pool, "attempts").await
        ),
        (1, 0)
    );
}

#[tokio::test]
async fn a_claim_that_commits_after_its_timeout_costs_no_attempt() {
    for subscribers in [Subscribers::Free, Subscribers::Ordered] {
        let (mut fixture, mut process) = with_one_job(subscribers).await;
        let slow_commit = "
            create function wait() returns trigger language plpgsql as 'begin perform pg_advisory_xact_lock(7); return null; end';
            create constraint trigger fault after update on hookgate.jobs initially deferred for each row execute function wait();
            select pg_advisory_lock(7)";
        fixture.holder.execute(slow_commit).await.unwrap();
        let poll = process.poll().await.unwrap().unwrap();
        while fixture.waiting().await.unwrap() == 0 {
            assert!(!poll.is_finished());
        }
        poll.abort();
        assert!(poll.await.is_err());
        fixture
            .holder
            .execute("select pg_advisory_unlock(7)")
            .await
            .unwrap();
        returns_untried(&fixture, &process).await;
    }
}

#[tokio::test]
async fn a_claim_that_could_not_be_handed_back_costs_no_attempt() {
    for subscribers in [Subscribers::Free, Subscribers::Ordered] {
        let (fixture, mut process) = with_one_job(subscribers).await;
        let claim = process
            .poll()
            .await
            .unwrap()
            .unwrap()
            .await
            .unwrap()
            .unwrap()
            .claims
            .remove(0);
        execute(
            &fixture.pool,
            "alter table hookgate.jobs add constraint fault check (false) not valid",
        )
        .await;
        // A reload removes the handler.
        process
            .worker
            .set_handlers(Vec::new(), &[].into(), 1, String::new());
        process.worker.start(claim).await.unwrap();
        execute(
            &fixture.pool,
            "alter table hookgate.jobs drop constraint fault",
        )
        .await;
        returns_untried(&fixture, &process).await;
    }
}
