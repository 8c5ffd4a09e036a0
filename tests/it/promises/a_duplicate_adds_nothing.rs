//! Promise: requests with the same source and dedup key create one set of jobs, whatever the concurrency or the number
//! of gateways.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use hookgate::on;
use tokio::task::JoinSet;

use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, config, enable_housekeeping, start, start_with};
use crate::support::postgres::{database, use_fresh_databases};
use crate::support::raw_http::Connection;
use crate::support::recording_handler::recording_handler;
use crate::support::rows::{count, duplicate_actions, recorded};
use crate::support::work::number;

/// Fifty concurrent duplicates, sent to two gateways, must run the handler only once (D01 in docs/CASES.md).
#[tokio::test(flavor = "multi_thread")]
async fn fifty_concurrent_duplicates_through_two_gateways_run_the_handler_once() {
    let database = database().await;
    let pool = database.pool().await;
    let (first, mut ran_here) = recording_handler(on("github", &["*"]).name("build"));
    let (second, mut ran_there) = recording_handler(on("github", &["*"]).name("build"));
    let gateways = [
        start(&database, "", vec![first]).await,
        start(&database, "", vec![second]).await,
    ];
    let sent = Signed::github("one-delivery", "push", r#"{"ref": "refs/heads/main"}"#);

    let answers =
        join_all((0..50).map(|n| sent.send(gateways[n % 2].ingest_addr().unwrap()))).await;

    let mut outcomes = BTreeMap::new();
    for answer in &answers {
        assert_eq!(answer.status, 202, "{}", answer.text);
        assert_eq!(
            answer.id(),
            answers[0].id(),
            "every copy is told of the one delivery"
        );
        *outcomes.entry(answer.outcome().to_owned()).or_insert(0) += 1;
    }
    assert_eq!(
        outcomes,
        [("accepted".to_owned(), 1), ("duplicate".to_owned(), 49)].into()
    );
    assert_eq!(duplicate_actions(&pool).await, vec!["noted"; 49]);
    eventually("the job is done", (1, 1, 0), async || recorded(&pool).await).await;
    for gateway in gateways {
        gateway.shutdown().await;
    }
    // Both workers have stopped, so no further job will run.
    let runs = std::iter::from_fn(|| ran_here.try_next().or_else(|| ran_there.try_next()));
    assert_eq!(runs.collect::<Vec<_>>(), [answers[0].id()]);
    assert_eq!(count(&pool, "attempts").await, 1);
}

/// Simulates a provider that missed the gateway's responses and resends everything at once.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: puts the gateway under load"]
async fn thousands_of_concurrent_duplicates_are_all_acknowledged_and_recorded() {
    const CONNECTIONS: usize = 300;
    const EACH: usize = 10;
    const ALL: i64 = (CONNECTIONS * EACH) as i64;
    use_fresh_databases();
    enable_housekeeping();
    let database = database().await;
    let pool = database.pool().await;
    let mut config = config(&database, "");
    // Use a long timeout for slow machines. This test checks that nothing is refused or lost, and does not check
    // latency.
    config.recorder.timeout = Duration::from_secs(60);
    let gateway = start_with(config, Vec::new()).await;
    let to = gateway.ingest_addr().unwrap();
    let send_all = async |expected: &'static str| {
        let mut senders = JoinSet::new();
        for sender in 0..CONNECTIONS {
            senders.spawn(async move {
                let mut connection = Connection::open(to).await;
                for n in 0..EACH {
                    let event = Signed::github(&format!("{sender}-{n}"), "push", "{}");
                    connection
                        .send(format!("{}content-length: 2\r\n\r\n{{}}", event.head()))
                        .await;
                    let answer = connection.read_response().await;
                    assert_eq!(answer.status, 202, "{}", answer.body);
                    assert!(answer.body.contains(expected), "{}", answer.body);
                }
            });
        }
        senders.join_all().await;
    };
    send_all("unrouted").await;
    send_all("duplicate").await;
    assert_eq!(count(&pool, "deliveries").await, ALL);
    assert_eq!(duplicate_actions(&pool).await, vec!["noted"; ALL as usize]);
    assert_eq!(
        number(
            &pool,
            "select count(distinct delivery) from hookgate.copies"
        )
        .await,
        ALL
    );
    let transactions = number(
        &pool,
        "select count(distinct xmin::text) from hookgate.copies",
    )
    .await;
    assert!(
        transactions < ALL / 4,
        "{transactions} transactions: copies are not noted together"
    );
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn duplicates_that_timed_out_are_dropped_and_do_not_delay_later_ones() {
    let database = database().await;
    let pool = database.pool().await;
    let mut config = config(&database, "");
    config.recorder.timeout = Duration::from_millis(300);
    let gateway = start_with(config, Vec::new()).await;
    let to = gateway.ingest_addr().unwrap();
    let event = Signed::stripe_event("evt_1", "a.b", "in_1");
    eventually("it is recorded", 202, async || event.send(to).await.status).await;
    // A gateway writes duplicates to the table `copies`, in at most two concurrent transactions. Lock that table to
    // block both, so that later duplicates queue up behind them.
    let before = count(&pool, "copies").await;
    let mut lock = pool.begin().await.unwrap();
    sqlx::query("lock table hookgate.copies in share mode")
        .execute(&mut *lock)
        .await
        .unwrap();
    let mut sending = JoinSet::new();
    let mut send = || {
        let event = event.clone();
        sending.spawn(async move { event.send(to).await.status });
    };
    // `pg_locks` covers all databases, and `copies` has the same OID in every test database, because they are cloned
    // from one template. So filter by database too.
    let waiting = "select count(*) from pg_locks where not granted and relation = 'hookgate.copies'::regclass
                      and database = (select oid from pg_database where datname = current_database())";
    let mut stuck = 0;
    // Send duplicates until two transactions wait for the lock. Two requests may not be enough, because on a busy
    // machine a request may time out before the test sees it waiting.
    for _ in 0..40 {
        send();
        let one_more = eventually("a copy waits for the table", true, async || {
            number(&pool, waiting).await > stuck
        });
        let _ = tokio::time::timeout(Duration::from_millis(500), one_more).await;
        stuck = number(&pool, waiting).await;
        if stuck >= 2 {
            break;
        }
    }
    assert_eq!(stuck, 2, "transactions that wait for the table");
    (0..40).for_each(|_| send());
    assert!(
        sending
            .join_all()
            .await
            .into_iter()
            .all(|status| status == 503)
    );
    lock.rollback().await.unwrap();
    eventually("a later copy is answered", 202, async || {
        event.send(to).await.status
    })
    .await;
    let noted = count(&pool, "copies").await - before;
    assert!(
        noted < 10,
        "{noted} copies were looked up, most of them for nobody"
    );
    gateway.shutdown().await;
}

/// A duplicate of a finished event is recorded for operators, but does not run the handler again
/// (D03 in docs/CASES.md).
#[tokio::test]
async fn a_duplicate_of_a_finished_event_is_recorded_and_does_not_run_again() {
    let database = database().await;
    let pool = database.pool().await;
    let (handler, mut ran) = recording_handler(on("github", &["*"]).name("build"));
    let gateway = start(&database, "", vec![handler]).await;
    let to = gateway.ingest_addr().unwrap();
    let sent = Signed::github("again", "push", "{}");
    sent.send(to).await;
    ran.next().await;
    eventually("the job is done", (1, 1, 0), async || recorded(&pool).await).await;

    assert_eq!(sent.send(to).await.outcome(), "duplicate");

    assert_eq!(duplicate_actions(&pool).await, ["noted"]);
    assert_eq!(recorded(&pool).await, (1, 1, 0));
    gateway.shutdown().await;
    assert_eq!(ran.try_next(), None, "ran again");
}

/// Two requests are not duplicates if they have the same event id but different sources, or if they only share a trace
/// id.
#[tokio::test]
async fn only_source_and_delivery_id_make_a_duplicate() {
    let database = database().await;
    let pool = database.pool().await;
    let more = "[source.github-two]\nprovider = \"github\"\nsecrets = [{ literal = \"It's a Secret to Everybody\" }]\n";
    let gateway = start(
        &database,
        more,
        vec![recording_handler(on("*", &["*"]).name("all")).0],
    )
    .await;
    let to = gateway.ingest_addr().unwrap();
    let traced = |id| {
        Signed::github(id, "push", "{}")
            .with("x-request-id", "req-1")
            .with(
                "traceparent",
                "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
            )
    };
    for sent in [traced("a"), traced("b"), traced("a").to("github-two")] {
        assert_eq!(sent.send(to).await.outcome(), "accepted");
    }
    assert_eq!(
        traced("a")
            .with("x-request-id", "req-2")
            .send(to)
            .await
            .outcome(),
        "duplicate"
    );
    assert_eq!(count(&pool, "deliveries").await, 3);
    gateway.shutdown().await;
}

/// Requests without an event id can't be deduplicated. Two identical requests are stored as separate events and flagged
/// as having no id (D06 in docs/CASES.md).
#[tokio::test]
async fn requests_without_an_id_are_events_of_their_own() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(
        &database,
        "",
        vec![recording_handler(on("stripe", &["*"]).name("all")).0],
    )
    .await;
    for _ in 0..2 {
        let answer = Signed::stripe(r#"{"type": "invoice.paid"}"#)
            .send(gateway.ingest_addr().unwrap())
            .await;
        assert_eq!((answer.status, answer.outcome()), (202, "accepted"));
    }
    assert_eq!(count(&pool, "deliveries where no_dedup").await, 2);
    gateway.shutdown().await;
}
