//! Tests that the gateway follows the database's clock even while idle, when no writes report the database's time.

use std::time::Duration;

use hookgate::{HandlerError, Order, on};
use sqlx::PgPool;

use crate::support::controlled_handler::controlled_handler;
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, client, enable_housekeeping, start, start_receiving};
use crate::support::postgres::{TestDatabase, database, use_fresh_databases};
use crate::support::work::execute;

/// SQL that replaces Postgres' time functions in new sessions, so that a test can shift the database's clock.
const CLOCK: &str = "
    create schema shadow;
    create table shadow.clock (ahead interval not null);
    insert into shadow.clock values ('0');
    create function shadow.clock_timestamp() returns timestamptz language sql volatile
        as 'select pg_catalog.clock_timestamp() + ahead from shadow.clock';
    create function shadow.now() returns timestamptz language sql stable
        as 'select pg_catalog.now() + ahead from shadow.clock'";

/// SQL that makes column defaults use the fake time functions from `CLOCK`.
const DEFAULTS: &str = "
    do $$
    declare
      d record;
    begin
      for d in select adrelid::regclass as of, attname as name, pg_get_expr(adbin, adrelid) as value
                 from pg_attrdef join pg_attribute on (attrelid, attnum) = (adrelid, adnum)
                where pg_get_expr(adbin, adrelid) in ('now()', 'clock_timestamp()')
      loop
        execute format('alter table %s alter column %I set default shadow.%s', d.of, d.name, d.value);
      end loop;
    end $$";

async fn shadowed() -> (TestDatabase, PgPool) {
    let database = database().await;
    let pool = database.pool().await;
    for statement in CLOCK.split(';') {
        execute(&pool, statement).await;
    }
    execute(&pool, DEFAULTS).await;
    let name = database.name();
    execute(
        &pool,
        &format!("alter database {name} set search_path = shadow, pg_catalog, public"),
    )
    .await;
    (database, pool)
}

#[tokio::test(flavor = "multi_thread")]
async fn fresh_signatures_are_accepted_after_the_machine_wakes_from_sleep() {
    use_fresh_databases();
    let (database, pool) = shadowed().await;
    let gateway = start_receiving(&database, "").await;
    let to = gateway.ingest_addr().unwrap();

    // Simulates a machine that slept for an hour, during which its monotonic clock did not advance.
    execute(&pool, "update shadow.clock set ahead = '1 hour'").await;
    let an_hour_on = async || {
        let at = chrono::Utc::now().timestamp() + 3600;
        Signed::stripe_at(r#"{"id": "evt_1", "type": "a.b"}"#, at)
            .send(to)
            .await
            .status
    };
    eventually("a fresh signature is good", 202, an_hour_on).await;
    gateway.shutdown().await;
}

/// Shifts the database's clock ten days forward or back, which exceeds any retry delay, and then corrects it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits for real timeouts"]
async fn jobs_and_readiness_recover_after_the_database_clock_is_corrected() {
    use_fresh_databases();
    enable_housekeeping();
    for ahead in ["10 days", "-10 days"] {
        let (database, pool) = shadowed().await;
        execute(&pool, &format!("update shadow.clock set ahead = '{ahead}'")).await;
        let second = Duration::from_secs(1);
        let named = |name: &str, order| {
            controlled_handler(
                on("stripe", &["*"])
                    .name(name)
                    .order(order)
                    .retry(&[second]),
            )
        };
        let ((alone, mut alone_calls), (lane, mut lane_calls)) =
            (named("alone", Order::None), named("lane", Order::Lane));
        let (paced, mut paced_calls) =
            controlled_handler(on("stripe", &["*"]).name("paced").rate(1, second));
        let gateway = start(&database, "", vec![alone, lane, paced]).await;
        let to = gateway.ingest_addr().unwrap();
        let send = async |id: &str| {
            let wrong: i64 = if ahead.starts_with('-') { -10 } else { 10 };
            let days = sqlx::query_scalar::<_, bool>("select ahead <> '0' from shadow.clock")
                .fetch_one(&pool)
                .await
                .unwrap();
            let at = chrono::Utc::now().timestamp() + if days { wrong * 86_400 } else { 0 };
            Signed::stripe_at(format!(r#"{{"id": "{id}", "type": "a.b"}}"#), at)
                .send(to)
                .await
                .status
        };
        eventually("it is recorded", 202, async || send("evt_1").await).await;
        alone_calls.next().await.end(HandlerError::because("down"));
        lane_calls.next().await.end(HandlerError::because("down"));
        paced_calls.next().await.succeed();

        execute(&pool, "update shadow.clock set ahead = '0'").await;
        alone_calls.next().await.succeed();
        lane_calls.next().await.succeed();
        eventually("it is recorded", 202, async || send("evt_2").await).await;
        alone_calls.next().await.succeed();
        lane_calls.next().await.succeed();
        paced_calls.next().await.succeed();
        let url = format!("http://{}/readyz", gateway.operator_addr().unwrap());
        eventually("it is ready", 200, async || {
            client().get(&url).send().await.unwrap().status().as_u16()
        })
        .await;
        gateway.shutdown().await;
    }
}
