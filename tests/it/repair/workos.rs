//! What is particular to the repair of WorkOS's events.

use chrono::{TimeDelta, Utc};

use super::fixture::{FAST, RepairFixture, ago, ids};
use crate::support::providers::workos::Workos;
use crate::support::providers::{Emit, Fake, Fault};
use crate::support::rows::tables_with;

#[tokio::test]
async fn a_disabled_endpoints_events_are_in_doubt_and_paging_stops_at_the_window() {
    let fixture = RepairFixture::<Workos>::new().await;
    fixture.fake.with(|_, world| world.longest_page = 2);
    fixture.fake.disable_endpoint();
    let missed = fixture.miss(2);
    for _ in 0..10 {
        fixture
            .fake
            .miss(Emit::default().at(Utc::now() + TimeDelta::hours(1)));
    }
    let _gateway = fixture.started(FAST).await;
    assert_eq!(fixture.in_doubt().await, super::fixture::ids(&missed));
    assert_eq!(fixture.requests("GET", "/events"), 2);
    assert_eq!(
        tables_with(&fixture.pool, Workos::SECRET).await,
        [""; 0],
        "the list of endpoints has their secrets"
    );
}

#[tokio::test]
async fn the_endpoint_and_events_options_replace_an_unavailable_endpoint_list() {
    let [taken, other] = Workos::TYPES;
    let fixture = RepairFixture::<Workos>::new().await;
    fixture
        .fake
        .fail(Fault::status(404).on("/webhook_endpoints").lasting());
    let missed = fixture.miss(2);
    fixture.fake.miss(Emit::of(other).at(missed[0].at));
    let _gateway = fixture
        .started(&format!(
            "{FAST}endpoint = \"we_1\"\nevents = [\"{taken}\"]"
        ))
        .await;
    fixture.accept(&missed).await;
    fixture.has_handled(&missed).await;
    fixture
        .until("hookgate.repair_sources where problems = '[]'", 1)
        .await;
}

#[tokio::test]
async fn events_of_one_millisecond_keep_the_order_of_the_list_across_its_pages() {
    let fixture = RepairFixture::<Workos>::new().await;
    fixture.fake.with(|_, world| world.longest_page = 3);
    let at = ago(60);
    let missed: Vec<_> = (0..8)
        .map(|_| fixture.fake.miss(Emit::default().at(at)))
        .collect();
    let _gateway = fixture.started(FAST).await;
    fixture.has_handled(&missed).await;
    assert_eq!(
        fixture
            .texts("select provider_id from hookgate.deliveries order by id")
            .await,
        ids(&missed)
    );
}
