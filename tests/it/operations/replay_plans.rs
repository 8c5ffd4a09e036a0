//! A bulk replay does what its plan said, whatever happens between the plan and the replay.

use hookgate::Running;
use serde_json::{Value, json};
use sqlx::PgPool;

use crate::operations::delivery_filters::{forwards, run};
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, client, start};
use crate::support::postgres::{database, use_fresh_databases};
use crate::support::rows::count;

/// Starts a replay that is paused from the start, and checks how many deliveries it has counted.
async fn count_replay(gateway: &Running, pool: &PgPool, asked: &Value, expected: i64) {
    sqlx::query("alter table hookgate.bulk_replays alter state set default 'paused'")
        .execute(pool)
        .await
        .unwrap();
    let url = format!("http://{}/api/v1/replays", gateway.operator_addr().unwrap());
    let started: Value = client()
        .post(url)
        .json(asked)
        .send()
        .await
        .unwrap()
        .json()
        .await
        .unwrap();
    assert_eq!(started["expected"], expected, "{started}");
}

/// Lets the replay run. Returns its deliveries, and the jobs that were new or dead.
async fn finish_replay(gateway: &Running, pool: &PgPool) -> (i64, i64, i64) {
    run(gateway, "replay resume 1").await;
    eventually("the replay ends", 1, async || {
        count(pool, "bulk_replays where state = 'done'").await
    })
    .await;
    sqlx::query_as("select replayed, queued, redriven from hookgate.bulk_replays")
        .fetch_one(pool)
        .await
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bulk_replay_skips_jobs_that_fail_after_it_was_counted() {
    use_fresh_databases();
    let forced = json!({"filter": {"state": "dead"}, "force": true, "count": 1});
    for (asked, queued) in [
        (json!({"filter": {"status": "500"}}), 0),
        (json!({"filter": {"error": "type"}}), 0),
        (forced, 1),
    ] {
        let database = database().await;
        let pool = database.pool().await;
        let gateway = start(&database, &forwards().await, Vec::new()).await;
        let ingest = gateway.ingest_addr().unwrap();
        Signed::stripe_event("evt_1", "invoice.paid", "in_1")
            .send(ingest)
            .await;
        eventually("one is dead, one done", 2, async || {
            count(&pool, "attempts").await
        })
        .await;
        run(&gateway, "pause --handler app").await;
        Signed::stripe_event("evt_2", "invoice.paid", "in_1")
            .send(ingest)
            .await;
        eventually("another is done", 3, async || {
            count(&pool, "attempts").await
        })
        .await;

        count_replay(&gateway, &pool, &asked, 1).await;
        run(&gateway, "resume --handler app").await;
        eventually("both are dead", 2, async || count(&pool, "dead").await).await;
        assert_eq!(
            finish_replay(&gateway, &pool).await,
            (1, queued, 1),
            "{asked}"
        );
        gateway.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bulk_replay_skips_jobs_cancelled_and_handlers_added_after_it_was_counted() {
    use_fresh_databases();
    let file = |handlers: &[&str]| {
        let pulls = handlers
            .iter()
            .map(|name| format!("[[pull]]\nname = '{name}'\nfrom = 'gocardless'\n"));
        "[source.gocardless]\nprovider = 'gocardless'\nsecrets = [\"It's a Secret to Everybody\"]\n"
            .to_owned()
            + &pulls.collect::<String>()
    };
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, &file(&["one", "two"]), Vec::new()).await;
    Signed::gocardless(json!({"events": [{"id": "A"}, {"id": "B"}]}).to_string())
        .send(gateway.ingest_addr().unwrap())
        .await;
    assert_eq!(
        run(&gateway, "jobs cancel --delivery A --handler one --yes").await["cancelled"],
        1
    );

    count_replay(&gateway, &pool, &json!({"filter": {"state": "dead"}}), 1).await;
    assert_eq!(
        run(&gateway, "jobs cancel --source gocardless --yes").await["cancelled"],
        3
    );
    gateway.shutdown().await;
    let gateway = start(&database, &file(&["one", "two", "new"]), Vec::new()).await;
    assert_eq!(finish_replay(&gateway, &pool).await, (1, 0, 1));
    assert_eq!(
        (count(&pool, "jobs").await, count(&pool, "dead").await),
        (1, 3)
    );
    gateway.shutdown().await;
}
