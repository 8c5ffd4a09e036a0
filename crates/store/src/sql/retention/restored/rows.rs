//! Inserts the rows of deliveries that come back from the archive.

use hookgate_config::template_of;
use serde_json::Value;
use sqlx::types::Json;
use sqlx::{AssertSqlSafe, PgConnection};

use super::DEAD_COLUMNS;
use crate::sql::config::sources::subscribe_endpoints;
use crate::sql::sql;

/// Rows as JSON objects, whose members have the names of the columns.
#[derive(Default)]
pub struct JsonRows {
    pub deliveries: Vec<Value>,
    /// The columns `headers` and `body` of each delivery.
    pub headers: Vec<Vec<u8>>,
    pub bodies: Vec<Vec<u8>>,
    pub attempts: Vec<Value>,
    pub copies: Vec<Value>,
    pub dead: Vec<Value>,
    /// Rows of `restored_events`.
    pub events: Vec<Value>,
}

/// Inserts the deliveries that Postgres lacks, with their history, and returns how many. An interrupted expiry may have
/// left some of that history, which is not doubled.
pub async fn insert(conn: &mut PgConnection, batch: &JsonRows) -> sqlx::Result<i64> {
    let copied = "retention, id, source, received_at, method, target, content_type, secret, provider_id, event_type,
        ordering_key, version, events, batch, no_dedup, conflict_with, own, filtered, recorded_at, data_key, repeats,
        erased_at, handler_keys, origins, reused, sender";
    let of_new = |table: &str, n: u8| {
        format!(
            "jsonb_populate_recordset(null::hookgate.{table}, ${n}) r where r.delivery in (select id from new)"
        )
    };
    let query = format!(
        "with new as (
             insert into hookgate.deliveries ({copied}, headers, body, restored_at)
             select {copied}, c.headers, c.body, now()
               from jsonb_populate_recordset(null::hookgate.deliveries, $1) with ordinality r
               join unnest($2::bytea[], $3::bytea[]) with ordinality as c(headers, body, n) on c.n = r.ordinality
                 on conflict do nothing returning id
         ), attempt as (
             insert into hookgate.attempts select r.* from {} on conflict do nothing
         ), copy as (
             insert into hookgate.copies select r.* from {}
                and not exists (select from hookgate.copies c where (c.retention, c.delivery) = (r.retention, r.delivery))
         ), job as (
             insert into hookgate.restored_dead ({DEAD_COLUMNS}) select {DEAD_COLUMNS} from {}
                and not exists (select from hookgate.dead x
                                 where (x.delivery, x.event, x.subscription, x.run) = (r.delivery, r.event, r.subscription, r.run))
                 on conflict do nothing
         ), event as (
             insert into hookgate.restored_events select r.* from {} on conflict do nothing
         )
         select count(*) from new",
        of_new("attempts", 4),
        of_new("copies", 5),
        of_new("restored_dead", 6),
        of_new("restored_events", 7)
    );
    let JsonRows {
        deliveries,
        headers,
        bodies,
        attempts,
        copies,
        dead,
        events,
    } = batch;
    sql!(
        AssertSqlSafe(query),
        Json(deliveries),
        headers,
        bodies,
        Json(attempts),
        Json(copies),
        Json(dead),
        Json(events)
    )
    .value(conn)
    .await
}

/// Makes later replays take numbers above `run`. They do anyway, unless the database is younger than the archive.
pub async fn reserve_runs(conn: &mut PgConnection, run: i32) -> sqlx::Result<()> {
    let query = "\
         select setval(s, $1) from cast(pg_get_serial_sequence('hookgate.replays', 'run') as regclass) as s
          where not exists (select from hookgate.replays where run >= $1) and $1 > 0
            and $1 > coalesce(pg_sequence_last_value(s), 0)";
    sql!(query, i64::from(run)).run(conn).await
}

/// Returns the id of the source with this name. An unknown one gets a row that any configuration overwrites, and so does
/// an endpoint's unknown template. An endpoint that is made here receives nothing.
pub async fn source(
    conn: &mut PgConnection,
    name: &str,
    provider: &str,
    tenant: Option<&str>,
) -> sqlx::Result<i32> {
    let query = "\
         insert into hookgate.sources (name, provider, tenant, is_template, template, release)
         select $1, $2, $3, $4, (select id from hookgate.sources where name = $5), 0
          where not exists (select from hookgate.sources where name = $1) on conflict do nothing";
    let template = template_of(name);
    if let Some(template) = template {
        sql!(query, template, provider, None::<&str>, true, None::<&str>)
            .run(conn)
            .await?;
    }
    sql!(query, name, provider, tenant, false, template)
        .run(conn)
        .await?;
    sql!("select id from hookgate.sources where name = $1", name)
        .value(conn)
        .await
}

/// Returns the id of each handler's subscription to the source. An unknown handler is inserted as retired, and an
/// unknown subscription as inactive, so neither changes where events go.
pub async fn subscriptions(
    conn: &mut PgConnection,
    source: i32,
    handlers: &[&str],
) -> sqlx::Result<Vec<(String, i32)>> {
    let declared: i32 = sql!(
        "select coalesce(template, id) from hookgate.sources where id = $1",
        source
    )
    .value(conn)
    .await?;
    let mut found = declared_subscriptions(conn, declared, handlers).await?;
    if declared != source {
        let parents: Vec<i32> = found.iter().map(|(_, parent)| *parent).collect();
        subscribe_endpoints(conn, &vec![source; parents.len()], &parents).await?;
        found = sql!(SUBSCRIPTIONS, source, handlers).all(conn).await?;
    }
    Ok(found)
}

const SUBSCRIPTIONS: &str = "\
     select h.name, u.id from hookgate.subscriptions u join hookgate.handlers h on h.id = u.handler
      where u.source = $1 and h.name = any($2)";

/// Like [`subscriptions`], for a source that is not an endpoint.
async fn declared_subscriptions(
    conn: &mut PgConnection,
    source: i32,
    handlers: &[&str],
) -> sqlx::Result<Vec<(String, i32)>> {
    let query = "\
         insert into hookgate.handlers (name, kind, sources, patterns, ordering, release, retired_at)
         select n.name, 'rust', (select name from hookgate.sources where id = $1), '{*}', 'none', 0, now()
           from unnest($2::text[]) as n(name) where not exists (select from hookgate.handlers h where h.name = n.name)
             on conflict do nothing";
    sql!(query, source, handlers).run(conn).await?;
    let query = "\
         insert into hookgate.subscriptions (source, handler, patterns, ordering, routing, active)
         select $1, h.id, h.patterns, h.ordering, h.routing, false from hookgate.handlers h
          where h.name = any($2) and not exists (select from hookgate.subscriptions u where (u.source, u.handler) = ($1, h.id))
             on conflict do nothing";
    sql!(query, source, handlers).run(conn).await?;
    sql!(SUBSCRIPTIONS, source, handlers).all(conn).await
}
