//! Queries for a tenant's endpoints, and for the table `tenant_tokens`.

use std::time::Duration;

use hookgate_api::tenant_tokens::sql::IS_VALID;
use hookgate_api::{ApiError, Role};
use hookgate_config::TokenHash;
use hookgate_operations::numbered::Numbered;
use hookgate_store::sql::sql;
use sqlx::{AssertSqlSafe, PgConnection};

use super::api::TenantToken;

const COLUMNS: &str = "id, tenant, name, role, created_at, created_by, expires_at, revoked_at";

impl Numbered for TenantToken {
    const TABLE: &str = "hookgate.tenant_tokens";
    const COLUMNS: &str = COLUMNS;
    const NOT_FOUND: ApiError = ApiError::NotFound(
        "there is no token with this number; GET /api/v1/tenant-tokens lists them",
    );

    fn id(&self) -> i64 {
        self.id
    }
}

/// A token to store.
#[derive(Debug)]
pub(super) struct Grant<'a> {
    pub(super) tenant: &'a str,
    pub(super) name: &'a str,
    pub(super) role: Role,
    pub(super) lasts: Duration,
}

/// Stores a token. It also deletes up to 100 tokens that expired a week ago, so the table shrinks faster than it grows.
pub(super) async fn insert(
    conn: &mut PgConnection,
    grant: &Grant<'_>,
    hash: TokenHash,
    actor: &str,
) -> sqlx::Result<TenantToken> {
    let query = format!(
        "with purged as (
             delete from hookgate.tenant_tokens
              where id = any(array(select id from hookgate.tenant_tokens where expires_at < now() - interval '7 days'
                                    order by expires_at limit 100 for update skip locked))
         )
         insert into hookgate.tenant_tokens (tenant, name, role, hash, created_by, expires_at)
         values ($1, $2, $3, $4, $5, now() + make_interval(secs => $6)) returning {COLUMNS}"
    );
    let Grant {
        tenant,
        name,
        role,
        lasts,
    } = grant;
    sql!(
        AssertSqlSafe(query),
        tenant,
        name,
        role.as_str(),
        hash.0.as_slice(),
        actor,
        lasts.as_secs_f64()
    )
    .one(conn)
    .await
}

/// Returns up to `limit` tokens whose id is less than `below`, newest first.
pub(super) async fn tokens(
    conn: &mut PgConnection,
    tenant: Option<&str>,
    below: i64,
    limit: i64,
) -> sqlx::Result<Vec<TenantToken>> {
    let whose = if tenant.is_some() {
        "tenant = $1"
    } else {
        "$1::text is null"
    };
    let query = format!(
        "select {COLUMNS} from hookgate.tenant_tokens where {whose} and id < $2 order by id desc limit $3"
    );
    sql!(AssertSqlSafe(query), tenant, below, limit)
        .all(conn)
        .await
}

/// Revokes a token. Returns `false` if no valid token has this id.
pub(super) async fn revoke(conn: &mut PgConnection, id: i64) -> sqlx::Result<bool> {
    let query = format!(
        "update hookgate.tenant_tokens set revoked_at = now() where id = $1 and {IS_VALID}"
    );
    Ok(sql!(AssertSqlSafe(query), id).affected(conn).await? == 1)
}

/// Revokes a tenant's valid tokens, and returns their number.
pub(super) async fn revoke_all(conn: &mut PgConnection, tenant: &str) -> sqlx::Result<i64> {
    let query = format!(
        "update hookgate.tenant_tokens set revoked_at = now() where tenant = $1 and {IS_VALID}"
    );
    Ok(sql!(AssertSqlSafe(query), tenant)
        .affected(conn)
        .await?
        .cast_signed())
}

/// Counts the tokens that [`revoke_all`] would revoke.
pub(super) async fn count_valid(conn: &mut PgConnection, tenant: &str) -> sqlx::Result<i64> {
    let query =
        format!("select count(*) from hookgate.tenant_tokens where tenant = $1 and {IS_VALID}");
    sql!(AssertSqlSafe(query), tenant).value(conn).await
}

/// Whether the tenant has a source, an endpoint or a token, even a removed one. With `tenant_from`, any may have deliveries.
pub(super) async fn is_known(conn: &mut PgConnection, tenant: &str) -> sqlx::Result<bool> {
    let query = "\
         select exists (select from hookgate.sources where tenant = $1 or tenant_place is not null)
             or exists (select from hookgate.tenant_tokens where tenant = $1)";
    sql!(query, tenant).value(conn).await
}

/// Whether the tenant has a pause of its own.
pub(super) async fn is_paused(conn: &mut PgConnection, tenant: &str) -> sqlx::Result<bool> {
    sql!(
        "select exists (select from hookgate.tenant_pauses where tenant = $1)",
        tenant
    )
    .value(conn)
    .await
}

/// The names of the tenant's sources that are no endpoints.
pub(super) async fn sources(conn: &mut PgConnection, tenant: &str) -> sqlx::Result<Vec<String>> {
    let query =
        "select name from hookgate.sources where tenant = $1 and template is null order by name";
    sql!(query, tenant).values(conn).await
}

/// The ids and names of up to `limit` endpoints of the tenant that are not deleted, and have an id above `after`.
pub(super) async fn endpoints(
    conn: &mut PgConnection,
    tenant: &str,
    after: i32,
    limit: i64,
) -> sqlx::Result<Vec<(i32, String)>> {
    let query = "\
         select s.id, s.name from hookgate.sources s
          where s.tenant = $1 and s.id > $2 and (select state from hookgate.endpoints where source = s.id) <> 'deleted'
          order by s.id limit $3";
    sql!(query, tenant, after, limit).all(conn).await
}
