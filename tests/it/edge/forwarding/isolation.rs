//! Tests that a slow or failing destination affects only its own forward (E08, E09, E10, S13 in docs/CASES.md).

use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use hookgate::Running;
use sqlx::PgPool;

use super::raw_destination::{RawDestination, ScriptedResponse};
use super::{attempts, forward};
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, config, start, start_with};
use crate::support::postgres::TestDatabase;
use crate::support::work::{database_with_effects, dead_reasons, number, unfinished};

/// Starts a gateway whose shutdown does not wait long for requests that never end.
async fn start_with_short_grace(database: &TestDatabase, forwards: &str) -> Running {
    let mut config = config(database, forwards);
    config.server.shutdown_grace = Duration::from_millis(100);
    start_with(config, Vec::new()).await
}

#[tokio::test]
#[ignore = "system: puts the gateway under load"]
async fn e08_a_hanging_destination_occupies_only_its_own_slots() {
    let (database, _pool) = database_with_effects().await;
    let hanging =
        RawDestination::saying(ScriptedResponse::endless("", "", Duration::from_millis(50))).await;
    let mut healthy = Destination::answering(&[]).await;
    let forwards = forward("hangs", &hanging.url(), "concurrency = 3")
        + &forward("healthy", &healthy.url(), "concurrency = 3");
    let gateway = start_with_short_grace(&database, &forwards).await;
    for n in 0..40 {
        Signed::stripe_event(&format!("evt_{n}"), "a.b", &format!("in_{n}"))
            .send(gateway.ingest_addr().unwrap())
            .await;
    }
    for _ in 0..40 {
        healthy.next().await;
    }
    eventually("all its places", 3, async || hanging.heads().len()).await;
    gateway.shutdown().await;
}

/// Starts a destination on its own thread that sends endless `103 Early Hints` responses to its first client. Returns
/// its URL and a channel that signals when the responses begin.
fn hinting_without_end() -> (String, mpsc::Receiver<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}/", listener.local_addr().expect("an address"));
    let (begun, begins) = mpsc::channel();
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("a caller");
        let heard = stream.read(&mut [0; 1024]).expect("a request");
        let hints = "HTTP/1.1 103 Early Hints\r\n\r\n".repeat(heard.max(1000));
        while stream.write_all(hints.as_bytes()).is_ok() {
            let _ = begun.send(());
        }
    });
    (url, begins)
}

#[tokio::test]
#[ignore = "system: puts the gateway under load"]
async fn e08_endless_1xx_responses_delay_neither_senders_nor_other_destinations() {
    let (database, pool) = database_with_effects().await;
    let mut healthy = Destination::answering(&[]).await;
    let hinting: Vec<_> = (0..5).map(|_| hinting_without_end()).collect();
    let forwards = hinting
        .iter()
        .enumerate()
        .map(|(n, (url, _))| forward(&format!("hints-{n}"), url, "timeout = '20s'"));
    let forwards = forwards.collect::<String>() + &forward("healthy", &healthy.url(), "");
    let gateway = start_with_short_grace(&database, &forwards).await;
    let send = async |n| {
        let sent = Instant::now();
        let answer = Signed::stripe_event(&format!("evt_{n}"), "a.b", "in_1")
            .send(gateway.ingest_addr().unwrap())
            .await;
        (answer.status, sent.elapsed())
    };
    send(0).await;
    for (_, begins) in &hinting {
        eventually("a flood", true, async || begins.try_recv().is_ok()).await;
    }
    for n in 1..=10 {
        let (status, took) = send(n).await;
        // Every webhook must still be answered within five seconds, which is how long Shopify waits.
        assert!(
            status == 202 && took < Duration::from_secs(5),
            "{status} after {took:?}"
        );
    }
    for _ in 0..=10 {
        healthy.next().await;
    }
    eventually("they still hint", 55, async || unfinished(&pool).await).await;
    gateway.shutdown().await;
}

#[tokio::test]
async fn e09_the_backlog_after_a_destination_outage_obeys_the_rate_limit() {
    let (database, pool) = database_with_effects().await;
    let mut destination = Destination::answering(&[503; 20]).await;
    let limits = "rate = '10/s'\nburst = 1\nbreaker = false";
    let forward = forward("app", &destination.url(), limits)
        .replace("retry = ['1h']", "attempts = 50\nretry = ['1ms']");
    let gateway = start(&database, &forward, vec![]).await;
    for n in 0..10 {
        Signed::stripe_event(&format!("evt_{n}"), "a.b", "in_1")
            .send(gateway.ingest_addr().unwrap())
            .await;
    }
    for _ in 0..30 {
        destination.next().await;
    }
    eventually("all of it", 0, async || unfinished(&pool).await).await;
    // Thirty requests at ten per second take three seconds. Require only two seconds, because the first requests may
    // have started late, which shortens the measured time.
    let took = "select (extract(epoch from max(started_at) - min(started_at)) * 1000)::bigint from hookgate.attempts";
    assert!(
        number(&pool, took).await >= 2000,
        "{} ms",
        number(&pool, took).await
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn s13_each_destination_has_lanes_of_its_own() {
    let (database, pool) = database_with_effects().await;
    let failing = RawDestination::saying(ScriptedResponse::once(
        "HTTP/1.1 500 No\r\nconnection: close\r\n\r\n",
    ))
    .await;
    let mut healthy = Destination::answering(&[]).await;
    let order = "order = 'lane'\non_failure = 'halt'";
    let forwards =
        forward("fails", &failing.url(), order) + &forward("healthy", &healthy.url(), order);
    let gateway = start(&database, &forwards, vec![]).await;
    for n in 0..5 {
        Signed::stripe_event(&format!("evt_{n}"), "a.b", "in_1")
            .send(gateway.ingest_addr().unwrap())
            .await;
    }
    for n in 0..5 {
        let arrived = healthy.next().await;
        assert!(
            String::from_utf8_lossy(&arrived.body).contains(&format!("evt_{n}")),
            "in order"
        );
    }
    eventually("it stands at its first", 1, async || {
        attempts(&pool, "fails").await.len()
    })
    .await;
    gateway.shutdown().await;
}

/// Returns the seconds until the handler's only job is retried. Returns `None` if the job is not waiting, or if its
/// failure count differs from `failures`.
async fn due_in(pool: &PgPool, handler: &str, failures: i32) -> Option<f64> {
    sqlx::query_scalar(
        "select extract(epoch from j.due - clock_timestamp())::float8 from hookgate.jobs j
           join hookgate.subscriptions u on u.id = j.subscription join hookgate.handlers h on h.id = u.handler
          where h.name = $1 and j.failures = $2 and j.state = 'waiting'",
    )
    .bind(handler)
    .bind(failures)
    .fetch_optional(pool)
    .await
    .expect("read jobs")
}

#[tokio::test]
async fn e10_retry_after_is_obeyed_up_to_a_cap_and_only_2xx_is_a_success() {
    let (database, pool) = database_with_effects().await;
    let date = httpdate::fmt_http_date(std::time::SystemTime::now() + Duration::from_secs(1200));
    // Each case has a status, a `Retry-After` value and the expected delay in seconds. A delay of 600 means that the
    // forward's own schedule applies.
    let waits = [
        ("429", "1200", 1200.0),
        ("503", "1200", 1200.0),
        ("503", &date, 1200.0),
        ("503", "0", 600.0),
        ("503", "-5", 600.0),
        ("503", "abc", 600.0),
        ("429", "999999999", 3600.0),
        ("404", "", 600.0),
        ("410", "", 600.0),
        ("302", "", 600.0),
    ];
    let mut forwards = String::new();
    for (n, (status, retry_after, _)) in waits.iter().enumerate() {
        let answer = format!(
            "HTTP/1.1 {status} No\r\nretry-after: {retry_after}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"
        );
        forwards += &forward(
            &format!("waits-{n}"),
            &RawDestination::saying(ScriptedResponse::once(answer))
                .await
                .url(),
            "",
        );
    }
    forwards += &forward("nowhere", "http://nowhere.invalid/", "");
    forwards += &forward("refused", "http://127.0.0.1:1/", "");
    let gone = RawDestination::saying(ScriptedResponse::once(
        "HTTP/1.1 410 Gone\r\ncontent-length: 0\r\n\r\n",
    ))
    .await;
    forwards += &forward("gone", &gone.url(), "permanent = [410]");
    let gateway = start(
        &database,
        &forwards.replace("retry = ['1h']", "retry = ['10m']"),
        vec![],
    )
    .await;
    Signed::stripe_event("evt_1", "a.b", "in_1")
        .send(gateway.ingest_addr().unwrap())
        .await;
    // A 429 does not count as a failure.
    let all = (0..waits.len()).map(|n| {
        (
            format!("waits-{n}"),
            waits[n].2,
            i32::from(waits[n].0 != "429"),
        )
    });
    for (handler, expected, failures) in all.chain([
        ("nowhere".to_owned(), 600.0, 1),
        ("refused".to_owned(), 600.0, 1),
    ]) {
        eventually(&handler, true, async || {
            due_in(&pool, &handler, failures).await.is_some()
        })
        .await;
        let wait = due_in(&pool, &handler, failures).await.unwrap();
        // Allow for up to 10% of jitter, and for time that has already elapsed.
        assert!(
            (expected - 60.0..=expected * 1.1).contains(&wait),
            "{handler}: {wait} s instead of {expected}"
        );
    }
    eventually("gone for good", vec!["permanent".to_owned()], async || {
        dead_reasons(&pool).await
    })
    .await;
    gateway.shutdown().await;
}
