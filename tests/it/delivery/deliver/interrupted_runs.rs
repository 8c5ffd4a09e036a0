//! Jobs whose every run is cut off, because their handler restarts the gateway or a deploy moves them from one to the next.

use std::time::Duration;

use hookgate::{Handler, OnFailure, Order, Running, on};
use tokio::net::TcpListener;

use crate::support::controlled_handler::controlled_handler;
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, config, start, start_with};
use crate::support::postgres::{TestDatabase, each_case};
use crate::support::work::{
    attempts, database_with_effects, dead_reasons, execute, job, lanes, numbered_attempts,
    unfinished,
};

async fn impatient(database: &TestDatabase, handler: &Handler) -> Running {
    let mut config = config(database, "");
    config.server.shutdown_grace = Duration::from_millis(50);
    start_with(config, vec![handler.clone()]).await
}

#[tokio::test]
#[ignore = "system: waits through an outage"]
async fn a_job_cut_off_by_three_new_gateways_is_dead_and_halts_its_lane() {
    for order in each_case([Order::None, Order::Lane]) {
        let (database, pool) = database_with_effects().await;
        let named = on("stripe", &["*"]).name("deploy").attempts(1).order(order);
        let (handler, mut calls) = controlled_handler(if order == Order::Lane {
            named.on_failure(OnFailure::Halt)
        } else {
            named
        });
        for run in 1..=3 {
            let gateway = impatient(&database, &handler).await;
            if run == 1 {
                Signed::stripe_event("evt_1", "a.b", "hot")
                    .send(gateway.ingest_addr().unwrap())
                    .await;
            }
            let _running = calls.next().await;
            gateway.shutdown().await;
        }
        assert_eq!(
            (dead_reasons(&pool).await, unfinished(&pool).await),
            (vec!["poison".to_owned()], 0)
        );
        assert_eq!(attempts(&pool).await, numbered_attempts(&["lost"; 3]));
        assert!(
            lanes(&pool)
                .await
                .iter()
                .all(|(_, state, pending)| (state.as_str(), *pending) == ("halted", 0))
        );
    }
}

#[tokio::test]
#[ignore = "system: waits through an outage"]
async fn a_job_interrupted_repeatedly_by_a_rolling_deploy_stays_ready() {
    let (database, pool) = database_with_effects().await;
    let (handler, mut calls) = controlled_handler(on("stripe", &["*"]).name("long").attempts(1));
    for run in 1..=4 {
        let gateway = impatient(&database, &handler).await;
        if run == 1 {
            Signed::stripe_event("evt_1", "a.b", "hot")
                .send(gateway.ingest_addr().unwrap())
                .await;
        }
        let _running = calls.next().await;
        execute(
            &pool,
            "update hookgate.workers set started_at = now() - interval '1 day'",
        )
        .await;
        gateway.shutdown().await;
    }
    let left = job(&pool).await;
    assert_eq!((left.state.as_str(), left.attempt), ("ready", 4));
}

#[tokio::test]
#[ignore = "system: waits through an outage"]
async fn a_forward_is_dead_when_its_fifth_gateway_in_a_row_crashes() {
    let (database, pool) = database_with_effects().await;
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let forward = format!(
        "[[forward]]\nname = 'app'\nfrom = 'stripe'\nto = 'http://{}'\nsign = 'none'\norder = 'none'\ntimeout = '5m'\n",
        silent.local_addr().unwrap()
    );
    let gateway = start(&database, &forward, vec![]).await;
    Signed::stripe_event("evt_1", "a.b", "hot")
        .send(gateway.ingest_addr().unwrap())
        .await;
    let mut open = Vec::new();
    for crash in 1..=5 {
        open.push(silent.accept().await.unwrap());
        let crashed = format!(
            "with gone as (insert into hookgate.workers (schema_version, id, heartbeat_at, host, release, config_hash, handlers)
                           values (1000, gen_random_uuid(), now() - interval '1 hour', '{crash}', 0, '', '{{}}') returning id)
             update hookgate.jobs set worker = (select id from gone)"
        );
        execute(&pool, &crashed).await;
        eventually("the rescue", crash, async || attempts(&pool).await.len()).await;
    }
    assert_eq!(
        (dead_reasons(&pool).await, unfinished(&pool).await),
        (vec!["poison".to_owned()], 0)
    );
    drop((open, silent));
    gateway.shutdown().await;
}
