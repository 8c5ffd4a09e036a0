//! Queries for the table `readings`, which knows since when a source's events have been read in which way.
//!
//! A reading is *given up* once no running process has it, while one has an earlier reading of the same source.

use std::time::Duration;

use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use super::batch_events::{BatchEvent, BatchEvents};
use super::deliveries::Locked;
use super::missed::{Period, REMEMBERED};
use super::processes::RUNNING;
use super::statement::sql;

/// Notes the readings that a process has had for the time `age`, as sources and marks. Its row in `processes` has those marks already.
pub(crate) async fn note(conn: &mut PgConnection, sources: &[&str], marks: &[i64], age: Duration) -> sqlx::Result<()> {
    let query = format!(
        "with forgotten as (
             delete from hookgate.readings
              where mark in (select r.mark from hookgate.readings n join hookgate.readings r using (source)
                              where n.is_later and n.began_at < now() - {REMEMBERED} and r.began_at < n.began_at
                                and r.mark <> all($2)
                                for update of r skip locked)
         ), resumed as (
             update hookgate.readings set ended_at = null, cursor = default
              where is_later and ended_at is not null and mark = any($2)
         )
         insert into hookgate.readings (source, mark, began_at, is_later)
         select source, mark, clock_timestamp() - $3 * interval '1 second',
                exists (select from hookgate.readings r where r.source = w.source)
           from unnest($1::text[], $2::bigint[]) as w(source, mark) order by mark
             on conflict do nothing"
    );
    sql!(AssertSqlSafe(query), sources, marks, age.as_secs_f64()).run(conn).await
}

/// SQL from `from` on: each reading `g` that is given up, with each earlier one `e` and each process `p` that has that.
/// Nothing is given up while an intake log may still hold requests that were read so.
pub(super) fn given_up() -> String {
    format!(
        "from hookgate.readings g
         join hookgate.readings e on e.source = g.source and e.began_at < g.began_at
         join hookgate.processes p on {RUNNING} and e.mark = any(p.marks)
        where g.is_later
          and not exists (select from hookgate.processes
                           where {RUNNING} and (g.mark = any(marks) or holds_requests and intake_log <> 'off'))"
    )
}

/// A reading whose deliveries are to be read again.
#[derive(Debug, Clone, FromRow)]
pub(crate) struct GivenUp {
    mark: i64,
    pub(crate) source: String,
    #[sqlx(flatten)]
    pub(crate) period: Period,
    cursor: Uuid,
    /// Whether the process has had its file all that time.
    pub(crate) has_outlived: bool,
}

impl GivenUp {
    pub(crate) fn is_searched(&self) -> bool {
        self.cursor.is_max()
    }
}

/// Locks the oldest reading that is given up for one of this process, except at the sources `unsettled`.
pub(crate) async fn lock_given_up(
    conn: &mut PgConnection,
    process: Uuid,
    unsettled: &[String],
) -> sqlx::Result<Option<GivenUp>> {
    let query = format!(
        "select g.mark, g.source, g.cursor, g.began_at,
                coalesce(g.ended_at, clock_timestamp()) as ended_at, p.file_since < g.began_at as has_outlived
         {} and p.id = $1 and g.source <> all($2) order by g.began_at limit 1 for update of g skip locked",
        given_up()
    );
    sql!(AssertSqlSafe(query), process, unsettled).optional(conn).await
}

/// Examines up to `limit` further deliveries of a reading's period, and returns those of its source.
pub(crate) async fn advance(conn: &mut PgConnection, reading: &GivenUp, limit: i64) -> sqlx::Result<Vec<Uuid>> {
    let (ids, cursor) = reading.period.next(conn, reading.cursor, limit).await?;
    let Period { began_at, ended_at } = reading.period;
    let query = "\
         with moved as (update hookgate.readings set cursor = $2, ended_at = $6 where mark = $1)
         select d.id from hookgate.deliveries d
          where d.id = any($3) and d.recorded_at between $5 and $6 and d.erased_at is null and d.restored_at is null
            and (select coalesce(template, id) from hookgate.sources where id = d.source)
                = (select id from hookgate.sources where name = $4)";
    sql!(query, reading.mark, cursor.unwrap_or(Uuid::max()), ids, &reading.source, began_at, ended_at)
        .values(conn)
        .await
}

pub(crate) async fn forget(conn: &mut PgConnection, reading: &GivenUp) -> sqlx::Result<()> {
    sql!("delete from hookgate.readings where mark = $1", reading.mark).run(conn).await
}

/// Gives a locked delivery these events' types, keys and versions. There is at least one event.
pub(crate) async fn correct(conn: &mut PgConnection, delivery: &Locked, events: &[BatchEvent]) -> sqlx::Result<()> {
    let Some(first) = events.first() else { return Ok(()) };
    let batch: Option<BatchEvents> = delivery.batch.as_ref().map(|_| events.to_vec().into());
    let query = "\
         update hookgate.deliveries set event_type = $3, ordering_key = $4, version = $5, batch = $6
          where (retention, id) = ($1, $2)";
    sql!(query, &delivery.retention, delivery.id, &first.event_type, &first.key, first.version, batch).run(conn).await
}
