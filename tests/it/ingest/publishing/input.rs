//! What `hookgate.publish` takes and refuses. Whatever it takes must get through the relay.

use hookgate::{Context, HandlerError, Raw, on};
use serde_json::json;
use sqlx::AssertSqlSafe;

use super::{all_done, forward};
use crate::support::destination::Destination;
use crate::support::gateway::start;
use crate::support::postgres::database;
use crate::support::rows::count;
use crate::support::work::{dead_reasons, execute};

#[tokio::test]
async fn publish_rejects_invalid_arguments_with_the_cause() {
    let database = database().await;
    let pool = database.pool().await;
    for (arguments, part) in [
        ("null, '{}'", "NULL is not a topic"),
        ("'', '{}'", "is not a topic"),
        ("'order paid', '{}'", "'order paid' is not a topic"),
        ("repeat('é', 101), '{}'", "1 to 200 bytes"),
        ("'compensate.refund', '{}'", "undo the steps"),
        ("'a', null", "the payload is null"),
        ("'a', 'words'", "not JSON"),
        (
            "'a', repeat('[', 500000) || repeat(']', 500000)",
            "nested too deeply",
        ),
        ("'a', 17", "has the type integer"),
        ("'a', to_json(repeat('x', 1048575))", "has 1048577 bytes"),
        ("'a', '{}', key => repeat('é', 257)", "more than 512 bytes"),
        ("'a', '{}', id => ''", "the id is empty"),
    ] {
        let called = sqlx::raw_sql(AssertSqlSafe(format!(
            "select hookgate.publish({arguments})"
        )))
        .execute(&pool)
        .await;
        let error = called.expect_err(arguments).into_database_error().unwrap();
        assert_eq!(
            error.code().as_deref(),
            Some("22023"),
            "{arguments}: {error}"
        );
        assert!(error.message().contains(part), "{arguments}: {error}");
    }
    assert_eq!(count(&pool, "outbox").await, 0);
}

#[tokio::test]
async fn unusual_but_valid_messages_are_delivered_unchanged() {
    let database = database().await;
    let (pool, mut destination) = (database.pool().await, Destination::answering(&[]).await);
    let settings = format!("{}ordering_key = ['json:/none']\n", forward(&destination));
    let gateway = start(&database, &settings, Vec::new()).await;
    let payloads = [
        r#" {"b": 1e999999, "a": "\u0000", "a": 12345678901234567890123} "#.to_owned(),
        "null".to_owned(),
        format!("{}{}", "[".repeat(1000), "]".repeat(1000)),
        format!("\"{}\"", "x".repeat((1 << 20) - 2)),
    ];
    for (payload, cast) in payloads.iter().zip(["text", "varchar", "json", "jsonb"]) {
        let sql = format!(
            r"select hookgate.publish(repeat('é', 100), $1::{cast}, E'\r\n''é' || repeat('k', 507))"
        );
        sqlx::query(AssertSqlSafe(sql))
            .bind(payload)
            .execute(&pool)
            .await
            .expect(cast);
        assert!(
            destination.next().await.body == payload.as_bytes(),
            "{cast}"
        );
    }
    execute(&pool, "select hookgate.publish('.', '1', key => '')").await;
    assert_eq!(&destination.next().await.body[..], b"1");
    all_done(&pool).await;
    assert_eq!(dead_reasons(&pool).await, [""; 0]);
    gateway.shutdown().await;
}

#[tokio::test]
async fn publish_accepts_the_same_topics_in_sql_and_in_rust() {
    async fn announce(raw: Raw, cx: &mut Context) -> Result<(), HandlerError> {
        let event: serde_json::Value = serde_json::from_slice(&raw.0)?;
        cx.publish(event["topic"].as_str().unwrap_or_default(), 1)
            .await
    }
    let database = database().await;
    let pool = database.pool().await;
    let handler = on("stripe", &["*"]).name("announce").run(announce);
    // The characters on both sides of each border of the rule.
    let is_odd =
        |code: u32| char::from_u32(code).is_some_and(|c| c.is_control() || c.is_whitespace());
    let borders = (2..0x11_0000)
        .filter(|code| is_odd(*code) != is_odd(code - 1))
        .flat_map(|code| [code - 1, code]);
    let topics = borders.filter_map(char::from_u32).map(|c| format!("a{c}"));
    for topic in topics.chain([String::new(), "a".repeat(200), "a".repeat(201)]) {
        let event = hookgate::testing::event("stripe", "a.b", json!({ "topic": topic }));
        let in_rust = hookgate::testing::run(&handler, event, &pool)
            .await
            .unwrap()
            .error
            .is_none();
        let in_sql = sqlx::query("select hookgate.publish($1, '1')")
            .bind(&topic)
            .execute(&pool)
            .await
            .is_ok();
        assert_eq!(in_sql, in_rust, "{topic:?}");
    }
}
