//! Tests what repair detects about the provider's webhook endpoint, and which events it expects at that endpoint.

use super::{FAST, RepairFixture, ago, count, handler, ids};
use crate::support::providers::github::GitHub;
use crate::support::providers::stripe::Stripe;
use crate::support::providers::{Emit, Fake, PUBLIC_URL};
use crate::support::work::execute;

const KINDS: &str = "select problem ->> 'kind' from hookgate.repair_sources, jsonb_array_elements(problems) problem";

#[tokio::test]
async fn no_resend_is_requested_for_a_disabled_or_moved_endpoint() {
    let fixture = RepairFixture::<GitHub>::new().await;
    let _gateway = fixture.started(FAST).await;
    let mut missed = vec![fixture.fake.miss(Emit::default().at(ago(60)))];
    fixture.fake.disable_endpoint();
    fixture.compare().await;
    fixture.has_handled(&missed).await;
    assert_eq!(fixture.texts(KINDS).await, ["disabled"]);

    fixture.fake.with(|_, world| world.hook.enabled = true);
    missed.push(fixture.fake.miss(Emit::default().at(ago(50))));
    fixture.fake.move_endpoint();
    assert_eq!(fixture.command(false).await, "failed");
    fixture.has_handled(&missed).await;
    assert_eq!(fixture.requests("POST", "/attempts"), 0);
    assert_eq!(fixture.texts(KINDS).await, ["elsewhere"]);
    assert_eq!(
        count(
            &fixture.pool,
            "hookgate.repair_gaps where reason like '%was disabled%'"
        )
        .await,
        1
    );

    fixture.fake.with(|_, world| world.hook.exists = false);
    assert_eq!(fixture.command(false).await, "failed");
    assert_eq!(fixture.texts(KINDS).await, ["gone"]);
}

#[tokio::test]
async fn events_of_an_endpoint_that_moved_to_another_source_are_not_recovered() {
    let fixture = RepairFixture::<Stripe>::new().await;
    let heir = "[source.heir]\nprovider = 'stripe'\nsecrets = [{ env = 'WEBHOOK_SECRET' }]\n";
    let _gateway = fixture.started(heir).await;
    fixture
        .fake
        .with(|_, world| world.hook.url = format!("{PUBLIC_URL}/in/heir"));
    assert!(
        fixture
            .fake
            .emit(Emit::default().at(ago(60)))
            .await
            .is_delivered()
    );
    assert_eq!(fixture.command(false).await, "failed");
    assert_eq!(fixture.texts(KINDS).await, ["elsewhere"]);
    assert_eq!(count(&fixture.pool, "hookgate.receipts").await, 1);
}

#[tokio::test]
async fn a_newly_subscribed_type_is_not_recovered_for_the_time_before() {
    let [taken, added] = Stripe::TYPES;
    let fixture = RepairFixture::<Stripe>::new().await;
    fixture.fake.subscribe(&[taken]);
    fixture.fake.miss(Emit::of(added).at(ago(600)));
    let _gateway = fixture
        .fake
        .gateway(&fixture.database, FAST, vec![handler(&[taken, added])])
        .await;
    fixture.rested().await;
    assert_eq!(fixture.texts(KINDS).await, ["lacks_events"]);

    fixture.fake.subscribe(&[taken, added]);
    fixture
        .fake
        .with(|_, world| world.hook.updated_at = Some(ago(300)));
    let missed = [fixture.fake.miss(Emit::of(added).at(ago(60)))];
    assert_eq!(fixture.command(false).await, "done");
    fixture.has_handled(&missed).await;
    assert_eq!(fixture.texts(KINDS).await, [""; 0]);
}

#[tokio::test]
async fn events_that_a_replaced_endpoint_missed_are_in_doubt() {
    let fixture = RepairFixture::<Stripe>::new().await;
    let _gateway = fixture.started(FAST).await;
    let [before, after] =
        [300, 60].map(|seconds| [fixture.fake.miss(Emit::default().at(ago(seconds)))]);
    fixture
        .fake
        .with(|fake, world| (fake.shape.number, world.hook.created_at) = (1, ago(120)));
    fixture.compare().await;
    fixture.has_handled(&after).await;
    assert_eq!(fixture.in_doubt().await, ids(&before));
}

#[tokio::test]
async fn a_replaced_endpoint_leaves_a_gap_if_its_delivery_list_was_deleted_with_it() {
    let fixture = RepairFixture::<GitHub>::new().await;
    let _gateway = fixture.started(FAST).await;
    let another = "update hookgate.repair_sources
                      set history = replace(history::text, '\"id\": \"', '\"id\": \"0')::jsonb,
                          compared_to = now() - interval '1 hour'";
    execute(&fixture.pool, another).await;
    fixture
        .fake
        .with(|_, world| world.hook.created_at = ago(120));
    fixture.compare().await;
    assert_eq!(
        count(
            &fixture.pool,
            "hookgate.repair_gaps where reason like '%was deleted%'"
        )
        .await,
        1
    );
}
