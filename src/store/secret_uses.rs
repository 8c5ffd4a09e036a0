//! Queries for the table `secret_uses`, which records when each secret of a source last verified a request.

use chrono::{DateTime, Utc};
use serde::Serialize;
use sqlx::{FromRow, PgConnection};

use super::search::Stamp;
use super::statement::sql;

/// A record that one of a source's secrets verified a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Use {
    pub(crate) source: String,
    /// Identifies the secret. Stored in the column `mark`.
    pub(crate) usage_id: i32,
    pub(crate) at: DateTime<Utc>,
}

/// Updates each secret's last-use time, unless a later time is already stored. Locks the rows in key order.
pub(crate) async fn note(conn: &mut PgConnection, uses: &[Use]) -> sqlx::Result<()> {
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
pub(crate) struct UseRow {
    pub(crate) source: String,
    pub(crate) usage_id: i32,
    pub(crate) used_at: Option<Stamp>,
}

/// Returns when each secret of these sources was last used. Deleted paired secrets are left out. The query tells configured secrets from
/// paired ones by their usage id. A configured secret's id is at least 2^24. A paired secret's id is its secret number,
/// which is always below 2^24.
pub(crate) async fn of(conn: &mut PgConnection, sources: &[&str]) -> sqlx::Result<Vec<UseRow>> {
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
