//! Tests the intake log in a bucket: order across gateways, and faults of the bucket.

use std::cell::Cell;

use futures_util::future::join_all;
use hookgate::{Order, Running, on};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::intake::{Log, Site, assert_spooled, event, ran_as_sent};
use crate::support::eventually::eventually;
use crate::support::gateway::{GatewayResponse, gateway_builder, shorten_intervals};
use crate::support::metric::{counter, counting};
use crate::support::operator::get;
use crate::support::pgbouncer;
use crate::support::postgres::use_fresh_databases;
use crate::support::recording_handler::recording_handler;
use crate::support::rows::count;
use crate::support::s3::{Action, Fault, Quirk};

pub(super) async fn send(gateway: &Running, key: &str, n: i64) -> GatewayResponse {
    event(key, n)
        .send(gateway.ingest_addr().expect("an address"))
        .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn events_spooled_by_alternating_gateways_keep_their_order_until_direct_writes_resume() {
    const KEYS: usize = 4;
    let site = Site::with(Log::Bucket).await;
    let (handler, mut runs) =
        recording_handler(on("stripe", &["*"]).name("all").order(Order::Lane));
    let gateways = [
        site.start("", vec![handler]).await,
        site.start("", Vec::new()).await,
    ];
    site.proxy.cut();

    let sent = join_all((0..KEYS).map(async |key| {
        let (mut sent, mut direct) = (Vec::new(), 0_usize);
        while direct < 2 {
            let n = sent.len();
            assert!(n < 40, "direct writes do not resume");
            // Whether the drain catches up with steady traffic depends on the machine's speed, so the simulation tests
            // that. Here the senders slow down if it does not.
            tokio::time::sleep(millis(500 * n.saturating_sub(10) as u64)).await;
            if (key, n) == (0, 4) {
                site.proxy.open();
            }
            let answer = send(&gateways[(key + n) % 2], &format!("in_{key}"), n as i64).await;
            assert_eq!(
                answer.status, 202,
                "event {n} of key {key}: {}",
                answer.text
            );
            let is_spooled = answer.outcome() == "spooled";
            direct += usize::from(!is_spooled);
            sent.push((answer.id().to_owned(), is_spooled));
        }
        sent
    }))
    .await;
    site.all_done(sent.iter().map(Vec::len).sum::<usize>() as i64)
        .await;

    ran_as_sent(&mut runs, &sent);
    assert_eq!(count(&site.pool, "attempts where out_of_order").await, 0);
    site.bucket_empties().await;
    join_all(gateways.map(Running::shutdown)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn events_from_a_gateway_without_database_access_keep_their_order() {
    let site = Site::with(Log::Bucket).await;
    let (handler, mut runs) =
        recording_handler(on("stripe", &["*"]).name("all").order(Order::Lane));
    let near = site.start_on(&site.database, "", &[], vec![handler]).await;
    let cut_off = site.start("", Vec::new()).await;
    site.proxy.cut();
    // On a busy machine a listing may take so long that the order goes unchecked, unless objects were seen before.
    let mut sent = vec![(send(&cut_off, "in_1", 0).await.id().to_owned(), true)];
    site.all_done(1).await;

    // Slow reads keep each object in the bucket until well after its request was acknowledged.
    site.s3()
        .fault(|request| (request.action == Action::Get).then_some(Fault::Delay(millis(600))));
    for (n, gateway) in (1..).zip([&cut_off, &near, &cut_off, &near]) {
        let answer = send(gateway, "in_1", n).await;
        sent.push((answer.id().to_owned(), answer.outcome() == "spooled"));
    }
    site.all_done(5).await;

    assert!(sent[1].1 && sent[3].1, "{sent:?}");
    let ran: Vec<_> = std::iter::from_fn(|| runs.try_next()).collect();
    assert_eq!(ran, sent.into_iter().map(|(id, _)| id).collect::<Vec<_>>());
    site.proxy.open();
    join_all([near, cut_off].map(Running::shutdown)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn a_slow_bucket_does_not_let_a_later_event_overtake_a_spooled_one() {
    let site = Site::with(Log::Bucket).await;
    let (handler, mut runs) =
        recording_handler(on("stripe", &["*"]).name("all").order(Order::Lane));
    let gateway = site
        .start_on(
            &site.through,
            "",
            &[("HOOKGATE__RECORDER__TIMEOUT", "20s")],
            vec![handler],
        )
        .await;
    site.proxy.cut();
    let first = send(&gateway, "in_1", 1).await;
    let readable = CancellationToken::new();
    let held = readable.clone();
    site.s3().fault(move |request| match request.action {
        Action::Get => Some(Fault::Hold(held.clone())),
        Action::Put => Some(Fault::Delay(millis(2200))),
        Action::List | Action::Delete => None,
    });
    site.proxy.open();
    let second = send(&gateway, "in_1", 2).await;
    assert_spooled(&second);
    readable.cancel();
    assert_eq!(
        [runs.next().await, runs.next().await],
        [first.id(), second.id()]
    );
    gateway.shutdown().await;
}

fn millis(millis: u64) -> std::time::Duration {
    std::time::Duration::from_millis(millis)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_gets_503_only_if_both_the_bucket_and_the_database_are_unavailable() {
    const UNCHECKED: &str = "hookgate_intake_order_unchecked_total";
    counting();
    let site = Site::with(Log::Bucket).await;
    let (handler, _runs) = recording_handler(on("stripe", &["*"]).name("all").order(Order::Lane));
    let gateway = site.start("", vec![handler]).await;
    let next = Cell::new(0);
    let send_next = async || send(&gateway, "in_1", next.replace(next.get() + 1)).await;

    site.s3().freeze();
    let before = counter(UNCHECKED);
    eventually("the order goes unchecked", true, async || {
        assert_eq!(send_next().await.outcome(), "accepted");
        counter(UNCHECKED) > before
    })
    .await;
    site.s3().stop();
    assert_eq!(send_next().await.outcome(), "accepted");

    site.proxy.cut();
    let refused = send_next().await;
    assert_eq!(
        (refused.status, refused.headers.contains_key("retry-after")),
        (503, true)
    );
    site.s3().resume();
    let spooled = send_next().await;
    assert_spooled(&spooled);

    // The database is back, but the bucket is away with a request in it.
    site.s3().stop();
    site.proxy.open();
    eventually("requests are taken", 202, async || send_next().await.status).await;
    site.s3().resume();
    let here = format!("deliveries where id = '{}'", spooled.id());
    eventually("the request is recorded", 1, async || {
        count(&site.pool, &here).await
    })
    .await;
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_whose_write_was_not_confirmed_makes_the_retry_a_duplicate() {
    let site = Site::with(Log::Bucket).await;
    let gateway = site.start("", Vec::new()).await;
    site.s3()
        .fault(|request| (request.action == Action::Put).then_some(Fault::LoseAnswer));
    site.proxy.cut();
    assert_eq!(send(&gateway, "in_1", 1).await.status, 503);
    site.s3().heal();
    assert_spooled(&send(&gateway, "in_1", 1).await);
    assert_eq!(site.waiting().len(), 2);

    site.proxy.open();
    site.bucket_empties().await;
    assert_eq!(
        (
            count(&site.pool, "deliveries").await,
            count(&site.pool, "copies").await
        ),
        (1, 1)
    );
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_is_still_spooled_if_one_bucket_write_hangs() {
    let site = Site::with(Log::Bucket).await;
    let gateway = site
        .start_on(
            &site.through,
            "",
            &[("HOOKGATE__RECORDER__TIMEOUT", "20s")],
            Vec::new(),
        )
        .await;
    let mut hang = Some(Fault::Hang);
    site.s3().fault(move |request| {
        hang.take_if(|_| request.action == Action::Put && request.name.contains("/waiting/"))
    });
    site.proxy.cut();
    assert_spooled(&send(&gateway, "in_1", 1).await);
    site.proxy.open();
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn concurrent_requests_share_bucket_objects_and_any_gateway_can_count_them() {
    let site = Site::with(Log::Bucket).await;
    let gateways = [
        site.start("", Vec::new()).await,
        site.start("", Vec::new()).await,
    ];
    site.proxy.cut();
    join_all((0..40).map(|n| send(&gateways[0], "in_1", n)))
        .await
        .iter()
        .for_each(assert_spooled);
    assert!(site.waiting().len() < 40);
    eventually("the other counts them", json!(40), async || {
        get(&gateways[1], "intake").await["deliveries"].clone()
    })
    .await;
    site.proxy.open();
    site.all_done(40).await;
    join_all(gateways.map(Running::shutdown)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn an_object_that_cannot_be_deleted_does_not_block_the_drain_and_is_deleted_later() {
    shorten_intervals();
    let site = Site::with(Log::Bucket).await;
    let gateway = site.start("", Vec::new()).await;
    site.s3().fault(|request| {
        (request.action == Action::Delete).then_some(Fault::Refuse(403, "AccessDenied"))
    });
    for n in 1..=2 {
        site.proxy.cut();
        assert_spooled(&send(&gateway, "in_1", n).await);
        site.proxy.open();
        site.all_done(n).await;
    }
    assert_eq!(site.waiting().len(), 2);
    site.s3().heal();
    site.bucket_empties().await;
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: needs PgBouncer"]
async fn a_gateway_behind_a_pooler_empties_the_bucket_and_keeps_no_lock() {
    use_fresh_databases();
    let site = Site::with(Log::Bucket).await;
    let Some(pooler) = pgbouncer::before(&site.database) else {
        return;
    };
    site.left_in_log().await;
    let pooled = [
        ("HOOKGATE__DATABASE__POOLER", "true"),
        ("HOOKGATE__DATABASE__LISTEN", "false"),
    ];
    let gateway = site.start_on(&pooler, "", &pooled, Vec::new()).await;
    site.all_done(1).await;
    site.bucket_empties().await;
    let free = "select pg_try_advisory_xact_lock(hashtext('hookgate.intake'))";
    eventually("the lock is free", true, async || {
        sqlx::query_scalar(free)
            .fetch_one(&site.pool)
            .await
            .unwrap()
    })
    .await;
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_versioned_bucket_prevents_startup_but_an_unavailable_one_does_not() {
    let site = Site::with(Log::Bucket).await;
    site.s3().quirk(Quirk::Versioning);
    let starting = gateway_builder()
        .settings(site.loaded(&site.database, "", &[]))
        .start();
    let error = starting.await.expect_err("versioning is on").to_string();
    assert!(
        error.contains("s3://hooks/intake") && error.contains("versioning"),
        "{error}"
    );

    site.s3().heal();
    site.s3().stop();
    let gateway = site.start("", Vec::new()).await;
    assert_eq!(send(&gateway, "in_1", 1).await.status, 202);
    site.s3().resume();
    site.proxy.cut();
    assert_spooled(&send(&gateway, "in_1", 2).await);
    site.proxy.open();
    gateway.shutdown().await;
}
