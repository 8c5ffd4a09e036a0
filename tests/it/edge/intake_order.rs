//! Tests where events from local intake logs go in their lanes.

use chrono::{Datelike, Utc};
use hookgate::{Handler, Order, Running, on};
use uuid::Uuid;

use super::intake::{Site, assert_spooled, replace_in_log};
use crate::events::missed::{miss, repaired_since};
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, enable_housekeeping, start, start_receiving};
use crate::support::operator::get;
use crate::support::postgres::use_fresh_databases;
use crate::support::recording_handler::{Runs, recording_handler};
use crate::support::rows::count;

fn handler(name: &str, order: Order) -> (Handler, Runs) {
    recording_handler(on("stripe", &["*"]).name(name).order(order))
}

/// An event of the one object that these tests have. All have the same version, so only their order counts.
fn event(n: usize) -> Signed {
    let body = serde_json::json!({"id": format!("evt_{n}"), "type": "a.b", "created": 1, "data": {"object": {"id": "in_1"}}});
    Signed::stripe(body.to_string())
}

async fn spool(gateway: &Running, n: usize) -> String {
    let answer = event(n)
        .send(gateway.ingest_addr().expect("an address"))
        .await;
    assert_spooled(&answer);
    answer.id().to_owned()
}

fn ran(runs: &mut Runs) -> Vec<String> {
    std::iter::from_fn(|| runs.try_next()).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn queued_events_from_two_intake_logs_run_in_arrival_order() {
    let site = Site::new().await;
    start(&site.database, "", vec![handler("all", Order::Lane).0])
        .await
        .shutdown()
        .await;
    let other = format!(
        "[intake]\nlog = \"local\"\nfolder = {:?}",
        site.folder.join("other")
    );
    let gateways = [
        start_receiving(&site.through, &site.settings("")).await,
        start_receiving(&site.through, &other).await,
    ];
    site.proxy.cut();
    let mut sent = Vec::new();
    for n in 0..6 {
        sent.push(spool(&gateways[n % 2], n).await);
        // The gateways' estimates of the database's clock differ, the more the busier the machine is.
        tokio::time::sleep(std::time::Duration::from_millis(300)).await;
    }
    site.proxy.open();
    eventually("all is recorded", 6, async || {
        count(&site.pool, "jobs").await
    })
    .await;

    let (all, mut runs) = handler("all", Order::Lane);
    let worker = start(&site.database, "", vec![all]).await;
    site.all_done(6).await;
    assert_eq!(ran(&mut runs), sent);
    assert_eq!(count(&site.pool, "attempts where out_of_order").await, 0);

    let attention = get(&worker, "attention").await;
    let findings = attention["findings"].as_array().expect("findings");
    let found = findings
        .iter()
        .find(|finding| finding["kind"] == "intake.not_shared")
        .expect("the advice");
    assert!(
        found["severity"] == "info" && found["advice"].to_string().contains("s3"),
        "{found}"
    );
    for gateway in gateways.into_iter().chain([worker]) {
        gateway.shutdown().await;
    }
}

/// A silent line keeps the write that the gateway gave up, and passes it on before the log's copy comes.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn an_overtaken_spooled_event_is_marked_out_of_order_or_stale() {
    use_fresh_databases();
    enable_housekeeping();
    for is_silent in [false, true] {
        let site = Site::new().await;
        let ((all, mut runs), (newest, mut newest_runs)) = (
            handler("all", Order::Lane),
            handler("newest", Order::Latest),
        );
        let near = start(&site.database, "", vec![all, newest]).await;
        let cut_off = start_receiving(
            &site.through,
            &site.settings("[recorder]\ntimeout = \"1s\""),
        )
        .await;
        if is_silent {
            site.proxy.silence()
        } else {
            site.proxy.cut()
        }
        let old = spool(&cut_off, 1).await;
        // The gateways' estimates of the database's clock differ, the more the busier the machine is.
        tokio::time::sleep(std::time::Duration::from_millis(300)).await;
        let new = event(2)
            .send_with_retries(near.ingest_addr().expect("an address"))
            .await
            .id()
            .to_owned();
        site.all_done(1).await;

        site.proxy.open();
        site.all_done(2).await;
        assert_eq!(
            (ran(&mut runs), ran(&mut newest_runs)),
            (vec![new.clone(), old.clone()], vec![new])
        );
        assert_eq!(count(&site.pool, "attempts where out_of_order").await, 1);
        let told =
            format!("attempts where delivery = '{old}' and (out_of_order or outcome = 'stale')");
        assert_eq!(count(&site.pool, &told).await, 2);
        near.shutdown().await;
        cut_off.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn a_spooled_resend_requested_by_repair_is_stale_if_a_newer_event_has_run() {
    let site = Site::new().await;
    let (newest, mut runs) = handler("newest", Order::Latest);
    let near = start(&site.database, "", vec![newest]).await;
    let cut_off = start_receiving(&site.through, &site.settings("")).await;
    repaired_since(&site.pool, "'epoch'").await;
    miss(
        &site.pool,
        "evt_1",
        Utc::now() - chrono::TimeDelta::minutes(10),
    )
    .await;
    let new = event(2)
        .send_with_retries(near.ingest_addr().expect("an address"))
        .await
        .id()
        .to_owned();
    site.all_done(1).await;

    site.proxy.cut();
    spool(&cut_off, 1).await;
    site.proxy.open();
    site.all_done(2).await;
    assert_eq!(
        (
            ran(&mut runs),
            count(&site.pool, "attempts where outcome = 'stale'").await
        ),
        (vec![new], 1)
    );
    near.shutdown().await;
    cut_off.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timed_out_write_stays_ahead_of_the_events_spooled_after_it() {
    let site = Site::new().await;
    let (all, mut runs) = handler("all", Order::Lane);
    let worker = start(&site.database, "", vec![all]).await;
    let gateway = start_receiving(
        &site.through,
        &site.settings("[recorder]\ntimeout = \"1s\""),
    )
    .await;
    site.proxy.silence();
    let sent = [
        spool(&gateway, 1).await,
        spool(&gateway, 2).await,
        spool(&gateway, 3).await,
    ];
    site.proxy.open();
    site.all_done(3).await;
    assert_eq!(ran(&mut runs), sent);
    assert_eq!(count(&site.pool, "attempts where out_of_order").await, 0);
    gateway.shutdown().await;
    worker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn a_long_spooled_event_is_out_of_order_only_if_its_lane_may_have_been_purged() {
    let site = Site::new().await;
    start(&site.database, "", vec![handler("all", Order::Lane).0])
        .await
        .shutdown()
        .await;
    for (n, marked) in [(1, 0), (2, 1)] {
        let gateway = start_receiving(&site.through, &site.settings("")).await;
        site.proxy.cut();
        let id: Uuid = spool(&gateway, n).await.parse().expect("an id");
        gateway.shutdown().await;
        // Each was answered years ago, and is a delivery of two hours ago once it is recorded.
        let answered_in = |year: i32| format!("\"answered_at\":\"{year}");
        replace_in_log(
            &site.folder,
            &answered_in(Utc::now().year()),
            &answered_in(2020),
        )
        .await;
        let old = Uuid::from_u128(id.as_u128() - ((2 * 3_600_000) << 80));
        replace_in_log(&site.folder, &id.to_string(), &old.to_string()).await;
        site.the_next_start_records(old).await;
        assert_eq!(count(&site.pool, "jobs").await, n as i64);
        assert_eq!(count(&site.pool, "jobs where out_of_order").await, marked);
    }
}
