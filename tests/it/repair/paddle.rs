//! What is particular to the repair of Paddle's notifications.

use serde_json::json;

use super::fixture::{FAST, RepairFixture, ago, count};
use crate::support::providers::paddle::{DESTINATION, Paddle};
use crate::support::providers::{Emit, Fault};
use crate::support::rows::tables_with;

#[tokio::test]
async fn a_failed_notification_is_replayed_and_one_that_paddle_still_tries_is_fetched() {
    let fixture = RepairFixture::<Paddle>::new().await;
    let mut missed = fixture.miss(3);
    missed.push(
        fixture
            .fake
            .miss(Emit::default().at(ago(5)).with(json!({ "pending": true }))),
    );
    let _gateway = fixture.started(FAST).await;
    fixture.has_handled(&missed).await;
    assert_eq!(
        fixture
            .texts("select id from handled where is_fetched")
            .await,
        [missed[3].id.clone()]
    );
    let secret = fixture.fake.with(|_, world| world.hook.secret.clone());
    assert_eq!(
        tables_with(&fixture.pool, &secret).await,
        [""; 0],
        "the list of destinations has their secrets"
    );
}

#[tokio::test]
async fn the_original_is_replayed_although_a_replay_of_it_is_listed() {
    let fixture = RepairFixture::<Paddle>::new().await;
    let missed = fixture.miss(1);
    // Somebody has replayed it in vain. That notification is on the next page.
    fixture.fake.with(|_, world| {
        world.resends.push(missed[0].number);
        world.longest_page = 1;
    });
    let _gateway = fixture.started(&format!("{FAST}method = \"resend\"")).await;
    fixture.has_handled(&missed).await;
    assert_eq!(fixture.command(true).await, "done");
    assert_eq!(
        count(
            &fixture.pool,
            "hookgate.repair_passes where is_plan and listed = 1"
        )
        .await,
        1
    );
}

#[tokio::test]
async fn a_read_only_key_falls_back_to_fetching_after_one_rejected_replay() {
    let fixture = RepairFixture::<Paddle>::new().await;
    fixture.fake.with(|paddle, _| paddle.read_only = true);
    fixture
        .fake
        .fail(Fault::status(403).on("/notification-settings").lasting());
    let missed = fixture.miss(4);
    let _gateway = fixture
        .started(&format!("{FAST}endpoint = \"{DESTINATION}\""))
        .await;
    fixture.accept(&missed).await;
    fixture.has_handled(&missed).await;
    assert_eq!(
        (fixture.fetched().await, fixture.requests("POST", "/replay")),
        (4, 1)
    );
}

#[tokio::test]
async fn a_403_error_distinguishes_a_revoked_key_from_a_missing_permission() {
    let fixture = RepairFixture::<Paddle>::new().await;
    fixture.fake.with(|paddle, _| paddle.read_only = true);
    fixture.miss(1);
    let _gateway = fixture.gateway(&format!("{FAST}method = \"resend\"")).await;
    fixture
        .until(
            "hookgate.repair_sources where failure like '%403%permission `notification.write`'",
            1,
        )
        .await;
    fixture.fake.expire_token();
    fixture.make_due().await;
    fixture
        .until(
            "hookgate.repair_sources where failure like '%403%live and sandbox%'",
            1,
        )
        .await;
}

#[tokio::test]
async fn a_destination_for_simulations_is_reported() {
    let fixture = RepairFixture::<Paddle>::new().await;
    fixture.fake.with(|paddle, _| paddle.simulates = true);
    let _gateway = fixture.started(FAST).await;
    assert_eq!(
        count(
            &fixture.pool,
            "hookgate.repair_sources where problems::text like '%only simulated%'"
        )
        .await,
        1
    );
}
