//! Recovered events take their places among those that arrived.

use chrono::{SubsecRound, TimeDelta, Utc};
use hookgate::Order;

use super::Scene;
use crate::repair::scene::note;
use crate::support::eventually::eventually;
use crate::support::providers::stripe::Stripe;
use crate::support::providers::{Emit, SOURCE};

#[tokio::test]
async fn within_one_second_the_providers_list_tells_the_latest_event() {
    let scene = Scene::<Stripe>::new().await;
    let latest = hookgate::on(SOURCE, &["*"]).name("note").order(Order::Latest).run(note);
    let _gateway = scene.fake.gateway(&scene.database, "", vec![latest]).await;
    scene.rested().await;
    // The webhooks must arrive within the second of their events, which a busy machine may need several tries for.
    let mut expected = Vec::new();
    for round in 0.. {
        let second = Utc::now().trunc_subsecs(0) + TimeDelta::seconds(1);
        tokio::time::sleep((second - Utc::now()).to_std().unwrap_or_default()).await;
        let event = Emit::default().about(&format!("in_{round}")).at(second);
        let [_, arrived] = [scene.fake.miss(event.clone()), scene.fake.emit(event.clone()).await];
        let is_in_time = Utc::now() < second + TimeDelta::seconds(1);
        expected.push(arrived);
        if is_in_time {
            scene.until("handled", expected.len() as i64).await;
            expected.push(scene.fake.miss(event));
            break;
        }
    }
    assert_eq!(scene.command(false).await, "done");
    scene.has_handled(&expected).await;
}

#[tokio::test]
async fn a_missed_event_does_not_override_a_newer_one_that_arrived_as_their_second_began() {
    let scene = Scene::<Stripe>::new().await;
    let latest = hookgate::on(SOURCE, &["*"]).name("note").order(Order::Latest).run(note);
    let _gateway = scene.fake.gateway(&scene.database, "", vec![latest]).await;
    scene.rested().await;
    // The provider's clock is ahead by too little to be noticed.
    let second = Utc::now().trunc_subsecs(0) + TimeDelta::seconds(1);
    let event = Emit::default().about("in_1").at(second);
    scene.fake.miss(event.clone());
    let arrived = scene.fake.emit(event).await;
    scene.until("handled", 1).await;
    eventually("the second is over", true, async || Utc::now() > second + TimeDelta::seconds(1)).await;
    assert_eq!(scene.command(false).await, "done");
    scene.has_handled(&[arrived]).await;
    assert_eq!(scene.recovered().await, 1);
}
