//! Tests that a delivery is stored completely or not at all, no matter when its sender disconnects. The gateway's
//! database connections must stay usable.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use futures_util::{StreamExt, stream};
use hookgate::{Order, Running, on};
use serde_json::json;
use sqlx::PgPool;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use crate::support::controlled_handler::controlled_handler;
use crate::support::eventually::eventually;
use crate::support::gateway::{
    Signed, client, config, enable_housekeeping, start, start_receiving, start_with,
};
use crate::support::postgres::{database, use_fresh_databases};
use crate::support::recording_handler::recording_handler;
use crate::support::rows::recorded;
use crate::support::work::{database_with_effects, number, open_transactions, unfinished};

/// Each sender waits this much longer than the previous sender before disconnecting. So the first senders disconnect
/// before the gateway reads their request, and the last ones after it responds.
const STEP: Duration = Duration::from_micros(400);
const STEPS: u32 = 60;
/// How many senders are connected at a time.
const TOGETHER: usize = 8;

fn event(n: u32) -> Signed {
    Signed::stripe_event(&format!("evt_{n}"), "a.b", &format!("in_{n}"))
}

/// The request as bytes of HTTP/1.1.
fn bytes(signed: &Signed) -> Vec<u8> {
    let mut request = format!(
        "POST /in/{} HTTP/1.1\r\nhost: a\r\ncontent-length: {}\r\n",
        signed.source,
        signed.body.len()
    );
    for (name, value) in signed.headers.iter() {
        request += &format!("{name}: {}\r\n", String::from_utf8_lossy(value));
    }
    [request.as_bytes(), b"\r\n", &signed.body].concat()
}

#[derive(Debug, Clone, Copy)]
enum HangUp {
    /// Closes the connection with a TCP FIN, as when the sender exits normally.
    Closed,
    /// Aborts the connection with a TCP RST, as when the sender crashes or a proxy gives up.
    Reset,
}

/// Sends the beginning of a request and disconnects a while later.
async fn hang_up(to: SocketAddr, part: &[u8], after: Duration, how: HangUp) {
    let mut stream = TcpStream::connect(to).await.expect("connect");
    stream.write_all(part).await.expect("send");
    tokio::time::sleep(after).await;
    if let HangUp::Reset = how {
        stream.set_zero_linger().expect("set the option");
    }
}

/// Sends a request over HTTP/2 and resets its stream a while later, unless it was answered.
async fn reset_stream(over: &reqwest::Client, to: SocketAddr, signed: Signed, after: Duration) {
    let mut request = over
        .post(format!("http://{to}/in/{}", signed.source))
        .body(signed.body);
    for (name, value) in signed.headers.iter() {
        request = request.header(name, value);
    }
    let _ = tokio::time::timeout(after, request.send()).await;
}

/// Checks that no delivery was stored partially. Then resends all events, and checks that each is stored once.
async fn all_balances(gateway: &Running, pool: &PgPool, sent: u32) {
    let (receipts, deliveries, jobs) = recorded(pool).await;
    assert_eq!(
        (receipts, receipts),
        (deliveries, jobs),
        "something is half"
    );
    println!("{receipts} of {sent} were recorded although nobody heard so");
    let to = gateway.ingest_addr().expect("an address");
    let again = stream::iter((0..sent).map(async |n| event(n).send(to).await.status))
        .buffer_unordered(TOGETHER);
    assert_eq!(again.collect::<Vec<_>>().await, vec![202; sent as usize]);
    assert_eq!(
        recorded(pool).await,
        (sent.into(), sent.into(), sent.into())
    );

    // Background tasks open short transactions too. Postgres ends a leaked one after two seconds, so a longer wait
    // would hide it.
    let deadline = Instant::now() + Duration::from_millis(500);
    while open_transactions(pool).await > 0 {
        assert!(Instant::now() < deadline, "a transaction was left open");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: puts the gateway under load"]
async fn a_sender_that_disconnects_leaves_a_complete_delivery_or_none() {
    use_fresh_databases();
    enable_housekeeping();
    for order in [Order::None, Order::Lane] {
        let database = database().await;
        let pool = database.pool().await;
        start(
            &database,
            "",
            vec![recording_handler(on("stripe", &["*"]).name("all").order(order)).0],
        )
        .await
        .shutdown()
        .await;
        let gateway = start_receiving(&database, "").await;
        let to = gateway.ingest_addr().unwrap();
        let http2 = reqwest::Client::builder()
            .http2_prior_knowledge()
            .build()
            .expect("a client");
        let cuts = (0..4 * STEPS).map(async |n| {
            let (request, after) = (bytes(&event(n)), STEP * (n / 4));
            match n % 4 {
                0 => hang_up(to, &request, after, HangUp::Closed).await,
                1 => hang_up(to, &request, after, HangUp::Reset).await,
                2 => reset_stream(&http2, to, event(n), after).await,
                // Truncate the request at a varying offset, anywhere from the headers to the last byte of the body.
                _ => {
                    hang_up(
                        to,
                        &request[..request.len() - (n as usize * 7) % request.len() - 1],
                        after,
                        HangUp::Reset,
                    )
                    .await
                }
            }
        });
        stream::iter(cuts)
            .buffer_unordered(TOGETHER)
            .collect::<Vec<()>>()
            .await;
        // The gateway still stores events that were queued for writing when their sender disconnected. Wait until the
        // row counts stop changing.
        let seen = std::cell::Cell::new((-1, 0, 0));
        eventually("nothing more is recorded", true, async || {
            let now = recorded(&pool).await;
            seen.replace(now) == now
        })
        .await;
        all_balances(&gateway, &pool, 4 * STEPS).await;
        gateway.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_is_stored_even_if_its_sender_disconnects_during_the_write() {
    let database = database().await;
    let pool = database.pool().await;
    start(
        &database,
        "",
        vec![recording_handler(on("stripe", &["*"]).name("all")).0],
    )
    .await
    .shutdown()
    .await;
    let gateway = start_receiving(&database, "").await;
    let to = gateway.ingest_addr().unwrap();
    let mut held = pool.begin().await.unwrap();
    sqlx::query("lock table hookgate.receipts")
        .execute(&mut *held)
        .await
        .unwrap();
    let senders: Vec<_> = (0..10)
        .map(|n| tokio::spawn(async move { event(n).try_send(to).await }))
        .collect();
    eventually("it is being recorded", true, async || {
        let sql =
            "select count(*) from pg_stat_activity where datname = current_database() and wait_event_type = 'Lock'";
        number(&pool, sql).await > 0
    })
    .await;
    senders.iter().for_each(|sender| sender.abort());
    held.rollback().await.unwrap();
    eventually("all are there", (10, 10, 10), async || {
        recorded(&pool).await
    })
    .await;
    all_balances(&gateway, &pool, 10).await;
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disconnect_during_a_replay_leaves_no_partial_replay_or_open_transaction() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(
        &database,
        "",
        vec![recording_handler(on("stripe", &["*"]).name("all")).0],
    )
    .await;
    let (to, operator) = (
        gateway.ingest_addr().unwrap(),
        gateway.operator_addr().unwrap(),
    );
    let id = event(0).send(to).await.id().to_owned();
    eventually("it is done", 0, async || unfinished(&pool).await).await;
    let cuts = (0..STEPS).map(async |n| {
        let url = format!("http://{operator}/api/v1/deliveries/{id}");
        let replay = client()
            .post(format!("{url}/replay"))
            .json(&json!({"force": true}))
            .send();
        let look = client().get(url).send();
        let _ = tokio::time::timeout(10 * STEP * n, async { tokio::join!(replay, look) }).await;
    });
    stream::iter(cuts)
        .buffer_unordered(TOGETHER)
        .collect::<Vec<()>>()
        .await;
    eventually("no transaction stays open", 0, async || {
        open_transactions(&pool).await
    })
    .await;
    eventually("the worker is heard", true, async || {
        number(&pool, "select count(*) from hookgate.workers where heartbeat_at > now() - interval '1 second'").await
            == 1
    })
    .await;
    // A request can still commit its replay after the client has hung up, which changes the counts. Read them in one
    // statement, so that they come from the same snapshot.
    let counts = "select (select count(*) from hookgate.jobs),
                         (select coalesce(sum(jsonb_array_length(detail->'result'->'queued')), 0)::bigint from hookgate.audit),
                         (select count(*) from hookgate.attempts where run > 0 and outcome = 'ok')";
    let read = async || {
        sqlx::query_as::<_, (i64, i64, i64)>(counts)
            .fetch_one(&pool)
            .await
            .expect("the counts")
    };
    eventually(
        "no job is left, and each replay ran once",
        (0, 0),
        async || {
            let (jobs, replays, runs) = read().await;
            (jobs, replays - runs)
        },
    )
    .await;
    let (_, replays, _) = read().await;
    println!("{replays} of {STEPS} replays took place");
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_handlers_session_settings_and_locks_are_reset_after_its_attempt() {
    let (database, pool) = database_with_effects().await;
    let (handler, mut calls) = controlled_handler(on("stripe", &["*"]).name("sets"));
    let mut config = config(&database, "");
    // Allow only two connections, so that a handler soon reuses a database session whose settings an earlier run
    // changed.
    config.database.worker_connections = 2;
    let gateway = start_with(config, vec![handler]).await;
    for n in 0..6 {
        event(n).send(gateway.ingest_addr().unwrap()).await;
        let call = calls.next().await;
        let statements = [
            "do $$ begin assert current_setting('synchronous_commit') = 'on'; end $$",
            "do $$ begin assert current_setting('role') = 'none'; end $$",
            "create temp table scratch ()",
            "set synchronous_commit = off",
            "do $$ begin execute format('set role %I', session_user); end $$",
            "select pg_advisory_lock(7)",
        ];
        for statement in statements {
            assert_eq!(
                call.try_execute(statement).await,
                Some(Ok(())),
                "run {n}: {statement}"
            );
        }
        call.succeed();
        eventually("it is done", 0, async || unfinished(&pool).await).await;
        eventually("nothing is locked", 0, async || {
            number(
                &pool,
                "select count(*) from pg_locks where locktype = 'advisory' and objid = 7",
            )
            .await
        })
        .await;
    }
    gateway.shutdown().await;
}
