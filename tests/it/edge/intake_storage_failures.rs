//! Tests that a bucket or a disk that stops working is reported while the database is well.

use std::time::Duration;

use futures_util::future::join_all;
use hookgate::{Running, on};

use super::intake::{Log, Site, SmallDisk, assert_spooled};
use super::intake_bucket::send;
use super::intake_operators::{OPERATOR, finding, is_ready};
use crate::support::eventually::eventually;
use crate::support::gateway::{enable_housekeeping, gateway_builder, shorten_intervals};
use crate::support::operator::get;
use crate::support::recording_handler::recording_handler;
use crate::support::rows::count;
use crate::support::s3::{Action, Fault};

/// Waits for a finding with these words. That takes up to a minute, which is too long for `eventually`.
async fn names(gateway: &Running, kind: &str, words: &str) {
    let named = async {
        while !finding(gateway, kind)
            .await
            .is_some_and(|found| found["summary"].to_string().contains(words))
        {
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(90), named)
        .await
        .unwrap_or_else(|_| panic!("no {kind} with {words}"));
}

async fn a_bucket_refuses(action: Action, code: &'static str, words: &str) {
    let site = Site::with(Log::Bucket).await;
    let (alerts, mut alerted) =
        recording_handler(on("hookgate", &["intake.bucket_away"]).name("alerts"));
    let gateway = site
        .start("[archive]\nurl = 's3://hooks/archive'", vec![alerts])
        .await;
    site.s3()
        .fault(move |request| (request.action == action).then_some(Fault::Refuse(403, code)));
    names(&gateway, "intake.bucket_away", words).await;
    names(&gateway, "maintenance.failing", "s3://hooks/archive").await;
    alerted.next().await;
    eventually("the database takes requests", true, async || {
        is_ready(&gateway).await
    })
    .await;

    site.proxy.cut();
    let can_buffer = action != Action::Put;
    assert_eq!(
        (
            send(&gateway, "in_1", 1).await.status == 202,
            is_ready(&gateway).await
        ),
        (can_buffer, can_buffer)
    );
    site.proxy.open();
    site.s3().heal();
    eventually("the archive is well", 0, async || {
        count(&site.pool, "failing_steps").await
    })
    .await;
    eventually("the log is well", None, async || {
        finding(&gateway, "intake.bucket_away").await
    })
    .await;
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn a_bucket_that_stops_writing_reading_or_deleting_causes_an_alert_before_any_outage() {
    shorten_intervals();
    tokio::join!(
        a_bucket_refuses(Action::Put, "QuotaExceeded", "QuotaExceeded"),
        a_bucket_refuses(Action::Get, "AccessDenied", "s3:GetObject"),
        a_bucket_refuses(Action::Delete, "AccessDenied", "s3:DeleteObject"),
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn a_failing_intake_disk_is_reported_and_readiness_then_depends_on_the_database() {
    shorten_intervals();
    let site = Site::new().await;
    let disk = SmallDisk::at(&site.folder);
    let gateway = site.start("", Vec::new()).await;
    let operator = site
        .start_on(&site.database, "", &OPERATOR, Vec::new())
        .await;
    // It takes root to make a small disk. Otherwise the folder is lost.
    let (filler, words) = (
        site.folder.join("filler"),
        if disk.is_some() {
            "No space"
        } else {
            "was deleted"
        },
    );
    match disk {
        Some(_) => drop(std::fs::write(&filler, vec![1; 4 << 20]).expect_err("it is full")),
        None => std::fs::remove_dir_all(&site.folder).expect("removed"),
    }
    names(&operator, "intake.disk_failing", words).await;
    eventually("the database takes requests", true, async || {
        is_ready(&gateway).await
    })
    .await;
    site.proxy.cut();
    eventually("nothing takes them", false, async || {
        is_ready(&gateway).await
    })
    .await;
    assert!(
        get(&gateway, "intake").await["disk_fault"]
            .to_string()
            .contains(words)
    );
    if disk.is_some() {
        std::fs::remove_file(filler).expect("removed");
        eventually("the disk takes them", true, async || {
            is_ready(&gateway).await
        })
        .await;
    }
    join_all([gateway, operator].map(Running::shutdown)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_that_requires_encryption_works_with_s3_encryption_and_fails_without() {
    enable_housekeeping();
    let site = Site::with(Log::Bucket).await;
    let demanded = ["aws:kms", "the-key"].map(|value| Some(value.to_owned()));
    site.s3().fault(move |request| {
        (request.action == Action::Put && request.encryption != demanded)
            .then_some(Fault::Refuse(403, "AccessDenied"))
    });
    let starting = gateway_builder()
        .settings(site.loaded(&site.database, "", &[]))
        .start();
    let error = starting.await.expect_err("it is refused").to_string();
    assert!(error.contains("set `s3.encryption`"), "{error}");

    let options = [
        ("HOOKGATE__S3__ENCRYPTION", "aws:kms"),
        ("HOOKGATE__S3__KMS_KEY", "the-key"),
    ];
    let gateway = site.start_on(&site.through, "", &options, Vec::new()).await;
    site.proxy.cut();
    assert_spooled(&send(&gateway, "in_1", 1).await);
    site.proxy.open();
    site.all_done(1).await;
    gateway.shutdown().await;
}
