//! Queries for *gaps*, the periods in which no gateway accepted a source's webhooks.

use std::time::Duration;

use chrono::{DateTime, Utc};
use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use super::processes::RUNNING;
use crate::sql::search::Stamp;
use crate::sql::sql;

/// SQL condition: the gap is no longer than a routine restart.
const SHORT: &str = "until - since <= interval '1 minute'";
/// SQL condition: the gap is no longer reported. Only a short one expires.
pub const EXPIRED: &str =
    "until - since <= interval '1 minute' and until < now() - interval '1 day'";

/// A source's name, and the longest gap that loses none of its webhooks. `None` means that no gap does.
pub type Source<'a> = (&'a str, Option<Duration>);

/// The process that reports when it has accepted webhooks.
#[derive(Debug)]
pub struct Reporter {
    pub id: Uuid,
    pub host: String,
    pub address: Option<String>,
}

#[derive(Debug, Clone, FromRow)]
pub struct Gap {
    pub source: String,
    pub since: Stamp,
    pub until: Stamp,
    /// Whether it is no longer than a routine restart.
    pub is_short: bool,
    /// Whether it has only just ended.
    pub is_recent: bool,
}

fn gap_columns() -> String {
    format!(
        "source, since, until, {SHORT} as is_short, until > now() - interval '10 minutes' as is_recent"
    )
}

/// Makes other processes wait with their reports until the transaction ends. Returns the database's time.
pub async fn lock(tx: &mut PgConnection) -> sqlx::Result<DateTime<Utc>> {
    let query = "select clock_timestamp() from pg_advisory_xact_lock(hashtextextended('hookgate.source_gaps', 0))";
    sql!(query).value(tx).await
}

/// Copies the processes' last heartbeats to `listened`, and deletes expired gaps. Call it before a process's row is
/// changed, or deleted by another process.
pub async fn save_heartbeats(tx: &mut PgConnection) -> sqlx::Result<()> {
    let query = format!(
        "with expired as (delete from hookgate.source_gaps where {EXPIRED})
         insert into hookgate.listened as l (source, until)
         select source, max(seen_at) from hookgate.processes, unnest(sources) as source group by source order by source
             on conflict (source) do update set until = excluded.until where l.until < excluded.until"
    );
    sql!(AssertSqlSafe(query)).run(tx).await
}

/// Stores and returns the gaps that ended at `end`, when the reporter began to accept these sources' webhooks.
///
/// A source has no gap while another gateway is running, although that gateway's last heartbeat is a few seconds old. A
/// process with the reporter's own address can't be running, so it must have crashed. Nor does a source have a gap if its
/// default reconciliation was working, because that will recover the events.
pub async fn open(
    tx: &mut PgConnection,
    reporter: &Reporter,
    sources: &[Source<'_>],
    end: DateTime<Utc>,
) -> sqlx::Result<Vec<Gap>> {
    let query = format!(
        "insert into hookgate.source_gaps (source, since, until)
         select source, l.until, $1
           from unnest($5::text[], $6::float8[]) as w(source, harmless) join hookgate.listened l using (source)
          where l.until < $1::timestamptz - harmless * interval '1 second'
            and source not in (select unnest(sources) from hookgate.processes
                                where {RUNNING} and id <> $2 and (host = $3 and address = $4) is not true)
            and source not in (select s.name from hookgate.repair_sources r join hookgate.sources s on s.id = r.source
                                where r.is_default and r.is_on and r.compared_to is not null and r.failure is null)
             on conflict do nothing
         returning {}",
        gap_columns()
    );
    let Reporter { id, host, address } = reporter;
    sql!(AssertSqlSafe(query), end, id, host, address)
        .bind_column(sources, |(name, _)| *name)
        .bind_column(sources, harmless_seconds)
        .all(tx)
        .await
}

/// Notes that a gateway accepted these sources' webhooks in this period, and cuts it out of their gaps.
pub async fn cover(
    tx: &mut PgConnection,
    sources: &[Source<'_>],
    since: DateTime<Utc>,
    until: DateTime<Utc>,
) -> sqlx::Result<()> {
    let query = "\
         with extended as (
             insert into hookgate.listened as l (source, until) select unnest($3::text[]), $2::timestamptz
                 on conflict (source) do update set until = excluded.until where l.until < excluded.until
         ), covered as (
             delete from hookgate.source_gaps g using unnest($3::text[], $4::float8[]) as w(source, harmless)
              where g.source = w.source and g.since < $2 and g.until > $1
             returning g.source, g.since, g.until, coalesce(w.harmless, 0) as harmless
         )
         insert into hookgate.source_gaps (source, since, until)
         select c.source, rest.since, rest.until
           from covered c, lateral (values (c.since, $1::timestamptz), ($2, c.until)) as rest(since, until)
          where rest.until - rest.since > c.harmless * interval '1 second'
             on conflict do nothing";
    sql!(query, since, until)
        .bind_column(sources, |(name, _)| *name)
        .bind_column(sources, harmless_seconds)
        .run(tx)
        .await
}

fn harmless_seconds((_, harmless): &Source<'_>) -> Option<f64> {
    harmless.map(|harmless| harmless.as_secs_f64())
}

/// Sorted by source, then by whether they are short, then by time.
pub async fn all(conn: &mut PgConnection) -> sqlx::Result<Vec<Gap>> {
    let query = format!(
        "select {} from hookgate.source_gaps where not ({EXPIRED}) order by source, is_short, since",
        gap_columns()
    );
    sql!(AssertSqlSafe(query)).all(conn).await
}

/// Deletes the gaps of a source's incident. Short gaps are not part of it.
pub async fn dismiss(conn: &mut PgConnection, source: &str) -> sqlx::Result<()> {
    let query = format!("delete from hookgate.source_gaps where source = $1 and not ({SHORT})");
    sql!(AssertSqlSafe(query), source).run(conn).await
}
