//! Legal holds and unfinished jobs keep deliveries in Postgres, and `archive.keep` ends their time in the bucket.

use serde_json::json;

use super::{ARCHIVE, attempt, empty_day, gateway, is_dropped, lines, numbers, stop, store};
use crate::support::days::{day, id};
use crate::support::eventually::eventually;
use crate::support::operator::{get, post};
use crate::support::postgres::database;
use crate::support::rows::count;
use crate::support::s3::S3;
use crate::support::work::execute;

#[tokio::test(flavor = "multi_thread")]
async fn days_with_a_legal_hold_or_unfinished_job_are_archived_before_rows_are_deleted() {
    let (database, s3) = (database().await, S3::start().await);
    let pool = database.pool().await;
    let first = gateway(&database, &s3, ARCHIVE, Vec::new()).await;
    let (_, hold) = post(
        &first,
        "legal-holds",
        json!({"filter": {"ordering_key": "2"}, "reason": "a case"}),
    )
    .await;
    stop(first, &pool).await;
    for (day, numbers) in [(day(1), 4..=5), (day(2), 1..=3)] {
        empty_day(&pool, day).await;
        store(&pool, day, numbers, "1").await;
    }
    let job = format!(
        "insert into hookgate.jobs (delivery, event, subscription, run, retention, class, state)
         values ('{}', 0, 1, 0, 'standard', 0, 'held')",
        id(day(1), 4)
    );
    execute(&pool, &job).await;

    s3.stop();
    let away = gateway(&database, &s3, ARCHIVE, Vec::new()).await;
    eventually("a pass has failed", 1, async || {
        count(&pool, "failing_steps where step = 'archive'").await
    })
    .await;
    assert_eq!(count(&pool, "deliveries").await, 5);
    stop(away, &pool).await;
    s3.resume();

    let second = gateway(&database, &s3, ARCHIVE, Vec::new()).await;
    eventually("only the held one is left of its day", 3, async || {
        count(&pool, "deliveries").await
    })
    .await;
    assert_eq!(numbers(&s3, "archive/"), [1, 2, 3]);
    stop(second, &pool).await;

    attempt(&pool, id(day(2), 2), 1).await;
    attempt(&pool, id(day(1), 4), 0).await;
    execute(&pool, "delete from hookgate.jobs").await;
    let release = format!(
        "update hookgate.legal_holds set released_at = now(), released_by = '' where id = {}",
        hold["id"]
    );
    execute(&pool, &release).await;
    let third = gateway(&database, &s3, ARCHIVE, Vec::new()).await;
    is_dropped(&pool, day(2)).await;
    assert_eq!(numbers(&s3, "archive/"), [4, 5, 1, 2, 3]);
    let attempts = Vec::from_iter(
        lines(&s3, "archive/")
            .iter()
            .map(|line| line["attempts"].as_array().unwrap().len()),
    );
    assert_eq!(attempts, [1, 0, 0, 1, 0]);
    third.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shorter_archive_keep_needs_confirmation_and_respects_legal_holds() {
    let (database, s3) = (database().await, S3::start().await);
    let pool = database.pool().await;
    empty_day(&pool, day(1)).await;
    store(&pool, day(1), 1..=4, "1 + n % 2").await;
    let first = gateway(&database, &s3, ARCHIVE, Vec::new()).await;
    is_dropped(&pool, day(1)).await;
    let (status, _) = post(
        &first,
        "legal-holds",
        json!({"filter": {"source": "github"}, "reason": "a case"}),
    )
    .await;
    assert!(status.is_success());
    stop(first, &pool).await;

    let shorter = format!("{ARCHIVE}keep = '100d'\n");
    let second = gateway(&database, &s3, &shorter, Vec::new()).await;
    let passed = "archive_writer where token is null and equipped_at is not null";
    eventually("a pass has ended", 1, async || count(&pool, passed).await).await;
    assert_eq!(numbers(&s3, "archive/"), [1, 2, 3, 4]);
    let announced = get(&second, "configuration").await["announced"].clone();
    assert_eq!(
        (
            &announced["changes"][0]["from"],
            &announced["changes"][0]["to"]
        ),
        (&json!("for ever"), &json!("100d"))
    );
    assert!(
        post(
            &second,
            "configuration/confirm",
            json!({"code": announced["code"]})
        )
        .await
        .0
        .is_success()
    );
    stop(second, &pool).await;

    let third = gateway(&database, &s3, &shorter, Vec::new()).await;
    eventually("one object is left", 1, async || {
        count(&pool, "archive_objects").await
    })
    .await;
    assert_eq!(numbers(&s3, "archive/"), [2, 4]);
    third.shutdown().await;
}
