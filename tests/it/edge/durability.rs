//! Tests that the response to a webhook waits only for the database commit.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::join_all;
use hookgate::config::Settings;
use hookgate::{Context, HandlerError, Raw, on};
use http::{HeaderMap, StatusCode};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;

use crate::support::eventually::eventually;
use crate::support::gateway::{
    GatewayResponse, Signed, client, config, enable_housekeeping, start, start_with,
};
use crate::support::postgres::{database, use_fresh_databases};
use crate::support::raw_http::Connection;
use crate::support::rows::count;
use crate::support::work::{execute, number, open_transactions, unfinished};

/// A response that waited for a hanging handler would take the handler's whole timeout.
const HANDLER_TIMEOUT: Duration = Duration::from_secs(30);

fn event(n: usize) -> Signed {
    Signed::stripe_event(&format!("evt_{n}"), "a.b", &format!("in_{n}"))
}

/// How often the destination got each event.
type Got = Arc<Mutex<BTreeMap<String, u32>>>;

/// Starts a destination that leaves the first request for a delivery unanswered if it has `x-hang-first: yes`.
async fn flaky_destination() -> (String, Got) {
    let got = Got::default();
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!(
        "http://{}/hooks",
        listener.local_addr().expect("an address")
    );
    let seen = Arc::clone(&got);
    let answer = async move |headers: HeaderMap, _: Bytes| {
        let id = headers["hookgate-delivery-id"]
            .to_str()
            .expect("text")
            .to_owned();
        let times = {
            let mut seen = seen.lock().expect("no panic");
            let times = seen.entry(id).or_default();
            *times += 1;
            *times
        };
        if times == 1 && headers["x-hang-first"] == "yes" {
            pending::<()>().await;
        }
        StatusCode::NO_CONTENT
    };
    let router = axum::Router::new().fallback(answer);
    tokio::spawn(async move { axum::serve(listener, router).await });
    (url, got)
}

fn forward(to: &str) -> String {
    format!(
        "[[forward]]\nname = \"onward\"\nfrom = \"stripe\"\nto = {to:?}\nsign = \"none\"\nconcurrency = 20\n"
    )
}

/// The 99th percentile of these times, and the longest.
fn p99_and_longest(mut times: Vec<Duration>) -> (Duration, Duration) {
    times.sort();
    (times[times.len() * 99 / 100], times[times.len() - 1])
}

/// Slow handlers and destinations must not delay the response to a webhook (C02, E11 in docs/CASES.md).
#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: puts the gateway under load"]
async fn an_acknowledgement_waits_neither_for_handlers_nor_for_destinations() {
    use_fresh_databases();
    enable_housekeeping();
    let database = database().await;
    let pool = database.pool().await;
    let (url, got) = flaky_destination().await;
    let never = on("stripe", &["*"])
        .name("never")
        .run(async |_: Raw, _: &mut Context| {
            pending::<()>().await;
            Ok::<_, HandlerError>(())
        });
    let mut config = config(&database, &forward(&url));
    config.server.shutdown_grace = Duration::from_millis(100);
    let gateway = start_with(config, vec![never]).await;
    let to = gateway.ingest_addr().unwrap();
    let mut pace = tokio::time::interval(Duration::from_secs(5) / 300);
    let mut sending = Vec::new();
    for n in 0..300 {
        pace.tick().await;
        sending.push(tokio::spawn(async move {
            let asked = Instant::now();
            let answer = event(n)
                .with("x-hang-first", "yes")
                .send_with_retries(to)
                .await;
            (answer.status, asked.elapsed())
        }));
    }
    let answers: Vec<_> = join_all(sending)
        .await
        .into_iter()
        .map(|sent| sent.expect("no panic"))
        .collect();
    assert!(
        answers.iter().all(|(status, _)| *status == 202),
        "{answers:?}"
    );
    println!("the first after {:?}", answers[0].1);
    let (p99, longest) = p99_and_longest(answers.into_iter().map(|(_, after)| after).collect());
    println!("300 acknowledgements in 5 s: p99 {p99:?}, longest {longest:?}");
    assert!(longest < HANDLER_TIMEOUT);
    eventually("as many as may wait for it", 20, async || {
        got.lock().unwrap().len()
    })
    .await;
    eventually("no transaction is open while they do", 0, async || {
        open_transactions(&pool).await
    })
    .await;
    gateway.shutdown().await;
}

/// Sends these events at once. Returns each answer and how long it took. A connection that a busy machine did not serve
/// in time has no answer, which a sender takes as a refusal.
async fn at_once(to: SocketAddr, events: Range<usize>) -> Vec<(GatewayResponse, Duration)> {
    let sending = events.map(|n| {
        tokio::spawn(async move {
            let event = event(n);
            let asked = Instant::now();
            Some((event.try_send(to).await?, asked.elapsed()))
        })
    });
    join_all(sending)
        .await
        .into_iter()
        .filter_map(|sent| sent.expect("no panic"))
        .collect()
}

/// Every request in a burst is either stored or refused, even while workers and dashboards load the database
/// (C03 in docs/CASES.md).
#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: puts the gateway under load"]
async fn each_request_of_a_burst_is_stored_or_rejected_under_worker_and_dashboard_load() {
    const BURST: usize = 2_000;
    const FEWER: usize = 200;
    use_fresh_databases();
    enable_housekeeping();
    let database = database().await;
    let pool = database.pool().await;
    // This handler never returns, so each of its jobs holds a database connection until the gateway stops.
    let greedy = on("stripe", &["*"]).name("greedy").concurrency(10).run(
        async |_: Raw, cx: &mut Context| {
            cx.tx().await?;
            pending::<()>().await;
            Ok::<_, HandlerError>(())
        },
    );
    let mut config: Settings = config(&database, "");
    (
        config.database.ingest_connections,
        config.database.worker_connections,
    ) = (2, 5);
    config.server.shutdown_grace = Duration::from_millis(100);
    let gateway = start_with(config, vec![greedy]).await;
    let (to, operator) = (
        gateway.ingest_addr().unwrap(),
        gateway.operator_addr().unwrap(),
    );
    let stop = CancellationToken::new();
    let dashboards: Vec<_> = (0..20)
        .map(|n| {
            let url = format!(
                "http://{operator}/api/v1/{}",
                ["deliveries", "jobs", "handlers"][n % 3]
            );
            let stopped = stop.clone();
            let poll = async move {
                loop {
                    let _ = client().get(&url).send().await;
                }
            };
            tokio::spawn(async move { stopped.run_until_cancelled(poll).await.unwrap_or(()) })
        })
        .collect();
    let (mut acknowledged, mut times) = (BTreeSet::new(), Vec::new());
    for (answer, after) in at_once(to, 0..BURST).await {
        times.push(after);
        match answer.status {
            202 => assert!(acknowledged.insert(answer.id().to_owned())),
            other => assert_eq!(
                (other, answer.headers.contains_key("retry-after")),
                (503, true)
            ),
        }
    }
    let (p99, longest) = p99_and_longest(times);
    println!(
        "{} of {BURST} at once acknowledged; answered: p99 {p99:?}, longest {longest:?}",
        acknowledged.len()
    );
    // How many get in at once depends on the machine. One that tries again does, whatever holds the other connections.
    let again = event(BURST + FEWER).send_with_retries(to).await;
    assert!(matches!(again.status, 200 | 202), "{}", again.status);
    acknowledged.insert(again.id().to_owned());
    assert_eq!(
        at_once(to, BURST..BURST + FEWER).await.len(),
        FEWER,
        "afterwards, every request is answered"
    );
    for id in &acknowledged {
        assert_eq!(
            count(&pool, &format!("deliveries where id = '{id}'")).await,
            1,
            "{id} is not stored"
        );
    }
    eventually("its worker is not taken for dead", true, async || {
        number(&pool, "select count(*) from hookgate.workers where heartbeat_at > now() - interval '1 second'").await
            == 1
    })
    .await;
    stop.cancel();
    join_all(dashboards).await;
    gateway.shutdown().await;
}

/// A shutdown under load loses no acknowledged event, and only interrupted forwards are sent again
/// (C05 in docs/CASES.md).
#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: puts the gateway under load"]
async fn a_shutdown_under_load_loses_no_event_and_resends_only_interrupted_forwards() {
    use_fresh_databases();
    enable_housekeeping();
    let database = database().await;
    let pool = database.pool().await;
    let (url, got) = flaky_destination().await;
    let mut impatient = config(&database, &forward(&url));
    impatient.server.shutdown_grace = Duration::from_secs(1);
    let first = start_with(impatient, Vec::new()).await;
    let to = first.ingest_addr().unwrap();
    let mut cut = BTreeSet::new();
    for n in 0..10 {
        cut.insert(
            event(n)
                .with("x-hang-first", "yes")
                .send(to)
                .await
                .id()
                .to_owned(),
        );
    }
    eventually("ten wait for their answer", 10, async || {
        got.lock().unwrap().len()
    })
    .await;
    let sending: Vec<_> = (10..110)
        .map(|n| {
            tokio::spawn(async move { event(n).with("x-hang-first", "no").try_send(to).await })
        })
        .collect();
    eventually("some are under way", true, async || {
        got.lock().unwrap().len() > 10
    })
    .await;
    first.shutdown().await;
    let answers = join_all(sending)
        .await
        .into_iter()
        .filter_map(|sent| sent.expect("no panic"));
    let acknowledged: BTreeSet<String> = answers
        .filter(|a| a.status == 202)
        .map(|a| a.id().to_owned())
        .collect();
    println!("{} of 100 were acknowledged", acknowledged.len());

    let second = start(&database, &forward(&url), Vec::new()).await;
    eventually("all is done", 0, async || unfinished(&pool).await).await;
    let got = got.lock().unwrap().clone();
    assert!(
        acknowledged
            .iter()
            .chain(&cut)
            .all(|id| got.contains_key(id)),
        "an acknowledged event is lost"
    );
    let repeated: BTreeSet<String> = got
        .into_iter()
        .filter(|(_, times)| *times > 1)
        .map(|(id, _)| id)
        .collect();
    assert_eq!(repeated, cut);
    second.shutdown().await;
}

/// If recording the attempt fails after the destination responded with 200, the event must not be forwarded again
/// (E07 in docs/CASES.md).
#[tokio::test(flavor = "multi_thread")]
async fn a_forward_is_not_resent_if_its_attempt_row_cannot_be_written() {
    let database = database().await;
    let pool = database.pool().await;
    let (url, got) = flaky_destination().await;
    let gateway = start(&database, &forward(&url), Vec::new()).await;
    execute(
        &pool,
        "create function refuse() returns trigger language plpgsql as
            $$ begin raise exception 'the disk of the log is full' using errcode = 'disk_full'; end $$;
         create trigger refuse before insert on hookgate.attempts for each row execute function refuse()",
    )
    .await;
    let sent = event(1)
        .with("x-hang-first", "no")
        .send(gateway.ingest_addr().unwrap())
        .await;
    eventually("it is sent", 1, async || got.lock().unwrap().len()).await;
    eventually("it is done", 0, async || unfinished(&pool).await).await;
    assert_eq!(
        *got.lock().unwrap(),
        BTreeMap::from([(sent.id().to_owned(), 1)])
    );
    gateway.shutdown().await;
}

/// A request whose body is still arriving when the gateway stops is recorded and acknowledged (C05 in docs/CASES.md).
#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_acknowledges_requests_whose_bodies_are_still_arriving() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, "", Vec::new()).await;
    let to = gateway.ingest_addr().unwrap();
    let mut senders = Vec::new();
    for n in 0..10 {
        let head = Signed::github(&format!("id-{n}"), "push", "{}").head();
        let mut sender = Connection::open(to).await;
        sender
            .send(format!(
                "{head}expect: 100-continue\r\ncontent-length: 2\r\n\r\n"
            ))
            .await;
        assert_eq!(sender.read_response().await.status, 100);
        senders.push(sender);
    }
    let stopping = tokio::spawn(gateway.shutdown());
    eventually("nobody new gets in", true, async || {
        TcpStream::connect(to).await.is_err()
    })
    .await;
    for sender in &mut senders {
        sender.send("{}").await;
        assert_eq!(sender.read_response().await.status, 202);
    }
    stopping.await.expect("no panic");
    assert_eq!(count(&pool, "deliveries").await, 10);
}
