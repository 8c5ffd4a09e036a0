//! Tests that hookgate's guarantees hold behind PgBouncer in transaction mode, where each transaction may use a
//! different session (S06 in docs/CASES.md).
//!
//! If PgBouncer is not installed, these tests print a notice and pass.

mod full_pool;
mod policies;

use std::time::Duration;

use hookgate::{Gateway, HandlerError, Named, Order, Running, on};
use serde_json::{Value, json};
use sqlx::PgPool;

use crate::support::controlled_handler::{Calls, controlled_handler};
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, client, config, enable_housekeeping, pooled, start_with};
use crate::support::pgbouncer::{PgBouncer, before};
use crate::support::postgres::{TestDatabase, use_fresh_databases};
use crate::support::work::{
    attempts, database_with_effects, dead_reasons, effects, execute, lanes, number,
    numbered_attempts, unfinished,
};

/// A gateway behind the pooler, and a direct connection to the database.
async fn start_fixture(handler: Named) -> Option<(Running, Calls, TestDatabase, PgPool)> {
    use_fresh_databases();
    let (database, pool) = database_with_effects().await;
    let through = before(&database)?;
    let (handler, calls) = controlled_handler(handler);
    Some((
        start_with(pooled(&through, ""), vec![handler]).await,
        calls,
        through,
        pool,
    ))
}

async fn all_done(pool: &PgPool) {
    eventually("no unfinished job", 0, async || unfinished(pool).await).await;
}

async fn get(gateway: &Running, path: &str) -> (u16, Value) {
    let url = format!("http://{}{path}", gateway.operator_addr().unwrap());
    let response = client().get(url).send().await.expect("an answer");
    (
        response.status().as_u16(),
        response.json().await.expect("JSON"),
    )
}

#[tokio::test]
#[ignore = "system: needs PgBouncer"]
async fn an_undeclared_pooler_gets_an_error_that_names_database_pooler() {
    use_fresh_databases();
    let (database, _) = database_with_effects().await;
    let Some(through) = before(&database) else {
        return;
    };
    let refused = Gateway::builder()
        .settings(config(&through, ""))
        .start()
        .await
        .map(|_| ())
        .unwrap_err();
    assert!(
        refused
            .to_string()
            .contains("set `database.pooler` to true"),
        "{refused}"
    );
    assert!(
        refused.is_database() && !refused.to_string().contains("can't be reached"),
        "{refused}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: needs PgBouncer"]
async fn a_pooler_that_drops_session_timeouts_must_be_declared_and_then_they_apply() {
    use_fresh_databases();
    let (database, _) = database_with_effects().await;
    for mode in ["session", "transaction"] {
        let more = format!(
            "pool_mode = {mode}\ndefault_pool_size = 30\nignore_startup_parameters = extra_float_digits,options"
        );
        let Some(pooler) = PgBouncer::start(&database, &more) else {
            return;
        };
        let through = database.through(pooler.port);
        let refused = Gateway::builder()
            .settings(config(&through, ""))
            .start()
            .await
            .map(|_| ())
            .unwrap_err()
            .to_string();
        assert!(
            refused.contains("`lock_timeout`") && refused.contains("set `database.pooler` to true"),
            "{refused}"
        );

        let (handler, mut calls) = controlled_handler(on("stripe", &["*"]).name("book"));
        let gateway = start_with(pooled(&through, ""), vec![handler]).await;
        Signed::stripe_event(mode, "a.b", "in_1")
            .send(gateway.ingest_addr().unwrap())
            .await;
        let call = calls.next().await;
        call.execute(
            "select 1 / (current_setting('idle_in_transaction_session_timeout') <> '0')::int",
        )
        .await
        .unwrap();
        call.succeed();
        gateway.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: needs PgBouncer"]
async fn an_event_is_recorded_once_and_its_effect_commits_with_it() {
    for order in [Order::None, Order::Lane] {
        let Some((gateway, mut calls, _, pool)) =
            start_fixture(on("stripe", &["*"]).name("book").order(order)).await
        else {
            return;
        };
        let event = Signed::stripe_event("evt_1", "a.b", "in_1");
        let answer = event.send(gateway.ingest_addr().unwrap()).await;
        assert_eq!(
            (answer.status, answer.outcome()),
            (202, "accepted"),
            "{}",
            answer.text
        );
        let call = calls.next().await;
        call.write_effect().await;
        assert_eq!(effects(&pool, "in_1").await, 0, "before it is done");
        call.succeed();
        all_done(&pool).await;
        let again = event.send(gateway.ingest_addr().unwrap()).await;
        assert_eq!(
            (again.status, again.outcome()),
            (202, "duplicate"),
            "{}",
            again.text
        );
        assert_eq!(
            (effects(&pool, "in_1").await, attempts(&pool).await),
            (1, numbered_attempts(&["ok"]))
        );
        gateway.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: needs PgBouncer"]
async fn two_gateways_run_each_key_in_order_while_many_sessions_are_shared() {
    let Some((first, mut calls, through, pool)) = start_fixture(
        on("stripe", &["*"])
            .name("book")
            .order(Order::Lane)
            .concurrency(3),
    )
    .await
    else {
        return;
    };
    let second = start_with(pooled(&through, ""), Vec::new()).await;
    let to = [first.ingest_addr().unwrap(), second.ingest_addr().unwrap()];
    let sending = tokio::spawn(async move {
        for n in 0..60 {
            let event =
                Signed::stripe_event(&format!("evt_{n:02}"), "a.b", &format!("in_{}", n % 3));
            let answer = event.send(to[n / 2 % 2]).await;
            assert_eq!(
                (answer.status, answer.outcome()),
                (202, "accepted"),
                "{}",
                answer.text
            );
        }
    });
    for _ in 0..60 {
        let call = calls.next().await;
        let sql = "insert into effect (object, attempt) values ";
        call.execute(&format!(
            "{sql} ('{}', {})",
            call.object,
            call.sequence.expect("a place") % 1_000_000_000
        ))
        .await
        .unwrap();
        call.succeed();
    }
    sending.await.expect("no panic");
    all_done(&pool).await;
    let done = "select count(*) from hookgate.attempts where outcome = 'ok' and attempt = 1 and not out_of_order";
    assert_eq!(number(&pool, done).await, 60);
    // The jobs of each key must end in the order in which their events were received.
    let inverted = "select count(*) from (select a.ended_at, lag(a.ended_at) over (partition by d.ordering_key order by a.seq) as before
                      from hookgate.attempts a join hookgate.deliveries d on d.id = a.delivery) o where ended_at < before";
    assert_eq!(number(&pool, inverted).await, 0);
    assert!(
        lanes(&pool)
            .await
            .iter()
            .all(|(_, state, pending)| (state.as_str(), *pending) == ("idle", 0))
    );
    second.shutdown().await;
    first.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: needs PgBouncer"]
async fn failed_jobs_are_retried_and_dead_jobs_run_again_after_a_resend_or_replay() {
    for order in [Order::None, Order::Lane] {
        let handler = on("stripe", &["*"]).name("book").order(order).attempts(2);
        let Some((gateway, mut calls, _, pool)) =
            start_fixture(handler.backoff(Duration::ZERO, 1, Duration::from_secs(1))).await
        else {
            return;
        };
        let event = Signed::stripe_event("evt_1", "a.b", "in_1");
        let delivery = event
            .send(gateway.ingest_addr().unwrap())
            .await
            .id()
            .to_owned();
        for _ in 0..2 {
            let call = calls.next().await;
            call.write_effect().await;
            call.fail();
        }
        eventually("it is dead", vec!["exhausted".to_owned()], async || {
            dead_reasons(&pool).await
        })
        .await;
        let again = event.send(gateway.ingest_addr().unwrap()).await;
        assert_eq!(
            (again.status, again.outcome()),
            (202, "requeued"),
            "{}",
            again.text
        );
        calls
            .next()
            .await
            .end(HandlerError::because("hopeless").permanent());
        eventually(
            "it is dead again",
            vec!["permanent".to_owned()],
            async || dead_reasons(&pool).await,
        )
        .await;
        let url = format!(
            "http://{}/api/v1/deliveries/{delivery}/replay",
            gateway.operator_addr().unwrap()
        );
        let response = client()
            .post(url)
            .json(&json!({}))
            .send()
            .await
            .expect("an answer");
        let answer: Value = response.json().await.expect("JSON");
        assert_eq!(answer["redriven"], json!(["book"]), "{answer}");
        let call = calls.next().await;
        call.write_effect().await;
        call.succeed();
        all_done(&pool).await;
        assert_eq!(
            effects(&pool, "in_1").await,
            1,
            "whatever failed was rolled back"
        );
        assert_eq!(
            attempts(&pool).await,
            numbered_attempts(&["failed", "failed", "permanent", "ok"])
        );
        gateway.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: needs PgBouncer"]
async fn a_vanished_workers_job_is_rescued_and_its_late_result_is_rejected() {
    for order in [Order::None, Order::Lane] {
        let Some((gateway, mut calls, _, pool)) =
            start_fixture(on("stripe", &["*"]).name("book").order(order)).await
        else {
            return;
        };
        Signed::stripe_event("evt_1", "a.b", "in_1")
            .send(gateway.ingest_addr().unwrap())
            .await;
        let held = calls.next().await;
        held.write_effect().await;
        // Assign the claims to a nonexistent worker, so that crash recovery requeues the job while it is still running.
        let stranger = "worker = '00000000-0000-4000-8000-000000000001'";
        execute(
            &pool,
            &format!("update hookgate.lanes set {stranger} where worker is not null"),
        )
        .await;
        execute(
            &pool,
            &format!("update hookgate.jobs set {stranger} where worker is not null"),
        )
        .await;
        let again = calls.next().await;
        assert_eq!(again.attempt, 2);
        again.write_effect().await;
        again.succeed();
        all_done(&pool).await;
        held.succeed();
        gateway.shutdown().await;
        assert_eq!(effects(&pool, "in_1").await, 1);
        let mut outcomes = attempts(&pool).await;
        outcomes.sort();
        assert_eq!(outcomes, numbered_attempts(&["lost", "ok"]));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: needs PgBouncer"]
async fn the_admin_api_and_partition_maintenance_work_behind_a_pooler() {
    use_fresh_databases();
    enable_housekeeping();
    let (database, pool) = database_with_effects().await;
    let Some(through) = before(&database) else {
        return;
    };
    // Give maintenance two tasks: an expired partition to drop, and a future day whose partitions are missing.
    execute(
        &pool,
        "create table hookgate.copies_short_20250101 partition of hookgate.copies_short
            for values from ('01941f29-7c00-0000-0000-000000000000') to ('01942450-0000-0000-0000-000000000000')",
    )
    .await;
    let ahead = "(select max(relname) from pg_class where relname like 'copies_short_2%' and relkind = 'r')";
    let missing: String = sqlx::query_scalar(sqlx::AssertSqlSafe(format!("select {ahead}::text")))
        .fetch_one(&pool)
        .await
        .unwrap();
    execute(&pool, &format!("drop table hookgate.{missing}")).await;
    let (handler, mut calls) = controlled_handler(on("stripe", &["*"]).name("book"));
    let gateway = start_with(pooled(&through, ""), vec![handler]).await;
    let there = |table: &str| format!("select count(*) from pg_class where relname = '{table}'");
    eventually("the old day goes", 0, async || {
        number(&pool, &there("copies_short_20250101")).await
    })
    .await;
    assert_eq!(
        number(&pool, &there(&missing)).await,
        1,
        "made at the start"
    );

    eventually("it is ready", 200, async || {
        get(&gateway, "/readyz").await.0
    })
    .await;
    let answer = Signed::stripe_event("evt_1", "a.b", "in_1")
        .send(gateway.ingest_addr().unwrap())
        .await;
    calls.next().await.succeed();
    all_done(&pool).await;
    let (status, listed) = get(&gateway, "/api/v1/deliveries").await;
    assert_eq!(
        (status, &listed["items"][0]["id"]),
        (200, &json!(answer.id())),
        "{listed}"
    );
    for path in [
        "/api/v1/sources",
        "/api/v1/workers",
        "/api/v1/dead",
        &format!("/api/v1/deliveries/{}", answer.id()),
    ] {
        let (status, body) = get(&gateway, path).await;
        assert_eq!(status, 200, "{path}: {body}");
    }
    gateway.shutdown().await;
    assert_eq!(
        number(&pool, "select count(*) from hookgate.workers").await,
        0,
        "it left in order"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: needs PgBouncer"]
async fn a_burst_through_two_pooled_gateways_handles_each_event_once_without_errors() {
    enable_housekeeping();
    let Some((first, mut calls, through, pool)) =
        start_fixture(on("stripe", &["*"]).name("book").concurrency(8)).await
    else {
        return;
    };
    let second = start_with(pooled(&through, ""), Vec::new()).await;
    let to = [first.ingest_addr().unwrap(), second.ingest_addr().unwrap()];
    // Sends each event twice at the same time.
    let mut sending = tokio::task::JoinSet::new();
    for n in 0..200 {
        sending.spawn(async move {
            loop {
                let event = Signed::stripe_event(
                    &format!("evt_{}", n / 2),
                    "a.b",
                    &format!("in_{}", n / 2),
                );
                let answer = event.send(to[n % 2]).await;
                // A busy machine may answer 503. In that case, send the event again, as a provider would.
                if answer.status != 503 {
                    return answer.outcome().to_owned();
                }
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
        });
    }
    for _ in 0..100 {
        let call = calls.next().await;
        call.write_effect().await;
        call.succeed();
    }
    let answers = sending.join_all().await;
    let count = |outcome: &str| answers.iter().filter(|answer| *answer == outcome).count();
    assert_eq!(
        (count("accepted"), count("duplicate")),
        (100, 100),
        "{answers:?}"
    );
    all_done(&pool).await;
    let once =
        "select count(*) from (select object from effect group by object having count(*) = 1) e";
    assert_eq!(number(&pool, once).await, 100);
    assert_eq!(
        number(
            &pool,
            "select count(*) from hookgate.attempts where outcome <> 'ok'"
        )
        .await,
        0
    );
    second.shutdown().await;
    first.shutdown().await;
}
