//! What is particular to the repair of Square's events.

use std::sync::{Arc, Mutex};

use hookgate::{Context, HandlerError, Raw};

use super::fixture::{FAST, RepairFixture, count};
use crate::support::eventually::eventually;
use crate::support::providers::square::{API_VERSION, SUBSCRIPTION, Square};
use crate::support::providers::{Emit, Fault, SOURCE};

async fn disabled_events_are_enabled(refuses_while_disabled: bool) {
    let fixture = RepairFixture::<Square>::new().await;
    fixture.fake.with(|square, _| {
        (square.enabled, square.refuses_while_disabled) = (None, refuses_while_disabled)
    });
    let _gateway = fixture.started(FAST).await;
    assert_eq!(fixture.command(true).await, "done");
    assert_eq!(
        fixture.requests("PUT", "/enable"),
        1,
        "a quiet source does not ask each time"
    );
    let missed = [fixture.fake.miss(Emit::default())];
    assert_eq!(fixture.command(false).await, "done");
    fixture.has_handled(&missed).await;
}

#[tokio::test]
async fn the_events_api_is_enabled_once_whether_a_search_fails_or_finds_nothing() {
    tokio::join!(
        disabled_events_are_enabled(true),
        disabled_events_are_enabled(false)
    );
}

#[tokio::test]
async fn a_failure_to_enable_events_is_reported_until_an_event_is_listed() {
    const REMARKED: &str =
        "hookgate.repair_sources where problems::text like '%could not be enabled%403%'";
    let fixture = RepairFixture::<Square>::new().await;
    fixture
        .fake
        .fail(Fault::status(403).on("/enable").lasting());
    let _gateway = fixture.started(FAST).await;
    assert_eq!(count(&fixture.pool, REMARKED).await, 1);
    let missed = fixture.miss(1);
    assert_eq!(fixture.command(false).await, "done");
    fixture.has_handled(&missed).await;
    assert_eq!(count(&fixture.pool, REMARKED).await, 0);
}

#[tokio::test]
async fn errors_in_a_200_and_an_expired_cursor_lose_no_events_or_square_headers() {
    let fixture = RepairFixture::<Square>::new().await;
    fixture.fake.with(|square, world| {
        (
            square.errors_as_success,
            square.stale_cursors,
            world.longest_page,
        ) = (1, 1, 1)
    });
    fixture.miss(3);
    let got = Arc::new(Mutex::new(Vec::new()));
    let told = Arc::clone(&got);
    let handler = hookgate::on(SOURCE, &["*"])
        .name("all")
        .run(move |_: Raw, cx: &mut Context| {
            let header = |name: &str| cx.delivery().headers()[name].to_str().unwrap().to_owned();
            told.lock().unwrap().push(
                [
                    "square-environment",
                    "square-subscription-id",
                    "square-version",
                ]
                .map(header),
            );
            async { Ok::<(), HandlerError>(()) }
        });
    let _gateway = fixture
        .fake
        .gateway(&fixture.database, FAST, vec![handler])
        .await;
    let headers = ["Production", SUBSCRIPTION, API_VERSION].map(str::to_owned);
    eventually("the events are handled", vec![headers; 3], async || {
        got.lock().unwrap().clone()
    })
    .await;
    assert_eq!(
        fixture
            .fake
            .with(|square, _| (square.errors_as_success, square.stale_cursors)),
        (0, 0)
    );
}
