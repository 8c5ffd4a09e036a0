//! Queries for the table `api_versions`, which has the fields of each event type in each API version of a source.

use chrono::{DateTime, Utc};
use hookgate_store::sql::sql;
use sqlx::{FromRow, PgConnection};

/// Merges the fields of one sample with those of earlier samples.
pub(crate) async fn record(
    conn: &mut PgConnection,
    source: &str,
    version: &str,
    event_type: &str,
    fields: &[String],
) -> sqlx::Result<()> {
    let query = "\
         insert into hookgate.api_versions as v (source, version, event_type, all_fields, common_fields)
         select id, $2, $3, $4::text[], $4::text[] from hookgate.sources where name = $1
             on conflict (source, version, event_type) do update
            set all_fields = array(select unnest(v.all_fields) union select unnest(excluded.all_fields)),
                common_fields = array(select unnest(v.common_fields) intersect select unnest(excluded.common_fields))
          where not (v.all_fields @> excluded.all_fields and v.common_fields <@ excluded.common_fields)";
    sql!(query, source, version, event_type, fields)
        .run(conn)
        .await
}

#[derive(Debug, FromRow)]
pub(crate) struct VersionChange {
    pub(crate) old: String,
    pub(crate) new: String,
    pub(crate) changed_at: DateTime<Utc>,
}

/// Returns the source's last change of version, if it was within a week. Versions are ordered by their first sample, so
/// a late retry in the old version is not another change.
pub(crate) async fn recent_change(
    conn: &mut PgConnection,
    source: &str,
) -> sqlx::Result<Option<VersionChange>> {
    let query = "\
         select * from (
             select lag(version) over (order by min(first_seen_at)) as old, version as new, min(first_seen_at) as changed_at
               from hookgate.api_versions
              where source = (select id from hookgate.sources where name = $1)
              group by version) c
          where c.old is not null and c.changed_at > now() - interval '7 days'
          order by c.changed_at desc limit 1";
    sql!(query, source).optional(conn).await
}

/// For each event type that was sampled in both versions, returns the fields that every old sample had, and those that
/// any new sample had. This keeps optional fields from being reported as removed.
pub(crate) async fn fields_in_both_versions(
    conn: &mut PgConnection,
    source: &str,
    change: &VersionChange,
) -> sqlx::Result<Vec<(Vec<String>, Vec<String>)>> {
    let query = "\
         select o.common_fields, n.all_fields
           from hookgate.api_versions o join hookgate.api_versions n using (source, event_type)
          where source = (select id from hookgate.sources where name = $1) and o.version = $2 and n.version = $3";
    sql!(query, source, &change.old, &change.new)
        .all(conn)
        .await
}
