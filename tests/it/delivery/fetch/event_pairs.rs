//! A Stripe thin event and its snapshot event are handled once.

use serde_json::json;

use super::{Shop, forward, next_body, snapshot, thin};
use crate::support::destination::Destination;

const BOTH: &str = "fetch = 'when_needed'\nevents = ['invoice.*', 'v1.invoice.*']";
const SKIPPED: &str = "attempts where outcome = 'skipped'";

#[tokio::test]
async fn only_the_first_event_of_a_pair_runs() {
    let mut app = Destination::answering(&[]).await;
    let shop = Shop::start(&forward(&app, BOTH), vec![]).await;
    let mut names_its_snapshot = thin(99, "in_1");
    names_its_snapshot["snapshot_event"] = json!("evt_3");

    let pairs = [
        (snapshot(1, "in_1"), thin(1, "in_1")),
        (thin(2, "in_1"), snapshot(2, "in_1")),
        (snapshot(3, "in_1"), names_its_snapshot),
    ];
    for (first, second) in pairs {
        shop.send(&first).await;
        assert_eq!(next_body(&mut app).await["id"], first["id"]);
        shop.send(&second).await;
        shop.finish().await;
        assert!(!app.has_more(), "{second}");
    }
    shop.wait_for_rows(SKIPPED, 3).await;
}

#[tokio::test]
async fn the_first_event_of_a_pair_is_still_retried_after_the_second_was_skipped() {
    let mut app = Destination::answering(&[500]).await;
    let shop = Shop::start(&forward(&app, BOTH), vec![]).await;

    shop.send(&thin(1, "in_1")).await;
    assert_eq!(next_body(&mut app).await["id"], "thin_1");
    shop.send(&snapshot(1, "in_1")).await;
    shop.wait_for_rows(SKIPPED, 1).await;

    shop.finish().await;
    assert_eq!(next_body(&mut app).await["id"], "thin_1");
    assert!(!app.has_more());
}
