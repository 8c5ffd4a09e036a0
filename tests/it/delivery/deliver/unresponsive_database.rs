//! Tests a database host that disappears without closing its connections. Queries on those connections hang, and the
//! gateway must continue on a new host.

use std::time::{Duration, Instant};

use hookgate::{Handler, Order, Running, on};
use hookgate_config::ProcessRole;

use crate::support::controlled_handler::controlled_handler;
use crate::support::eventually::{TIME_LIMIT, eventually};
use crate::support::gateway::{Signed, config, start, start_receiving, start_with};
use crate::support::postgres::{TestDatabase, use_fresh_databases};
use crate::support::proxy::Proxy;
use crate::support::work::{database_with_effects, effects, execute, number, unfinished};

const HOUR: Duration = Duration::from_secs(3600);

/// Starts a worker-only gateway. Its poll interval outlasts the test, so it finds new jobs only through `LISTEN`.
async fn listening(database: &TestDatabase, handler: Handler) -> Running {
    let mut config = config(database, "");
    config.server.roles = [ProcessRole::Worker].into();
    config.worker.poll = HOUR;
    start_with(config, vec![handler]).await
}

#[tokio::test]
#[ignore = "system: waits through an outage"]
async fn a_worker_replaces_unresponsive_connections_and_finishes_its_jobs() {
    use_fresh_databases();
    for order in [Order::None, Order::Lane] {
        let (database, pool) = database_with_effects().await;
        let (proxy, through) = Proxy::before(&database).await;
        let (handler, mut calls) =
            controlled_handler(on("stripe", &["*"]).name("deaf").order(order));
        let mut config = config(&through, "");
        config.server.roles = [ProcessRole::Worker].into();
        let gateway = start_with(config, vec![handler]).await;
        let receiving = start_receiving(&database, "").await;
        let ingest = receiving.ingest_addr().unwrap();
        let mut held = Vec::new();
        for n in 1..=3 {
            Signed::stripe_event(&format!("evt_{n}"), "a.b", &format!("in_{n}"))
                .send(ingest)
                .await;
            let call = calls.next().await;
            call.write_effect().await;
            held.push(call);
        }
        proxy.abandon_connections();
        held.into_iter().for_each(|call| call.succeed());
        Signed::stripe_event("evt_4", "a.b", "in_4")
            .send(ingest)
            .await;
        let all = async {
            while unfinished(&pool).await > 0 {
                // The jobs that were running when the connections went silent could not commit, so they may run again.
                if let Ok(call) =
                    tokio::time::timeout(Duration::from_millis(100), calls.next()).await
                {
                    let _ = call
                        .try_execute(&format!("insert into effect values ('{}', 0)", call.object))
                        .await;
                    call.succeed();
                }
            }
        };
        tokio::time::timeout(TIME_LIMIT, all)
            .await
            .expect("all work done over new connections");
        for n in 1..=4 {
            assert_eq!(effects(&pool, &format!("in_{n}")).await, 1, "in_{n}");
        }
        receiving.shutdown().await;
        gateway.shutdown().await;
    }
}

#[tokio::test]
#[ignore = "system: waits through an outage"]
async fn a_silent_listen_connection_is_replaced_long_before_the_next_poll() {
    use_fresh_databases();
    let (database, pool) = database_with_effects().await;
    let (proxy, through) = Proxy::before(&database).await;
    let (handler, mut calls) = controlled_handler(on("stripe", &["*"]).name("deaf"));
    let gateway = listening(&through, handler).await;
    let receiving = start_receiving(&database, "").await;
    let ingest = receiving.ingest_addr().unwrap();
    Signed::stripe_event("evt_1", "a.b", "in_1")
        .send(ingest)
        .await;
    calls.next().await.succeed();
    eventually("it is done", 0, async || unfinished(&pool).await).await;
    // Wait until the worker is idle. A query for jobs that is still running would detect the dead connections, and this
    // test is about a worker that only waits on `LISTEN`.
    let busy = "select count(*) from pg_stat_activity where datname = current_database()
                   and application_name like 'hookgate worker%' and state_change > clock_timestamp() - interval '1 s'";
    eventually("the worker rests", 0, async || number(&pool, busy).await).await;

    proxy.abandon_connections();
    let silent = Instant::now();
    Signed::stripe_event("evt_2", "a.b", "in_2")
        .send(ingest)
        .await;
    calls.next().await.succeed();
    println!("heard of after {:?}", silent.elapsed());
    receiving.shutdown().await;
    gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: waits through an outage"]
async fn notifications_are_sent_while_handlers_hold_every_worker_connection() {
    let (database, _) = database_with_effects().await;
    let greedy = on("github", &["*"]).name("greedy").concurrency(2);
    // A timeout would free the connections.
    let (greedy, mut held) = controlled_handler(greedy.timeout(HOUR));
    let mut short = config(&database, "");
    short.database.worker_connections = 2;
    let receiving = start_with(short, vec![greedy]).await;
    let ingest = receiving.ingest_addr().unwrap();
    let (handler, mut calls) = controlled_handler(on("stripe", &["*"]).name("elsewhere"));
    let gateway = listening(&database, handler).await;
    let mut holding = Vec::new();
    for n in 1..=2 {
        Signed::github(&n.to_string(), "push", "{}")
            .send(ingest)
            .await;
        let call = held.next().await;
        call.write_effect().await;
        holding.push(call);
    }
    for n in 1..=3 {
        Signed::stripe_event(&format!("evt_{n}"), "a.b", "in_1")
            .send(ingest)
            .await;
        calls.next().await.succeed();
    }
    holding.into_iter().for_each(|call| call.succeed());
    receiving.shutdown().await;
    gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: waits through an outage"]
async fn notifications_for_a_burst_of_events_are_throttled() {
    use_fresh_databases();
    let (database, pool) = database_with_effects().await;
    let (handler, _calls) = controlled_handler(on("stripe", &["*"]).name("burst"));
    let gateway = start(&database, "", vec![handler]).await;
    let mut ear = sqlx::postgres::PgListener::connect_with(&pool)
        .await
        .unwrap();
    ear.listen("hookgate_wake").await.unwrap();
    let began = Instant::now();
    for n in 0..200 {
        Signed::stripe_event(&format!("evt_{n}"), "a.b", "in_1")
            .send(gateway.ingest_addr().unwrap())
            .await;
    }
    let most = began.elapsed().as_millis() / 50 + 3;
    execute(&pool, "notify hookgate_wake, 'end'").await;
    let mut heard = 0;
    while ear.recv().await.unwrap().payload() != "end" {
        heard += 1;
    }
    assert!(
        (1..=most).contains(&heard),
        "{heard} notifications, {most} allowed"
    );
    gateway.shutdown().await;
}
