//! Tests the dashboard's queries: counts over time, the backlog, the audit trail and search.

use chrono::{DateTime, TimeDelta, Utc};
use http::StatusCode;
use serde_json::{Value, json};
use uuid::Uuid;

use super::rows::{self, Delivery, first_id};
use super::{Api, local};
use crate::support::plans;
use crate::support::work::execute;

/// Inserts a delivery, and sets both the timestamp in its id and its `received_at` column to `at`.
async fn received(api: &Api, source: i32, at: DateTime<Utc>, n: u128) -> Uuid {
    let id = Uuid::from_u128(first_id(at).as_u128() + n);
    let id = Delivery {
        id,
        ..Delivery::default()
    }
    .insert(&api.pool, source)
    .await;
    sqlx::query("update hookgate.deliveries set received_at = $2 where id = $1")
        .bind(id)
        .bind(at)
        .execute(&api.pool)
        .await
        .unwrap();
    id
}

fn millis((seconds, nanos): (u64, u32)) -> i64 {
    (seconds * 1000 + u64::from(nanos / 1_000_000)) as i64
}

fn sum(rows: &Value, member: &str) -> i64 {
    rows.as_array()
        .unwrap()
        .iter()
        .map(|row| row[member].as_i64().unwrap())
        .sum()
}

#[tokio::test]
async fn traffic_is_counted_by_step_source_and_handler() {
    let api = Api::open().await;
    let (stripe, github) = (
        rows::source(&api.pool, "stripe").await,
        rows::source(&api.pool, "github").await,
    );
    let billing = rows::handler(&api.pool, "billing", stripe).await;
    // Round down to the start of the minute, so that the deliveries below are all counted in the same minute.
    let now = DateTime::from_timestamp(Utc::now().timestamp() / 60 * 60, 0).unwrap();
    let first = received(&api, stripe, now, 1).await;
    received(&api, stripe, now, 2).await;
    let other = received(&api, github, now + TimeDelta::milliseconds(1), 3).await;
    for _ in 0..3 {
        rows::copy(&api.pool, first).await;
    }
    rows::attempt(&api.pool, first, billing, 1, "failed").await;
    rows::attempt(&api.pool, first, billing, 2, "ok").await;

    let counted = api.read("/api/v1/traffic?step=1m").await;
    let counts = |row: &Value| {
        (
            row["source"].clone(),
            row["deliveries"].clone(),
            row["copies"].clone(),
        )
    };
    let sources: Vec<_> = counted["sources"]
        .as_array()
        .unwrap()
        .iter()
        .map(counts)
        .collect();
    assert_eq!(
        sources,
        [
            (json!("github"), json!(1), json!(0)),
            (json!("stripe"), json!(2), json!(3))
        ]
    );
    assert_eq!(
        counted["sources"][0]["at"],
        now.format("%FT%T.000000Z").to_string()
    );
    assert_eq!(
        (
            sum(&counted["handlers"], "done"),
            sum(&counted["handlers"], "failed")
        ),
        (1, 1)
    );
    assert_eq!(
        (&counted["next"], &counted["step_seconds"]),
        (&Value::Null, &json!(60))
    );

    let newest = api.read(&format!("/api/v1/traffic?after={other}")).await;
    assert_eq!(sum(&newest["sources"], "deliveries"), 1);
    assert_eq!(
        api.get("/api/v1/traffic?step=hourly").await.status,
        StatusCode::BAD_REQUEST
    );
}

#[tokio::test]
async fn the_backlog_counts_queued_failing_and_dead_jobs_per_handler() {
    let api = Api::open().await;
    let source = rows::source(&api.pool, "stripe").await;
    let (billing, mail) = (
        rows::handler(&api.pool, "billing", source).await,
        rows::handler(&api.pool, "mail", source).await,
    );
    rows::handler(&api.pool, "idle", source).await;
    let id = rows::delivery(&api.pool, source).await;
    rows::job(&api.pool, id, billing, 0, "ready").await;
    rows::job(&api.pool, id, billing, 1, "waiting").await;
    rows::dead(&api.pool, id, mail).await;
    execute(
        &api.pool,
        "update hookgate.jobs set failures = 3 where state = 'waiting'",
    )
    .await;
    execute(&api.pool, "update hookgate.dead set reason = 'cancelled'").await;

    let items = api.read("/api/v1/backlog").await["items"].clone();
    assert_eq!(items[0]["handler"], "billing");
    assert_eq!(items[0]["jobs"], json!({"ready": 1, "waiting": 1}));
    assert!(
        items[0]["overdue_seconds"]
            .as_f64()
            .is_some_and(|seconds| seconds > 0.0)
    );
    assert_eq!(
        (&items[0]["failing"], &items[0]["cancelled"]),
        (&json!(1), &json!(0))
    );
    let received = items[0]["oldest_received_at"]
        .as_str()
        .map(str::parse::<DateTime<Utc>>)
        .unwrap()
        .unwrap();
    assert_eq!(
        received.timestamp_millis(),
        id.get_timestamp().map(|at| millis(at.to_unix())).unwrap()
    );
    let mail = json!({"handler": "mail", "jobs": {}, "failing": 0, "dead": 1, "cancelled": 1,
                      "oldest_received_at": null, "overdue_seconds": null});
    assert_eq!(items[1], mail);
    assert_eq!(items.as_array().unwrap().len(), 2);
}

#[tokio::test]
async fn the_audit_trail_is_shown_newest_first() {
    let api = Api::open().await;
    for act in ["pause", "resume", "pause"] {
        let request =
            local("POST", &format!("/api/v1/{act}")).header("content-type", "application/json");
        let answer = api
            .send(request.body(r#"{"all": true}"#.into()).unwrap())
            .await;
        assert_eq!(answer.status, StatusCode::OK, "{}", answer.text());
    }
    let first = api.read("/api/v1/audit?limit=2").await;
    assert_eq!(first["items"].as_array().unwrap().len(), 2);
    assert_eq!(first["items"][0]["actor"], "local");
    let next = first["next"].as_str().unwrap();
    let second = api
        .read(&format!("/api/v1/audit?limit=2&cursor={next}"))
        .await;
    assert_eq!(
        (second["items"].as_array().unwrap().len(), &second["next"]),
        (1, &Value::Null)
    );
    assert!(second["items"][0]["id"].as_i64() < first["items"][1]["id"].as_i64());
}

#[tokio::test]
async fn a_search_finds_ids_objects_and_parts_of_event_types() {
    let api = Api::open().await;
    let source = rows::source(&api.pool, "stripe").await;
    let of = |event_type, provider_id| Delivery {
        event_type,
        provider_id,
        ..Delivery::default()
    };
    let paid = of("invoice.paid", Some("evt_1"))
        .insert(&api.pool, source)
        .await;
    let sent = of("Parcel.Sent", Some("evt_2"))
        .insert(&api.pool, source)
        .await;
    rows::receipt(&api.pool, source, "evt_2", sent).await;
    let batch = r#"update hookgate.deliveries set ordering_key = 'in_7', batch = '[{"id": "m_1", "type": "opened", "key": "k%"}]'
                    where event_type = 'invoice.paid'"#;
    execute(&api.pool, batch).await;

    let found = async |text: &str| api.ids(&format!("/api/v1/deliveries?search={text}")).await;
    execute(
        &api.pool,
        "update hookgate.deliveries set body = 'Zoë' where event_type = 'invoice.paid'",
    )
    .await;
    for text in [
        "evt_1",
        "in_7",
        "invoice",
        "PAID",
        "m_1",
        "open",
        "k%25",
        "Zo%C3%AB",
        &paid.to_string(),
    ] {
        assert_eq!(found(text).await, [paid.to_string()], "{text}");
    }
    for text in ["evt_2", "parcel"] {
        assert_eq!(found(text).await, [sent.to_string()], "{text}");
    }
    for text in ["evt", "in_", "%25", "_"] {
        assert!(found(text).await.is_empty(), "{text}");
    }
    assert_eq!(
        api.get("/api/v1/deliveries?search=a&id=b").await.status,
        StatusCode::BAD_REQUEST
    );
}

/// The maximum number of rows that a dashboard query may read. The test's tables are larger, so a full scan exceeds it.
const MAX_ROWS_READ: f64 = 40_000.0;

fn rows_read(node: &Value) -> f64 {
    let number = |name: &str| node[name].as_f64().unwrap_or_default();
    let own = match node["Relation Name"].as_str() {
        Some(_) => {
            (number("Actual Rows") + number("Rows Removed by Filter")) * number("Actual Loops")
        }
        None => 0.0,
    };
    own + node["Plans"]
        .as_array()
        .into_iter()
        .flatten()
        .map(rows_read)
        .sum::<f64>()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn among_a_hundred_thousand_deliveries_the_dashboard_reads_a_few_thousand() {
    let Some((server, _watchdog, database, pool)) = plans::stage().await else {
        return;
    };
    pool.close().await;
    // Open a new pool. `plans::stage` turns on the logging of query plans, but only for sessions that start later.
    let api = Api::on(database.pool().await, Vec::new());
    let source = rows::source(&api.pool, "stripe").await;
    let billing = rows::handler(&api.pool, "billing", source).await;
    let newest = first_id(Utc::now()).as_u128() >> 80;
    let crowd = format!(
        "insert into hookgate.deliveries (retention, id, source, received_at, method, target, headers, body, secret, event_type)
         select 'standard', (lpad(to_hex({newest} - i), 12, '0') || '70008000000000000000')::uuid, {source},
                to_timestamp(({newest} - i) / 1000.0), 'POST', '/in/stripe', '', '{{}}', 0, 'invoice.paid'
           from generate_series(1, 100000) i;
         insert into hookgate.attempts (retention, delivery, event, subscription, run, attempt, outcome, started_at, ended_at)
         select retention, id, 0, {billing}, 0, 1, 'ok', received_at, received_at from hookgate.deliveries;
         insert into hookgate.lanes (lane, subscription, label, state, class, pending, next_seq, due)
         select decode(md5('k' || i), 'hex'), {billing}, 'k' || i, case when i % 50 = 0 then 'halted' else 'idle' end, 0, 0, 1, now()
           from generate_series(1, 1000) i;
         analyze"
    );
    execute(&api.pool, &crowd).await;
    let log = server.data_folder().join("postgres.log");
    let from = std::fs::metadata(&log).expect("the log").len() as usize;

    let first = api.read("/api/v1/traffic?step=15m").await;
    assert_eq!(sum(&first["sources"], "deliveries"), 10_000, "a page");
    let second = api
        .read(&format!(
            "/api/v1/traffic?step=15m&cursor={}",
            first["next"].as_str().unwrap()
        ))
        .await;
    assert_eq!(
        (
            sum(&second["sources"], "deliveries"),
            sum(&second["handlers"], "done")
        ),
        (10_000, 10_000)
    );
    let views = [
        "deliveries?limit=100",
        "deliveries?search=nothing",
        "lanes?state=halted&limit=200",
        "backlog",
        "handlers",
        "audit",
    ];
    for view in views {
        api.read(&format!("/api/v1/{view}")).await;
    }
    let text =
        String::from_utf8_lossy(&std::fs::read(&log).expect("read the log")[from..]).into_owned();
    let logged = plans::plans(&text);
    assert!(logged.len() > views.len(), "{} plans", logged.len());
    for (text, plan) in logged {
        assert!(rows_read(&plan) <= MAX_ROWS_READ, "{text}: {plan:#}");
    }
    api.pool.close().await;
    server.stop().await.expect("stop Postgres");
}
