//! Queries for the table `misdirected`, which counts authentic webhooks that went to a wrong path.

use hookgate_store::sql::sql;
use sqlx::{FromRow, PgConnection};

/// Requests for one source that went to one path.
#[derive(Debug, Clone, FromRow)]
pub struct Misdirected {
    pub source: String,
    pub path: String,
    pub requests: i64,
}

/// Adds requests, and deletes the rows of other days. A count starts again after an hour without any. Locks the rows that
/// it adds to in key order, and waits for no other.
pub(crate) async fn add(conn: &mut PgConnection, new: &[Misdirected]) -> sqlx::Result<()> {
    let query = "\
         insert into hookgate.misdirected as m (source, path, requests, last_at)
         select *, now() from unnest($1::text[], $2::text[], $3::bigint[]) order by 1, 2
             on conflict (source, path) do update
            set requests = excluded.requests + case when m.last_at > now() - interval '1 hour' then m.requests else 0 end,
                last_at = excluded.last_at";
    let old = "\
         delete from hookgate.misdirected
          where (source, path) in (select source, path from hookgate.misdirected
                                    where last_at < now() - interval '1 day' for update skip locked)";
    sql!(query)
        .bind_column(new, |one| one.source.as_str())
        .bind_column(new, |one| one.path.as_str())
        .bind_column(new, |one| one.requests)
        .run(conn)
        .await?;
    sql!(old).run(conn).await
}

/// For each source with such a request in the last hour: their number, and the path of the latest.
pub async fn recent(conn: &mut PgConnection) -> sqlx::Result<Vec<Misdirected>> {
    let query = "\
         select source, (array_agg(path order by last_at desc, requests desc))[1] as path, sum(requests)::bigint as requests
           from hookgate.misdirected where last_at > now() - interval '1 hour' group by source order by source";
    sql!(query).all(conn).await
}
