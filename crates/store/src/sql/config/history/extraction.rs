//! Queries for scanning the deliveries of an extraction rule that no running process uses any more.
//!
//! An *extraction rule* says where a source finds an event's type, ordering key and version. If the
//! rule was wrong, so are the stored values. The scan goes through [`begin_scan`], [`next_batch`]
//! and [`delete`], and keeps its cursor in the rule's revision, so that any process can continue it.

use chrono::{DateTime, Utc};
use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use super::gaps::Period;
use super::orphans_sql;
use crate::rollback::MAX_HISTORY_AGE;
use crate::sql::retention::scope::is_held;
use crate::sql::sql;

/// An orphaned extraction rule, compared with the rule of this process.
#[derive(Debug, Clone, FromRow)]
pub struct OrphanedRule {
    id: i64,
    pub source: String,
    /// When the rule was in use.
    #[sqlx(flatten)]
    pub period: Period,
    cursor: Uuid,
    pub is_scan_begun: bool,
    /// Whether this process has had its own file for that whole period.
    pub is_outlived: bool,
    pub has_other_provider: bool,
    has_other_keys: bool,
    has_other_versions: bool,
    /// Since when both rules existed.
    both_since: DateTime<Utc>,
}

impl OrphanedRule {
    pub fn is_scan_finished(&self) -> bool {
        self.cursor.is_max()
    }

    /// Since when jobs of both rules may have been compared, if their keys or versions differ.
    pub fn mixed_since(&self) -> Option<DateTime<Utc>> {
        (self.has_other_keys || self.has_other_versions).then_some(self.both_since)
    }
}

/// Locks the oldest orphaned rule whose successor this process uses. Leaves out `contested_sources`,
/// whose active settings are not this process's own.
pub async fn lock_oldest_orphan(
    conn: &mut PgConnection,
    process: Uuid,
    contested_sources: &[String],
) -> sqlx::Result<Option<OrphanedRule>> {
    let query = format!(
        "select orphan.id, orphan.name as source, orphan.cursor,
                greatest(orphan.began_at, coalesce(orphan.ended_at, now()) - $3::interval) as began_at,
                coalesce(orphan.ended_at, clock_timestamp()) as ended_at,
                orphan.ended_at is not null as is_scan_begun,
                (select file_since from hookgate.processes where id = $1) < orphan.began_at as is_outlived,
                orphan.provider <> successor.provider as has_other_provider,
                (orphan.provider, orphan.keys) <> (successor.provider, successor.keys) as has_other_keys,
                (orphan.provider, orphan.versions) <> (successor.provider, successor.versions) as has_other_versions,
                greatest(orphan.began_at, successor.began_at) as both_since
         {orphans}
            and orphan.kind = 'extraction' and orphan.name <> all($2)
          order by orphan.began_at limit 1
            for update of orphan skip locked",
        orphans = orphans_sql("id = $1")
    );
    sql!(
        AssertSqlSafe(query),
        process,
        contested_sources,
        MAX_HISTORY_AGE
    )
    .optional(conn)
    .await
}

/// Ends a rule's period, and keeps lanes from comparing its keys and versions with later ones. The
/// caller has locked the registry.
pub async fn begin_scan(conn: &mut PgConnection, rule: &OrphanedRule) -> sqlx::Result<()> {
    let query = "\
         with ended as (
             update hookgate.config_revisions set ended_at = clock_timestamp() where id = $1
             returning (extract(epoch from ended_at) * 1000000)::bigint as seq
         )
         update hookgate.subscriptions
            set placed_since = e.seq, versioned_since = case when $4 then e.seq else versioned_since end
           from ended e where ($3 or $4) and source = (select id from hookgate.sources where name = $2)";
    sql!(
        query,
        rule.id,
        &rule.source,
        rule.has_other_keys,
        rule.has_other_versions
    )
    .run(conn)
    .await
}

/// Moves the cursor over up to `limit` deliveries, and returns those of the rule's source and period.
pub async fn next_batch(
    conn: &mut PgConnection,
    rule: &OrphanedRule,
    limit: i64,
) -> sqlx::Result<Vec<Uuid>> {
    let batch = rule.period.next_batch(conn, rule.cursor, limit).await?;
    let cursor = batch.next_cursor.unwrap_or(Uuid::max());
    let Period { began_at, ended_at } = rule.period;

    let query = "\
         with moved as (update hookgate.config_revisions set cursor = $2 where id = $1)
         select d.id from hookgate.deliveries d
          where d.id = any($3) and d.recorded_at between $5 and $6 and d.erased_at is null and d.restored_at is null
            and (select coalesce(template, id) from hookgate.sources where id = d.source)
                = (select id from hookgate.sources where name = $4)";
    sql!(
        query,
        rule.id,
        cursor,
        batch.ids,
        &rule.source,
        began_at,
        ended_at
    )
    .values(conn)
    .await
}

/// Deletes a rule whose deliveries need no further scan.
pub async fn delete(conn: &mut PgConnection, rule: &OrphanedRule) -> sqlx::Result<()> {
    let query = "delete from hookgate.config_revisions where id = $1";
    sql!(query, rule.id).run(conn).await
}

/// Gives an event of a locked delivery another type, unless that could take the delivery out of a legal hold.
pub async fn set_event_type(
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
