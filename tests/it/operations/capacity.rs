//! Tests that nothing but the hardware limits how many events a database takes for months.

use futures_util::future::join_all;
use hookgate::{Order, on};

use crate::support::days::{day, id, maintained};
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, enable_housekeeping, start, start_receiving};
use crate::support::postgres::{database, server_of_its_own, use_fresh_databases};
use crate::support::recording_handler::recording_handler;
use crate::support::rows::count;
use crate::support::work::{execute, number};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: starts or restores a Postgres of its own"]
async fn gateways_record_and_run_events_without_multixacts_of_shared_locks() {
    enable_housekeeping();
    let (server, _watchdog, database) = server_of_its_own().await;
    let pool = database.pool().await;
    let mut gateways = Vec::new();
    for _ in 0..3 {
        let (handler, seen) =
            recording_handler(on("stripe", &["*"]).name("bill").order(Order::Lane));
        gateways.push((start(&database, "", vec![handler]).await, seen));
    }
    // A gateway of the previous release records like this. Any other shared lock on the row would make a multixact.
    let mut former = pool.begin().await.unwrap();
    sqlx::query("select from hookgate.registry for key share")
        .execute(&mut *former)
        .await
        .unwrap();
    let made = "select mxid_age('1')::bigint";
    let before = number(&pool, made).await;
    // Each gateway gets each event, so two of three requests are duplicates.
    let senders = gateways.iter().map(async |(gateway, _)| {
        for n in 0..30 {
            let event = Signed::stripe_event(&format!("evt_{n}"), "a.b", &format!("in_{}", n % 3));
            assert_eq!(
                event
                    .send_with_retries(gateway.ingest_addr().unwrap())
                    .await
                    .status,
                202
            );
        }
    });
    join_all(senders).await;
    eventually("all have run", 30, async || {
        count(&pool, "attempts where outcome = 'ok'").await
    })
    .await;
    let shared = format!(
        "select count(*) from generate_series({before} + 1, ({made})) n, pg_get_multixact_members(n::text::xid)
          where mode in ('keysh', 'sh')"
    );
    assert_eq!(number(&pool, &shared).await, 0);
    // Postgres also makes one if a lane is updated in the instant in which its locker commits: once in 500 events.
    assert!(number(&pool, made).await - before < 10);
    former.rollback().await.unwrap();
    join_all(gateways.into_iter().map(|(gateway, _)| gateway.shutdown())).await;
    pool.close().await;
    server.stop().await.unwrap();
}

#[tokio::test]
async fn recording_locks_the_registry_and_sees_a_change_that_it_waited_for() {
    let database = database().await;
    let pool = database.pool().await;
    let (handler, _) = recording_handler(on("stripe", &["*"]).name("bill"));
    start(&database, "", vec![handler]).await.shutdown().await;
    let gateway = start_receiving(&database, "").await;
    let send = async |n| {
        let answer = Signed::stripe_event(&format!("evt_{n}"), "a.b", "in_1")
            .send_with_retries(gateway.ingest_addr().unwrap())
            .await;
        assert_eq!(answer.status, 202);
    };
    let locks = "pg_locks where relation = 'hookgate.registry'::regclass and mode = 'RowShareLock'
                    and database = (select oid from pg_database where datname = current_database())";
    let demand = format!(
        "create function locked() returns trigger language plpgsql as $$ begin
             assert exists (select from {locks} and pid = pg_backend_pid());
             return new;
         end $$;
         create trigger locked before insert on hookgate.receipts for each row execute function locked()"
    );
    execute(&pool, &demand).await;
    // From its sixth run on a connection, a statement may use a stored plan.
    for n in 0..24 {
        send(n).await;
    }

    let mut change = pool.begin().await.unwrap();
    let retire =
        "lock table hookgate.registry in exclusive mode; update hookgate.registry set generation = generation + 1;
                  update hookgate.subscriptions set active = false";
    sqlx::raw_sql(retire).execute(&mut *change).await.unwrap();
    tokio::join!(send(24), async {
        let waiting = format!("select count(*) from {locks} and not granted");
        eventually("the recording waits", true, async || {
            number(&pool, &waiting).await > 0
        })
        .await;
        change.commit().await.unwrap();
    });
    assert_eq!(
        (count(&pool, "receipts").await, count(&pool, "jobs").await),
        (25, 24)
    );
    gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: puts the gateway under load"]
async fn one_round_deletes_more_lanes_than_fit_in_a_few_steps_and_keeps_the_rest() {
    use_fresh_databases();
    let database = database().await;
    let pool = database.pool().await;
    let rows = format!(
        "insert into hookgate.lanes (lane, subscription, label, state, class, pending, next_seq, due, touched_at, mark_seq)
         select decode(md5(n::text), 'hex'), 1, '', 'idle', 0, 0, 1, now(),
                now() - case n % 20 when 0 then interval '50 minutes' else interval '70 minutes' end,
                case n % 20 when 1 then 1 end
           from generate_series(1, 25000) n;
         insert into hookgate.expired_receipts (source, key, delivery, forget_at)
         select 1, decode(md5(n::text), 'hex'), '{}', now() + case n % 10 when 0 then 1 else -1 end * interval '1 day'
           from generate_series(1, 5000) n",
        id(day(1), 7)
    );
    execute(&pool, &rows).await;
    let gateway = maintained(&database).await;
    let left = async || {
        (
            count(&pool, "lanes").await,
            count(&pool, "expired_receipts").await,
        )
    };
    eventually("only young and marked lanes are left", (2500, 500), left).await;
    gateway.shutdown().await;
}
