//! Tests from which time repair looks for missed events, including when the provider's clock differs or the database
//! was replaced.

use chrono::TimeDelta;
use serde_json::{Value, json};
use tracing::Level;

use super::{FAST, RepairFixture, ago, count};
use crate::support::days::{old_day, tables};
use crate::support::eventually::eventually;
use crate::support::gateway::{client, enable_housekeeping};
use crate::support::log::Log;
use crate::support::providers::github::GitHub;
use crate::support::providers::stripe::Stripe;
use crate::support::providers::{Emit, Fake, SOURCE};
use crate::support::work::execute;

/// A fixture whose source is created by the first gateway.
async fn fresh<F: Fake>() -> RepairFixture<F> {
    let fixture = RepairFixture::new().await;
    execute(
        &fixture.pool,
        "alter table hookgate.sources alter column created_at set default now()",
    )
    .await;
    fixture
}

/// The provider's clock is this many seconds ahead.
async fn stopped_at_once<F: Fake>(ahead: i64) {
    let fixture = fresh::<F>().await;
    fixture
        .fake
        .with(|_, world| world.skew = TimeDelta::seconds(ahead));
    fixture
        .fake
        .miss(Emit::default().at(ago(30 - ahead.min(0))));
    fixture.started("overlap = \"0s\"\n").await.shutdown().await;
    let missed = [fixture.fake.miss(Emit::default().at(ago(-ahead)))];
    // A resend would have to wait, so that the event's place can be seen.
    fixture.fake.hold("/attempts");
    let _gateway = fixture.gateway("overlap = \"0s\"\n").await;
    if F::PROVIDER == GitHub::PROVIDER {
        fixture
            .until("hookgate.missing_events where happened_at between now() - interval '2 minutes' and now()", 1)
            .await;
    }
    fixture.fake.release();
    fixture.has_handled(&missed).await;
    assert_eq!(
        count(
            &fixture.pool,
            "hookgate.repair_sources where compared_to <= now()"
        )
        .await,
        1
    );
}

#[tokio::test]
async fn a_new_source_recovers_no_earlier_events_even_if_the_providers_clock_is_skewed() {
    let log = Log::default();
    let _listening = log.listen(Level::INFO);
    tokio::join!(
        stopped_at_once::<Stripe>(0),
        stopped_at_once::<GitHub>(-300),
        stopped_at_once::<GitHub>(300)
    );
    assert!(
        log.text().contains("the source did not exist before"),
        "{}",
        log.text()
    );
}

#[tokio::test]
async fn events_from_before_the_source_existed_are_recovered_only_with_before_source() {
    let fixture = fresh::<Stripe>().await;
    let lost = fixture.miss(2);
    let gateway = fixture.started(FAST).await;
    let url = format!(
        "http://{}/api/v1/sources/{SOURCE}/repair",
        gateway.operator_addr().unwrap()
    );
    let repair = async |request: Value| {
        client()
            .post(&url)
            .json(&request)
            .send()
            .await
            .unwrap()
            .error_for_status()
            .unwrap();
        fixture
            .until("hookgate.repair_passes where ended_at is null", 0)
            .await;
    };
    repair(json!({ "since": "1d" })).await;
    assert_eq!(
        count(
            &fixture.pool,
            "hookgate.repair_passes where listed = 0 and cut like '%--before-source%'"
        )
        .await,
        1
    );
    repair(json!({ "since": "1d", "before_source": true })).await;
    fixture.has_handled(&lost).await;
}

#[tokio::test]
async fn the_first_comparison_reaches_back_to_the_end_of_an_old_backup() {
    let fixture = RepairFixture::<Stripe>::new().await;
    let _gateway = fixture.started(FAST).await;
    fixture.fake.miss(Emit::default().at(ago(7200)));
    let events = [
        fixture.fake.emit(Emit::default()).await,
        fixture.fake.miss(Emit::default()),
    ];
    // To repair, the last delivery is now three days older than the source's `repair`.
    let later = "delete from hookgate.repair_cursors;
                 update hookgate.repair_sources
                    set enrolled_at = now() + interval '3 days', compared_to = null, is_started = true, due_at = now()";
    execute(&fixture.pool, later).await;
    fixture.has_handled(&events).await;
}

#[tokio::test]
async fn the_first_comparison_reaches_back_to_a_last_delivery_that_has_expired() {
    enable_housekeeping();
    let (fixture, day) = (
        RepairFixture::<Stripe>::new().await,
        ago(10 * 86_400).date_naive(),
    );
    old_day(&fixture.pool, "short", day).await;
    let _gateway = fixture.started(FAST).await;
    eventually("the day has expired", 0, async || {
        tables(&fixture.pool, "short", day).await
    })
    .await;
    fixture.fake.miss(Emit::default().at(ago(12 * 86_400)));
    let missed = [fixture.fake.miss(Emit::default().at(ago(5 * 86_400)))];
    let anew = "delete from hookgate.repair_cursors;
                update hookgate.repair_sources set compared_to = null, is_started = true, due_at = now()";
    execute(&fixture.pool, anew).await;
    fixture.has_handled(&missed).await;
}
