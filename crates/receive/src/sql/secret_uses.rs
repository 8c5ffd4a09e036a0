//! Queries for the table `secret_uses`, which records when each secret of a source last verified a request.

use std::ops::Range;
use std::time::Duration;

use chrono::{DateTime, Utc};
use hookgate_store::sql::config::processes::RECENT;
use hookgate_store::sql::retention::pages::ON_PAGES;
use hookgate_store::sql::search::Stamp;
use hookgate_store::sql::sql;
use serde::Serialize;
use sqlx::{AssertSqlSafe, FromRow, PgConnection};

/// A record that one of a source's secrets verified a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Use {
    pub(crate) source: String,
    /// Identifies the secret. Stored in the column `mark`.
    pub(crate) usage_id: i32,
    pub(crate) at: DateTime<Utc>,
}

/// Updates each secret's last-use time, unless a later time is already stored. Locks the rows in key order.
pub(crate) async fn record(conn: &mut PgConnection, uses: &[Use]) -> sqlx::Result<()> {
    let query = "\
         insert into hookgate.secret_uses as u (source, mark, used_at)
         select s.id, w.mark, w.used_at
           from unnest($1::text[], $2::int[], $3::timestamptz[]) as w(source, mark, used_at)
           join hookgate.sources s on s.name = w.source
          order by s.id, w.mark
             on conflict (source, mark) do update set used_at = excluded.used_at where u.used_at < excluded.used_at";
    sql!(query)
        .bind_column(uses, |one| &one.source)
        .bind_column(uses, |one| one.usage_id)
        .bind_column(uses, |one| one.at)
        .run(conn)
        .await
}

/// When a secret last verified a request. A secret from a pairing handshake has a row even if it was never used.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, FromRow)]
pub struct UseRow {
    pub source: String,
    pub usage_id: i32,
    pub used_at: Option<Stamp>,
}

/// Returns when each secret of these sources was last used. Deleted paired secrets are left out. The query tells configured secrets from
/// paired ones by their usage id. A configured secret's id is at least 2^24. A paired secret's id is its secret number,
/// which is always below 2^24.
pub async fn for_sources(conn: &mut PgConnection, sources: &[&str]) -> sqlx::Result<Vec<UseRow>> {
    let query = "\
         select s.name as source, w.mark as usage_id, w.used_at
           from hookgate.sources s
          cross join lateral (
                select mark, used_at from hookgate.secret_uses where source = s.id and mark >= 1 << 24
                 union all
                select p.number::int, (select used_at from hookgate.secret_uses where source = s.id and mark = p.number)
                  from hookgate.paired_secrets p where p.source = s.id and p.sealed is not null) w
          where s.name = any($1)
          order by s.name, w.mark";
    sql!(query, sources).all(conn).await
}

/// Deletes up to `limit` uses on these pages that are older than `age`, and returns how many. The use of a secret that a
/// file or a pairing still has stays, and so does the last use of each source.
pub async fn purge(
    conn: &mut PgConnection,
    pages: Range<i64>,
    age: Duration,
    limit: i64,
) -> sqlx::Result<u64> {
    let query = format!(
        "delete from hookgate.secret_uses
          where ctid = any(array(
                select ctid from hookgate.secret_uses u
                 where {ON_PAGES} and now() - used_at > make_interval(secs => $3)
                   and exists (select from hookgate.secret_uses n where n.source = u.source and n.used_at > u.used_at offset 0)
                   and not exists (select from hookgate.paired_secrets p
                                    where p.source = u.source and p.number = u.mark and p.sealed is not null offset 0)
                   and mark not in (select unnest(secret_marks) from hookgate.processes where {RECENT})
                   and (select bool_or('ingest' = any(roles)) and bool_and(secret_marks is not null)
                          from hookgate.processes where {RECENT})
                 limit $4 for update skip locked))"
    );
    sql!(
        AssertSqlSafe(query),
        pages.start,
        pages.end,
        age.as_secs_f64(),
        limit
    )
    .affected(conn)
    .await
}
