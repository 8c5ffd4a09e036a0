//! Queries for the repairs that operators have requested, and for missing events. A repair compares the provider's list
//! of events with those that the gateway received.

use chrono::{DateTime, Utc};
use hookgate_store::sql::sql;
use serde_json::Value;
use sqlx::{AssertSqlSafe, PgConnection};

use super::api::{MissingEvent, MissingType, Repair};

/// What has become of the events that the comparison `p` found missing. A plan shows them as it found them.
const FOUND: &str = "\
     select f.event_id, f.event_type, f.happened_at, f.key, coalesce(m.problem, case when p.is_plan then f.doubt end) as problem, m.gap,
            case when p.is_plan then case when f.doubt is null then 'missing' else 'in_doubt' end
                 when (select true from hookgate.receipts r where r.source = p.source and r.key = f.key) then 'recovered'
                 when (select in_doubt from hookgate.repair_gaps where id = m.gap) then 'in_doubt'
                 when m.gap is not null then 'lost'
                 when m.key is not null then 'missing'
                 else 'skipped' end as state
       from hookgate.repair_found f
       left join hookgate.missing_events m on not p.is_plan and m.source = p.source and m.key = f.key
      where f.pass = p.id";

/// Selects the newest `$2` repairs that meet `condition`.
fn repairs_where(condition: &str) -> AssertSqlSafe<String> {
    AssertSqlSafe(format!(
        "select p.id, p.name as source, p.is_plan as plan, p.state, p.asked_at, p.asked_by, p.asked_since, p.asked_until,
                p.before_source, p.gap, p.since, p.until, p.cut, p.listed, p.failure, p.ended_at, counts.*
           from (select p.*, s.name from hookgate.repair_passes p join hookgate.sources s on s.id = p.source
                  where p.cause = 'command' and {condition} order by p.id desc limit $2) p
          cross join lateral (
                select count(*) as missing, count(*) filter (where e.state = 'recovered') as recovered,
                       count(*) filter (where e.state = 'missing' and not p.is_plan) as still_missing,
                       count(*) filter (where e.state = 'lost') as lost,
                       count(*) filter (where e.state = 'in_doubt') as in_doubt,
                       min(e.problem) filter (where e.state <> 'recovered') as problem
                  from ({FOUND} offset 0) e) counts
          order by p.id desc"
    ))
}

pub(super) async fn repair(conn: &mut PgConnection, id: i64) -> sqlx::Result<Option<Repair>> {
    sql!(repairs_where("p.id = $1"), id, 1_i64)
        .optional(conn)
        .await
}

/// Lists the repairs with an id below `below`, newest first.
pub(super) async fn repairs(
    conn: &mut PgConnection,
    source: Option<&str>,
    below: i64,
    limit: i64,
) -> sqlx::Result<Vec<Repair>> {
    sql!(
        repairs_where("p.id < $1 and ($3::text is null or s.name = $3)"),
        below,
        limit,
        source
    )
    .all(conn)
    .await
}

pub(super) async fn exists(conn: &mut PgConnection, id: i64) -> sqlx::Result<bool> {
    sql!(
        "select exists (select from hookgate.repair_passes where id = $1 and cause = 'command')",
        id
    )
    .value(conn)
    .await
}

pub(super) async fn unfinished(conn: &mut PgConnection, source: &str) -> sqlx::Result<i64> {
    let query = "\
         select count(*) from hookgate.repair_passes p join hookgate.sources s on s.id = p.source
          where s.name = $1 and p.cause = 'command' and p.ended_at is null";
    sql!(query, source).value(conn).await
}

pub(super) async fn types(conn: &mut PgConnection, repair: i64) -> sqlx::Result<Vec<MissingType>> {
    let query = "\
         select event_type, count(*) as events from hookgate.repair_found where pass = $1
          group by event_type order by 2 desc, 1 limit 50";
    sql!(query, repair).all(conn).await
}

/// The event after which a page begins.
#[derive(Debug, Default)]
pub(super) struct After {
    pub(super) happened_at: Option<DateTime<Utc>>,
    pub(super) key: Vec<u8>,
}

const AFTER: &str =
    "($2::timestamptz is null or (happened_at, key) > ($2, $3)) order by happened_at, key limit $4";

/// Lists the events that a repair found missing, oldest first.
pub(super) async fn found(
    conn: &mut PgConnection,
    repair: i64,
    after: &After,
    limit: i64,
) -> sqlx::Result<Vec<MissingEvent>> {
    let query = format!(
        "select e.* from hookgate.repair_passes p, lateral ({FOUND}) e where p.id = $1 and {AFTER}"
    );
    sql!(
        AssertSqlSafe(query),
        repair,
        after.happened_at,
        after.key.as_slice(),
        limit
    )
    .all(conn)
    .await
}

/// Lists a source's events that are missing, or in a gap that is not dismissed, oldest first.
pub(super) async fn missing(
    conn: &mut PgConnection,
    source: &str,
    after: &After,
    limit: i64,
) -> sqlx::Result<Vec<MissingEvent>> {
    let query = format!(
        "select event_id, event_type, happened_at, key, problem, gap,
                case when gap is null then 'missing'
                     when (select in_doubt from hookgate.repair_gaps where id = m.gap) then 'in_doubt' else 'lost' end as state
           from hookgate.missing_events m
          where source = (select id from hookgate.sources where name = $1)
            and not exists (select from hookgate.repair_gaps g where g.id = m.gap and g.dismissed_at is not null)
            and {AFTER}"
    );
    sql!(
        AssertSqlSafe(query),
        source,
        after.happened_at,
        after.key.as_slice(),
        limit
    )
    .all(conn)
    .await
}

/// Describes gaps for the audit trail.
pub(super) async fn gaps(conn: &mut PgConnection, ids: &[i64]) -> sqlx::Result<Value> {
    let query = "\
         select coalesce(jsonb_agg(g order by g.id), '[]')
           from (select id, since, until, reason, events, in_doubt from hookgate.repair_gaps where id = any($1)) g";
    sql!(query, ids).value(conn).await
}

/// The provider of a source, if there is one of this name.
pub(super) async fn provider(
    conn: &mut PgConnection,
    source: &str,
) -> sqlx::Result<Option<String>> {
    sql!(
        "select provider from hookgate.sources where name = $1",
        source
    )
    .optional_value(conn)
    .await
}
