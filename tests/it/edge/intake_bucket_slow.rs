//! Tests the intake log with a slow bucket: which requests it makes, and which it does not wait for. `simulation.rs`
//! tests the timing.

use std::cell::Cell;
use std::time::Instant;

use futures_util::future::join_all;
use hookgate::{Order, Running, on};

use super::intake::{Log, Site, assert_spooled};
use super::intake_bucket::send;
use crate::support::eventually::eventually;
use crate::support::recording_handler::recording_handler;
use crate::support::rows::count;
use crate::support::s3::{Action, Fault};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn direct_writes_resume_even_if_a_gateway_cannot_read_or_delete_objects() {
    let site = Site::with(Log::Bucket).await;
    let (handler, _runs) = recording_handler(on("stripe", &["*"]).name("all").order(Order::Lane));
    let reader = site.start("", vec![handler]).await;
    let blind = site
        .start_on(
            &site.through,
            "",
            &[("HOOKGATE__S3__ACCESS_KEY_ID", "test-key-blind")],
            Vec::new(),
        )
        .await;
    site.s3().fault(|request| match request.action {
        _ if !request.name.contains("/waiting/") => None,
        Action::Delete => Some(Fault::Hang),
        Action::Get if request.key_id.ends_with("blind") => {
            Some(Fault::Refuse(403, "AccessDenied"))
        }
        _ => None,
    });
    site.proxy.cut();
    let next = Cell::new(0);
    let send_next = async || send(&blind, "in_1", next.replace(next.get() + 1)).await;
    assert_spooled(&send_next().await);
    site.proxy.open();

    // Each request waits for the one before it, so that the machine's speed does not matter.
    let outcome = async || {
        site.all_done(next.get()).await;
        send_next().await.outcome().to_owned()
    };
    eventually("it writes directly", "accepted".to_owned(), outcome).await;
    site.all_done(next.get()).await;
    assert!(!site.waiting().is_empty());
    assert_eq!(count(&site.pool, "attempts where out_of_order").await, 0);
    site.s3().heal();
    site.bucket_empties().await;
    join_all([reader, blind].map(Running::shutdown)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_ordered_request_causes_one_listing() {
    let site = Site::with(Log::Bucket).await;
    let (handler, _runs) = recording_handler(on("stripe", &["*"]).name("all").order(Order::Lane));
    let gateway = site.start("", vec![handler]).await;
    let listings = || {
        site.s3()
            .requests()
            .iter()
            .filter(|it| it.name == "intake/waiting/")
            .count()
    };
    let (before, began) = (listings(), Instant::now());
    send(&gateway, "in_1", 1).await;
    // Besides that one, there is one every two seconds and a survey now and then.
    eventually("the bucket is listed", true, async || {
        listings() >= before + 5
    })
    .await;
    assert!(
        began.elapsed().as_secs() >= 2,
        "five listings in {:?}",
        began.elapsed()
    );
    gateway.shutdown().await;
}
