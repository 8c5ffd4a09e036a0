//! Recovered events take their places among those that arrived.

use chrono::{SubsecRound, TimeDelta, Utc};
use hookgate::Order;

use super::RepairFixture;
use crate::repair::fixture::note;
use crate::support::eventually::eventually;
use crate::support::providers::stripe::Stripe;
use crate::support::providers::{Emit, SOURCE};

#[tokio::test]
async fn the_providers_list_order_breaks_ties_within_one_second() {
    let fixture = RepairFixture::<Stripe>::new().await;
    let latest = hookgate::on(SOURCE, &["*"])
        .name("note")
        .order(Order::Latest)
        .run(note);
    let _gateway = fixture
        .fake
        .gateway(&fixture.database, "", vec![latest])
        .await;
    fixture.rested().await;
    // The webhooks are slow, those of two objects overtake each other, and each event has a page of its own.
    fixture.fake.with(|_, world| world.longest_page = 1);
    let second = Utc::now() - TimeDelta::seconds(5);
    let [_, older, _, newest, _, other] = ["in_1", "in_1", "in_1", "in_1", "in_2", "in_2"]
        .map(|id| fixture.fake.miss(Emit::default().about(id).at(second)));
    fixture.fake.deliver(&other).await;
    fixture.fake.deliver(&older).await;
    fixture.until("handled", 2).await;
    let expected = [older, newest, other];
    assert_eq!(fixture.command(false).await, "done");
    fixture.has_handled(&expected).await;
}

#[tokio::test]
async fn a_missed_event_does_not_override_a_newer_one_that_arrived_as_their_second_began() {
    let fixture = RepairFixture::<Stripe>::new().await;
    let latest = hookgate::on(SOURCE, &["*"])
        .name("note")
        .order(Order::Latest)
        .run(note);
    let _gateway = fixture
        .fake
        .gateway(&fixture.database, "", vec![latest])
        .await;
    fixture.rested().await;
    // The provider's clock is ahead by too little to be noticed.
    let second = Utc::now().trunc_subsecs(0) + TimeDelta::seconds(1);
    let event = Emit::default().about("in_1").at(second);
    fixture.fake.miss(event.clone());
    let arrived = fixture.fake.emit(event).await;
    fixture.until("handled", 1).await;
    eventually("the second is over", true, async || {
        Utc::now() > second + TimeDelta::seconds(1)
    })
    .await;
    assert_eq!(fixture.command(false).await, "done");
    fixture.has_handled(&[arrived]).await;
    assert_eq!(fixture.recovered().await, 1);
}
