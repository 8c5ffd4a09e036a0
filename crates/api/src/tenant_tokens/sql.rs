//! Finds the tokens in the table `tenant_tokens`, which were made at run time. Only their hashes are stored.

use hookgate_store::sql::sql;
use sqlx::{FromRow, PgConnection};

/// SQL condition: the token has neither expired nor been revoked.
pub const IS_VALID: &str = "revoked_at is null and expires_at > clock_timestamp()";

/// What a token that is still valid allows.
#[derive(Debug, FromRow)]
pub(crate) struct ValidToken {
    pub(crate) tenant: String,
    pub(crate) name: String,
    pub(crate) role: String,
}

pub(crate) async fn valid(
    conn: &mut PgConnection,
    hash: &[u8; 32],
) -> sqlx::Result<Option<ValidToken>> {
    let query = format!(
        "select tenant, name, role from hookgate.tenant_tokens where hash = $1 and {IS_VALID}"
    );
    sql!(sqlx::AssertSqlSafe(query), hash.as_slice())
        .optional(conn)
        .await
}
