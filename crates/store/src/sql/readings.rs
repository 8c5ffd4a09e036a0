//! Queries for the table `readings`, which knows since when a source's events have been read in which way.
//!
//! Readings of the same source are rivals (`rivals.rs`).

use std::time::Duration;

use chrono::{DateTime, Utc};
use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use super::config::processes::RUNNING;
use super::gaps::{Period, REMEMBERED};
use super::retention::scope::is_held;
use super::rivals::Rivals;
use super::sql;

const READINGS: Rivals = Rivals {
    table: "hookgate.readings",
    subject: &["source"],
    counts: "true",
};

/// Where a process finds the types, keys and versions of a source's events.
#[derive(Debug)]
pub struct Reading<'a> {
    pub mark: i64,
    pub source: &'a str,
    pub provider: &'a str,
    pub keys: String,
    pub versions: String,
    /// Whether the source sets `ordering_key`, even to its provider's default.
    pub has_own_key: bool,
}

/// Notes the readings that a process has had for the time `age`. Its row in `processes` has their marks already.
pub async fn note(
    conn: &mut PgConnection,
    readings: &[Reading<'_>],
    age: Duration,
) -> sqlx::Result<()> {
    let query = "\
         with resumed as (
             update hookgate.readings set ended_at = null, cursor = default
              where has_rival and ended_at is not null and mark = any($2)
         ), rekeyed as (
             -- This column is not part of the mark, which earlier releases compute too.
             update hookgate.readings r set has_own_key = n.has_own_key
               from unnest($2::bigint[], $7::bool[]) as n(mark, has_own_key)
              where r.mark = n.mark and r.has_own_key <> n.has_own_key and r.ended_at is null
         )
         insert into hookgate.readings (began_at, mark, source, provider, keys, versions, has_own_key)
         select clock_timestamp() - $1 * interval '1 second', *
           from unnest($2::bigint[], $3::text[], $4::text[], $5::text[], $6::text[], $7::bool[]) order by 2
             on conflict do nothing";
    sql!(query, age.as_secs_f64())
        .bind_column(readings, |reading| reading.mark)
        .bind_column(readings, |reading| reading.source)
        .bind_column(readings, |reading| reading.provider)
        .bind_column(readings, |reading| reading.keys.as_str())
        .bind_column(readings, |reading| reading.versions.as_str())
        .bind_column(readings, |reading| reading.has_own_key)
        .run(&mut *conn)
        .await?;
    READINGS.note(conn).await
}

/// Like [`Rivals::given_up`], but nothing is given up while an intake log may still hold requests that were read so.
pub(super) fn given_up(processes: &str) -> String {
    format!(
        "{} and not exists (select from hookgate.processes where {RUNNING} and holds_requests and intake_log <> 'off')",
        READINGS.given_up(processes)
    )
}

/// A reading that is given up, compared with that of this process.
#[derive(Debug, Clone, FromRow)]
pub struct GivenUp {
    mark: i64,
    pub source: String,
    #[sqlx(flatten)]
    pub period: Period,
    cursor: Uuid,
    pub is_begun: bool,
    /// Whether the process has had its file all that time.
    pub has_outlived: bool,
    pub has_other_provider: bool,
    has_other_keys: bool,
    has_other_versions: bool,
    /// Since when there were both readings.
    both_since: DateTime<Utc>,
}

impl GivenUp {
    pub fn is_searched(&self) -> bool {
        self.cursor.is_max()
    }

    /// Since when jobs of both readings may have been compared, if their keys or versions differ.
    pub fn mixed_since(&self) -> Option<DateTime<Utc>> {
        (self.has_other_keys || self.has_other_versions).then_some(self.both_since)
    }
}

/// Locks the oldest reading that is given up for one of this process, except at the sources `unsettled`.
pub async fn lock_given_up(
    conn: &mut PgConnection,
    process: Uuid,
    unsettled: &[String],
) -> sqlx::Result<Option<GivenUp>> {
    let query = format!(
        "select g.mark, g.source, g.cursor, greatest(g.began_at, coalesce(g.ended_at, now()) - {REMEMBERED}) as began_at,
                coalesce(g.ended_at, clock_timestamp()) as ended_at, g.ended_at is not null as is_begun,
                (select file_since from hookgate.processes where id = $1) < g.began_at as has_outlived,
                g.provider <> e.provider as has_other_provider,
                (g.provider, g.keys) <> (e.provider, e.keys) as has_other_keys,
                (g.provider, g.versions) <> (e.provider, e.versions) as has_other_versions,
                greatest(g.began_at, e.began_at) as both_since
         {} and g.source <> all($2) order by g.began_at limit 1 for update of g skip locked",
        given_up("id = $1")
    );
    sql!(AssertSqlSafe(query), process, unsettled)
        .optional(conn)
        .await
}

/// Ends a reading's period, and keeps its keys and versions apart from later ones (see [`super::queue::lanes::take`]). The caller
/// has locked the registry.
pub async fn begin_search(conn: &mut PgConnection, reading: &GivenUp) -> sqlx::Result<()> {
    let query = "\
         with ended as (
             update hookgate.readings set ended_at = clock_timestamp() where mark = $1
             returning (extract(epoch from ended_at) * 1000000)::bigint as seq
         )
         update hookgate.subscriptions
            set placed_since = e.seq, versioned_since = case when $4 then e.seq else versioned_since end
           from ended e where ($3 or $4) and source = (select id from hookgate.sources where name = $2)";
    sql!(
        query,
        reading.mark,
        &reading.source,
        reading.has_other_keys,
        reading.has_other_versions
    )
    .run(conn)
    .await
}

/// Examines up to `limit` further deliveries of a reading's period, and returns those of its source.
pub async fn advance(
    conn: &mut PgConnection,
    reading: &GivenUp,
    limit: i64,
) -> sqlx::Result<Vec<Uuid>> {
    let (ids, cursor) = reading.period.next(conn, reading.cursor, limit).await?;
    let Period { began_at, ended_at } = reading.period;
    let query = "\
         with moved as (update hookgate.readings set cursor = $2 where mark = $1)
         select d.id from hookgate.deliveries d
          where d.id = any($3) and d.recorded_at between $5 and $6 and d.erased_at is null and d.restored_at is null
            and (select coalesce(template, id) from hookgate.sources where id = d.source)
                = (select id from hookgate.sources where name = $4)";
    sql!(
        query,
        reading.mark,
        cursor.unwrap_or(Uuid::max()),
        ids,
        &reading.source,
        began_at,
        ended_at
    )
    .values(conn)
    .await
}

pub async fn forget(conn: &mut PgConnection, reading: &GivenUp) -> sqlx::Result<()> {
    sql!(
        "delete from hookgate.readings where mark = $1",
        reading.mark
    )
    .run(conn)
    .await
}

/// Gives an event of a locked delivery another type, unless that could take the delivery out of a legal hold.
pub async fn retype(
    conn: &mut PgConnection,
    id: Uuid,
    event: i32,
    event_type: &str,
) -> sqlx::Result<()> {
    let query = format!(
        "update hookgate.deliveries d
            set event_type = case when $2 = 0 then $3 else event_type end,
                batch = jsonb_set(batch, array[$2::text, 'type'], to_jsonb($3))
          where id = $1
            and not (exists (select from hookgate.legal_holds where released_at is null and event is not null) and {})",
        is_held()
    );
    sql!(AssertSqlSafe(query), id, event, event_type)
        .run(conn)
        .await
}
