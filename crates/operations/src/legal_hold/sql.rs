//! Queries for the table `legal_holds`. An operator creates a legal hold to protect deliveries from expiry and erasure.

use hookgate_api::ApiError;
use hookgate_store::sql::retention::scope::Scope;
use hookgate_store::sql::sql;
use serde_json::Value;
use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use super::api::LegalHold;
use crate::numbered::Numbered;

const COLUMNS: &str = "id, made_at, made_by, reason, filter, released_at, released_by,
    array(select s.name from hookgate.sources s
           where s.aliases <> '{}' and coalesce(legal_holds.source, legal_holds.template) = any(s.aliases)
           order by 1) as also_covers";

impl Numbered for LegalHold {
    const TABLE: &str = "hookgate.legal_holds";
    const COLUMNS: &str = COLUMNS;
    const NOT_FOUND: ApiError = ApiError::NotFound(
        "there is no legal hold with this number; GET /api/v1/legal-holds lists them",
    );

    fn id(&self) -> i64 {
        self.id
    }
}

/// How many legal holds were ever created, and how many were released. If neither count has changed between two reads,
/// the set of active holds has not changed either.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, FromRow)]
pub struct HoldCounts {
    pub made: i64,
    pub released: i64,
}

/// Takes a lock that blocks new legal holds until the transaction ends. A transaction that deletes content must take
/// this lock before checking for holds. So once a hold has been created, no transaction can delete the content that it
/// protects.
pub async fn block_new_holds(conn: &mut PgConnection) -> sqlx::Result<()> {
    sql!("select pg_advisory_xact_lock_shared(hashtext('hookgate.legal_holds'))")
        .run(conn)
        .await
}

/// Creates a legal hold. Waits for transactions that called [`block_new_holds`].
pub(super) async fn insert(
    conn: &mut PgConnection,
    scope: &Scope,
    (made_by, reason, filter): (&str, &str, &Value),
) -> sqlx::Result<LegalHold> {
    sql!("select pg_advisory_xact_lock(hashtext('hookgate.legal_holds'))")
        .run(conn)
        .await?;
    let query = format!(
        "insert into hookgate.legal_holds
                (source, template, event, ordering_key, ids, after, last, tenant, made_by, reason, filter)
         select nullif($1::int, t.id), t.id, $2, $3, $4, $5, $6, $7, $8, $9, $10
           from (select (select id from hookgate.sources where id = $1 and is_template) as id) t
         returning {COLUMNS}"
    );
    sql!(AssertSqlSafe(query), scope, made_by, reason, filter)
        .one(conn)
        .await
}

/// Returns the ids for which Postgres has no delivery.
pub(super) async fn absent(conn: &mut PgConnection, ids: &[Uuid]) -> sqlx::Result<Vec<Uuid>> {
    let query = "\
         select n.id from unnest($1::uuid[]) as n(id)
          where n.id <> all(array(select id from hookgate.deliveries where id = any($1)))";
    sql!(query, ids).values(conn).await
}

/// Releases a legal hold. Returns `false` if no active hold has this id.
pub(super) async fn release(
    conn: &mut PgConnection,
    id: i64,
    released_by: &str,
) -> sqlx::Result<bool> {
    let query = "\
         update hookgate.legal_holds set released_at = clock_timestamp(), released_by = $2
          where id = $1 and released_at is null";
    Ok(sql!(query, id, released_by).affected(conn).await? == 1)
}

/// Counts the legal holds that were ever made, and those that were released.
pub async fn counts(conn: &mut PgConnection) -> sqlx::Result<HoldCounts> {
    sql!("select count(*) as made, count(released_at) as released from hookgate.legal_holds")
        .one(conn)
        .await
}
