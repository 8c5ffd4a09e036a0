use std::sync::Arc;

use hookgate_base::Startup;
use hookgate_receive::rejected::release::Receiving;
use hookgate_store::sql::queue::history;
use hookgate_store::sql::queue::scan_cache::queue_version;
use hookgate_testkit::postgres::database;
use sqlx::{Connection as _, Executor as _, PgConnection, PgPool};

use super::*;

const LEASE: Duration = Duration::from_secs(30);

/// Connects to a new database without JIT, as a gateway does. Compiling the query would take far longer than running it.
async fn new_pool() -> PgPool {
    let options = database().await.options().options([("jit", "off")]);
    PgPool::connect_with(options).await.unwrap()
}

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
    let pool = new_pool().await;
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
    let pool = new_pool().await;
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

/// The handler `billing` selects events of the source `shop` by type. The handler `log` takes all events of `custom`.
const HANDLERS: &str = "
    insert into hookgate.sources (id, name, provider, release) overriding system value
    values (1, 'shop', 'stripe', 1), (2, 'custom', 'none', 1);
    insert into hookgate.handlers (id, name, kind, sources, patterns, ordering, release) overriding system value
    values (1, 'billing', 'forward', 'shop', '{invoice.*}', 'none', 1), (2, 'log', 'forward', 'custom', '{*}', 'none', 1);
    insert into hookgate.subscriptions (id, source, handler, patterns, ordering) overriding system value
    values (1, 1, 1, '{invoice.*}', 'none'), (2, 2, 2, '{*}', 'none')";

const NEW_JOB: &str =
    "insert into hookgate.jobs (delivery, event, subscription, run, retention, class)
                       values (gen_random_uuid(), 0, 1, 0, 'standard', 0)";

/// Runs a statement after a run of the checks, and returns whether they have to run again.
async fn causes_check(pool: &PgPool, change: &str) -> bool {
    let vitals = vitals(pool);
    let mut detector = ChangeDetector::new(Purpose::Gauges, LEASE);
    for _ in 0..2 {
        assert!(detector.needs_check(&vitals).await);
    }
    detector.record_result(&[]);
    assert!(!detector.needs_check(&vitals).await, "before {change}");

    pool.execute(AssertSqlSafe(change)).await.unwrap();
    detector.needs_check(&vitals).await
}

/// A statement that stores a delivery. `values` are its source, event type, `filtered` and `conflict_with`.
fn delivery(values: &str) -> String {
    let id = uuid::Uuid::now_v7();
    format!(
        "insert into hookgate.deliveries (retention, id, received_at, method, target, headers, body, secret,
                                          source, event_type, filtered, conflict_with)
         values ('standard', '{id}', now(), 'POST', '/', '', '', 0, {values})"
    )
}

#[tokio::test]
async fn only_a_delivery_that_can_cause_an_alert_causes_a_check() {
    let pool = new_pool().await;
    pool.execute(HANDLERS).await.unwrap();

    for (values, is_checked) in [
        ("1, 'invoice.paid', null, null", false),
        ("2, null, null, null", false),
        ("1, null, null, null", true),
        ("1, 'invoice.paid', null, gen_random_uuid()", true),
    ] {
        let change = delivery(values);
        assert_eq!(causes_check(&pool, &change).await, is_checked, "{values}");
    }

    for number in 1..=22 {
        let excluded = delivery("1, 'invoice.paid', '{1}', null");
        let is_checked = causes_check(&pool, &excluded).await;
        assert_eq!(is_checked, number <= 20, "excluded delivery {number}");
    }
}

#[tokio::test]
async fn only_a_job_with_a_problem_causes_a_check() {
    let pool = new_pool().await;
    pool.execute(HANDLERS).await.unwrap();

    for problem in [
        "update hookgate.jobs set failures = 1",
        "update hookgate.jobs set failing_since = now()",
        "update hookgate.jobs set state = 'held'",
        "update hookgate.jobs set due = now() - interval '2 minutes'",
    ] {
        assert!(!causes_check(&pool, NEW_JOB).await);
        assert!(causes_check(&pool, problem).await, "{problem}");
        pool.execute("delete from hookgate.jobs").await.unwrap();
    }

    let worker_is_gone = "update hookgate.handlers set unserved_since = now() - interval '1 hour'";
    pool.execute(worker_is_gone).await.unwrap();
    assert!(causes_check(&pool, NEW_JOB).await);
}

/// Runs a statement and the checks, and returns whether they have to run again although nothing else has changed.
async fn repeats_checks(pool: &PgPool, change: &str, findings: &[Finding]) -> bool {
    pool.execute(AssertSqlSafe(change)).await.unwrap();

    let vitals = vitals(pool);
    let mut detector = ChangeDetector::new(Purpose::Alerts, LEASE);
    for _ in 0..2 {
        assert!(detector.needs_check(&vitals).await);
    }
    detector.record_result(findings);
    detector.needs_check(&vitals).await
}

/// A statement that makes every job wait for a retry, having failed for this long.
fn failing_for(time: &str) -> String {
    format!(
        "update hookgate.jobs
            set failures = 5, failing_since = now() - interval '{time}', due = now() + interval '1 hour'"
    )
}

#[tokio::test]
async fn a_job_that_waits_for_a_retry_or_an_approval_causes_no_checks() {
    let pool = new_pool().await;
    pool.execute(HANDLERS).await.unwrap();
    let retrying = [Finding::new(&kinds::JOB_RETRYING, "billing", "")];
    let held = [Finding::new(&kinds::JOB_HELD, "billing", "")];

    assert!(
        repeats_checks(&pool, NEW_JOB, &retrying).await,
        "the job failed after the hash was read"
    );
    assert!(!repeats_checks(&pool, &failing_for("1 minute"), &retrying).await);

    let down = "insert into hookgate.streaks (handler, down_at) values ('billing', now())";
    assert!(repeats_checks(&pool, down, &retrying).await);
    assert!(
        !repeats_checks(
            &pool,
            "update hookgate.streaks set caught_up_at = now()",
            &retrying
        )
        .await
    );

    assert!(!causes_check(&pool, "update hookgate.jobs set failures = 6").await);
    assert!(causes_check(&pool, NEW_JOB).await);

    let hold = "update hookgate.jobs set state = 'held', failing_since = null, due = now() - interval '1 day'";
    assert!(!repeats_checks(&pool, hold, &held).await);
    assert!(causes_check(&pool, "delete from hookgate.jobs").await);
}

#[tokio::test]
async fn a_paused_job_causes_checks_only_once_it_has_waited_for_a_day() {
    let pool = new_pool().await;
    pool.execute(HANDLERS).await.unwrap();
    pool.execute(NEW_JOB).await.unwrap();

    for (is_paused, wait, is_checked) in [
        (false, "1 hour", true),
        (true, "1 hour", false),
        (true, "25 hours", true),
    ] {
        let change = format!(
            "update hookgate.subscriptions set paused = {is_paused};
             update hookgate.jobs set due = now() - interval '{wait}'"
        );
        assert_eq!(
            repeats_checks(&pool, &change, &[]).await,
            is_checked,
            "{change}"
        );
    }
}

#[tokio::test]
async fn a_large_backlog_is_scanned_again_only_after_a_write() {
    let options = database().await.options().options([("jit", "off")]);
    let backlog = "
        insert into hookgate.jobs (delivery, event, subscription, run, retention, class, state, due, failures)
        select gen_random_uuid(), 0, 1, 0, 'standard', 1, 'waiting', now() + '1 hour', 1 from generate_series(1, 10000)";
    let pool = PgPool::connect_with(options.clone()).await.unwrap();
    let mut detector = ChangeDetector::new(Purpose::Gauges, LEASE);
    let mut cache = ScanCache::default();
    let mut last_hash = None;

    for change in [
        format!("{HANDLERS}; {backlog}"),
        "update hookgate.jobs set state = 'held'".to_owned(),
    ] {
        // A session reports its writes at the latest when it ends.
        let mut writer = PgConnection::connect_with(&options).await.unwrap();
        writer.execute(AssertSqlSafe(change)).await.unwrap();
        writer.close().await.unwrap();

        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            let (_, backlog) = detector.read_hashes(&pool).await.unwrap().unwrap();
            let version = queue_version(&mut pool.acquire().await.unwrap())
                .await
                .unwrap();
            if backlog.hash != last_hash && detector.backlog.get(version).is_some() {
                last_hash = backlog.hash;
                break;
            }
            assert!(Instant::now() < deadline, "the new summary is not cached");
        }

        // The statistics do not change within a transaction.
        let mut tx = pool.begin().await.unwrap();
        let before = job_rows_read(&mut tx).await;
        for _ in 0..10 {
            tx.execute(AssertSqlSafe(detector.query.clone()))
                .await
                .unwrap();
            tx.execute("delete from hookgate.handler_history")
                .await
                .unwrap();
            history::sample_backlog(&mut tx, &mut cache).await.unwrap();
        }
        let read = job_rows_read(&mut tx).await - before;
        assert!(read < 21_000, "more than two scans: {read} rows");
        let sampled = sql!("select max(pending) from hookgate.handler_history");
        assert_eq!(sampled.value::<i64>(&mut tx).await.unwrap(), 10_000);
    }
}

async fn job_rows_read(conn: &mut PgConnection) -> i64 {
    let query = "select seq_tup_read + idx_tup_fetch from pg_stat_xact_user_tables where relid = 'hookgate.jobs'::regclass";
    sql!(query).value(conn).await.unwrap()
}

#[tokio::test]
async fn the_checks_run_when_a_job_has_been_failing_for_30_minutes() {
    let pool = new_pool().await;
    pool.execute(HANDLERS).await.unwrap();
    pool.execute(NEW_JOB).await.unwrap();
    let vitals = vitals(&pool);
    let mut detector = ChangeDetector::new(Purpose::Alerts, LEASE);
    assert!(detector.needs_check(&vitals).await);

    // The row must not change at the threshold, so the test waits for it.
    pool.execute(AssertSqlSafe(failing_for("29 minutes 58 seconds")))
        .await
        .unwrap();
    assert!(detector.needs_check(&vitals).await);
    detector.record_result(&[Finding::new(&kinds::JOB_RETRYING, "billing", "").notice()]);

    tokio::time::sleep(Duration::from_millis(2100)).await;
    assert!(detector.needs_check(&vitals).await);
}

#[tokio::test]
async fn an_incident_about_waiting_jobs_causes_checks_only_while_its_alert_can_be_due() {
    let pool = new_pool().await;

    for (kind, age, absent_since, is_checked) in [
        ("job.retrying", "30 seconds", "null", true),
        ("job.retrying", "2 minutes", "now()", true),
        ("job.retrying", "2 minutes", "null", false),
        ("job.held", "2 minutes", "null", false),
        ("job.dead", "2 minutes", "null", false),
        ("queue.old", "2 minutes", "null", true),
    ] {
        let change = format!(
            "delete from hookgate.open_incidents;
             insert into hookgate.open_incidents (id, state)
             values ('billing', jsonb_build_object('causes', jsonb_build_array(jsonb_build_object(
                 'kind', '{kind}', 'since', now() - interval '{age}', 'absent_since', {absent_since}))))"
        );
        let repeats = repeats_checks(&pool, &change, &[]).await;
        assert_eq!(repeats, is_checked, "{change}");
    }
}
