//! Tests breakers, rate limits, ordering, responses, pauses and the intake log behind a connection pooler, which may
//! run each statement in a different session.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hookgate::{Context, HandlerError, Order, Raw, on};
use serde_json::json;
use sqlx::PgPool;

use super::all_done;
use crate::edge::intake::{event, ran_as_sent};
use crate::support::controlled_handler::controlled_handler;
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{STRIPE_SECRET, Signed, client, pooled, start_with};
use crate::support::pgbouncer::before;
use crate::support::postgres::{fresh_folder, use_fresh_databases};
use crate::support::proxy::Proxy;
use crate::support::recording_handler::recording_handler;
use crate::support::work::{database_with_effects, execute, make_jobs_due, number};

/// Calls a dependency that is down the first time.
async fn book(_: Raw, cx: &mut Context) -> Result<(), HandlerError> {
    static IS_UP: AtomicBool = AtomicBool::new(false);
    let call = || async {
        if IS_UP.swap(true, Ordering::SeqCst) {
            Ok(())
        } else {
            Err(std::io::Error::other("the ledger is down"))
        }
    };
    cx.dependency("ledger").call(call).await
}

/// Waits until the named circuit breaker opens, ends its cooldown, and waits until it closes.
async fn opens_and_closes(pool: &PgPool, name: &str) {
    let is = |state: &str| {
        format!(
            "select count(*) from hookgate.breakers where name like '{name}' and state = '{state}'"
        )
    };
    eventually("it opens", 1, async || number(pool, &is("open")).await).await;
    execute(
        pool,
        "update hookgate.breakers set open_until = now() where state <> 'closed'",
    )
    .await;
    eventually("it closes", 1, async || {
        // Make the job due on every check. Until the worker notices that the cooldown has ended, it postpones the job
        // again.
        make_jobs_due(pool).await;
        number(pool, &is("closed")).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: needs PgBouncer"]
async fn breakers_rates_ordering_responses_and_pauses_work_behind_a_pooler() {
    use_fresh_databases();
    let (database, pool) = database_with_effects().await;
    let Some(through) = before(&database) else {
        return;
    };
    let mut destination = Destination::answering(&[500]).await;
    let settings = format!(
        "breaker = {{ failures = 1, within = '1h', open_for = '1h', longest = '10h' }}\n\
         [source.asks]\nprovider = 'stripe'\nsecrets = [{{ literal = '{STRIPE_SECRET}' }}]\nrespond_within = '19s'\n\
         [[forward]]\nname = 'app'\nfrom = 'standard'\nto = '{}'\nsign = 'none'\nbackoff_base = '1ms'\nbackoff_cap = '1ms'\nattempts = 9\n",
        destination.url()
    );
    let second = Duration::from_secs(1);
    let booking = on("stripe", &["book"])
        .name("booking")
        .backoff(Duration::ZERO, 1, Duration::ZERO)
        .run(book);
    let (rated, mut rated_calls) =
        controlled_handler(on("github", &["*"]).name("rated").rate(4, second).burst(1));
    let (newest, mut newest_calls) = controlled_handler(
        on("stripe", &["changed"])
            .name("newest")
            .order(Order::Latest),
    );
    let (answering, mut questions) =
        controlled_handler(on("asks", &["*"]).name("answering").respond());
    let gateway = start_with(
        pooled(&through, &settings),
        vec![booking, rated, newest, answering],
    )
    .await;
    let to = gateway.ingest_addr().unwrap();

    Signed::standard("msg_1", "{}").send(to).await;
    let first = destination.next().await;
    opens_and_closes(&pool, "http%").await;
    assert_eq!(
        destination.next().await.header("idempotency-key"),
        first.header("idempotency-key")
    );

    Signed::stripe_event("evt_1", "book", "in_1").send(to).await;
    opens_and_closes(&pool, "ledger").await;

    for n in 1..=2 {
        Signed::github(&n.to_string(), "push", "{}").send(to).await;
    }
    for _ in 1..=2 {
        rated_calls.next().await.succeed();
    }
    all_done(&pool).await;
    let apart = "select (extract(epoch from max(started_at) - min(started_at)) * 1000)::bigint from hookgate.attempts a
                   join hookgate.subscriptions u on u.id = a.subscription join hookgate.sources s on s.id = u.source
                  where s.name = 'github'";
    assert!(
        number(&pool, apart).await >= 200,
        "two within a quarter of a second"
    );

    let change = async |version: i64| {
        let body = json!({"id": format!("evt_v{version}"), "type": "changed", "created": version,
                          "data": {"object": {"id": "in_1"}}});
        Signed::stripe(body.to_string())
            .send(to)
            .await
            .id()
            .to_owned()
    };
    change(1).await;
    let running = newest_calls.next().await;
    let latest = change(3).await;
    change(2).await;
    running.succeed();
    let next = newest_calls.next().await;
    assert_eq!(next.delivery.to_string(), latest);
    next.succeed();
    all_done(&pool).await;

    let asked = tokio::spawn(async move {
        Signed::stripe_event("evt_ask", "ask", "in_1")
            .to("asks")
            .send(to)
            .await
    });
    let question = questions.next().await;
    question.respond(201, "text/plain", "as you wish");
    question.succeed();
    let answer = asked.await.expect("no panic");
    assert_eq!((answer.status, answer.text.as_str()), (201, "as you wish"));

    let operate = async |act: &str| {
        let url = format!("http://{}/api/v1/{act}", gateway.operator_addr().unwrap());
        let done = client()
            .post(url)
            .json(&json!({"handler": "newest"}))
            .send()
            .await
            .expect("an answer");
        assert!(done.status().is_success(), "{act}: {}", done.status());
    };
    operate("pause").await;
    change(4).await;
    // Let another handler process an event, to prove that the worker has polled for jobs since the pause.
    Signed::github("3", "push", "{}").send(to).await;
    rated_calls.next().await.succeed();
    assert!(!newest_calls.has_more(), "it is paused");
    operate("resume").await;
    newest_calls.next().await.succeed();
    all_done(&pool).await;
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: needs PgBouncer"]
async fn events_spooled_during_a_pooler_outage_are_recorded_in_order() {
    use_fresh_databases();
    let (database, pool) = database_with_effects().await;
    let Some(pooler) = before(&database) else {
        return;
    };
    let (proxy, through) = Proxy::before(&pooler).await;
    let folder = fresh_folder();
    let (handler, mut runs) =
        recording_handler(on("stripe", &["*"]).name("all").order(Order::Lane));
    let settings = format!("[intake]\nlog = \"local\"\nfolder = {folder:?}\n");
    let gateway = start_with(pooled(&through, &settings), vec![handler]).await;
    let mut sent = Vec::new();
    for n in 0..30 {
        match n {
            10 => proxy.cut(),
            20 => proxy.open(),
            _ => {}
        }
        let answer = event("in_1", n).send(gateway.ingest_addr().unwrap()).await;
        assert_eq!(answer.status, 202, "{}", answer.text);
        sent.push((answer.id().to_owned(), answer.outcome() == "spooled"));
    }
    eventually("all is recorded", 30, async || {
        number(&pool, "select count(*) from hookgate.deliveries").await
    })
    .await;
    all_done(&pool).await;
    ran_as_sent(&mut runs, &[sent]);
    gateway.shutdown().await;
    let _ = std::fs::remove_dir_all(folder);
}
