//! Tests erasing deliveries that are still in an intake log.

use std::fs;
use std::path::Path;

use serde_json::json;

use super::intake::{Site, assert_spooled, event};
use crate::support::endpoints::{Customer, SHOP};
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, start};
use crate::support::operator::{erase, get, post};
use crate::support::rows::count;
use crate::support::work::execute;

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_also_covers_a_request_recorded_later_from_the_intake_log() {
    let site = Site::new().await;
    let id = site.left_in_log().await;
    let operator = start(&site.database, "", Vec::new()).await;
    assert_eq!(
        erase(&operator, json!({"filter": {"source": "stripe"}})).await["erased"],
        0
    );
    site.the_next_start_records(id).await;
    let erased = format!("deliveries where id = '{id}' and erased_at is not null and body = ''");
    eventually("it is erased", 1, async || count(&site.pool, &erased).await).await;
    operator.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn an_erasure_restarted_by_the_intake_log_counts_a_delivery_under_legal_hold_once() {
    let site = Site::new().await;
    let id = site.left_in_log().await;
    let operator = start(&site.database, "", Vec::new()).await;
    let to = operator.ingest_addr().expect("an address");
    assert_eq!(
        Signed::stripe_event("evt_held", "a.b", "cus_held")
            .send(to)
            .await
            .status,
        202
    );
    post(
        &operator,
        "legal-holds",
        json!({"filter": {"ordering_key": "cus_held"}, "reason": "case 12"}),
    )
    .await;
    assert_eq!(
        erase(&operator, json!({"filter": {"source": "stripe"}})).await["left_held"],
        1
    );
    site.the_next_start_records(id).await;
    eventually("it is done", 1, async || {
        count(&site.pool, "erasures where state = 'done' and erased = 1").await
    })
    .await;
    assert_eq!(count(&site.pool, "erasures where left_held = 1").await, 1);
    operator.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn a_set_aside_request_covered_by_an_erasure_is_deleted_at_the_next_start() {
    let site = Site::new().await;
    let gateway = site.start("", Vec::new()).await;
    execute(
        &site.pool,
        "create function hookgate.poison() returns trigger language plpgsql as $$
         begin raise exception 'poison' using errcode = '22023'; end $$;
         create trigger poison before insert on hookgate.deliveries for each row execute function hookgate.poison();",
    )
    .await;
    site.proxy.cut();
    assert_spooled(
        &event("in_1", 1)
            .send(gateway.ingest_addr().expect("an address"))
            .await,
    );
    site.proxy.open();
    eventually("it is set aside", json!(1), async || {
        get(&gateway, "intake").await["set_aside"].clone()
    })
    .await;
    erase(&gateway, json!({"filter": {"source": "stripe"}})).await;
    gateway.shutdown().await;

    // Restart the gateway. At startup, it retries the intake log entries that it had set aside.
    let gateway = site.start("", Vec::new()).await;
    eventually("the log is empty", json!(0), async || {
        get(&gateway, "intake").await["deliveries"].clone()
    })
    .await;
    assert_eq!(get(&gateway, "intake").await["set_aside"], 0);
    gateway.shutdown().await;
    execute(&site.pool, "drop trigger poison on hookgate.deliveries").await;
    let gateway = site.start("", Vec::new()).await;
    assert_eq!(get(&gateway, "intake").await["deliveries"], 0);
    assert_eq!(count(&site.pool, "deliveries").await, 0);
    assert_eq!(
        count(&site.pool, "erased_events").await,
        1,
        "so that repair leaves it alone"
    );
    gateway.shutdown().await;
}

/// Whether any file in the folder contains `text`, in a page that is in use or in a free one.
fn is_in(folder: &Path, text: &str) -> bool {
    let mut files = fs::read_dir(folder)
        .expect("the folder")
        .filter_map(|file| fs::read(file.ok()?.path()).ok());
    files.any(|bytes| String::from_utf8_lossy(&bytes).contains(text))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn recorded_requests_are_scrubbed_from_the_log_files_and_set_aside_ones_are_kept() {
    let site = Site::new().await;
    let gateway = site.start("", Vec::new()).await;
    let to = gateway.ingest_addr().expect("an address");
    execute(
        &site.pool,
        "create function hookgate.poison() returns trigger language plpgsql as $$
         begin raise exception 'poison' using errcode = '22023'; end $$;
         create trigger poison before insert on hookgate.deliveries for each row
           when (new.ordering_key = 'in_refused') execute function hookgate.poison();",
    )
    .await;
    site.proxy.cut();
    assert_spooled(&event("in_refused", 1).send(to).await);
    for n in 0..20 {
        assert_spooled(&event("in_private", n).send(to).await);
    }
    assert!(is_in(&site.folder, "in_private"));
    site.proxy.open();
    site.all_done(20).await;
    eventually("no file has them", false, async || {
        is_in(&site.folder, "in_private")
    })
    .await;

    site.proxy.cut();
    assert_spooled(&event("in_later", 1).send(to).await);
    gateway.shutdown().await;
    execute(&site.pool, "drop trigger poison on hookgate.deliveries").await;
    site.proxy.open();
    let gateway = site.start("", Vec::new()).await;
    site.all_done(22).await;
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn a_deleted_tenants_request_is_erased_when_it_leaves_the_log() {
    let site = Site::new().await;
    let gateway = site.start(SHOP, Vec::new()).await;
    let customers = [
        Customer::of(&gateway, "shop.acme").await,
        Customer::of(&gateway, "shop.globex").await,
    ];
    for customer in &customers {
        assert_eq!(customer.send(&gateway, "before").await.status, 202);
    }
    site.proxy.cut();
    for customer in &customers {
        assert_spooled(&customer.send(&gateway, "during").await);
    }
    gateway.shutdown().await;
    let operator = crate::support::endpoints::start(&site.database, SHOP, Vec::new()).await;
    assert_eq!(
        post(&operator, "tenants/acme/delete", json!({"erase": true}))
            .await
            .1["content"]["deliveries"],
        1
    );
    eventually("it is done", 1, async || {
        count(&site.pool, "erasures where state = 'done'").await
    })
    .await;
    site.proxy.open();
    let gateway = site.start(SHOP, Vec::new()).await;
    let of_globex = "deliveries where erased_at is null and source = (select id from hookgate.sources where tenant = 'globex')";
    let counts = async || {
        (
            count(&site.pool, "deliveries where erased_at is not null").await,
            count(&site.pool, of_globex).await,
        )
    };
    eventually("only the tenant's are erased", (2, 2), counts).await;
    futures_util::future::join_all([operator, gateway].map(hookgate::Running::shutdown)).await;
}
