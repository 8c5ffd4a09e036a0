//! Marks and checks the transaction that a handler writes in. Nothing here takes a lock. The fence is the row lock that
//! settle takes in its last statement, so a slow handler never makes ingest or rescue wait.

use std::time::Duration;

use sqlx::{AssertSqlSafe, PgConnection, Row};

use super::Token;
use super::session::ONCE_BY_INDEX;

/// A handler's idle transaction may outlive its job by this much, so that our timeout always fires before Postgres's.
const IDLE_MARGIN: Duration = Duration::from_secs(5);

/// A statement may outlive its job by this much. It is short because such a statement keeps a connection and its locks,
/// and every retry takes another connection.
const STATEMENT_MARGIN: Duration = Duration::from_millis(200);

/// Statements that mark a transaction with its claim, and limit idle time and statement time to what is left for the
/// job. Dropping a handler does not cancel its running statement; only the server's timeout does.
///
/// The settings are local to the transaction and vanish with it. So [`is_marked`] notices if user SQL ran `COMMIT`, and
/// nothing leaks through a connection pooler.
pub(crate) fn mark(token: Token, left: Duration) -> String {
    format!(
        "set local idle_in_transaction_session_timeout = {}; set local statement_timeout = {}; \
         set local hookgate.claim = '{}'",
        milliseconds(left + IDLE_MARGIN),
        milliseconds(left + STATEMENT_MARGIN),
        token_text(token)
    )
}

/// Whether the transaction that [`mark`] stamped is still the open one.
pub(crate) async fn is_marked(conn: &mut PgConnection, token: Token) -> sqlx::Result<bool> {
    sqlx::query_scalar("select current_setting('hookgate.claim', true) is not distinct from $1")
        .bind(token_text(token))
        .fetch_one(conn)
        .await
}

/// Takes the lent transaction back for settling. Returns whether it is still the one that [`mark`] stamped. The job's
/// statement timeout ends, and our statements are planned by index again. The next statements lock the lane or the job,
/// so from here on the transaction may be idle for `idle_at_most` only.
pub(crate) async fn take_back(conn: &mut PgConnection, token: Token, idle_at_most: Duration) -> sqlx::Result<bool> {
    let planning = ONCE_BY_INDEX.map(|(name, value)| format!("set local {name} = {value}; ")).concat();
    // A single message of the simple protocol: SET needs no planner, and nothing has to be prepared.
    let taken = format!(
        "set local idle_in_transaction_session_timeout = {}; set local statement_timeout = 0; {planning}\
         select current_setting('hookgate.claim', true)",
        milliseconds(idle_at_most)
    );
    let rows = sqlx::raw_sql(AssertSqlSafe(taken)).fetch_all(conn).await?;
    let claim: Option<String> = rows.last().ok_or(sqlx::Error::RowNotFound)?.try_get(0)?;
    Ok(claim == Some(token_text(token)))
}

fn token_text(token: Token) -> String {
    format!("{}:{}", token.worker, token.n)
}

/// Postgres reads zero as "no limit" and refuses values above an `int`.
fn milliseconds(limit: Duration) -> String {
    limit.as_millis().clamp(1, i32::MAX as u128).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_never_switched_off_and_never_too_large_for_postgres() {
        assert_eq!(milliseconds(Duration::ZERO), "1");
        assert_eq!(milliseconds(Duration::from_secs(35)), "35000");
        assert_eq!(milliseconds(Duration::MAX), i32::MAX.to_string());
    }
}
