//! Tests that crash recovery still requeues the remaining jobs when it can't update one row.

use hookgate::{Order, on};

use crate::support::controlled_handler::controlled_handler;
use crate::support::eventually::eventually;
use crate::support::gateway::{SHORT_LEASE, Signed, config, start, start_with};
use crate::support::postgres::each_case;
use crate::support::work::{attempts, database_with_effects, execute, number, unfinished};

#[tokio::test]
#[ignore = "system: waits for crash recovery"]
async fn a_job_that_cannot_be_rescued_does_not_block_the_rescue_of_others() {
    for order in each_case([Order::None, Order::Lane]) {
        let (database, pool) = database_with_effects().await;
        let (handler, mut calls) =
            controlled_handler(on("stripe", &["*"]).name("lost").order(order));
        let gateway = start(&database, "", vec![handler]).await;
        let mut held = Vec::new();
        for n in 1..=3 {
            let event = Signed::stripe_event(&format!("evt_{n}"), "a.b", &format!("in_{n}"));
            event.send(gateway.ingest_addr().unwrap()).await;
            held.push(calls.next().await);
        }
        let bad = held[0].delivery;
        execute(
            &pool,
            &format!(
                "create function refuse() returns trigger language plpgsql as $$ begin
                     if new.delivery = '{bad}' and new.state = 'ready' then raise exception 'as the test told it'; end if;
                     return new;
                 end $$;
                 create trigger refuse before update on hookgate.jobs for each row execute function refuse()"
            ),
        )
        .await;
        // Assign the jobs to two nonexistent workers. The first gets the job that can't be recovered and a normal job.
        // The second gets a normal job.
        for (worker, call) in [1, 1, 2].into_iter().zip(&held) {
            let to = format!("set worker = '00000000-0000-4000-8000-00000000000{worker}'");
            let of = format!("from hookgate.jobs where delivery = '{}'", call.delivery);
            execute(
                &pool,
                &format!("update hookgate.lanes {to} where lane in (select lane {of})"),
            )
            .await;
            execute(
                &pool,
                &format!("update hookgate.jobs {to} where lane is null and delivery in (select delivery {of})"),
            )
            .await;
        }
        for _ in 0..2 {
            let again = calls.next().await;
            assert_eq!((again.delivery == bad, again.attempt), (false, 2));
            again.succeed();
        }
        eventually("only the bad one is left", 1, async || {
            unfinished(&pool).await
        })
        .await;
        execute(&pool, "drop trigger refuse on hookgate.jobs").await;
        let last = calls.next().await;
        assert_eq!((last.delivery, last.attempt), (bad, 2));
        last.succeed();
        eventually("no unfinished job", 0, async || unfinished(&pool).await).await;
        gateway.shutdown().await;
    }
}

#[tokio::test]
#[ignore = "system: waits for crash recovery"]
async fn a_rescue_succeeds_even_if_its_attempt_row_cannot_be_written() {
    for order in each_case([Order::None, Order::Lane]) {
        let (database, pool) = database_with_effects().await;
        let (handler, mut calls) =
            controlled_handler(on("stripe", &["*"]).name("lost").order(order));
        let gateway = start(&database, "", vec![handler]).await;
        Signed::stripe_event("evt_1", "a.b", "in_1")
            .send(gateway.ingest_addr().unwrap())
            .await;
        let _held = calls.next().await;
        execute(
            &pool,
            "create function refuse() returns trigger language plpgsql as
                 $$ begin raise exception 'the disk of the log is full'; end $$;
             create trigger refuse before insert on hookgate.attempts for each row execute function refuse()",
        )
        .await;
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
        again.succeed();
        eventually("no unfinished job", 0, async || unfinished(&pool).await).await;
        assert!(attempts(&pool).await.is_empty());
        assert_eq!(number(&pool, "select count(*) from hookgate.dead").await, 0);
        gateway.shutdown().await;
    }
}

#[tokio::test]
async fn a_rescued_lane_runs_before_lanes_that_became_due_after_it() {
    let (database, pool) = database_with_effects().await;
    let (handler, mut calls) = controlled_handler(
        on("stripe", &["*"])
            .name("lost")
            .order(Order::Lane)
            .concurrency(1),
    );
    let gateway = start(&database, "", vec![handler]).await;
    Signed::stripe_event("evt_1", "a.b", "in_1")
        .send(gateway.ingest_addr().unwrap())
        .await;
    let interrupted = calls.next().await;
    Signed::stripe_event("evt_2", "a.b", "in_2")
        .send(gateway.ingest_addr().unwrap())
        .await;
    let stranger = "worker = '00000000-0000-4000-8000-000000000001'";
    execute(
        &pool,
        &format!("update hookgate.lanes set {stranger} where worker is not null"),
    )
    .await;
    let ready = "select count(*) from hookgate.lanes where state = 'ready'";
    eventually("the lane is rescued", 2, async || {
        number(&pool, ready).await
    })
    .await;
    let delivery = interrupted.delivery;
    interrupted.succeed();
    let again = calls.next().await;
    assert_eq!((again.delivery, again.attempt), (delivery, 2));
    again.succeed();
    calls.next().await.succeed();
    gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: waits for crash recovery"]
async fn a_worker_that_resumes_during_a_rescue_keeps_its_claims() {
    for (order, claims) in each_case([
        (Order::None, "hookgate.jobs"),
        (Order::Lane, "hookgate.lanes"),
    ]) {
        let (database, pool) = database_with_effects().await;
        let (handler, mut calls) =
            controlled_handler(on("stripe", &["*"]).name("lost").order(order));
        let gateway = start(&database, "", vec![handler]).await;
        let mut held = Vec::new();
        for id in ["1", "2"] {
            Signed::stripe_event(id, "a.b", id)
                .send(gateway.ingest_addr().unwrap())
                .await;
            held.push(calls.next().await);
        }
        // Assign the two claims to two workers whose heartbeats have expired. A trigger renews both heartbeats as soon
        // as crash recovery revokes the first claim. The second worker must then keep its claim.
        let setup = format!(
            "update {claims} set worker = gen_random_uuid();
             insert into hookgate.workers (schema_version, id, host, release, config_hash, handlers, heartbeat_at)
                 select 1000, worker, 'frozen', 0, '', '{{}}', now() - interval '1 hour' from {claims};
             create function resume() returns trigger language plpgsql as $$ begin
                 update hookgate.workers set heartbeat_at = now() + interval '1 hour' where host = 'frozen';
                 return new;
             end $$;
             create trigger resume before insert on hookgate.attempts for each row execute function resume()"
        );
        execute(&pool, &setup).await;
        calls.next().await.succeed();
        // Wait until the current pass of crash recovery has finished. To detect that, insert an expired worker and wait
        // until it is deleted, which only a later pass will do.
        let expired =
            "insert into hookgate.workers (schema_version, id, host, release, config_hash, handlers, leased_until)
                       values (1000, gen_random_uuid(), 'expired', 0, '', '{}', now())";
        execute(&pool, expired).await;
        let left = "select count(*) from hookgate.workers where host = 'expired'";
        eventually("another round", 0, async || number(&pool, left).await).await;
        assert_eq!(
            number(
                &pool,
                "select count(*) from hookgate.attempts where outcome = 'lost'"
            )
            .await,
            1
        );
        drop(held);
        gateway.shutdown().await;
    }
}

#[tokio::test]
async fn a_job_that_was_rescued_while_it_waited_for_memory_does_not_start_under_its_old_claim() {
    let (database, pool) = database_with_effects().await;
    let (handler, mut calls) = controlled_handler(on("stripe", &["*"]).name("large"));
    let mut config = config(&database, "");
    config.worker.lease = SHORT_LEASE;
    // Running jobs may use a quarter of `bytes_in_flight`, which is enough for only one of the two payloads.
    config.server.bytes_in_flight = 4 << 20;
    config.server.max_body = 1 << 20;
    let gateway = start_with(config, vec![handler]).await;
    for id in ["1", "2"] {
        let event = format!(
            r#"{{"id": "{id}", "type": "a.b", "padding": "{}"}}"#,
            "x".repeat(600 << 10)
        );
        assert_eq!(
            Signed::stripe(event)
                .send(gateway.ingest_addr().unwrap())
                .await
                .status,
            202
        );
    }
    let first = calls.next().await;
    let claimed = async |attempt: i32| {
        number(&pool, &format!("select count(*) from hookgate.jobs where state = 'running' and attempt >= {attempt}"))
            .await
    };
    eventually("both are claimed", 2, async || claimed(1).await).await;
    execute(
        &pool,
        "alter table hookgate.workers add constraint no_heartbeats check (false) not valid",
    )
    .await;
    eventually("both are rescued", 0, async || claimed(1).await).await;
    execute(
        &pool,
        "alter table hookgate.workers drop constraint no_heartbeats",
    )
    .await;
    eventually("both are claimed again", 2, async || claimed(2).await).await;
    first.succeed();
    for _ in 0..2 {
        let call = calls.next().await;
        assert_ne!(call.attempt, 1, "the first attempt was revoked");
        call.succeed();
    }
    gateway.shutdown().await;
}
