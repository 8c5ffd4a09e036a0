//! Queries for the tables `proxies`, which has each proxy's active guards, and `proxy_faults`.

use std::collections::BTreeMap;
use std::time::Duration;

use hookgate_base::intervals::scaled;
use hookgate_config::Guards;
use sqlx::PgConnection;
use sqlx::types::Json;

use crate::sql::sql;

/// Follows an approval in `rekeyed` that was probably changed on purpose.
pub const DECLARED: &str = " (by a start or a reload)";

/// The release and the guards of each proxy.
pub async fn active_guards(
    conn: &mut PgConnection,
) -> sqlx::Result<BTreeMap<String, (i64, Guards)>> {
    let rows: Vec<(String, i64, Json<Guards>)> =
        sql!("select name, release, guards from hookgate.proxies")
            .all(conn)
            .await?;
    Ok(rows
        .into_iter()
        .map(|(name, release, Json(guards))| (name, (release, guards)))
        .collect())
}

/// The caller must have locked the registry. `rekeyed` names the options that give requests other keys from now on.
pub async fn put(
    conn: &mut PgConnection,
    name: &str,
    (release, guards): (i64, &Guards),
    rekeyed: &[String],
) -> sqlx::Result<()> {
    let query = "\
         insert into hookgate.proxies as p (name, release, guards, rekeyed, rekeyed_at)
         values ($1, $2, $3, nullif($4::text[], '{}'), case when $4 <> '{}' then clock_timestamp() end)
             on conflict (name) do update
            set release = excluded.release, guards = excluded.guards, version = excluded.version,
                rekeyed = coalesce(excluded.rekeyed, p.rekeyed),
                rekeyed_at = coalesce(excluded.rekeyed_at, p.rekeyed_at)";
    sql!(query, name, release, Json(guards), rekeyed)
        .run(conn)
        .await
}

/// The proxies whose keys have changed within a day, with the options, and whether that was within the hour.
pub async fn rekeyed(conn: &mut PgConnection) -> sqlx::Result<Vec<(String, Vec<String>, bool)>> {
    let query = "\
         select name, rekeyed, rekeyed_at > now() - interval '1 hour' from hookgate.proxies
          where rekeyed_at > now() - interval '1 day' order by name";
    sql!(query).all(conn).await
}

/// Notes why a proxy's API can't be reached, or with `None` that it can.
pub async fn record_fault(
    conn: &mut PgConnection,
    proxy: &str,
    why: Option<&str>,
) -> sqlx::Result<()> {
    let query = "\
         with cleared as (delete from hookgate.proxy_faults where proxy = $1 and $2::text is null)
         insert into hookgate.proxy_faults (proxy, why) select $1, $2 where $2 is not null
             on conflict (proxy) do update set why = excluded.why, seen_at = excluded.seen_at";
    sql!(query, proxy, why).run(conn).await
}

/// The proxies whose last try, within an hour, did not reach their API: why, and how many seconds ago. A brief
/// outage, such as a restart, is forgotten after a minute even if no further request arrives.
pub async fn faults(conn: &mut PgConnection) -> sqlx::Result<Vec<(String, String, i64)>> {
    let query = "\
         select proxy, why, extract(epoch from clock_timestamp() - seen_at)::bigint from hookgate.proxy_faults
          where seen_at > now() - $1 * interval '1 second'
             or seen_at > now() - interval '1 hour' and seen_at > since + 2 * $1 * interval '1 second'
          order by proxy";
    let minute = scaled(Duration::from_secs(60));
    sql!(query, minute.as_secs_f64()).all(conn).await
}

/// The proxies whose database may have lost commits in the last day. The tools of a source are not included.
pub async fn restored(conn: &mut PgConnection) -> sqlx::Result<Vec<String>> {
    let query = "\
         select name from hookgate.proxies, hookgate.files_seen
          where name not like 'mcp/%' and restored_at > now() - interval '1 day' order by name";
    sql!(query).values(conn).await
}
