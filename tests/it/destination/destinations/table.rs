//! Forwards to a Postgres table.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;
use hookgate::Running;
use hookgate::config::{Mode, Settings};
use serde_json::json;
use sqlx::PgPool;
use sqlx::types::Json;

use super::faulty_proxy::{FaultyProxy, Loss};
use super::fixture::{DestinationFixture, forward};
use super::{Fault, Received, SECRET, Server};
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, gateway_builder, toml};
use crate::support::pgbouncer;
use crate::support::postgres::{TestDatabase, database, use_fresh_databases};
use crate::support::work::{attempts, execute, last_error, make_jobs_due, number, unfinished};

super::conformance::conformance!(Table);

/// A database of its own, reached by TCP.
struct Table {
    proxy: FaultyProxy,
    database: TestDatabase,
    pool: PgPool,
    user: String,
}

impl Server for Table {
    const UNREACHABLE: &str = "no connection to postgres://127.0.0.1:";
    const DEDUPLICATES: bool = true;
    const HAS_CASE: bool = false;
    const KEY_TTL: Duration = Duration::MAX;
    const REPLAY_REPLACES: bool = true;

    async fn with(fault: Fault) -> Option<Self> {
        use_fresh_databases();
        let database = database().await;
        let pool = database.pool().await;
        let user = database.options().get_username().to_owned();
        let proxy = FaultyProxy::losing(
            database.address(),
            fault,
            Loss {
                after: b"commit\0",
                is_silent: false,
            },
        );
        if fault == Fault::Refusing {
            execute(
                &pool,
                &format!(
                    "alter database {} set default_transaction_read_only = on",
                    database.name()
                ),
            )
            .await;
        }
        Some(Self {
            proxy,
            database,
            pool,
            user,
        })
    }

    async fn recover(&mut self) {
        self.proxy.open();
        execute(
            &self.pool,
            &format!(
                "begin read write; alter database {} reset all; commit",
                self.database.name()
            ),
        )
        .await;
    }

    fn settings(&self) -> String {
        format!(
            "to = 'postgres://{}:{SECRET}@{}/{}'\ntable = 'events'",
            self.user,
            self.proxy.addr,
            self.database.name()
        )
    }

    /// The gateway's own, which must not count.
    fn variables(&self) -> Vec<(String, String)> {
        vec![("PGSSLMODE".into(), "verify-full".into())]
    }

    fn proxies(&self) -> &[FaultyProxy] {
        std::slice::from_ref(&self.proxy)
    }

    async fn received(&self) -> Vec<Received> {
        let rows = sqlx::query_as("select headers, body from public.events order by written_in");
        let rows: Vec<(Json<_>, Vec<u8>)> = rows.fetch_all(&self.pool).await.unwrap();
        rows.into_iter()
            .map(|(Json(headers), body)| Received { headers, body })
            .collect()
    }
}

const PATIENT: &str = "retry = ['1h']\nattempts = 20\nbreaker = false";

/// Starts a gateway that writes to `table`, at `to`.
async fn start(database: &TestDatabase, to: &TestDatabase, table: &str, more: &str) -> Running {
    let forward = format!(
        "[[forward]]\nname = 'app'\nfrom = '*'\nto = '{}'\ntable = '{table}'\n{more}",
        to.url()
    );
    let settings =
        Settings::from_toml(&toml(database, &forward), &BTreeMap::new(), Mode::Dev).unwrap();
    gateway_builder().settings(settings).start().await.unwrap()
}

async fn texts(pool: &PgPool, query: &'static str) -> Vec<Option<String>> {
    sqlx::query_scalar(query).fetch_all(pool).await.unwrap()
}

#[tokio::test]
async fn bytes_are_kept_and_json_is_queryable_where_postgres_can_hold_it() {
    let fixture = DestinationFixture::<Table>::with(Fault::None, PATIENT)
        .await
        .unwrap();
    let bodies: [&[u8]; 7] = [
        br#"{"n":12345678901234567890.123456789}"#,
        b"\xef\xbb\xbf{\"n\":1}",
        br#"{"n":2,"text":"\u0000"}"#,
        br#"{"n":1e999999999}"#,
        br#"{"n":"\ud800"}"#,
        b"{\"n\":\"\xff\0\"}",
        b"n='); drop table events; --",
    ];
    let events: Vec<_> = (0..)
        .zip(bodies)
        .map(|(n, body)| Signed::standard(&format!("evt_{n}"), body))
        .collect();
    futures_util::future::join_all(events.iter().map(|event| fixture.post(event))).await;
    fixture.settle().await;
    assert_eq!(attempts(&fixture.pool).await, vec![(1, "ok".to_owned()); 7]);
    let rows = sqlx::query_as("select body, payload->>'n' from events order by event_id");
    let rows: Vec<(Vec<u8>, Option<String>)> = rows.fetch_all(&fixture.server.pool).await.unwrap();
    assert_eq!(
        rows.iter().map(|(body, _)| &body[..]).collect::<Vec<_>>(),
        bodies
    );
    let numbers: Vec<_> = rows.iter().filter_map(|(_, n)| n.as_deref()).collect();
    assert_eq!(
        numbers,
        ["12345678901234567890.123456789", "1", "2", "\u{fffd}"]
    );
    let text = "select payload->>'text' from events where event_id = 'evt_2'";
    assert_eq!(
        texts(&fixture.server.pool, text).await,
        [Some("\u{fffd}".to_owned())]
    );
    fixture.gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: needs PgBouncer"]
async fn two_gateways_write_a_row_for_each_event_of_a_batch_into_their_own_database_through_a_pooler()
 {
    use_fresh_databases();
    let database = database().await;
    let through = pgbouncer::before(&database).unwrap_or_else(|| database.clone());
    let more = "[source.gocardless]\nprovider = 'gocardless'\nsecrets = ['secret-of-gocardless']";
    let table = r#"App."Web ""hooks""""#;
    let gateways = [
        start(&database, &through, table, more).await,
        start(&database, &through, table, more).await,
    ];
    for (gateway, ids) in gateways.iter().zip([0..20, 10..30]) {
        let event = |n| json!({ "id": format!("EV{n}"), "resource_type": "payments", "action": "paid_out" });
        let body = json!({ "events": ids.map(event).collect::<Vec<_>>() })
            .to_string()
            .into_bytes();
        let batch = Signed::new(
            "gocardless",
            "gocardless",
            "secret-of-gocardless",
            Default::default(),
            "",
            body,
        );
        batch
            .send_with_retries(gateway.ingest_addr().unwrap())
            .await;
    }
    let pool = database.pool().await;
    eventually("all is done", 0, async || unfinished(&pool).await).await;
    assert_eq!(
        attempts(&pool).await,
        vec![(1, "ok".to_owned()); 30],
        "{}",
        last_error(&pool).await
    );
    let rows = r#"select count(*) from app."Web ""hooks""" where payload->>'id' = event_id"#;
    assert_eq!(number(&pool, rows).await, 30);
    for gateway in gateways {
        gateway.shutdown().await;
    }
}

#[tokio::test]
async fn each_table_error_includes_the_sql_that_fixes_it() {
    let mut server = Table::with(Fault::None).await.unwrap();
    server.user = format!("writer_{}", server.database.name());
    execute(
        &server.pool,
        &format!(
            "create role {} login; revoke create on schema public from public",
            server.user
        ),
    )
    .await;
    let forward = forward(&server, "app", "*", PATIENT);
    let fixture = DestinationFixture::with_forwards(server, database().await, &forward).await;
    let target = &fixture.server.pool;
    // Sends an event, expects a failure, and runs what the error says after `before`.
    let apply_suggested_fix = async |id: &str, expected: &str, before: &str| {
        let tried = attempts(&fixture.pool).await.len();
        fixture.send(id).await;
        eventually("an attempt", tried + 1, async || {
            attempts(&fixture.pool).await.len()
        })
        .await;
        let error = last_error(&fixture.pool).await;
        assert!(error.contains(expected), "{error}");
        execute(
            target,
            error.split_once(before).unwrap().1.trim_matches('`'),
        )
        .await;
        fixture.settle().await;
    };
    apply_suggested_fix("evt_1", "does not exist, and can't be created", "run: ").await;
    execute(
        target,
        &format!("revoke insert on events from {}", fixture.server.user),
    )
    .await;
    apply_suggested_fix("evt_2", "permission denied", "needs: ").await;
    execute(target, "alter table events drop constraint events_pkey").await;
    apply_suggested_fix("evt_3", "has no unique key on `webhook_id`", "run ").await;
    execute(target, "alter table events add id bigserial").await;
    apply_suggested_fix("evt_4", "permission denied for sequence", "needs: ").await;
    assert_eq!(fixture.server.received().await.len(), 4);
    fixture.gateway.shutdown().await;
}

#[tokio::test]
async fn no_body_is_lost_in_a_table_that_has_only_payload() {
    let fixture = DestinationFixture::<Table>::with(Fault::None, PATIENT)
        .await
        .unwrap();
    let target = &fixture.server.pool;
    execute(
        target,
        "create table public.events (webhook_id text primary key, payload jsonb)",
    )
    .await;
    let mut gzip = GzEncoder::new(Vec::new(), Compression::default());
    gzip.write_all(br#"{"n":1}"#).unwrap();
    fixture
        .post(&Signed::standard("evt_1", gzip.finish().unwrap()).with("content-encoding", "gzip"))
        .await;
    fixture.settle().await;
    assert_eq!(
        texts(target, "select payload->>'n' from events").await,
        [Some("1".to_owned())]
    );

    fixture.post(&Signed::standard("evt_2", "n=2")).await;
    fixture
        .post(&Signed::standard("evt_3", r#"{"n":1e999999999}"#))
        .await;
    eventually("each was tried", 3, async || {
        attempts(&fixture.pool).await.len()
    })
    .await;
    assert_eq!(number(target, "select count(*) from events").await, 1);
    let error = last_error(&fixture.pool).await;
    execute(
        target,
        error.split_once("run ").unwrap().1.trim_matches('`'),
    )
    .await;
    fixture.settle().await;
    assert_eq!(number(target, "select count(body) from events").await, 2);
    fixture.gateway.shutdown().await;
}

#[tokio::test]
async fn a_table_name_that_differs_only_in_case_fails_with_advice_to_quote_it() {
    let fixture = DestinationFixture::<Table>::with(Fault::None, PATIENT)
        .await
        .unwrap();
    execute(
        &fixture.server.pool,
        r#"create table public."Events" (webhook_id text primary key, body bytea)"#,
    )
    .await;
    fixture.send("evt_1").await;
    assert_eq!(
        fixture.first_attempt().await,
        ("failed".to_owned(), Some(503))
    );
    let error = last_error(&fixture.pool).await;
    assert!(
        error.contains(r#"write table = '"public"."Events"'"#),
        "{error}"
    );
    fixture.gateway.shutdown().await;
}

#[tokio::test]
async fn a_table_keeps_its_own_columns_and_rules_and_a_replay_rewrites_the_row() {
    let fixture = DestinationFixture::<Table>::with(Fault::None, PATIENT)
        .await
        .unwrap();
    let own = "create table public.events (id bigserial primary key, webhook_id uuid unique, payload jsonb, note text, \
               constraint wanted check (payload->>'id' <> 'evt_private'))";
    execute(&fixture.server.pool, own).await;
    let sent = futures_util::future::join_all(
        ["evt_1", "evt_private", "evt_2"].map(|id| fixture.send(id)),
    )
    .await;
    eventually("each was tried", 3, async || {
        attempts(&fixture.pool).await.len()
    })
    .await;
    let errors = texts(
        &fixture.pool,
        "select status || ' ' || error from hookgate.attempts where outcome <> 'ok'",
    )
    .await;
    let [Some(error)] = &errors[..] else {
        panic!("{errors:?}")
    };
    assert!(
        error.starts_with("422") && error.contains("wanted") && !error.contains("evt_private"),
        "{error}"
    );

    execute(
        &fixture.server.pool,
        "update events set payload = '{}', note = 'read'; alter table events drop constraint wanted",
    )
    .await;
    fixture.force_replay(&sent[0]).await;
    make_jobs_due(&fixture.pool).await;
    fixture.settle().await;
    let rows = texts(
        &fixture.server.pool,
        "select concat(payload->>'id', '/', note) from events",
    )
    .await;
    let mut rows: Vec<String> = rows.into_iter().flatten().collect();
    rows.sort();
    assert_eq!(rows, ["/read", "evt_1/read", "evt_private/"]);
    fixture.gateway.shutdown().await;
}

#[test]
fn an_invalid_table_forward_is_rejected_without_showing_its_password() {
    for (lines, expected) in [
        (
            "to = 'postgres://me:hunter2@db/app'",
            "`forward.app.table` is missing",
        ),
        (
            "to = 'postgres://me:hunter2@db/app'\ntable = 'web-hooks'",
            "double quotes",
        ),
        (
            "to = 'postgres://me:hunter2@db/app'\ntable = 'hookgate.jobs'",
            "the gateway's own tables",
        ),
        (
            "to = 'postgres://me:hunter2@db/app?sslmod=require'\ntable = 'a'",
            "`sslmod`",
        ),
        ("to = 'postgres://me:1/hunter2@db/app'\ntable = 'a'", "%2F"),
        (
            "to = 'http://app'\nsign = 'none'\ntable = 'a'",
            "is for a Postgres table",
        ),
    ] {
        let text = format!("[[forward]]\nname = 'app'\nfrom = '@outbox'\n{lines}");
        let refused = Settings::from_toml(&text, &BTreeMap::new(), Mode::Serve)
            .unwrap_err()
            .to_string();
        assert!(
            refused.contains(expected) && !refused.contains("hunter2"),
            "{refused}"
        );
    }
}

#[tokio::test]
async fn the_next_write_adapts_to_an_added_dropped_or_retyped_column() {
    let fixture =
        DestinationFixture::<Table>::with(Fault::None, &format!("{PATIENT}\nconcurrency = 1"))
            .await
            .unwrap();
    let changes = [
        "create table public.events (webhook_id text primary key, payload jsonb, tenant text)",
        "alter table events add event_id text",
        "alter table events drop tenant",
        "alter table events alter webhook_id type uuid using webhook_id::uuid",
        "alter table events add source text not null default ''; alter table events alter source drop default",
    ];
    for (n, change) in changes.into_iter().enumerate() {
        execute(&fixture.server.pool, change).await;
        fixture.send(&format!("evt_{n}")).await;
        eventually(change, vec![(1, "ok".to_owned()); n + 1], async || {
            attempts(&fixture.pool).await
        })
        .await;
    }
    let filled = texts(
        &fixture.server.pool,
        "select event_id from events order by payload->>'id'",
    )
    .await;
    assert_eq!(
        filled.iter().map(Option::is_some).collect::<Vec<_>>(),
        [false, true, true, true, true]
    );
    fixture.gateway.shutdown().await;
}
