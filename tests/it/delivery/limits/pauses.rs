//! A destination that answers 429 gets only as many requests as it accepts, and no event fails because of its limit.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::extract::State;
use http::StatusCode;
use tokio::net::TcpListener;

use super::breakers::state;
use super::mock_destination::MockDestination;
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, enable_housekeeping, start};
use crate::support::work::{
    database_with_effects, dead_reasons, execute, jobs, last_error, make_jobs_due, number,
    unfinished,
};

/// How many requests the destination accepts before it answers 429.
const AT_ONCE: usize = 20;

/// The state of the rate-limited mock destination: how many requests it accepted, and when it answered 429.
#[derive(Debug, Default)]
struct Taken {
    since_its_pause: usize,
    in_all: usize,
    refused_at: Option<Instant>,
}

/// Takes [`AT_ONCE`] requests, and then answers 429 with `Retry-After: 1` for a second.
async fn limited() -> (SocketAddr, Arc<Mutex<Taken>>) {
    let taken = Arc::<Mutex<Taken>>::default();
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let addr = listener.local_addr().expect("an address");
    let router = axum::Router::new()
        .fallback(take)
        .with_state(Arc::clone(&taken));
    tokio::spawn(async move { axum::serve(listener, router).await });
    (addr, taken)
}

async fn take(
    State(taken): State<Arc<Mutex<Taken>>>,
) -> (StatusCode, [(&'static str, &'static str); 1]) {
    let mut taken = taken.lock().expect("no panic");
    if taken
        .refused_at
        .is_some_and(|at| at.elapsed() >= Duration::from_secs(1))
    {
        (taken.refused_at, taken.since_its_pause) = (None, 0);
    }
    if taken.since_its_pause == AT_ONCE {
        taken.refused_at.get_or_insert_with(Instant::now);
        return (StatusCode::TOO_MANY_REQUESTS, [("retry-after", "1")]);
    }
    taken.since_its_pause += 1;
    taken.in_all += 1;
    (StatusCode::NO_CONTENT, [("retry-after", "0")])
}

#[tokio::test]
async fn a_rate_limited_destination_gets_every_event_and_429s_count_no_failures() {
    let (database, pool) = database_with_effects().await;
    let ((guarded, of_guarded), (free, of_free)) = (limited().await, limited().await);
    let forward = |name: &str, to: SocketAddr, more: &str| {
        format!(
            "[[forward]]\nname = '{name}'\nfrom = 'stripe'\nto = 'http://{to}/'\nsign = 'none'\nattempts = 1\n{more}\n"
        )
    };
    let forwards = forward("guarded", guarded, "") + &forward("free", free, "breaker = false");
    let gateway = start(&database, &forwards, vec![]).await;
    let events = 3 * AT_ONCE;
    for n in 0..events {
        Signed::stripe_event(&format!("evt_{n}"), "a.b", "in_1")
            .send(gateway.ingest_addr().unwrap())
            .await;
    }
    eventually("all are done", 0, async || unfinished(&pool).await).await;
    for taken in [of_guarded, of_free] {
        assert_eq!(taken.lock().expect("no panic").in_all, events);
    }
    let (died, breakers) = (dead_reasons(&pool).await, state(&pool).await);
    assert_eq!((died, breakers.as_str()), (vec![], "none"));
    let limits = "select count(*) from hookgate.attempts where outcome = 'snoozed' and status = 429
                    and error like 'the destination answered 429%this forward pauses for%'";
    assert!(number(&pool, limits).await > 0, "nothing met the limit");
    assert_eq!(
        number(
            &pool,
            "select count(*) from hookgate.attempts where outcome = 'failed'"
        )
        .await,
        0
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_429_pauses_the_forward_until_its_retry_after() {
    let (database, pool) = database_with_effects().await;
    let destination = MockDestination::answering(429).await;
    destination.retry_after(1800);
    let mut other = Destination::answering(&[]).await;
    let toml = destination
        .forward("app", "concurrency = 1")
        .replace("backoff_cap = '1ms'", "backoff_cap = '1h'");
    let healthy = format!(
        "[[forward]]\nname = 'healthy'\nfrom = 'stripe'\nto = '{}'\nsign = 'none'\n",
        other.url()
    );
    let gateway = start(&database, &(toml.clone() + &healthy), vec![]).await;
    for n in 0..5 {
        Signed::stripe_event(&format!("evt_{n}"), "a.b", "in_1")
            .send(gateway.ingest_addr().unwrap())
            .await;
        other.next().await;
    }
    eventually("one was sent, and five wait", 5, async || {
        unfinished(&pool).await
    })
    .await;
    eventually("the 429 is recorded", true, async || {
        jobs(&pool).await.iter().any(|job| job.state == "waiting")
    })
    .await;
    let waiting = jobs(&pool).await;
    assert!(
        waiting
            .iter()
            .any(|job| (1700.0..=1800.0).contains(&job.due_in)),
        "{waiting:?}"
    );
    assert!(waiting.iter().all(|job| job.failures == 0), "{waiting:?}");
    assert_eq!(destination.arrived(), 1);
    gateway.shutdown().await;

    // A new gateway does not know about the destination's earlier 429 response, so it sends the waiting events.
    destination.answer(204);
    make_jobs_due(&pool).await;
    let gateway = start(&database, &toml, vec![]).await;
    eventually("all are done", 0, async || unfinished(&pool).await).await;
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_job_that_only_gets_429_is_dead_once_give_up_after_has_passed() {
    enable_housekeeping();
    let (database, pool) = database_with_effects().await;
    let destination = MockDestination::answering(429).await;
    let gateway = start(
        &database,
        &destination.forward("app", "give_up_after = '2d'"),
        vec![],
    )
    .await;
    Signed::stripe_event("evt_1", "a.b", "in_1")
        .send(gateway.ingest_addr().unwrap())
        .await;
    let since =
        "select count(*) from hookgate.jobs where failing_since is not null and failures = 0";
    eventually("its time runs", 1, async || number(&pool, since).await).await;
    execute(
        &pool,
        "update hookgate.jobs set failing_since = failing_since - interval '2 days'",
    )
    .await;
    eventually("a dead job", vec!["exhausted".to_owned()], async || {
        dead_reasons(&pool).await
    })
    .await;
    let told = "select count(*) from hookgate.dead where error like 'given up:%`give_up_after` (2d)%answered 429%'";
    assert_eq!(number(&pool, told).await, 1, "{}", last_error(&pool).await);
    gateway.shutdown().await;
}
