//! The provider's API fails, and no event is lost for that.

use tracing::Level;

use super::{FAST, RepairFixture, ago, count, ids};
use crate::support::log::Log;
use crate::support::providers::github::GitHub;
use crate::support::providers::stripe::Stripe;
use crate::support::providers::{Emit, Fake, Fault};
use crate::support::rows::tables_with;
use crate::support::work::execute;

const CURSOR: &str = "select compared_to::text from hookgate.repair_sources";
const FAILING: &str = "hookgate.repair_sources where failure is not null and holder is null";

#[tokio::test]
async fn errors_between_pages_lose_no_events_and_keep_their_order() {
    let fixture = RepairFixture::<Stripe>::new().await;
    fixture.fake.with(|_, world| world.longest_page = 3);
    let missed = fixture.miss(18);
    let faults = [
        (Fault::status(403), 1),
        (Fault::status(429).retry_after(0), 3),
        (Fault::status(503), 6),
    ];
    for (fault, spared) in faults {
        fixture.fake.fail(fault.on("/v1/events").after(spared));
    }
    let _gateway = fixture.gateway(FAST).await;
    fixture.has_handled(&missed).await;
    assert_eq!(
        fixture
            .texts("select provider_id from hookgate.deliveries order by id")
            .await,
        ids(&missed)
    );
    // The payloads of the first page were dropped with the turn that the 403 ended.
    assert_eq!(
        fixture.requests("GET", "/v1/events"),
        6 + 3 + 1,
        "the comparison goes on at the page that failed"
    );
    fixture.rested().await;
}

#[tokio::test]
async fn a_providers_retry_after_is_still_obeyed_after_a_restart() {
    let fixture = RepairFixture::<GitHub>::new().await;
    let missed = fixture.miss(1);
    fixture
        .fake
        .fail(Fault::status(429).retry_after(600).on("/deliveries"));
    let gateway = fixture.gateway(FAST).await;
    fixture
        .until(
            "hookgate.repair_sources where quiet_until > now() + interval '5 minutes'",
            1,
        )
        .await;
    gateway.shutdown().await;
    let asked = fixture.fake.requests().len();

    let _gateway = fixture.gateway(FAST).await;
    fixture.fake.emit(Default::default()).await;
    fixture.until("handled", 1).await;
    assert_eq!(
        count(&fixture.pool, "hookgate.repair_sources where turn = 1").await,
        1
    );
    assert_eq!(fixture.fake.requests().len(), asked);
    execute(
        &fixture.pool,
        "update hookgate.repair_sources set quiet_until = now()",
    )
    .await;
    fixture
        .until(&format!("handled where id = '{}'", missed[0].id), 1)
        .await;
}

#[tokio::test]
async fn an_expired_token_is_reported_without_being_shown_and_the_cursor_stays() {
    let log = Log::default();
    let _listening = log.listen(Level::DEBUG);
    let fixture = RepairFixture::<GitHub>::new().await;
    let _gateway = fixture.started(FAST).await;
    let before = fixture.texts(CURSOR).await;
    fixture.fake.expire_token();
    let missed = fixture.miss(2);
    assert_eq!(fixture.command(false).await, "failed");
    fixture
        .until(&format!("{FAILING} and failure like '%401%expired%'"), 1)
        .await;
    assert_eq!(fixture.texts(CURSOR).await, before);
    assert_eq!(tables_with(&fixture.pool, GitHub::TOKEN).await, [""; 0]);

    fixture.fake.clear_faults();
    assert_eq!(fixture.command(false).await, "done");
    fixture.has_handled(&missed).await;
    fixture.rested().await;
    assert!(log.text().contains("repair.failed") && !log.text().contains(GitHub::TOKEN));
}

#[tokio::test]
async fn events_already_found_are_recovered_while_a_later_page_keeps_failing() {
    let fixture = RepairFixture::<Stripe>::new().await;
    fixture.fake.with(|_, world| world.longest_page = 2);
    let _gateway = fixture.started(FAST).await;
    let before = fixture.texts(CURSOR).await;
    let missed: Vec<_> = [90, 80, 70, 60]
        .map(|seconds| fixture.fake.miss(Emit::default().at(ago(seconds))))
        .into();
    fixture
        .fake
        .fail(Fault::status(403).on("/v1/events").after(1).times(2));
    execute(
        &fixture.pool,
        "update hookgate.repair_sources set failures = 9",
    )
    .await;
    fixture.make_due().await;
    fixture.until(FAILING, 1).await;
    let kept = count(
        &fixture.pool,
        "hookgate.repair_lists where page is not null",
    )
    .await;
    assert_eq!(
        kept, 1,
        "a comparison that gets further goes on, however often it has failed"
    );

    execute(
        &fixture.pool,
        "update hookgate.repair_sources set due_at = now()",
    )
    .await;
    fixture.has_handled(&missed[2..]).await;
    fixture
        .until(&format!("{FAILING} and failures = 11"), 1)
        .await;
    assert_eq!(fixture.texts(CURSOR).await, before);

    fixture.make_due().await;
    fixture.has_handled(&missed).await;
}
