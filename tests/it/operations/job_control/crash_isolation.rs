//! Tests that a job that keeps crashing its process does not get other running jobs marked dead.

use serde_json::{Value, json};
use sqlx::PgPool;

use crate::support::gateway::Signed;
use crate::support::postgres::each_case;
use crate::support::process::{Ledger, booked, database_with_ledger, open_gate, reached};
use crate::support::work::{dead_reasons, number, unfinished};

fn event(kind: &str, id: &str, drill: Value) -> Signed {
    let object = json!({"id": id, "amount": 100, "drill": drill});
    let event = json!({"id": format!("evt_{id}"), "type": kind, "created": 1_700_000_000, "data": {"object": object}});
    Signed::stripe(event.to_string())
}

/// Returns the highest number of suspects (jobs involved in two crashes) running in any one process. A total over all
/// processes would be too high, because a crashed process's jobs still appear as running for a while.
async fn running_suspects(pool: &PgPool) -> i64 {
    number(
        pool,
        "select coalesce(max(jobs), 0) from (
             select count(*) as jobs from hookgate.jobs j left join hookgate.lanes l using (lane)
              where j.state = 'running' and j.rescues > 1 group by coalesce(j.worker, l.worker)) p",
    )
    .await
}

#[tokio::test]
#[ignore = "system: kills processes"]
async fn only_the_crashing_job_is_marked_poison_and_concurrent_jobs_complete() {
    for kind in each_case(["charge.succeeded", "payment_intent.succeeded"]) {
        let (database, pool) = database_with_ledger().await;
        let mut first = Ledger::start(&database);
        for id in ["p1", "p2", "p3"] {
            let answer = event(kind, id, json!({"waits_at": ["called"]}))
                .send(first.ingest())
                .await;
            assert_eq!(
                (answer.status, answer.outcome()),
                (202, "accepted"),
                "{}",
                answer.text
            );
            reached(&pool, id, "called", 1).await;
        }
        // The job may kill the process before the request is answered.
        event(kind, "poison", json!({"dies_at": "called"}))
            .try_send(first.ingest())
            .await;
        first.wait();

        // The second process runs all four jobs concurrently and crashes too. After two crashes they are all suspects,
        // and a process runs only one suspect at a time. So later crashes affect only the poison job.
        let mut processes = vec![Ledger::start_worker(&database)];
        let begun = "select count(*) from drill_reached where attempt > 2";
        while number(&pool, begun).await == 0 {
            if processes.last_mut().expect("one").has_ended() {
                assert!(processes.len() < 6, "processes go on dying");
                processes.push(Ledger::start_worker(&database));
            }
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
        assert_eq!(
            (running_suspects(&pool).await, number(&pool, begun).await),
            (1, 1),
            "{kind}"
        );
        for id in ["p1", "p2", "p3"] {
            open_gate(&pool, id, "called").await;
        }
        while unfinished(&pool).await > 0 {
            assert!(running_suspects(&pool).await <= 1);
            if processes.last_mut().expect("one").has_ended() {
                assert!(processes.len() < 6, "processes go on dying");
                processes.push(Ledger::start_worker(&database));
            }
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
        assert_eq!(dead_reasons(&pool).await, vec!["poison".to_owned()]);
        for id in ["p1", "p2", "p3"] {
            assert_eq!(booked(&pool, id).await, 1, "{kind} {id}");
        }
        assert_eq!(booked(&pool, "poison").await, 0);
    }
}
