//! Tests claims that a live worker has lost track of or can't complete. Crash recovery ignores live workers, so the
//! worker must release these claims itself.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hookgate::{Order, on};
use http::{HeaderMap, StatusCode};
use tokio::net::TcpListener;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use crate::support::controlled_handler::{Call, controlled_handler};
use crate::support::eventually::eventually;
use crate::support::gateway::{SHORT_LEASE, Signed, config, start, start_with};
use crate::support::postgres::{
    TestDatabase, Watchdog, each_case, fresh_folder, use_fresh_databases,
};
use crate::support::proxy::Proxy;
use crate::support::server::{Database, Stop};
use crate::support::work::{
    attempts, database_with_effects, execute, job, lanes, number, numbered_attempts, unfinished,
    wait_for_no_lock, withhold_payloads,
};

const ORDERS: [Order; 2] = [Order::None, Order::Lane];
const PAUSE: &str = "update hookgate.subscriptions set paused = true";
const RESUME: &str = "update hookgate.subscriptions set paused = false";

#[tokio::test]
async fn a_job_whose_claim_was_committed_but_not_confirmed_is_requeued() {
    for order in each_case(ORDERS) {
        let (database, pool) = database_with_effects().await;
        let (handler, mut calls) =
            controlled_handler(on("stripe", &["*"]).name("unheard").order(order));
        let gateway = start(&database, "", vec![handler]).await;
        execute(&pool, PAUSE).await;
        Signed::stripe_event("evt_1", "a.b", "in_1")
            .send(gateway.ingest_addr().unwrap())
            .await;
        // Simulate a claim that was committed, but whose confirmation never reached the worker.
        let claim = "worker = (select id from hookgate.workers), claim = 999999";
        let held = match order {
            Order::Lane => format!("update hookgate.lanes set state = 'claimed', {claim}"),
            _ => format!("update hookgate.jobs set {claim}"),
        };
        // Run both updates in one transaction. Otherwise the worker's periodic search for orphaned claims could find
        // the claim before its job is marked as running.
        let running = "update hookgate.jobs set state = 'running', attempt = 1, started_at = now()";
        execute(&pool, &format!("{held}; {running}")).await;
        execute(&pool, RESUME).await;
        let call = calls.next().await;
        assert_eq!((call.attempt, job(&pool).await.rescues), (2, 0));
        call.succeed();
        eventually("no unfinished job", 0, async || unfinished(&pool).await).await;
        assert_eq!(attempts(&pool).await, numbered_attempts(&["lost", "ok"]));
        gateway.shutdown().await;
    }
}

#[tokio::test]
#[ignore = "system: waits through an outage"]
async fn an_outage_shorter_than_the_lease_strands_no_claim_and_loses_no_result() {
    for order in each_case(ORDERS) {
        let (database, pool) = database_with_effects().await;
        let (handler, mut calls) =
            controlled_handler(on("stripe", &["*"]).name("patient").order(order));
        let mut config = config(&database, "");
        config.worker.lease = Duration::from_millis(6500);
        let gateway = start_with(config, vec![handler]).await;
        Signed::stripe_event("evt_1", "a.b", "in_1")
            .send(gateway.ingest_addr().unwrap())
            .await;
        let call = calls.next().await;
        // Make the database reject every heartbeat and every job result, while other statements still succeed.
        //
        // A worker trusts its claims for three quarters of a lease after its last heartbeat, which is 4.9 s here. The
        // outage lasts longer than that, but less than the whole lease of 6.5 s. It ends by the database's clock, so
        // that it can neither end late nor in the middle of a transaction.
        execute(
            &pool,
            "create function not_now() returns trigger language plpgsql as $$ begin
                 if transaction_timestamp() >= (select ends_at from outage) then return coalesce(new, old); end if;
                 raise exception 'as the test told it' using errcode = 'serialization_failure';
             end $$;
             create trigger not_now before update on hookgate.workers for each row execute function not_now();
             create trigger not_now before delete on hookgate.jobs for each row execute function not_now();
             create table outage as select heartbeat_at + interval '5.6 s' as ends_at from hookgate.workers",
        )
        .await;
        call.succeed();
        eventually("no unfinished job", 0, async || unfinished(&pool).await).await;
        assert_eq!(
            (attempts(&pool).await, calls.has_more()),
            (numbered_attempts(&["ok"]), false)
        );
        gateway.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn a_worker_stores_its_results_after_a_database_outage_longer_than_its_lease() {
    const LEASE: Duration = Duration::from_secs(5);
    let folder = fresh_folder();
    let _watchdog = Watchdog::over(&folder);
    let server = Database::start(&folder).await;
    let mut config = config(&server.as_test_database(), "");
    config.worker.lease = LEASE;
    let (alone, mut calls) = controlled_handler(on("stripe", &["*"]).name("alone"));
    let (in_lane, mut calls_in_lane) =
        controlled_handler(on("stripe", &["*"]).name("lane").order(Order::Lane));
    let gateway = start_with(config, vec![alone, in_lane]).await;
    Signed::stripe_event("evt_1", "a.b", "in_1")
        .send(gateway.ingest_addr().unwrap())
        .await;
    let running = [calls.next().await, calls_in_lane.next().await];
    let meanwhile = async { running.map(Call::succeed) };
    tokio::join!(
        server.restart(Stop::Kill, LEASE + Duration::from_secs(1)),
        meanwhile
    );
    let pool = server.pool().await;
    eventually("no unfinished job", 0, async || unfinished(&pool).await).await;
    let once = [(1, "ok".to_owned()), (1, "ok".to_owned())];
    assert_eq!(
        (
            attempts(&pool).await,
            calls.has_more(),
            calls_in_lane.has_more()
        ),
        (once.to_vec(), false, false)
    );
    pool.close().await;
    gateway.shutdown().await;
    server.stop().await;
}

/// Starts a destination that accepts everything. Returns its URL, and the idempotency keys and bodies that it receives.
/// Before its first response, the destination calls `first`, which makes the database unavailable.
async fn accepting(
    first: impl Fn() + Clone + Send + Sync + 'static,
) -> (String, UnboundedReceiver<(String, String)>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}/", listener.local_addr().expect("an address"));
    let (got, arrivals) = unbounded_channel();
    let is_first = Arc::new(AtomicBool::new(true));
    let answer = async move |headers: HeaderMap, body: String| {
        if is_first.swap(false, Ordering::SeqCst) {
            first();
        }
        let _ = got.send((
            headers["idempotency-key"]
                .to_str()
                .expect("text")
                .to_owned(),
            body,
        ));
        StatusCode::NO_CONTENT
    };
    tokio::spawn(async move { axum::serve(listener, axum::Router::new().fallback(answer)).await });
    (url, arrivals)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn a_forward_whose_result_is_lost_in_an_outage_is_resent_in_order_with_its_key() {
    use_fresh_databases();
    for another in [false, true] {
        let (database, pool) = database_with_effects().await;
        let (proxy, through) = Proxy::before(&database).await;
        let proxy = Arc::new(proxy);
        let line = Arc::clone(&proxy);
        let (url, mut arrivals) = accepting(move || line.cut()).await;
        let forward = format!(
            "[[forward]]\nname = 'app'\nfrom = 'stripe'\nto = '{url}'\nsign = 'none'\norder = 'lane'\n"
        );
        let start = async |database: &TestDatabase| {
            let mut config = config(database, &forward);
            config.worker.lease = SHORT_LEASE;
            start_with(config, Vec::new()).await
        };
        let gateway = start(&through).await;
        execute(&pool, PAUSE).await;
        for n in 1..=3 {
            Signed::stripe_event(&format!("evt_{n}"), "a.b", "in_1")
                .send(gateway.ingest_addr().unwrap())
                .await;
        }
        execute(&pool, RESUME).await;
        let mut got = vec![arrivals.recv().await.expect("the first")];
        let nearer = if another {
            Some(start(&database).await)
        } else {
            None
        };
        if another {
            eventually("another one does all of it", 0, async || {
                unfinished(&pool).await
            })
            .await;
        } else {
            let silent = "select count(*) from hookgate.workers where heartbeat_at < clock_timestamp() - interval '4 s'";
            eventually("two leases are over", 1, async || {
                number(&pool, silent).await
            })
            .await;
        }
        proxy.open();
        let speaks = "select count(*) from hookgate.workers where heartbeat_at > clock_timestamp() - interval '1 s'";
        eventually("it is back", 1 + i64::from(another), async || {
            number(&pool, speaks).await
        })
        .await;
        eventually("nothing is stranded", 0, async || unfinished(&pool).await).await;
        assert!(
            lanes(&pool)
                .await
                .iter()
                .all(|(_, state, pending)| (state.as_str(), *pending) == ("idle", 0))
        );
        gateway.shutdown().await;
        if let Some(nearer) = nearer {
            nearer.shutdown().await;
        }
        got.extend(std::iter::from_fn(|| arrivals.try_recv().ok()));
        println!("another: {another}; {} requests for 3 events", got.len());
        // Remove consecutive duplicates. A retry has the same key and body, and must arrive before the next event.
        got.dedup();
        let events: Vec<&str> = got
            .iter()
            .map(|(_, body)| &body[body.find("evt_").expect("an id")..][..5])
            .collect();
        assert_eq!(events, ["evt_1", "evt_2", "evt_3"]);
    }
}

#[tokio::test]
async fn a_job_whose_payload_cannot_be_read_is_postponed_without_using_an_attempt() {
    use_fresh_databases();
    for order in ORDERS {
        let (database, pool) = database_with_effects().await;
        wait_for_no_lock(&database, &pool).await;
        let (handler, mut calls) =
            controlled_handler(on("stripe", &["*"]).name("blind").order(order));
        let gateway = start(&database, "", vec![handler]).await;
        execute(&pool, PAUSE).await;
        Signed::stripe_event("evt_1", "a.b", "in_1")
            .send(gateway.ingest_addr().unwrap())
            .await;
        let withheld = withhold_payloads(&pool).await;
        execute(&pool, RESUME).await;
        let table = if order == Order::Lane {
            "lanes"
        } else {
            "jobs"
        };
        // The worker can't read the payload, so it keeps claiming the job and handing it back. The attempt number is 1
        // during each claim, and must be 0 in between. Read the state and the attempt number in one statement, so that
        // no claim can happen between the two reads.
        let waits = format!(
            "select count(*) from hookgate.{table} where state = 'ready' and due > clock_timestamp() + interval '0.3 s'
                and (select attempt from hookgate.jobs) = 0"
        );
        eventually("it is left alone with no attempt used", 1, async || {
            number(&pool, &waits).await
        })
        .await;
        withheld.rollback().await.expect("the end of the lock");
        let call = calls.next().await;
        assert_eq!(call.attempt, 1);
        call.succeed();
        eventually("no unfinished job", 0, async || unfinished(&pool).await).await;
        assert!(
            lanes(&pool)
                .await
                .iter()
                .all(|(_, state, pending)| (state.as_str(), *pending) == ("idle", 0))
        );
        gateway.shutdown().await;
    }
}
