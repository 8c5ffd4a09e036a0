//! Tests the retry of a request without an event id that was stored, but not acknowledged.

use std::net::SocketAddr;
use std::time::Duration;

use hookgate_providers::Headers;
use sqlx::{PgPool, Postgres, Transaction};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{TOKEN, all_done, forward, source};
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, start};
use crate::support::postgres::{database, use_fresh_databases};
use crate::support::rows::count;
use crate::support::work::{execute, number};

/// Qonto waits only one second for a response. Its events' ids are ignored here.
fn config(app: &Destination) -> String {
    source("bank", "qonto", "delivery_id = []") + &forward("bank", app)
}

fn event(event_type: &str) -> Signed {
    let body = format!(r#"{{"type":"{event_type}"}}"#);
    Signed::new("bank", "qonto", TOKEN, Headers::new(), "", body.into())
}

/// Makes the commit of each new event wait until the returned transaction ends.
async fn hold_commits(pool: &PgPool) -> Transaction<'static, Postgres> {
    execute(
        pool,
        "create function wait_for_test() returns trigger language plpgsql as $$
         begin
           while not pg_try_advisory_xact_lock_shared(4711) loop perform pg_sleep(0.02); end loop;
           return null;
         end $$",
    )
    .await;
    execute(
        pool,
        "create constraint trigger wait_for_test after insert on hookgate.receipts
           initially deferred for each row execute function wait_for_test()",
    )
    .await;
    let mut held = pool.begin().await.unwrap();
    let lock = sqlx::query("select pg_advisory_xact_lock(4711)");
    lock.execute(&mut *held).await.unwrap();
    held
}

/// Sends a request, and closes the sending side of the connection.
async fn send_and_half_close(request: &Signed, to: SocketAddr) -> TcpStream {
    let mut stream = TcpStream::connect(to).await.unwrap();
    let head = format!(
        "{}content-length: {}\r\n\r\n",
        request.head(),
        request.body.len()
    );
    let bytes = [head.as_bytes(), &request.body].concat();
    stream.write_all(&bytes).await.unwrap();
    stream.shutdown().await.unwrap();
    stream
}

async fn calls(app: &mut Destination, pool: &PgPool) -> usize {
    all_done(pool).await;
    let mut calls = 0;
    while app.has_more() {
        app.next().await;
        calls += 1;
    }
    calls
}

#[tokio::test]
async fn the_retry_after_a_503_is_a_duplicate_and_the_next_identical_event_runs() {
    use_fresh_databases();
    let (database, mut app) = (database().await, Destination::answering(&[]).await);
    let pool = database.pool().await;
    let gateway = start(&database, &config(&app), vec![]).await;
    let to = gateway.ingest_addr().unwrap();

    let held = hold_commits(&pool).await;
    assert_eq!(event("paid").send(to).await.status, 503);
    held.commit().await.unwrap();
    eventually("it is stored", 1, async || count(&pool, "receipts").await).await;

    for event_type in ["refunded", "paid"] {
        event(event_type).send_with_retries(to).await;
    }
    assert_eq!(calls(&mut app, &pool).await, 2);
    assert_eq!(count(&pool, "copies").await, 1);

    event("paid").send_with_retries(to).await;
    assert_eq!(calls(&mut app, &pool).await, 1);
    gateway.shutdown().await;
}

#[tokio::test]
async fn the_retry_of_a_sender_that_timed_out_is_a_duplicate() {
    use_fresh_databases();
    let (database, mut app) = (database().await, Destination::answering(&[]).await);
    let pool = database.pool().await;
    let gateway = start(&database, &config(&app), vec![]).await;
    let to = gateway.ingest_addr().unwrap();

    let held = hold_commits(&pool).await;
    let mut stream = send_and_half_close(&event("paid"), to).await;
    let waiting = "select count(*) from pg_stat_activity
                    where datname = current_database() and wait_event = 'PgSleep'";
    eventually("the commit waits", true, async || {
        number(&pool, waiting).await > 0
    })
    .await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    held.commit().await.unwrap();
    // To the gateway, this connection looks closed. Reading it only tells the test when the request has ended.
    stream.read_to_end(&mut Vec::new()).await.unwrap();

    let retry = event("paid").send_with_retries(to).await;
    assert_eq!(retry.outcome(), "duplicate");
    assert_eq!(calls(&mut app, &pool).await, 1);
    gateway.shutdown().await;
}

#[tokio::test]
async fn identical_events_of_a_sender_that_half_closes_all_run() {
    let (database, mut app) = (database().await, Destination::answering(&[]).await);
    let config = source("ci", "token", "") + &forward("ci", &app);
    let gateway = start(&database, &config, vec![]).await;

    let request = Signed::new("ci", "token", TOKEN, Headers::new(), "", b"{}".into());
    for _ in 0..2 {
        let mut stream = send_and_half_close(&request, gateway.ingest_addr().unwrap()).await;
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        assert!(response.contains("accepted"), "{response}");
    }
    let pool = database.pool().await;
    assert_eq!(count(&pool, "deliveries where no_dedup").await, 2);
    assert_eq!(calls(&mut app, &pool).await, 2);
    gateway.shutdown().await;
}
