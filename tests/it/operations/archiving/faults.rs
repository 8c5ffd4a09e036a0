//! Tests archiving when the bucket fails, the gateway is killed, or a process has a different configuration.

use hookgate::Gateway;
use serde_json::json;
use sqlx::PgPool;
use tokio_util::sync::CancellationToken;

use super::{
    ARCHIVE, Process, empty_day, end_lease, gateway, is_asked, is_dropped, numbers, settings, stop,
    store,
};
use crate::support::days::{day, tables};
use crate::support::eventually::eventually;
use crate::support::operator::{get, post};
use crate::support::postgres::{database, use_fresh_databases};
use crate::support::rows::count;
use crate::support::s3::{Action, Fault, Quirk, S3};
use crate::support::work::{execute, number};

/// Waits until a pass has failed, and returns why.
async fn failure(pool: &PgPool) -> String {
    eventually("a pass has failed", 1, async || {
        count(pool, "failing_steps where step = 'archive'").await
    })
    .await;
    sqlx::query_scalar("select error from hookgate.failing_steps where step = 'archive'")
        .fetch_one(pool)
        .await
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn a_failing_bucket_keeps_the_day_in_postgres_and_the_cause_is_reported() {
    let (database, s3) = (database().await, S3::start().await);
    let pool = database.pool().await;
    empty_day(&pool, day(1)).await;
    store(&pool, day(1), 1..=3, "1").await;
    let faults = [
        (None, "is unavailable"),
        (
            Some((Action::Put, ".zst", Fault::Refuse(403, "AccessDenied"))),
            "s3:PutObject",
        ),
        (
            Some((Action::Get, ".zst", Fault::Refuse(404, "NoSuchKey"))),
            ".ndjson.zst as it was just written",
        ),
        (
            Some((Action::Get, ".json", Fault::Refuse(404, "NoSuchKey"))),
            ".manifest.json as it was just written",
        ),
    ];
    for (fault, cause) in faults {
        empty_day(&pool, day(2)).await;
        match fault {
            Some((action, suffix, fault)) => {
                s3.fault(move |it| {
                    (it.action == action && it.name.ends_with(suffix)).then(|| fault.clone())
                });
            }
            None => s3.stop(),
        }
        let gateway = gateway(&database, &s3, ARCHIVE, Vec::new()).await;
        let error = failure(&pool).await;
        assert!(
            error.contains("1 expired day stays in Postgres, from 2025-01-01")
                && error.contains(cause),
            "{error}"
        );
        assert!(
            get(&gateway, "attention")
                .await
                .to_string()
                .contains("Archiving is failing")
        );
        assert_eq!(
            (
                count(&pool, "deliveries").await,
                tables(&pool, "standard", day(2)).await
            ),
            (3, 0)
        );
        stop(gateway, &pool).await;
        execute(&pool, "delete from hookgate.failing_steps").await;
        s3.resume();
    }
    s3.heal();
    execute(&pool, "insert into hookgate.failing_steps (step, error, is_timeout) values ('archive', '', false)").await;
    let gateway = gateway(&database, &s3, ARCHIVE, Vec::new()).await;
    is_dropped(&pool, day(1)).await;
    eventually("the finding ends", 0, async || {
        count(&pool, "failing_steps").await
    })
    .await;
    assert_eq!(numbers(&s3, "archive/"), [1, 2, 3]);
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn startup_fails_if_the_archive_bucket_is_missing_or_versioned() {
    let (database, s3) = (database().await, S3::start().await);
    s3.quirk(Quirk::Versioning);
    for (url, cause) in [
        ("s3://hooks/archive", "ersioning"),
        ("s3://other/archive", "no bucket \"other\""),
    ] {
        let settings = settings(
            &database,
            &format!("[archive]\nurl = '{url}'\n{}", s3.section()),
        );
        let error = Gateway::builder()
            .settings(settings)
            .start()
            .await
            .unwrap_err()
            .to_string();
        assert!(
            error.starts_with("archive.url: ") && error.contains(cause),
            "{error}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits for crash recovery"]
async fn crashes_during_archiving_neither_lose_nor_duplicate_deliveries() {
    use_fresh_databases();
    let (database, s3) = (database().await, S3::start().await);
    let (pool, file) = (database.pool().await, format!("{ARCHIVE}{}", s3.section()));
    empty_day(&pool, day(1)).await;
    store(&pool, day(1), 1..=6, "1 + n % 2").await;
    // Each request is carried out, and the gateway never learns of it.
    for (action, suffix) in [
        (Action::Put, ".zst"),
        (Action::Get, ".zst"),
        (Action::Put, ".json"),
        (Action::Get, ".json"),
    ] {
        let is_struck =
            move |action_seen, name: &str| action_seen == action && name.ends_with(suffix);
        s3.fault(move |it| {
            is_struck(it.action, &it.name).then(|| Fault::HoldAnswer(CancellationToken::new()))
        });
        let (since, process) = (s3.requests().len(), Process::start(&database, &file));
        is_asked(&s3, since, action, suffix).await;
        drop(process);
        end_lease(&pool).await;
        assert_eq!(count(&pool, "deliveries").await, 6);
    }
    s3.heal();

    // The lock of a new legal hold stops the gateway between detaching the day and dropping it.
    let mut hold = pool.begin().await.unwrap();
    sqlx::query("select pg_advisory_xact_lock(hashtext('hookgate.legal_holds'))")
        .execute(&mut *hold)
        .await
        .unwrap();
    let process = Process::start(&database, &file);
    eventually("the day is detached", 0, async || {
        count(&pool, "deliveries").await
    })
    .await;
    drop(process);
    hold.rollback().await.unwrap();
    end_lease(&pool).await;
    assert_eq!(numbers(&s3, "archive/"), [1, 2, 3, 4, 5, 6]);

    // Meanwhile the bucket loses an object, and a crash of Postgres empties the ledger.
    s3.remove(
        s3.names("archive/github/")
            .iter()
            .find(|name| name.ends_with(".zst"))
            .unwrap(),
    );
    execute(
        &pool,
        "delete from hookgate.archiving_standard_20250101 where source <> 1",
    )
    .await;
    let gateway = gateway(&database, &s3, ARCHIVE, Vec::new()).await;
    is_dropped(&pool, day(1)).await;
    assert_eq!(
        (numbers(&s3, "archive/"), s3.names("archive/").len()),
        (vec![1, 2, 3, 4, 5, 6], 4)
    );
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn removing_the_archive_setting_blocks_expiry_until_an_operator_confirms_it() {
    let (database, s3) = (database().await, S3::start().await);
    let pool = database.pool().await;
    stop(gateway(&database, &s3, ARCHIVE, Vec::new()).await, &pool).await;
    let days = "select value / 86400000 from hookgate.limits where setting = 'retention.standard'";
    assert_eq!(number(&pool, days).await, 30);
    empty_day(&pool, day(1)).await;
    store(&pool, day(1), 1..=2, "1").await;

    let rolled_back = gateway(&database, &s3, "", Vec::new()).await;
    assert!(
        failure(&pool)
            .await
            .contains("no running gateway has `[archive]`")
    );
    assert_eq!(count(&pool, "deliveries").await, 2);
    let announced = get(&rolled_back, "configuration").await["announced"].clone();
    assert_eq!(
        announced["changes"],
        json!([{"setting": "archive.url", "from": "set", "to": "not set", "due_at": null}])
    );
    assert!(
        post(
            &rolled_back,
            "configuration/confirm",
            json!({"code": announced["code"]})
        )
        .await
        .0
        .is_success()
    );
    stop(rolled_back, &pool).await;

    let without = gateway(&database, &s3, "", Vec::new()).await;
    is_dropped(&pool, day(1)).await;
    eventually("the finding ends", 0, async || {
        count(&pool, "failing_steps").await
    })
    .await;
    assert_eq!(
        (number(&pool, days).await, s3.names("archive/").len()),
        (30, 0)
    );
    without.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn a_shared_prefix_or_changed_archive_url_loses_no_deliveries() {
    let (one, other, s3) = (database().await, database().await, S3::start().await);
    for (database, first) in [(&other, 11), (&one, 1)] {
        let pool = database.pool().await;
        empty_day(&pool, day(1)).await;
        store(&pool, day(1), first..=first + 1, "1").await;
        let gateway = gateway(database, &s3, ARCHIVE, Vec::new()).await;
        is_dropped(&pool, day(1)).await;
        stop(gateway, &pool).await;
    }
    let pool = one.pool().await;
    empty_day(&pool, day(1)).await;
    store(&pool, day(1), 2..=3, "1").await;
    let moved = gateway(
        &one,
        &s3,
        "[archive]\nurl = 's3://hooks/moved'\n",
        Vec::new(),
    )
    .await;
    is_dropped(&pool, day(1)).await;
    assert_eq!(
        (numbers(&s3, "archive/"), numbers(&s3, "moved/")),
        (vec![1, 2, 11, 12], vec![3])
    );
    moved.shutdown().await;
}
