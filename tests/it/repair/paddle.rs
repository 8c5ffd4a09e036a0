//! What is particular to the repair of Paddle's notifications.

use serde_json::json;

use super::fixture::{FAST, RepairFixture, ago, count};
use crate::support::providers::paddle::{DESTINATION, Paddle};
use crate::support::providers::{Emit, Fault};
use crate::support::rows::tables_with;

#[tokio::test]
async fn a_failed_notification_is_replayed_and_one_that_paddle_still_tries_is_fetched() {
    let scene = RepairFixture::<Paddle>::new().await;
    let mut missed = scene.miss(3);
    missed.push(
        scene
            .fake
            .miss(Emit::default().at(ago(5)).with(json!({ "pending": true }))),
    );
    let _gateway = scene.started(FAST).await;
    scene.has_handled(&missed).await;
    assert_eq!(
        scene.texts("select id from handled where is_fetched").await,
        [missed[3].id.clone()]
    );
    let secret = scene.fake.with(|_, world| world.hook.secret.clone());
    assert_eq!(
        tables_with(&scene.pool, &secret).await,
        [""; 0],
        "the list of destinations has their secrets"
    );
}

#[tokio::test]
async fn the_original_is_replayed_although_a_replay_of_it_is_listed() {
    let scene = RepairFixture::<Paddle>::new().await;
    let missed = scene.miss(1);
    // Somebody has replayed it in vain. That notification is on the next page.
    scene.fake.with(|_, world| {
        world.resends.push(missed[0].number);
        world.longest_page = 1;
    });
    let _gateway = scene.started(&format!("{FAST}method = \"resend\"")).await;
    scene.has_handled(&missed).await;
    assert_eq!(scene.command(true).await, "done");
    assert_eq!(
        count(
            &scene.pool,
            "hookgate.repair_passes where is_plan and listed = 1"
        )
        .await,
        1
    );
}

#[tokio::test]
async fn a_key_that_may_only_read_notifications_fetches_for_the_named_destination_after_one_refusal()
 {
    let scene = RepairFixture::<Paddle>::new().await;
    scene.fake.with(|paddle, _| paddle.read_only = true);
    scene
        .fake
        .fail(Fault::status(403).on("/notification-settings").lasting());
    let missed = scene.miss(4);
    let _gateway = scene
        .started(&format!("{FAST}endpoint = \"{DESTINATION}\""))
        .await;
    scene.accept(&missed).await;
    scene.has_handled(&missed).await;
    assert_eq!(
        (scene.fetched().await, scene.requests("POST", "/replay")),
        (4, 1)
    );
}

#[tokio::test]
async fn a_revoked_key_is_told_from_a_missing_permission_though_both_get_403() {
    let scene = RepairFixture::<Paddle>::new().await;
    scene.fake.with(|paddle, _| paddle.read_only = true);
    scene.miss(1);
    let _gateway = scene.gateway(&format!("{FAST}method = \"resend\"")).await;
    scene
        .until(
            "hookgate.repair_sources where failure like '%403%permission `notification.write`'",
            1,
        )
        .await;
    scene.fake.expire_token();
    scene.make_due().await;
    scene
        .until(
            "hookgate.repair_sources where failure like '%403%live and sandbox%'",
            1,
        )
        .await;
}

#[tokio::test]
async fn a_destination_for_simulations_is_reported() {
    let scene = RepairFixture::<Paddle>::new().await;
    scene.fake.with(|paddle, _| paddle.simulates = true);
    let _gateway = scene.started(FAST).await;
    assert_eq!(
        count(
            &scene.pool,
            "hookgate.repair_sources where problems::text like '%only simulated%'"
        )
        .await,
        1
    );
}
