//! What is particular to the repair of WorkOS's events.

use chrono::{TimeDelta, Utc};

use super::fixture::{FAST, RepairFixture, ago, ids};
use crate::support::providers::workos::Workos;
use crate::support::providers::{Emit, Fake, Fault};
use crate::support::rows::tables_with;

#[tokio::test]
async fn a_disabled_endpoints_events_are_in_doubt_and_the_cursor_is_not_followed_beyond_the_window()
{
    let scene = RepairFixture::<Workos>::new().await;
    scene.fake.with(|_, world| world.longest_page = 2);
    scene.fake.disable_endpoint();
    let missed = scene.miss(2);
    for _ in 0..10 {
        scene
            .fake
            .miss(Emit::default().at(Utc::now() + TimeDelta::hours(1)));
    }
    let _gateway = scene.started(FAST).await;
    assert_eq!(scene.in_doubt().await, super::fixture::ids(&missed));
    assert_eq!(scene.requests("GET", "/events"), 2);
    assert_eq!(
        tables_with(&scene.pool, Workos::SECRET).await,
        [""; 0],
        "the list of endpoints has their secrets"
    );
}

#[tokio::test]
async fn the_options_stand_in_for_a_list_of_endpoints_that_is_not_there() {
    let [taken, other] = Workos::TYPES;
    let scene = RepairFixture::<Workos>::new().await;
    scene
        .fake
        .fail(Fault::status(404).on("/webhook_endpoints").lasting());
    let missed = scene.miss(2);
    scene.fake.miss(Emit::of(other).at(missed[0].at));
    let _gateway = scene
        .started(&format!(
            "{FAST}endpoint = \"we_1\"\nevents = [\"{taken}\"]"
        ))
        .await;
    scene.accept(&missed).await;
    scene.has_handled(&missed).await;
    scene
        .until("hookgate.repair_sources where problems = '[]'", 1)
        .await;
}

#[tokio::test]
async fn events_of_one_millisecond_keep_the_order_of_the_list_across_its_pages() {
    let scene = RepairFixture::<Workos>::new().await;
    scene.fake.with(|_, world| world.longest_page = 3);
    let at = ago(60);
    let missed: Vec<_> = (0..8)
        .map(|_| scene.fake.miss(Emit::default().at(at)))
        .collect();
    let _gateway = scene.started(FAST).await;
    scene.has_handled(&missed).await;
    assert_eq!(
        scene
            .texts("select provider_id from hookgate.deliveries order by id")
            .await,
        ids(&missed)
    );
}
