//! Tests that the statement that starts a job also returns the job's payload, if the payload is small. Also tests that
//! a locked or damaged payload does not delay storing the results of other jobs.

use std::time::Duration;

use hookgate::{Context, Handler, HandlerError, Order, Raw, on};
use hookgate_embedded::Embedded;

use crate::support::controlled_handler::controlled_handler;
use crate::support::eventually::eventually;
use crate::support::gateway::{
    SHORT_LEASE, Signed, config, enable_housekeeping, start, start_with,
};
use crate::support::plans::{plans, stage};
use crate::support::postgres::use_fresh_databases;
use crate::support::proxy::Proxy;
use crate::support::work::{
    attempts, database_with_effects, execute, number, numbered_attempts, unfinished,
    withhold_payloads,
};

const PAUSE: &str = "update hookgate.subscriptions set paused = true";
const RESUME: &str = "update hookgate.subscriptions set paused = false";

/// An event about the object `in_1`, with `padding` bytes added to its body.
fn event(id: &str, padding: usize) -> Signed {
    event_about("in_1", id, padding)
}

fn event_about(object: &str, id: &str, padding: usize) -> Signed {
    let object = serde_json::json!({"id": object, "padding": "x".repeat(padding)});
    Signed::stripe(
        serde_json::json!({"id": id, "type": "a.b", "data": {"object": object}}).to_string(),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_large_payload_needs_a_query_of_its_own() {
    assert_only_large_payloads_are_read_alone("").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_encrypted_payload_needs_no_query_of_its_own_either() {
    let sealed = format!(
        "[secrets]\nseal_payloads = true\nsealing_key = {{ literal = '{}=' }}\n",
        "A".repeat(43)
    );
    assert_only_large_payloads_are_read_alone(&sealed).await;
}

async fn assert_only_large_payloads_are_read_alone(settings: &str) {
    let Some((server, _watchdog, database, pool)) = stage().await else {
        return;
    };
    let (lane, mut ordered) =
        controlled_handler(on("stripe", &["*"]).name("lane").order(Order::Lane));
    let (alone, mut unordered) =
        controlled_handler(on("stripe", &["*"]).name("alone").order(Order::None));
    let gateway = start(&database, settings, vec![lane, alone]).await;
    execute(&pool, PAUSE).await;
    for (id, padding) in [
        ("evt_1", 0),
        ("evt_2", 20_000),
        ("evt_3", 100_000),
        ("evt_4", 0),
    ] {
        assert_eq!(
            event(id, padding)
                .send(gateway.ingest_addr().unwrap())
                .await
                .status,
            202
        );
    }
    execute(&pool, RESUME).await;
    for calls in [&mut ordered, &mut unordered] {
        for _ in 0..4 {
            let call = calls.next().await;
            assert_eq!(call.object, "in_1");
            call.succeed();
        }
    }
    eventually("no unfinished job", 0, async || unfinished(&pool).await).await;
    gateway.shutdown().await;
    assert_eq!(
        reads_of_one_payload(&server),
        2,
        "each handler reads the large payload"
    );
    pool.close().await;
    server.stop().await.expect("stop Postgres");
}

/// Counts the queries in the server's log that read a single payload.
fn reads_of_one_payload(server: &Embedded) -> usize {
    let log = std::fs::read(server.data_folder().join("postgres.log")).expect("read the log");
    let plans = plans(&String::from_utf8_lossy(&log));
    plans
        .iter()
        .filter(|(text, _)| text.starts_with("select d.id, s.name as source"))
        .count()
}

/// Small payloads share 32 MB. With 1,200 claims at once, a payload of 31 KB is above its share.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: puts the gateway under load"]
async fn many_claims_at_once_lower_the_size_limit_for_payloads_read_with_a_claim() {
    const JOBS: usize = 1200;
    enable_housekeeping();
    let Some((server, _watchdog, database, pool)) = stage().await else {
        return;
    };
    let (handler, mut calls) = controlled_handler(
        on("stripe", &["*"])
            .name("wide")
            .order(Order::None)
            .concurrency(JOBS),
    );
    let gateway = start(&database, "", vec![handler]).await;
    execute(&pool, PAUSE).await;
    assert_eq!(
        event("evt_1", 31_000)
            .send(gateway.ingest_addr().unwrap())
            .await
            .status,
        202
    );
    let copies = format!(
        "insert into hookgate.jobs (delivery, event, subscription, run, retention, class, due)
         select delivery, event, subscription, n, retention, class, due
           from hookgate.jobs, generate_series(1, {JOBS} - 1) n"
    );
    execute(&pool, &copies).await;
    execute(&pool, RESUME).await;
    let mut running = Vec::new();
    while running.len() < JOBS {
        running.push(calls.next().await);
    }
    running.into_iter().for_each(|call| call.succeed());
    gateway.shutdown().await;
    // On a busy machine, a read can time out and be repeated.
    let with_the_claim = JOBS.saturating_sub(reads_of_one_payload(&server));
    assert!(
        with_the_claim * 31_000 <= 32 * 1024 * 1024,
        "{with_the_claim} payloads came with their claims"
    );
    pool.close().await;
    server.stop().await.expect("stop Postgres");
}

#[tokio::test]
async fn a_payload_with_a_missing_toast_chunk_is_left_out_without_an_error() {
    use_fresh_databases();
    let (database, pool) = database_with_effects().await;
    let gateway = start(&database, "", vec![]).await;
    event("evt_1", 0).send(gateway.ingest_addr().unwrap()).await;
    gateway.shutdown().await;
    // Hashes don't compress, so Postgres stores this body out of line, in the partition's TOAST table.
    let body = "(select string_agg(sha256(int4send(n)), '') from generate_series(1, 500) n)";
    execute(
        &pool,
        &format!("update hookgate.deliveries set body = {body}"),
    )
    .await;
    let small = "select count(md5(p.body))
                   from hookgate.deliveries d, hookgate.small_deliveries(array[d.id], array[d.retention], 30000) p";
    assert_eq!(number(&pool, small).await, 1);
    // A deleted chunk is still read until it is pruned, which an open transaction in any database can prevent.
    let mut neighbour = pool.begin().await.unwrap();
    sqlx::query("select pg_current_xact_id()")
        .execute(&mut *neighbour)
        .await
        .unwrap();
    // Postgres refuses changes to a TOAST table, so declare it an ordinary table while it is emptied.
    let damage = "do $$
                  declare toast regclass := reltoastrelid from pg_class
                                             where oid = (select tableoid from hookgate.deliveries);
                  begin
                      update pg_class set relkind = 'r' where oid = toast;
                      set local allow_system_table_mods = on;
                      execute format('truncate %s', toast);
                      update pg_class set relkind = 't' where oid = toast;
                  end $$";
    execute(&pool, damage).await;
    assert_eq!(number(&pool, small).await, 0);
}

#[tokio::test]
async fn a_result_is_stored_although_the_next_payload_of_its_lane_is_locked_or_damaged() {
    use_fresh_databases();
    for (is_locked, opens_transaction) in
        [(true, false), (true, true), (false, false), (false, true)]
    {
        let (database, pool) = database_with_effects().await;
        let (handler, mut calls) =
            controlled_handler(on("stripe", &["*"]).name("mail").order(Order::Lane));
        let gateway = start(&database, "", vec![handler]).await;
        execute(&pool, PAUSE).await;
        for id in ["evt_1", "evt_2"] {
            event(id, 0).send(gateway.ingest_addr().unwrap()).await;
        }
        execute(&pool, RESUME).await;
        let first = calls.next().await;
        if opens_transaction {
            first.write_effect().await;
        }
        let lock = if is_locked {
            Some(withhold_payloads(&pool).await)
        } else {
            None
        };
        if !is_locked {
            execute(
                &pool,
                "alter table hookgate.deliveries rename column content_type to unreadable",
            )
            .await;
        }
        first.succeed();
        let oldest = async || {
            attempts(&pool)
                .await
                .into_iter()
                .take(1)
                .collect::<Vec<_>>()
        };
        eventually(
            "the first job's result is stored",
            numbered_attempts(&["ok"]),
            oldest,
        )
        .await;
        assert!(!calls.has_more());
        if let Some(lock) = lock {
            lock.rollback().await.expect("the end of the lock");
            let second = calls.next().await;
            assert_eq!(second.attempt, 1, "waiting for the lock used an attempt");
            second.succeed();
        }
        gateway.shutdown().await;
    }
}

/// Returns a query that counts the worker's database sessions with this wait event.
fn waiting_for(event: &str) -> String {
    format!(
        "select count(*) from pg_stat_activity
          where datname = current_database() and application_name = 'hookgate worker' and wait_event = '{event}'"
    )
}

#[tokio::test]
async fn jobs_that_wait_for_locked_payloads_leave_a_connection_for_results() {
    let (database, pool) = database_with_effects().await;
    let (handler, mut calls) =
        controlled_handler(on("stripe", &["*"]).name("mail").order(Order::Lane));
    let mut config = config(&database, "");
    // A query times out after half of the lease, and then frees its connection. Set a long lease, so that the test
    // can't pass just because the blocked queries timed out.
    config.worker.lease = Duration::from_secs(120);
    let gateway = start_with(config, vec![handler]).await;
    event("evt_running", 0)
        .send(gateway.ingest_addr().unwrap())
        .await;
    let running = calls.next().await;
    execute(&pool, PAUSE).await;
    for n in 0..6 {
        event_about(&format!("other_{n}"), &format!("evt_{n}"), 0)
            .send(gateway.ingest_addr().unwrap())
            .await;
    }
    let lock = withhold_payloads(&pool).await;
    execute(&pool, RESUME).await;
    let started = "select count(*) from hookgate.jobs where state = 'running'";
    eventually("all jobs are claimed", 7, async || {
        number(&pool, started).await
    })
    .await;
    eventually("a read is blocked", true, async || {
        number(&pool, &waiting_for("relation")).await > 0
    })
    .await;
    running.succeed();
    eventually(
        "the result is stored",
        numbered_attempts(&["ok"]),
        async || attempts(&pool).await,
    )
    .await;
    lock.rollback().await.expect("the end of the lock");
    for _ in 0..6 {
        calls.next().await.succeed();
    }
    gateway.shutdown().await;
}

/// Postgres commits a statement only after it has sent the result. If the result is larger than the socket's buffer
/// and the gateway does not read it, the statement keeps its locks. None of Postgres' timeouts ends that wait.
#[tokio::test]
#[ignore = "system: waits through an outage"]
async fn a_gateway_that_freezes_while_it_receives_payloads_does_not_keep_their_lanes_locked() {
    use_fresh_databases();
    fn handler() -> Handler {
        let named = on("stripe", &["*"])
            .name("mail")
            .order(Order::Lane)
            .concurrency(50);
        named.run(async |_: Raw, _: &mut Context| Ok::<_, HandlerError>(()))
    }
    let (database, pool) = database_with_effects().await;
    // TCP's buffers on loopback would take all payloads, so the proxy reads from the Unix socket.
    let (proxy, through) = Proxy::before(&database.on_the_socket()).await;
    let mut patient = config(&through, "");
    // With a long lease, the gateway's own query timeout does not close the connection during the test.
    patient.worker.lease = Duration::from_secs(120);
    let frozen = start_with(patient, vec![handler()]).await;
    execute(&pool, PAUSE).await;
    for n in 0..40 {
        event_about(&format!("in_{n}"), &format!("evt_{n}"), 25_000)
            .send(frozen.ingest_addr().unwrap())
            .await;
    }
    // This trigger pauses the statement that claims the jobs, just before Postgres sends their payloads to the gateway.
    execute(
        &pool,
        "create function wait_here() returns trigger language plpgsql
             as $$ begin perform pg_advisory_xact_lock_shared(1); return new; end $$;
         create trigger wait_here before update on hookgate.jobs for each row execute function wait_here()",
    )
    .await;
    let mut gate = pool.begin().await.expect("a transaction");
    sqlx::query("select pg_advisory_xact_lock(1)")
        .execute(&mut *gate)
        .await
        .expect("the lock");
    execute(&pool, RESUME).await;
    eventually("the claim waits", 1, async || {
        number(&pool, &waiting_for("advisory")).await
    })
    .await;
    proxy.silence();
    gate.rollback().await.expect("the end of the lock");
    eventually("Postgres can't send", 1, async || {
        number(&pool, &waiting_for("ClientWrite")).await
    })
    .await;

    let mut impatient = config(&database, "");
    impatient.worker.lease = SHORT_LEASE;
    let other = start_with(impatient, vec![handler()]).await;
    eventually("the other gateway runs all jobs", 0, async || {
        unfinished(&pool).await
    })
    .await;
    proxy.open();
    frozen.shutdown().await;
    other.shutdown().await;
}

#[tokio::test]
async fn headers_and_the_list_of_events_count_towards_the_size_of_a_payload() {
    let (database, pool) = database_with_effects().await;
    let gateway = start(&database, "", vec![]).await;
    event("evt_1", 0).send(gateway.ingest_addr().unwrap()).await;
    gateway.shutdown().await;
    let small = "select count(*) from hookgate.deliveries d, hookgate.small_deliveries(array[d.id], array[d.retention], 5000)";
    for (change, expected) in [
        ("batch = null", 1),
        (
            "batch = (select jsonb_agg(n) from generate_series(1, 5000) n)",
            0,
        ),
        ("batch = null, headers = repeat('h', 5000)::bytea", 0),
    ] {
        execute(&pool, &format!("update hookgate.deliveries set {change}")).await;
        assert_eq!(number(&pool, small).await, expected, "{change}");
    }
}
