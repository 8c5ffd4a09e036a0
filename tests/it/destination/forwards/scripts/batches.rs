//! A forward with a script sends each event of a batch once, under a key of its own, also if the script comes or goes
//! while jobs wait.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{PLAIN, Scripted, body};
use crate::support::eventually::eventually;
use crate::support::gateway::{GITHUB_SECRET, Signed};
use crate::support::operator::{get, post};
use crate::support::rows::count;
use crate::support::work::make_jobs_due;

const SCRIPT: &str = "e => ({ body: { id: e.body.id } })";

async fn start(script: &str, lines: &str, statuses: &[u16]) -> Scripted {
    let source =
        format!("[source.gocardless]\nprovider = 'gocardless'\nsecrets = [{GITHUB_SECRET:?}]");
    Scripted::start(
        script,
        &format!("{PLAIN}\nbreaker = false\n{lines}\n{source}"),
        statuses,
    )
    .await
}

/// Each event is named by its payment and a number, such as `a1`.
fn batch(ids: &[&str]) -> Signed {
    let event = |id: &&str| json!({"id": id, "resource_type": "payments", "action": "confirmed", "links": {"payment": &id[..1]}});
    Signed::gocardless(json!({"events": ids.iter().map(event).collect::<Vec<_>>()}).to_string())
}

/// The next requests, each with one event: its id and its downstream key.
async fn next(app: &mut Scripted, n: usize) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for _ in 0..n {
        let arrived = app.to.next().await;
        let (body, key) = (body(&arrived), arrived.header("idempotency-key").unwrap());
        let index = arrived
            .header("hookgate-event-indexes")
            .map(|index| index.parse::<usize>().unwrap());
        let event = index.map_or(&body, |index| &body["events"][index]);
        found.push((event["id"].as_str().unwrap().to_owned(), key));
    }
    found
}

async fn keys(app: &mut Scripted, n: usize) -> BTreeMap<String, String> {
    next(app, n).await.into_iter().collect()
}

async fn pause(app: &Scripted, what: &str) {
    assert!(
        post(&app.running, what, json!({"handler": "app"}))
            .await
            .0
            .is_success()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn each_event_keeps_its_own_key_even_when_the_script_is_removed() {
    let mut app = start("e => e.id == 'c1' ? null : {}", "", &[]).await;
    let id = app.send(batch(&["a1", "b1", "c1"])).await;
    let first = keys(&mut app, 2).await;
    app.is_done().await;
    assert_ne!(first["a1"], first["b1"]);
    let listed = get(&app.running, &format!("deliveries/{id}/events?handler=app")).await;
    assert_eq!(listed["items"][1]["key"], first["b1"]);

    app.reload("").await;
    app.replay(&id, json!({"force": true})).await;
    let mut again = keys(&mut app, 3).await;
    assert_eq!(
        again.remove("c1").map(Value::from).as_ref(),
        Some(&listed["items"][2]["key"])
    );
    assert_eq!(again, first);
    app.is_done().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn queued_batches_are_split_in_order_when_a_script_is_added() {
    let mut app = start("", "order = 'lane'", &[]).await;
    pause(&app, "pause").await;
    let id = app.send(batch(&["a1", "b1", "a2"])).await;
    app.send(batch(&["a2", "a3", "a4"])).await;
    assert_eq!(count(&app.pool, "jobs").await, 2);
    app.reload(SCRIPT).await;
    app.send(batch(&["a5", "a6"])).await;
    assert_eq!(count(&app.pool, "jobs").await, 4);
    pause(&app, "resume").await;
    let sent = next(&mut app, 7).await;
    let of_a: Vec<_> = sent
        .iter()
        .map(|(id, _)| id.as_str())
        .filter(|id| *id != "b1")
        .collect();
    assert_eq!(of_a, ["a1", "a2", "a3", "a4", "a5", "a6"]);
    app.is_done().await;
    assert_eq!(count(&app.pool, "lanes where pending <> 0").await, 0);
    assert_eq!(
        count(&app.pool, "attempts where out_of_order or outcome <> 'ok'").await,
        0
    );

    app.replay(&id, json!({"force": true})).await;
    assert!(next(&mut app, 3).await.iter().all(|one| sent.contains(one)));
    app.is_done().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_may_have_arrived_whole_is_split_only_after_an_approval() {
    let mut app = start("", "", &[422, 500]).await;
    for (ids, outcomes) in [(["a1", "b1"], "failed"), (["c1", "d1"], "failed failed")] {
        app.send(batch(&ids)).await;
        app.to.next().await;
        app.has_outcomes(outcomes).await;
    }
    app.reload(SCRIPT).await;
    make_jobs_due(&app.pool).await;
    assert_eq!(
        keys(&mut app, 2).await.into_keys().collect::<Vec<_>>(),
        ["a1", "b1"]
    );
    eventually("the other batch is held", 1, async || {
        count(&app.pool, "jobs where state = 'held'").await
    })
    .await;
    let held = get(&app.running, "held").await["items"][0].clone();
    assert!(
        held["why"].as_str().unwrap().contains("as a whole"),
        "{held}"
    );
    post(
        &app.running,
        &format!("held/{}/approve", held["id"]),
        json!({"reason": "it is not there"}),
    )
    .await;
    let first = keys(&mut app, 2).await;
    assert_eq!(first.keys().collect::<Vec<_>>(), ["c1", "d1"]);
    app.is_done().await;

    // The attempts at the whole batch don't make its events one job again.
    app.reload("").await;
    app.replay(held["delivery"].as_str().unwrap(), json!({"force": true}))
        .await;
    assert_eq!(keys(&mut app, 2).await, first);
    app.is_done().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transformed_batch_event_is_sent_without_hookgate_around() {
    for (script, has_it) in [("", true), (SCRIPT, false)] {
        let mut app = start(script, "batch = { events = 2, wait = '10ms' }", &[]).await;
        app.send(batch(&["a1", "b1"])).await;
        let sent = body(&app.to.next().await).to_string();
        assert_eq!(sent.contains("hookgate-around"), has_it, "{sent}");
    }
}
