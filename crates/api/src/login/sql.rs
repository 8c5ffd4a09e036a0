//! Queries for the table `logouts`, which has the dashboard's logins that were ended before they expired.

use hookgate_store::sql::sql;
use sqlx::PgConnection;

/// The most rows of one token. While a token has this many, all its logins that are older than these count as ended, so
/// the rows of those can go.
const MAX_LOGOUTS_PER_TOKEN: i64 = 10_000;

/// One login of a token.
#[derive(Debug, Clone)]
pub(crate) struct Login {
    pub(crate) id: [u8; 32],
    /// The token's name.
    pub(crate) token: String,
    /// When the cookie expires, in Unix seconds.
    pub(crate) end: i64,
}

/// Ends a login, and deletes the rows that are no longer needed. A row outlasts its cookie by an hour, because the
/// gateways' clocks decide when that expires.
pub(crate) async fn add(conn: &mut PgConnection, login: &Login) -> sqlx::Result<()> {
    let insert = "\
         insert into hookgate.logouts (login, token, expires_at) values ($1, $2, to_timestamp($3::bigint))
             on conflict do nothing";
    sql!(insert, login.id.as_slice(), login.token.as_str(), login.end)
        .run(conn)
        .await?;
    let purge = "\
         delete from hookgate.logouts
          where expires_at < now() - interval '1 hour'
             or login in (select login from hookgate.logouts where token = $1 order by expires_at desc, login offset $2)";
    sql!(purge, login.token.as_str(), MAX_LOGOUTS_PER_TOKEN)
        .run(conn)
        .await
}

/// Whether the login was ended.
pub(crate) async fn has(conn: &mut PgConnection, login: &Login) -> sqlx::Result<bool> {
    let query = "\
         select exists (select from hookgate.logouts where login = $1)
             or (select count(*) >= $4 from hookgate.logouts where token = $2 and expires_at >= to_timestamp($3::bigint))";
    sql!(
        query,
        login.id.as_slice(),
        login.token.as_str(),
        login.end,
        MAX_LOGOUTS_PER_TOKEN
    )
    .value(conn)
    .await
}
