//! A slice of events in one transaction.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use hookgate::{Batch, BatchContext, BatchEvent, HandlerError, Named, OnFailure, Order, Running, on};
use serde_json::json;
use sqlx::PgPool;

use super::{event, has_history};
use crate::erase::{get, post};
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, start};
use crate::support::rows::count;
use crate::support::work::{database_with_effects, deaths, let_time_pass, number};

#[derive(serde::Deserialize)]
struct Event {
    id: String,
    #[serde(rename = "created")]
    _created: i64,
}

/// The names and keys of the events of each call.
type Calls = Arc<Mutex<Vec<Vec<(String, String)>>>>;

/// Writes a row and publishes a message for each event, and then fails as the end of an event's name says.
async fn book(events: &[BatchEvent<Event>], cx: &mut BatchContext) -> Result<(), HandlerError> {
    let names: Vec<String> = events.iter().map(|event| event.payload().id.clone()).collect();
    sqlx::query("insert into effect select unnest($1::text[]), 1").bind(&names).execute(cx.tx().await?).await?;
    for event in events {
        cx.publish(event, "booked", json!({})).await?;
    }
    let has = |end: &str| names.iter().any(|name| name.ends_with(end));
    assert!(!has("panics"), "as a handler may");
    if has("commits") {
        sqlx::raw_sql("commit").execute(cx.tx().await?).await?;
    }
    if has("later") {
        return Err(HandlerError::because("it quotes an event").retry_after(Duration::from_secs(3600)));
    }
    if has("bad") { Err(HandlerError::because("bad").permanent()) } else { Ok(()) }
}

struct Scene {
    gateway: Running,
    pool: PgPool,
    calls: Calls,
}

impl Scene {
    async fn new(events: usize, options: impl FnOnce(Named) -> Named) -> Self {
        let (database, pool) = database_with_effects().await;
        let (calls, limits) = (Calls::default(), Batch::new().events(events).wait(Duration::from_secs(60)));
        let noted = Arc::clone(&calls);
        let named = options(on("stripe", &["*"]).name("book"));
        let handler = named.run_batch_boxed(limits, move |events: &[BatchEvent<Event>], cx| {
            let call = events.iter().map(|event| (event.payload().id.clone(), event.idempotency_key().to_owned()));
            noted.lock().unwrap().push(call.collect());
            Box::pin(book(events, cx))
        });
        Self { gateway: start(&database, "", vec![handler]).await, pool, calls }
    }

    /// Returns the ids of the deliveries.
    async fn send(&self, names: &[&str]) -> Vec<String> {
        let mut ids = Vec::new();
        for name in names {
            ids.push(event(name).insist(self.gateway.ingest_addr().unwrap()).await.id().to_owned());
        }
        ids
    }

    /// The sorted names of each call.
    fn batches(&self) -> Vec<String> {
        let names = |call: &Vec<(String, String)>| {
            let mut names: Vec<&str> = call.iter().map(|(name, _)| name.as_str()).collect();
            names.sort_unstable();
            names.join(" ")
        };
        self.calls.lock().unwrap().iter().map(names).collect()
    }

    async fn effects(&self) -> Vec<String> {
        sqlx::query_scalar("select object from effect order by 1").fetch_all(&self.pool).await.unwrap()
    }
}

#[tokio::test]
async fn a_batch_commits_once_and_a_replay_in_another_batch_has_the_same_keys_and_messages() {
    let scene = Scene::new(2, |named| named).await;
    let mut ids = scene.send(&["a", "b"]).await;
    has_history(&scene.pool, "a:ok b:ok").await;
    assert_eq!(number(&scene.pool, "select count(distinct xmin::text) from effect").await, 1);
    post(&scene.gateway, &format!("deliveries/{}/replay", ids.remove(1)), json!({ "force": true })).await;
    scene.send(&["c"]).await;
    has_history(&scene.pool, "a:ok b:ok b:ok c:ok").await;
    assert_eq!(scene.batches(), ["a b", "b c"]);
    let keys: std::collections::BTreeSet<_> = scene.calls.lock().unwrap().concat().into_iter().collect();
    assert_eq!(keys.iter().map(|(_, key)| key).collect::<std::collections::BTreeSet<_>>().len(), 3);
    assert_eq!(keys.len(), 3);
    eventually("the outbox is empty", 0, async || count(&scene.pool, "outbox").await).await;
    assert_eq!(count(&scene.pool, "deliveries where event_type = 'booked'").await, 3);
}

#[tokio::test]
async fn bad_events_fail_alone_and_the_others_take_effect_once() {
    let scene = Scene::new(5, |named| named.attempts(1)).await;
    let undecodable = Signed::stripe(json!({ "id": "u", "type": "x", "created": "never" }).to_string());
    undecodable.insist(scene.gateway.ingest_addr().unwrap()).await;
    scene.send(&["a", "b-bad", "c", "d-panics", "e"]).await;
    has_history(&scene.pool, "a:ok b-bad:permanent c:ok d-panics:panic e:ok u:permanent").await;
    assert_eq!(scene.effects().await, ["a", "c", "e"]);
    assert_eq!(scene.batches()[0], "a b-bad c d-panics e");
}

#[tokio::test]
async fn a_key_has_one_event_in_a_batch_and_keeps_its_order() {
    let scene = Scene::new(2, |named| named.order(Order::Lane)).await;
    scene.send(&["a1", "a2", "a3", "b1", "b2", "b3"]).await;
    has_history(&scene.pool, "a1:ok a2:ok a3:ok b1:ok b2:ok b3:ok").await;
    assert_eq!(scene.batches(), ["a1 b1", "a2 b2", "a3 b3"]);
}

#[tokio::test]
async fn a_shared_failure_halts_no_lane_and_quotes_no_event_and_each_is_retried_alone() {
    let scene = Scene::new(2, |named| named.order(Order::Lane).on_failure(OnFailure::Halt).attempts(1)).await;
    scene.send(&["a", "b-later"]).await;
    has_history(&scene.pool, "a:failed b-later:failed").await;
    assert_eq!(count(&scene.pool, "attempts where error = 'in a batch of 2: the handler failed' and called").await, 2);
    let_time_pass(&scene.pool).await;
    has_history(&scene.pool, "a:failed a:ok b-later:failed b-later:failed").await;
    assert_eq!(scene.effects().await, ["a"]);
    assert_eq!(deaths(&scene.pool).await, ["exhausted"]);
}

#[tokio::test]
async fn a_handler_that_commits_is_not_called_again() {
    let scene = Scene::new(2, |named| named).await;
    scene.send(&["a", "b-commits"]).await;
    has_history(&scene.pool, "a:permanent b-commits:permanent").await;
    assert_eq!(deaths(&scene.pool).await, ["transaction_escaped"; 2]);
    assert_eq!(scene.effects().await, ["a", "b-commits"]);
}

#[tokio::test]
async fn a_job_that_is_cancelled_during_its_batch_leaves_no_write() {
    for order in [Order::None, Order::Lane] {
        let scene = Scene::new(2, |named| named.order(order)).await;
        let mut blocking = scene.pool.begin().await.unwrap();
        sqlx::raw_sql("lock table effect").execute(&mut *blocking).await.unwrap();
        let ids = scene.send(&["a", "b"]).await;
        eventually("the call", 1, async || scene.batches().len()).await;
        let (status, said) = post(&scene.gateway, "jobs/cancel", json!({ "delivery": ids[0], "running": true })).await;
        assert!(status.is_success(), "{said}");
        blocking.rollback().await.unwrap();
        has_history(&scene.pool, "a:cancelled b:ok").await;
        assert_eq!(scene.effects().await, ["b"]);
        assert_eq!(scene.batches(), ["a b", "b"]);
    }
}

#[tokio::test]
async fn only_approved_events_join_a_batch() {
    let scene = Scene::new(2, Named::hold).await;
    scene.send(&["a", "b", "c"]).await;
    eventually("all are held", 3, async || count(&scene.pool, "jobs where state = 'held'").await).await;
    let held = get(&scene.gateway, "held").await;
    for one in &held["items"].as_array().unwrap()[..2] {
        let path = format!("held/{}/approve", one["id"].to_string().trim_matches('"'));
        post(&scene.gateway, &path, json!({ "reason": "fine" })).await;
    }
    eventually("two have run", 2, async || scene.effects().await.len()).await;
    assert_eq!((scene.batches().len(), count(&scene.pool, "jobs where state = 'held'").await), (1, 1));
}

#[tokio::test]
async fn a_batch_that_does_not_fill_starts_after_its_wait() {
    let (database, pool) = database_with_effects().await;
    let gateway = start(&database, "", vec![on("stripe", &["*"]).name("book").run_batch(Batch::new(), book)]).await;
    event("a").insist(gateway.ingest_addr().unwrap()).await;
    has_history(&pool, "a:ok").await;
}

#[tokio::test]
async fn a_pause_reaches_an_event_that_waits_for_its_batch() {
    let scene = Scene::new(2, |named| named).await;
    scene.send(&["a"]).await;
    let waiting = "jobs where state = 'running' and started_at < now() - interval '1 second'";
    eventually("it waits", 1, async || count(&scene.pool, waiting).await).await;
    assert!(post(&scene.gateway, "pause", json!({ "handler": "book" })).await.0.is_success());
    // A shutdown ends the wait.
    scene.gateway.shutdown().await;
    assert!(scene.calls.lock().unwrap().is_empty());
    assert_eq!(count(&scene.pool, "jobs where state = 'ready' and attempt = 0").await, 1);
}
