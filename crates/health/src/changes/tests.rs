use std::sync::Arc;

use hookgate_base::Startup;
use hookgate_receive::rejected::release::Receiving;
use hookgate_testkit::postgres::database;
use sqlx::{Executor as _, PgPool};

use super::*;

const LEASE: Duration = Duration::from_secs(30);

fn vitals(pool: &PgPool) -> Vitals {
    Vitals {
        pool: pool.clone(),
        recording: Arc::default(),
        intake: None,
        receiving: Receiving::default(),
        worker_lease: None,
        startup: Startup::default(),
    }
}

#[tokio::test]
async fn the_checks_run_once_after_each_change_but_not_after_a_heartbeat() {
    let database = database().await;
    let pool = database.pool().await;
    let vitals = vitals(&pool);
    let mut detector = ChangeDetector::new(Purpose::Alerts, LEASE);
    assert!(detector.needs_check(&vitals).await);

    for change in [
        "insert into hookgate.sources (name, provider, release) values ('shop', 'stripe', 1)",
        "insert into hookgate.workers (id, host, release, config_hash, handlers, schema_version)
         values (gen_random_uuid(), 'a', 1, '', '{}', 1000)",
        "insert into hookgate.failing_steps (step, error, is_timeout) values ('days', 'disk full', false)",
        "insert into hookgate.arrivals select id, now() - interval '30 days', now() - interval '1 day', 60 from hookgate.sources",
        "grant select on hookgate.receipts to public",
    ] {
        pool.execute(change).await.unwrap();
        assert!(detector.needs_check(&vitals).await, "{change}");
        detector.record_result(&[]);

        let heartbeat = "update hookgate.workers set heartbeat_at = now()";
        pool.execute(heartbeat).await.unwrap();
        assert!(!detector.needs_check(&vitals).await, "{change}");
    }

    let crash = "update hookgate.workers set heartbeat_at = now() - interval '31 seconds'";
    pool.execute(crash).await.unwrap();
    assert!(detector.needs_check(&vitals).await);
}

#[tokio::test]
async fn the_checks_repeat_after_a_failure_and_while_a_finding_depends_on_time() {
    let database = database().await;
    let pool = database.pool().await;
    let vitals = vitals(&pool);
    let mut detector = ChangeDetector::new(Purpose::Gauges, LEASE);

    for _ in 0..3 {
        assert!(detector.needs_check(&vitals).await, "no run has succeeded");
    }

    detector.record_result(&[Finding::new(&kinds::WORKERS_NONE, "workers", "")]);
    assert!(detector.needs_check(&vitals).await);

    detector.record_result(&[Finding::new(&kinds::JOB_DEAD, "billing", "")]);
    assert!(!detector.needs_check(&vitals).await);

    pool.close().await;
    assert!(detector.needs_check(&vitals).await, "the query fails");
}
