//! Tests concurrent batches, a database that refuses writes, and wrong clocks.

use std::path::PathBuf;
use std::time::Duration;

use hookgate::{Order, on};
use serde_json::json;
use tokio::task::JoinSet;

use crate::support::controlled_handler::controlled_handler;
use crate::support::eventually::eventually;
use crate::support::gateway::{
    Signed, client, config, enable_housekeeping, start, start_receiving, start_with,
};
use crate::support::metric::{counter, counting};
use crate::support::postgres::use_fresh_databases;
use crate::support::process::{Ledger, booked, database_with_ledger};
use crate::support::skipped::skipped;
use crate::support::work::{attempts, database_with_effects, effects, execute, number, unfinished};

/// A transaction that blocks recording, so that requests queue up into batches.
async fn nothing_is_recorded(pool: &sqlx::PgPool) -> sqlx::Transaction<'static, sqlx::Postgres> {
    let mut lock = pool.begin().await.expect("begin");
    sqlx::query("lock table hookgate.receipts in share mode")
        .execute(&mut *lock)
        .await
        .expect("lock");
    lock
}

/// Two gateways that store the same events in opposite order must not deadlock (S07 in docs/CASES.md).
#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: puts the gateway under load"]
async fn batches_of_the_same_events_and_keys_in_opposite_order_never_deadlock() {
    use_fresh_databases();
    enable_housekeeping();
    let (database, pool) = database_with_effects().await;
    let (handler, _calls) =
        controlled_handler(on("stripe", &["*"]).name("book").order(Order::Lane));
    let paused = "update hookgate.subscriptions set paused = true";
    let first = start(&database, "", vec![handler]).await;
    execute(&pool, paused).await;
    let second = start_receiving(&database, "").await;
    let to = [first.ingest_addr().unwrap(), second.ingest_addr().unwrap()];
    let deadlocks = "select deadlocks from pg_stat_database where datname = current_database()";
    for round in 0..4 {
        let lock = nothing_is_recorded(&pool).await;
        let mut sending = JoinSet::new();
        // Both gateways get the same 40 events, in opposite order. Each also gets 40 events of its own, with the same
        // ordering keys.
        for n in 0..40 {
            for (gateway, n) in [(0, n), (1, 39 - n)] {
                for id in [
                    format!("evt_{round}_{n}"),
                    format!("evt_{round}_{n}_{gateway}"),
                ] {
                    let event = Signed::stripe_event(&id, "a.b", &format!("in_{n}"));
                    sending.spawn(async move {
                        loop {
                            let answer = event.send(to[gateway]).await;
                            if answer.status != 503 {
                                return answer.status;
                            }
                        }
                    });
                }
            }
        }
        let waits = "select count(*) from pg_stat_activity where datname = current_database() and wait_event_type = 'Lock'";
        eventually("both wait with a batch", true, async || {
            number(&pool, waits).await >= 2
        })
        .await;
        lock.rollback().await.expect("unlock");
        assert!(
            sending
                .join_all()
                .await
                .into_iter()
                .all(|status| status == 202)
        );
    }
    assert_eq!(
        number(&pool, "select count(*) from hookgate.receipts").await,
        4 * 120
    );
    assert_eq!(
        number(&pool, "select sum(pending)::bigint from hookgate.lanes").await,
        4 * 120
    );
    assert_eq!(number(&pool, deadlocks).await, 0);
    second.shutdown().await;
    first.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn a_read_only_database_causes_503_and_processing_resumes_once_it_is_writable() {
    use_fresh_databases();
    enable_housekeeping();
    for order in [Order::None, Order::Lane] {
        let (database, pool) = database_with_effects().await;
        let (handler, mut calls) =
            controlled_handler(on("stripe", &["*"]).name("book").order(order));
        let gateway = start(&database, "", vec![handler]).await;
        let to = gateway.ingest_addr().unwrap();
        Signed::stripe_event("evt_1", "a.b", "in_1").send(to).await;
        let running = calls.next().await;
        running.write_effect().await;
        // Simulates a server that became a standby: its sessions end, and new ones can only read.
        let name = database.name();
        execute(
            &pool,
            &format!("alter database {name} set default_transaction_read_only = on"),
        )
        .await;
        let end = "select pg_terminate_backend(pid) from pg_stat_activity
                    where datname = current_database() and application_name like 'hookgate %'";
        execute(&pool, end).await;
        running.succeed();
        let second = Signed::stripe_event("evt_2", "a.b", "in_2");
        let refused = second.send(to).await;
        assert_eq!(refused.status, 503, "{}", refused.text);
        assert!(refused.headers.contains_key("retry-after"));
        assert_eq!(
            (
                effects(&pool, "in_1").await,
                number(&pool, "select count(*) from hookgate.deliveries").await
            ),
            (0, 1)
        );
        execute(&pool, &format!("begin read write; alter database {name} reset default_transaction_read_only; commit"))
            .await;
        execute(&pool, end).await;

        eventually("it is taken", 202, async || second.send(to).await.status).await;
        while unfinished(&pool).await > 0 {
            if let Some(call) = calls.try_next() {
                let _ = call
                    .try_execute(&format!("insert into effect values ('{}', 0)", call.object))
                    .await;
                call.succeed();
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert_eq!(
            (effects(&pool, "in_1").await, effects(&pool, "in_2").await),
            (1, 1)
        );
        gateway.shutdown().await;
    }
}

/// Finds libfaketime, which fakes a process's clock. If it is not installed, prints that and returns `None`.
fn faketime() -> Option<PathBuf> {
    let found = ["x86_64-linux-gnu", "aarch64-linux-gnu"]
        .map(|machine| PathBuf::from(format!("/usr/lib/{machine}/faketime/libfaketime.so.1")))
        .into_iter()
        .find(|library| library.is_file());
    if found.is_none() {
        skipped("no libfaketime is installed (apt-get install libfaketime)");
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: needs libfaketime"]
async fn gateways_with_an_hour_of_clock_skew_accept_fresh_signatures_and_keep_their_leases() {
    let Some(library) = faketime() else { return };
    let (database, pool) = database_with_ledger().await;
    let start = |shift: &str| {
        let preload = library.to_str().expect("a path");
        // Only the wall clock is wrong. Intervals are measured correctly.
        let settings = [
            ("LD_PRELOAD", preload),
            ("FAKETIME", shift),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        ];
        Ledger::start_with(&database, r#"["ingest", "worker", "operator"]"#, &settings)
    };
    let gateways = [start("+1h"), start("-1h")];
    for n in 0..20 {
        let kind = ["payment_intent.succeeded", "charge.succeeded"][n / 2 % 2];
        let object = json!({"id": format!("p{n}"), "amount": 100});
        let event = json!({"id": format!("evt_{n}"), "type": kind, "created": 1_700_000_000, "data": {"object": object}});
        let answer = Signed::stripe(event.to_string())
            .send(gateways[n % 2].ingest())
            .await;
        assert_eq!(
            (answer.status, answer.outcome()),
            (202, "accepted"),
            "{}",
            answer.text
        );
    }
    eventually("no unfinished job", 0, async || unfinished(&pool).await).await;
    for n in 0..20 {
        assert_eq!(booked(&pool, &format!("p{n}")).await, 1, "p{n}");
    }
    // Every job succeeds on its first attempt. If leases used the gateways' skewed clocks, they would expire
    // immediately and cause retries.
    assert!(
        attempts(&pool)
            .await
            .iter()
            .all(|(attempt, outcome)| (*attempt, outcome.as_str()) == (1, "ok"))
    );

    // To the first gateway, it is Postgres whose clock is wrong. A timestamp that fits neither clock is rejected.
    for (minutes, status) in [(60, 202), (30, 401)] {
        let at = chrono::Utc::now().timestamp() + minutes * 60;
        let request = Signed::stripe_at(r#"{"id": "evt_skewed", "type": "other"}"#, at);
        assert_eq!(request.send(gateways[0].ingest()).await.status, status);
    }

    let stamped = "select count(*) from hookgate.deliveries where abs(extract(epoch from received_at - now())) > 300";
    assert_eq!(
        number(&pool, stamped).await,
        0,
        "stamped in the database's time"
    );
}

/// If a request gets an error while it waits in the write queue, it must not be stored later. Otherwise it could be
/// ordered after a newer event.
#[tokio::test]
async fn a_request_that_times_out_in_the_write_queue_is_not_stored_later() {
    let (database, pool) = database_with_effects().await;
    let mut config = config(&database, "");
    config.recorder.writers = 1;
    config.recorder.timeout = Duration::from_millis(300);
    let gateway = start_with(config, vec![]).await;
    let send = async |id| {
        Signed::stripe_event(id, "a.b", "in_1")
            .send(gateway.ingest_addr().unwrap())
            .await
            .status
    };
    let lock = nothing_is_recorded(&pool).await;
    assert_eq!(
        (send("evt_written").await, send("evt_waiting").await),
        (503, 503)
    );
    lock.rollback().await.expect("unlock");
    // The recorder stores requests in order. So once this request succeeds, no earlier request is still queued.
    eventually("it records again", 202, async || send("evt_next").await).await;
    let of =
        |id: &str| format!("select count(*) from hookgate.deliveries where provider_id = '{id}'");
    assert_eq!(
        (
            number(&pool, &of("evt_next")).await,
            number(&pool, &of("evt_waiting")).await
        ),
        (1, 0)
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_failing_claim_query_is_retried_with_backoff() {
    counting();
    let (database, pool) = database_with_effects().await;
    let (handler, _calls) = controlled_handler(on("stripe", &["*"]).name("book"));
    let gateway = start(&database, "", vec![handler]).await;
    let failures = || counter("hookgate_claim_failures_total");
    let spoke =
        "select (extract(epoch from max(heartbeat_at)) * 1000)::bigint from hookgate.workers";
    execute(&pool, "alter table hookgate.lanes rename to away").await;
    let (before, began) = (failures(), number(&pool, spoke).await);
    eventually("three seconds of it", true, async || {
        number(&pool, spoke).await > began + 3000
    })
    .await;
    // Other tests in this process may add a few failures to the counter, but retrying without backoff would add
    // hundreds.
    let failed = failures() - before;
    assert!(
        (1..30).contains(&failed),
        "{failed} looks failed in three seconds"
    );
    execute(&pool, "alter table hookgate.away rename to lanes").await;
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn readiness_names_the_error_with_which_postgres_rejects_writes() {
    let (database, pool) = database_with_effects().await;
    let gateway = start(&database, "", Vec::new()).await;
    let to = gateway.ingest_addr().unwrap();
    let readyz = format!("http://{}/readyz", gateway.operator_addr().unwrap());

    for (condition, message, named) in [
        ("disk_full", "could not extend file", "disk is full"),
        ("out_of_memory", "out of memory", "out of memory"),
        ("io_error", "could not read block", "could not read block"),
        ("raise_exception", "a secret value", "SQLSTATE P0001"),
    ] {
        let fault = format!(
            "create or replace function fault() returns trigger language plpgsql as $$ begin
                 raise exception using errcode = '{condition}', message = '{message}';
             end $$;
             create or replace trigger fault before insert on hookgate.deliveries for each row execute function fault()"
        );
        execute(&pool, &fault).await;

        eventually(named, true, async || {
            let event = Signed::stripe_event("evt_1", "a.b", "in_1");
            assert_eq!(event.send(to).await.status, 503);
            let response = client().get(&readyz).send().await.unwrap();
            let checks = response.text().await.unwrap();
            assert!(!checks.contains("secret"), "{checks}");
            checks.contains(named)
        })
        .await;
    }
    gateway.shutdown().await;
}
