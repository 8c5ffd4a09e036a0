//! Tests `Prefer: wait=N` and concurrent requests with the same idempotency key.

use std::time::{Duration, Instant};

use axum::Router;
use axum::http::{HeaderValue, StatusCode};
use hookgate_idempotency::Idempotency;
use tokio::task::JoinSet;

use crate::support::postgres::{database, new_database, pool_on};
use crate::support::{Answer, post, send};
use crate::transaction::{blocked, hold_payments, payments, service, table};

const SLOW: &str = r#"{"takes":1000}"#;

async fn patient(router: &Router, body: &str) -> Answer {
    let mut request = post("/payments", "k", body);
    request
        .headers_mut()
        .insert("prefer", HeaderValue::from_static("wait=9"));
    send(router, request).await
}

#[tokio::test]
async fn request_with_prefer_wait_gets_the_response_of_the_running_request() {
    let pool = database(5).await;
    table(&pool).await;
    let router = service(&pool, Idempotency::new(pool.clone()));
    let (one, other) = tokio::join!(patient(&router, SLOW), patient(&router, SLOW));
    assert_eq!((one.status, &one.body), (StatusCode::CREATED, &other.body));
    assert!(one.replayed() != other.replayed());
    assert_eq!(payments(&pool).await, 1);
}

#[tokio::test]
async fn waiting_is_bounded_in_time_and_number() {
    let pool = database(5).await;
    table(&pool).await;
    let idempotency = Idempotency::new(pool.clone()).waiting(Duration::from_secs(1), 1);
    let router = service(&pool, idempotency);
    let held = hold_payments(&pool).await;
    let first = tokio::spawn({
        let router = router.clone();
        async move { send(&router, post("/payments", "k", "{}")).await }
    });
    blocked(&pool).await;
    let started = Instant::now();
    let timed = async || (patient(&router, "{}").await.problem().1, started.elapsed());
    let both = async { tokio::join!(timed(), timed()) };
    let (one, other) = tokio::time::timeout(Duration::from_secs(8), both)
        .await
        .expect("neither waits for 9 seconds");
    assert!(one.0 && other.0, "both may try again");
    let (short, long) = (one.1.min(other.1), one.1.max(other.1));
    assert!(
        short < Duration::from_millis(900),
        "no place to wait: {short:?}"
    );
    assert!(
        long >= Duration::from_secs(1),
        "waited as long as is allowed: {long:?}"
    );
    held.rollback().await.expect("unlock");
    assert_eq!(first.await.expect("the first").status, StatusCode::CREATED);
}

#[tokio::test]
async fn hundred_concurrent_clients_with_one_key_cause_one_effect_across_two_processes() {
    let options = new_database().await;
    let pools = [pool_on(&options, 4).await, pool_on(&options, 4).await];
    hookgate_idempotency::migrate(&pools[0])
        .await
        .expect("migrate");
    table(&pools[0]).await;
    let services = pools
        .clone()
        .map(|pool| service(&pool, Idempotency::new(pool.clone())));

    let own = pool_on(&options, 2).await;
    let held = hold_payments(&own).await;
    let mut agents = JoinSet::new();
    for agent in 0..100 {
        let router = services[agent % 2].clone();
        agents.spawn(async move {
            loop {
                let answer = if agent % 3 == 0 {
                    patient(&router, "{}").await
                } else {
                    send(&router, post("/payments", "k", "{}")).await
                };
                if answer.status != StatusCode::CONFLICT {
                    return answer;
                }
                assert_eq!(answer.problem(), ("running", true));
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        });
    }
    blocked(&own).await;
    // Check that both pools still have a free connection. A third of the requests wait with `Prefer: wait=9`. If they
    // held connections while waiting, the pools would be exhausted for 9 seconds.
    tokio::time::sleep(Duration::from_millis(300)).await;
    for pool in &pools {
        let served = tokio::time::timeout(
            Duration::from_secs(5),
            sqlx::query("select 1").execute(pool),
        )
        .await;
        served.expect("a free connection").expect("select");
    }
    held.rollback().await.expect("unlock");
    let answers = agents.join_all().await;
    assert_eq!(
        answers.iter().filter(|answer| !answer.replayed()).count(),
        1
    );
    assert!(
        answers
            .iter()
            .all(|answer| answer.status == StatusCode::CREATED && answer.body == answers[0].body)
    );
    assert_eq!(payments(&pools[0]).await, 1);
}
