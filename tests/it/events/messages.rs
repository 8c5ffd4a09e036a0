//! Tests that a published message's id depends on its content, and not on its position among the messages of a run.

use hookgate::{Context, HandlerError, Raw, on};
use serde_json::json;
use serde_json::value::RawValue;
use sqlx::PgPool;

use super::{all_done, former_key, key_of, operate, remove_origins, replay_first};
use crate::support::gateway::{Signed, start};
use crate::support::postgres::database;
use crate::support::work::execute;

/// Publishes the rows of the table `line`.
async fn publish_lines(_: Raw, cx: &mut Context) -> Result<(), HandlerError> {
    let lines: Vec<String> = sqlx::query_scalar("select json from line order by n")
        .fetch_all(cx.tx().await?)
        .await?;
    for line in lines {
        cx.publish("booked", RawValue::from_string(line)?).await?;
    }
    Ok(())
}

async fn set_lines(pool: &PgPool, lines: &[&str]) {
    execute(
        pool,
        "create table if not exists line (n serial, json text); delete from line",
    )
    .await;
    sqlx::query("insert into line (json) select unnest($1::text[])")
        .bind(lines)
        .execute(pool)
        .await
        .unwrap();
}

/// Returns the id and the payload of each recorded message, oldest first.
async fn sent(pool: &PgPool) -> Vec<(String, String)> {
    all_done(pool).await;
    let sql = "select provider_id, convert_from(body, 'utf8') from hookgate.deliveries where event_type = 'booked' order by id";
    sqlx::query_as(sql).fetch_all(pool).await.unwrap()
}

/// The lines that a handler publishes in each run, and the messages that must come of them.
const RUNS: [(&[&str], &[&str]); 4] = [
    (
        &[r#"{"a":1,"b":2}"#, "7", "7"],
        &[r#"{"a":1,"b":2}"#, "7", "7"],
    ),
    (&["8"], &["8"]),
    (&["9", "7", r#"{"b": 2, "a": 1}"#, "8", "7"], &["9"]),
    (&["7", "7", "7"], &["7"]),
];

async fn run_and_replay(is_former: bool) {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(
        &database,
        "",
        vec![on("stripe", &["*"]).name("book").run(publish_lines)],
    )
    .await;
    let mut expected = Vec::<&str>::new();
    for (run, (lines, new)) in RUNS.into_iter().enumerate() {
        set_lines(&pool, lines).await;
        if run == 0 {
            operate(&gateway, "pause", json!({"handler": "book"})).await;
            Signed::stripe_event("evt_1", "a.b", "in_1")
                .send(gateway.ingest_addr().unwrap())
                .await;
            if is_former {
                remove_origins(&pool).await;
            }
            operate(&gateway, "resume", json!({"handler": "book"})).await;
        } else {
            replay_first(&gateway, &pool).await;
        }
        expected.extend(new);
        let payloads: Vec<String> = sent(&pool)
            .await
            .into_iter()
            .map(|(_, payload)| payload)
            .collect();
        assert_eq!(payloads, expected, "run {run}");
    }
    if is_former {
        // The ids must match those that the former release has already sent.
        let job = former_key(replay_first(&gateway, &pool).await, "book");
        for (position, (id, _)) in (0u32..).zip(sent(&pool).await) {
            let [sixteen, six, four] = [16u64, 6, 4].map(u64::to_be_bytes);
            let parts: [&[u8]; 7] = [
                b"hookgate message 1\0",
                &sixteen,
                job.as_bytes(),
                &six,
                b"booked",
                &four,
                &position.to_be_bytes(),
            ];
            assert_eq!(id, key_of(&parts).to_string());
        }
    }
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_forced_replay_sends_the_messages_that_are_new_and_no_others() {
    run_and_replay(false).await;
}

#[tokio::test]
async fn a_forced_replay_sends_only_new_messages_if_they_were_numbered_by_position() {
    run_and_replay(true).await;
}

#[tokio::test]
async fn a_named_message_is_sent_once_although_its_payload_changes() {
    async fn stamped(_: Raw, cx: &mut Context) -> Result<(), HandlerError> {
        let (at, line) = (
            uuid::Uuid::new_v4(),
            if cx.delivery().is_replay() {
                "line-2"
            } else {
                "line-1"
            },
        );
        cx.publish("booked", ("line-1", at)).id("line-1").await?;
        cx.publish("booked", (line, at)).id(line).await
    }
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(
        &database,
        "",
        vec![on("stripe", &["*"]).name("book").run(stamped)],
    )
    .await;
    Signed::stripe_event("evt_1", "a.b", "in_1")
        .send(gateway.ingest_addr().unwrap())
        .await;
    replay_first(&gateway, &pool).await;
    let lines: Vec<String> = sent(&pool)
        .await
        .into_iter()
        .map(|(_, payload)| payload[2..8].to_owned())
        .collect();
    assert_eq!(lines, ["line-1", "line-2"]);
    gateway.shutdown().await;
}
