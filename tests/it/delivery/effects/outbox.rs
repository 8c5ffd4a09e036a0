//! `cx.publish`: a message is sent if, and only if, its handler's transaction commits.

use std::time::Duration;

use hookgate::{Context, Handler, HandlerError, Named, Order, Raw, on};
use hookgate_providers::{Request, Secret, Verdict, find, verify};
use serde_json::{Value, json};

use super::{deliver, replay_by_force};
use crate::support::controlled_handler::controlled_handler;
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{STANDARD_SECRET, start};
use crate::support::postgres::database;
use crate::support::rows::{count, tables_with};
use crate::support::work::{
    attempts, database_with_effects, dead_reasons, execute, last_error, make_jobs_due, number,
    numbered_attempts, unfinished,
};

fn quick(name: &str) -> Named {
    on("stripe", &["*"])
        .name(name)
        .retry(&[Duration::from_millis(10)])
}

/// The object that a Stripe event is about.
fn object(raw: &Raw) -> Result<String, HandlerError> {
    let event: Value = serde_json::from_slice(&raw.0)?;
    Ok(event["data"]["object"]["id"]
        .as_str()
        .unwrap_or_default()
        .to_owned())
}

/// Publishes a message about the event's object, and fails at the first attempt.
async fn announce(raw: Raw, cx: &mut Context) -> Result<(), HandlerError> {
    let object = object(&raw)?;
    cx.publish(
        "order.paid",
        json!({ "data": { "object": { "id": object } }, "attempt": cx.attempt(), "note": "a private word" }),
    )
    .await?;
    if cx.attempt() == 1 {
        Err(HandlerError::because("after publishing"))
    } else {
        Ok(())
    }
}

const MESSAGES: &str = "select count(*) from hookgate.deliveries d join hookgate.sources s on s.id = d.source where s.name = '@outbox'";

#[tokio::test]
async fn a_handler_that_publishes_and_then_fails_sends_nothing() {
    async fn fails(_: Raw, cx: &mut Context) -> Result<(), HandlerError> {
        cx.publish("order.paid", json!({})).await?;
        Err(HandlerError::because("no").permanent())
    }
    let database = database().await;
    let pool = database.pool().await;
    let (taker, mut taken) = controlled_handler(on("@outbox", &["*"]).name("taker"));
    let gateway = start(
        &database,
        "",
        vec![
            quick("fails").run(fails),
            quick("works").run(announce),
            taker,
        ],
    )
    .await;
    deliver(&gateway, "evt_1", "in_1").await;
    let call = taken.next().await;
    assert_eq!(call.object, "in_1");
    call.succeed();
    eventually("all is done", 0, async || unfinished(&pool).await).await;
    assert_eq!(
        number(&pool, MESSAGES).await,
        1,
        "the attempt that failed and the handler that failed sent none"
    );
    assert_eq!(count(&pool, "outbox").await, 0);
    assert!(!taken.has_more());
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_message_is_forwarded_as_a_standard_webhook_with_its_operation_id() {
    let (database, pool) = database_with_effects().await;
    let mut destination = Destination::answering(&[500]).await;
    let forward = format!(
        "[[forward]]\nname = 'crm'\nfrom = '@outbox'\nevents = ['order.*']\nto = {:?}\nsecret = {{ literal = {STANDARD_SECRET:?} }}\n\
         retry = ['10ms']\n",
        destination.url()
    );
    let gateway = start(&database, &forward, vec![quick("announce").run(announce)]).await;
    let delivery = deliver(&gateway, "evt_1", "in_1").await;
    let (first, second) = (destination.next().await, destination.next().await);
    assert_eq!(
        first.header("webhook-id"),
        second.header("webhook-id"),
        "retried like any event"
    );
    let headers = &second.headers;
    let request = Request {
        method: "POST",
        url: "",
        headers,
        body: &second.body,
    };
    let (provider, secret) = (
        find("standard-webhooks").unwrap(),
        Secret::new(STANDARD_SECRET).unwrap(),
    );
    let verdict = verify(
        provider,
        &request,
        &[secret],
        chrono::Utc::now().timestamp(),
    );
    assert!(matches!(verdict, Ok(Verdict::Delivery(_))), "{verdict:?}");
    let body: Value = serde_json::from_slice(&second.body).unwrap();
    assert_eq!(
        body,
        json!({ "data": { "object": { "id": "in_1" } }, "attempt": 2, "note": "a private word" })
    );
    assert_eq!(
        second.header("hookgate-event").as_deref(),
        Some("order.paid")
    );
    assert_eq!(second.header("hookgate-source").as_deref(), Some("@outbox"));
    assert_eq!(
        second.header("hookgate-operation-id"),
        Some(delivery.clone())
    );
    assert_ne!(
        second.header("hookgate-delivery-id"),
        Some(delivery.clone())
    );

    eventually("it is done", 0, async || unfinished(&pool).await).await;
    let before = count(&pool, "attempts").await;
    replay_by_force(&gateway, &delivery).await;
    eventually(
        "it failed once more, and then succeeded",
        before + 2,
        async || count(&pool, "attempts").await,
    )
    .await;
    eventually("its message is known", 0, async || {
        count(&pool, "outbox").await
    })
    .await;
    assert_eq!(
        (number(&pool, MESSAGES).await, destination.has_more()),
        (1, false),
        "a replay does not send it again"
    );
    gateway.shutdown().await;
}

/// Publishes three messages per event. Their sequence numbers continue across events for the same object.
async fn count_up(raw: Raw, cx: &mut Context) -> Result<(), HandlerError> {
    let key = object(&raw)?;
    for _ in 0..3 {
        let sql = "update tally set n = n + 1 where key = $1 returning n";
        let n: i32 = sqlx::query_scalar(sql)
            .bind(&key)
            .fetch_one(cx.tx().await?)
            .await?;
        cx.publish("counted", json!({ "key": key, "n": n }))
            .key(&key)
            .await?;
    }
    Ok(())
}

async fn note(raw: Raw, cx: &mut Context) -> Result<(), HandlerError> {
    let message: Value = serde_json::from_slice(&raw.0)?;
    sqlx::query("insert into noted (key, n) values ($1->>'key', ($1->>'n')::int)")
        .bind(message)
        .execute(cx.tx().await?)
        .await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_of_a_key_arrive_once_and_in_order_with_several_gateways() {
    let database = database().await;
    let pool = database.pool().await;
    execute(
        &pool,
        "create table tally (key text primary key, n int not null);
         create table noted (place serial, key text, n int);
         insert into tally values ('a', 0), ('b', 0)",
    )
    .await;
    let handlers = || -> Vec<Handler> {
        vec![
            on("stripe", &["*"])
                .name("count")
                .order(Order::Lane)
                .run(count_up),
            on("@outbox", &["counted"])
                .name("note")
                .order(Order::Lane)
                .run(note),
        ]
    };
    let (one, other) = (
        start(&database, "", handlers()).await,
        start(&database, "", handlers()).await,
    );
    for n in 0..40 {
        let gateway = if n % 3 == 0 { &one } else { &other };
        deliver(
            gateway,
            &format!("evt_{n}"),
            if n % 2 == 0 { "a" } else { "b" },
        )
        .await;
    }
    eventually("all arrived", 120, async || {
        number(&pool, "select count(*) from noted").await
    })
    .await;
    eventually("all is done", 0, async || unfinished(&pool).await).await;
    let disorder =
        "select count(*) from (select n, row_number() over (partition by key order by place) as expected from noted) x
                     where n <> expected";
    assert_eq!(number(&pool, disorder).await, 0);
    one.shutdown().await;
    other.shutdown().await;
}

#[tokio::test]
async fn a_handler_of_every_source_does_not_get_its_own_messages() {
    let database = database().await;
    let pool = database.pool().await;
    let greedy = on("*", &["*"])
        .name("greedy")
        .retry(&[Duration::from_millis(10)])
        .run(announce);
    let (taker, mut taken) = controlled_handler(on("@outbox", &["order.paid"]).name("taker"));
    let gateway = start(&database, "", vec![greedy, taker]).await;
    deliver(&gateway, "evt_1", "in_1").await;
    taken.next().await.succeed();
    eventually(
        "all is done",
        numbered_attempts(&["failed", "ok"]),
        async || {
            attempts(&pool)
                .await
                .into_iter()
                .take(2)
                .collect::<Vec<_>>()
        },
    )
    .await;
    eventually("all is done", 0, async || unfinished(&pool).await).await;
    assert_eq!(number(&pool, MESSAGES).await, 1);
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_message_is_sealed_like_a_payload_while_it_waits() {
    let database = database().await;
    let pool = database.pool().await;
    let seal = format!(
        "[secrets]\nseal_payloads = true\nsealing_key = {{ literal = \"{}=\" }}\n",
        "A".repeat(43)
    );
    let (taker, mut taken) = controlled_handler(on("@outbox", &["*"]).name("taker"));
    let announce = on("stripe", &["*"])
        .name("announce")
        .retry(&[Duration::from_secs(3600)])
        .run(announce);
    let gateway = start(&database, &seal, vec![announce, taker]).await;
    deliver(&gateway, "evt_1", "in_1").await;
    eventually("it waits for its retry", 1, async || {
        count(&pool, "jobs where state = 'waiting'").await
    })
    .await;
    // Turning a published message into a delivery needs a lock on `registry`. Hold that lock, so that the
    // message stays in the outbox.
    let mut held = pool.begin().await.unwrap();
    sqlx::query("lock table hookgate.registry in exclusive mode")
        .execute(&mut *held)
        .await
        .unwrap();
    make_jobs_due(&pool).await;
    eventually("the message waits", 1, async || {
        count(&pool, "outbox").await
    })
    .await;
    assert_eq!(
        tables_with(&pool, "a private word").await,
        Vec::<String>::new()
    );
    held.rollback().await.unwrap();
    let call = taken.next().await;
    assert_eq!(call.object, "in_1");
    call.succeed();
    gateway.shutdown().await;
}

#[tokio::test]
async fn publish_rejects_a_topic_with_spaces() {
    async fn misnamed(_: Raw, cx: &mut Context) -> Result<(), HandlerError> {
        cx.publish("order paid", json!({})).await
    }
    let pool = database().await.pool().await;
    let event = hookgate::testing::event("stripe", "a.b", json!({}));
    let report = hookgate::testing::run(&quick("misnamed").run(misnamed), event, &pool)
        .await
        .unwrap();
    assert!(
        report
            .error
            .unwrap()
            .starts_with("`order paid` is not a topic")
    );
    let event = hookgate::testing::event(
        "stripe",
        "a.b",
        json!({ "data": { "object": { "id": "in_1" } } }),
    )
    .attempt(2);
    let report = hookgate::testing::run(&quick("announce").run(announce), event, &pool)
        .await
        .unwrap();
    assert_eq!(report.messages.len(), 1);
    assert_eq!(
        (
            &*report.messages[0].topic,
            &report.messages[0].payload["attempt"]
        ),
        ("order.paid", &json!(2))
    );
}

#[tokio::test]
async fn a_handler_that_consumes_its_own_messages_is_stopped_after_16() {
    async fn echo(_: Raw, cx: &mut Context) -> Result<(), HandlerError> {
        cx.publish("ping", json!({})).await
    }
    let database = database().await;
    let pool = database.pool().await;
    let handlers = vec![
        quick("first").run(echo),
        on("@outbox", &["ping"]).name("echo").run(echo),
    ];
    let gateway = start(&database, "", handlers).await;
    deliver(&gateway, "evt_1", "in_1").await;
    eventually("it ends", vec!["permanent".to_owned()], async || {
        dead_reasons(&pool).await
    })
    .await;
    assert_eq!(
        (number(&pool, MESSAGES).await, unfinished(&pool).await),
        (16, 0)
    );
    let why = last_error(&pool).await;
    assert!(
        why.starts_with("`ping` would be message 17 in a row"),
        "{why}"
    );
    gateway.shutdown().await;
}
