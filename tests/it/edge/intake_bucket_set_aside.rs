//! Tests what becomes of objects in the intake log's bucket that a gateway can't record.

use futures_util::future::join_all;
use hookgate::Running;
use serde_json::json;

use super::intake::{Log, SEALING_KEY, Site, assert_spooled};
use super::intake_bucket::send;
use crate::support::eventually::eventually;
use crate::support::gateway::Signed;
use crate::support::operator::get;
use crate::support::rows::count;
use crate::support::work::execute;

/// The reasons of the objects that are set aside, in alphabetical order.
fn reasons(site: &Site) -> Vec<String> {
    site.s3()
        .names("intake/aside/")
        .iter()
        .filter_map(|name| Some(name.split('/').nth(2)?.to_owned()))
        .collect()
}

/// The name of another object, written a thousand years before.
fn earlier(name: &str) -> String {
    name.replace("waiting/2", "waiting/1")
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_forged_and_foreign_objects_are_set_aside_without_blocking_the_drain() {
    let site = Site::with(Log::Bucket).await;
    let id = site.left_in_log().await;
    let (s3, name) = (site.s3(), site.waiting().remove(0));
    let object = s3.get(&name).expect("the object");
    assert!(
        !String::from_utf8_lossy(&object).contains("in_1"),
        "it is sealed"
    );
    s3.put(&earlier(&name), object.clone());
    s3.put(
        &name.replace("waiting/2", "waiting/0"),
        r#"{"id":"evt_forged"}"#,
    );
    s3.put(
        &name.replace("waiting/2", "waiting/3"),
        object.slice(..object.len() - 1),
    );
    s3.put("intake/waiting/my notes (100%).txt", "mine");
    s3.put("intake/readme.txt", "outside the log's folders");

    site.proxy.open();
    let gateway = site.start("", Vec::new()).await;
    site.bucket_empties().await;
    assert_eq!(reasons(&site), ["damaged", "damaged", "damaged", "foreign"]);
    assert_eq!(
        s3.get("intake/aside/foreign/my notes (100%).txt")
            .expect("it is kept"),
        "mine"
    );
    assert!(s3.get("intake/readme.txt").is_some());
    eventually("they are reported", json!(4), async || {
        get(&gateway, "intake").await["set_aside"].clone()
    })
    .await;
    assert_eq!(
        count(&site.pool, &format!("deliveries where id = '{id}'")).await,
        1
    );
    assert_eq!(
        (
            count(&site.pool, "deliveries").await,
            count(&site.pool, "copies").await
        ),
        (1, 0)
    );
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn an_object_that_one_gateway_cannot_record_is_kept_for_one_that_can() {
    let site = Site::with(Log::Bucket).await;
    let (new_key, old_keys) = (
        format!("{}A=", "B".repeat(42)),
        format!("[{SEALING_KEY:?}]"),
    );
    let rolled = [
        ("HOOKGATE__SECRETS__SEALING_KEY", &*new_key),
        ("HOOKGATE__SECRETS__SEALING_KEY_OLD", &*old_keys),
    ];
    let extra = "[source.extra]\nprovider = 'stripe'\nsecrets = [{ literal = 'whsec_test_secret_of_stripe' }]";
    let newer = site.start_on(&site.through, "", &rolled, Vec::new()).await;
    let other_file = site.start(extra, Vec::new()).await;
    site.proxy.cut();
    assert_spooled(&send(&newer, "new_key", 1).await);
    let to_extra = Signed::stripe_event("evt_extra", "a.b", "other_file").to("extra");
    assert_spooled(
        &to_extra
            .send(other_file.ingest_addr().expect("an address"))
            .await,
    );
    assert_spooled(&send(&other_file, "plain", 1).await);
    join_all([newer, other_file].map(Running::shutdown)).await;
    let name = site.waiting().remove(0);
    site.s3().put(
        &earlier(&name),
        &b"hookgate intake\x02 and what a later release writes"[..],
    );
    // As if the gateway with that source had never reached the database.
    execute(
        &site.pool,
        "update hookgate.sources set name = 'former' where name = 'extra'",
    )
    .await;

    site.proxy.open();
    let older = site.start("", Vec::new()).await;
    site.bucket_empties().await;
    assert_eq!(reasons(&site), ["refused", "unknown_format", "unknown_key"]);
    assert_eq!(count(&site.pool, "deliveries").await, 1);

    let able = site
        .start_on(&site.through, extra, &rolled, Vec::new())
        .await;
    site.all_done(3).await;
    eventually(
        "only the later format is left",
        vec!["unknown_format".to_owned()],
        async || reasons(&site),
    )
    .await;
    join_all([older, able].map(Running::shutdown)).await;
}
