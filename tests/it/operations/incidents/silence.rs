//! Tests the incident for a source that has been silent for longer than its `max_silence`.

use std::collections::BTreeMap;

use hookgate::Running;
use hookgate::config::{Mode, Settings};
use serde_json::Value;
use sqlx::PgPool;

use super::pager;
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{STRIPE_SECRET, Signed, gateway_builder, shorten_intervals, toml};
use crate::support::operator::{command, get};
use crate::support::postgres::{TestDatabase, database};
use crate::support::rows::count;
use crate::support::work::execute;

fn config(database: &TestDatabase, max_silence: &str, more: &str) -> String {
    let source = format!(
        "[source.quiet]\nprovider = 'stripe'\nsecrets = [{{ literal = '{STRIPE_SECRET}' }}]\nmax_silence = '{max_silence}'\n"
    );
    toml(database, &format!("{source}{more}"))
}

fn settings(database: &TestDatabase, max_silence: &str, more: &str) -> Settings {
    let text = config(database, max_silence, more);
    Settings::from_toml(&text, &BTreeMap::new(), Mode::Dev).unwrap()
}

async fn start(database: &TestDatabase, more: &str) -> Running {
    let settings = settings(database, "1h", more);
    gateway_builder().settings(settings).start().await.unwrap()
}

async fn stay_silent(pool: &PgPool, minutes: u32) {
    eventually("it is tracked", 1, async || count(pool, "arrivals").await).await;
    let earlier =
        format!("update hookgate.arrivals set last_at = now() - interval '{minutes} minutes'");
    execute(pool, &earlier).await;
}

async fn is_reported(gateway: &Running) -> bool {
    let incidents = get(gateway, "attention").await["incidents"].to_string();
    incidents.contains("missing_events:quiet")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_at_any_gateway_ends_the_silence_even_without_alerts() {
    shorten_intervals();
    let database = database().await;
    let pool = database.pool().await;
    let (one, other) = (start(&database, "").await, start(&database, "").await);

    stay_silent(&pool, 50).await;
    assert!(!is_reported(&one).await);
    stay_silent(&pool, 70).await;
    assert!(is_reported(&one).await);

    let event = Signed::stripe_event("evt_1", "a.b", "in_1").to("quiet");
    assert_eq!(
        event
            .send_with_retries(other.ingest_addr().unwrap())
            .await
            .status,
        202
    );
    assert!(!is_reported(&other).await);
    eventually("the first gateway knows", false, async || {
        is_reported(&one).await
    })
    .await;

    let (code, status) = command(&one, "status").await;
    assert_eq!(code, Some(0), "{status}");
    one.shutdown().await;
    other.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_just_before_a_reload_still_counts() {
    let database = database().await;
    let pool = database.pool().await;
    let stricter = config(&database, "1m", "");
    let gateway = gateway_builder()
        .settings(settings(&database, "1h", ""))
        .reload_settings_with(move || Settings::from_toml(&stricter, &BTreeMap::new(), Mode::Dev))
        .start()
        .await
        .unwrap();
    stay_silent(&pool, 10).await;

    let event = Signed::stripe_event("evt_1", "a.b", "in_1").to("quiet");
    let response = event
        .send_with_retries(gateway.ingest_addr().unwrap())
        .await;
    assert_eq!(response.status, 202);
    assert!(!gateway.reload().await.unwrap().is_empty());
    assert!(!is_reported(&gateway).await);

    eventually("other gateways can know", 1, async || {
        count(
            &pool,
            "arrivals where last_at > now() - interval '1 minute'",
        )
        .await
    })
    .await;
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_that_never_received_anything_is_alerted() {
    shorten_intervals();
    let database = database().await;
    let pool = database.pool().await;
    let mut destination = Destination::answering(&[]).await;
    let gateway = start(&database, &pager(&destination)).await;
    stay_silent(&pool, 70).await;

    let alert: Value = serde_json::from_slice(&destination.next().await.body).unwrap();
    assert_eq!(alert["type"], "source.silent");
    assert_eq!(alert["detail"]["max_seconds"], 3600);

    let too_short = settings(&database, "10s", "").refuse_contradictions();
    let too_short = too_short.err().unwrap().to_string();
    assert!(too_short.contains("at least 1m"), "{too_short}");
    gateway.shutdown().await;
}
