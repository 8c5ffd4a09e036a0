//! Paddle's objects are ordered by their own time. Earlier releases stored the event's time, which is a little later.

use hookgate::{Order, on};
use hookgate_providers::Headers;
use serde_json::json;
use uuid::Uuid;

use super::{OrderFixture, outcomes};
use crate::support::controlled_handler::controlled_handler;
use crate::support::eventually::eventually;
use crate::support::gateway::Signed;
use crate::support::work::{execute, unfinished};

const SOURCE: &str = "[source.paddle]\nprovider = 'paddle'\nsecrets = ['secret']";

/// Gives jobs and watermarks the versions that an earlier release would have stored.
const USE_EVENT_TIMES: &str = "
    update hookgate.jobs j set version = (select version from hookgate.deliveries where id = j.delivery);
    update hookgate.object_marks m set version = (select version from hookgate.deliveries where id = m.delivery);
    update hookgate.lanes set version = (select version from hookgate.deliveries where id = mark_delivery)";

async fn start() -> OrderFixture {
    let (handler, calls) =
        controlled_handler(on("paddle", &["*"]).name("mirror").order(Order::Latest));
    OrderFixture::with(handler, calls, SOURCE).await
}

async fn send(fixture: &OrderFixture, changed: u32, occurred: u32) -> Uuid {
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
    let response = webhook
        .send_with_retries(fixture.gateway.ingest_addr().unwrap())
        .await;
    response.id().parse().unwrap()
}

async fn wait_for_jobs(fixture: &OrderFixture) {
    eventually("no unfinished job", 0, async || {
        unfinished(&fixture.pool).await
    })
    .await;
}

#[tokio::test]
async fn a_watermark_stored_as_an_event_time_makes_only_older_states_stale() {
    let mut fixture = start().await;
    let first = send(&fixture, 10, 15).await;
    fixture.runs(first).await;
    wait_for_jobs(&fixture).await;
    execute(&fixture.pool, USE_EVENT_TIMES).await;

    let older = send(&fixture, 9, 16).await;
    wait_for_jobs(&fixture).await;
    assert_eq!(outcomes(&fixture.pool, older).await, ["stale"]);

    let newer = send(&fixture, 11, 17).await;
    fixture.runs(newer).await;
    fixture.all_done().await;
}

#[tokio::test]
async fn a_queued_job_versioned_by_event_time_does_not_supersede_a_newer_state() {
    let mut fixture = start().await;
    fixture.post("pause", json!({"all": true})).await;
    let older = send(&fixture, 10, 15).await;
    execute(&fixture.pool, USE_EVENT_TIMES).await;
    let newer = send(&fixture, 11, 16).await;

    fixture.post("resume", json!({"all": true})).await;
    fixture.runs(newer).await;
    assert_eq!(outcomes(&fixture.pool, older).await, ["superseded"]);
    fixture.all_done().await;
}

#[tokio::test]
async fn the_event_time_breaks_a_tie_between_states_with_the_same_update_time() {
    let mut fixture = start().await;
    let newer = send(&fixture, 10, 16).await;
    fixture.runs(newer).await;
    wait_for_jobs(&fixture).await;

    let older = send(&fixture, 10, 11).await;
    wait_for_jobs(&fixture).await;
    assert_eq!(outcomes(&fixture.pool, older).await, ["stale"]);
    fixture.all_done().await;
}
