//! Paddle's objects are ordered by their own time. Earlier releases stored the event's time, which is a little later.

use hookgate::{Order, on};
use hookgate_providers::Headers;
use serde_json::json;
use uuid::Uuid;

use super::{Scene, outcomes};
use crate::support::controlled_handler::puppet;
use crate::support::eventually::eventually;
use crate::support::gateway::Signed;
use crate::support::work::{execute, unfinished};

const SOURCE: &str = "[source.paddle]\nprovider = 'paddle'\nsecrets = ['secret']";

/// Gives jobs and watermarks the versions that an earlier release would have stored.
const USE_EVENT_TIMES: &str = "
    update hookgate.jobs j set version = (select version from hookgate.deliveries where id = j.delivery);
    update hookgate.object_marks m set version = (select version from hookgate.deliveries where id = m.delivery);
    update hookgate.lanes set version = (select version from hookgate.deliveries where id = mark_delivery)";

async fn start() -> Scene {
    let (handler, calls) = puppet(on("paddle", &["*"]).name("mirror").order(Order::Latest));
    Scene::with(handler, calls, SOURCE).await
}

async fn send(scene: &Scene, changed: u32, occurred: u32) -> Uuid {
    let time = |second: u32| format!("2026-01-01T00:00:{second:02}Z");
    let body = json!({
        "event_id": Uuid::new_v4(), "event_type": "transaction.updated", "occurred_at": time(occurred),
        "data": { "id": "txn_1", "updated_at": time(changed) },
    });
    let webhook = Signed::new(
        "paddle",
        "paddle",
        "secret",
        Headers::new(),
        "",
        body.to_string().into_bytes(),
    );
    let response = webhook.insist(scene.gateway.ingest_addr().unwrap()).await;
    response.id().parse().unwrap()
}

async fn wait_for_jobs(scene: &Scene) {
    eventually("no unfinished job", 0, async || {
        unfinished(&scene.pool).await
    })
    .await;
}

#[tokio::test]
async fn a_watermark_with_an_events_time_hides_only_older_states() {
    let mut scene = start().await;
    let first = send(&scene, 10, 15).await;
    scene.runs(first).await;
    wait_for_jobs(&scene).await;
    execute(&scene.pool, USE_EVENT_TIMES).await;

    let older = send(&scene, 9, 16).await;
    wait_for_jobs(&scene).await;
    assert_eq!(outcomes(&scene.pool, older).await, ["stale"]);

    let newer = send(&scene, 11, 17).await;
    scene.runs(newer).await;
    scene.all_done().await;
}

#[tokio::test]
async fn a_queued_job_with_an_events_time_does_not_supersede_a_newer_state() {
    let mut scene = start().await;
    scene.post("pause", json!({"all": true})).await;
    let older = send(&scene, 10, 15).await;
    execute(&scene.pool, USE_EVENT_TIMES).await;
    let newer = send(&scene, 11, 16).await;

    scene.post("resume", json!({"all": true})).await;
    scene.runs(newer).await;
    assert_eq!(outcomes(&scene.pool, older).await, ["superseded"]);
    scene.all_done().await;
}

#[tokio::test]
async fn the_events_time_decides_between_states_with_the_same_time_of_change() {
    let mut scene = start().await;
    let newer = send(&scene, 10, 16).await;
    scene.runs(newer).await;
    wait_for_jobs(&scene).await;

    let older = send(&scene, 10, 11).await;
    wait_for_jobs(&scene).await;
    assert_eq!(outcomes(&scene.pool, older).await, ["stale"]);
    scene.all_done().await;
}
