//! Tags a handler's transaction with its claim token, and checks the tag later. The job or lane is locked only by the
//! final statement, which verifies the claim and stores the result. A slow handler therefore never blocks ingest or
//! crash recovery.

use std::time::Duration;

use hookgate_base::sqlstate::ErrorClass;
use sqlx::{AssertSqlSafe, PgConnection, Row};

use crate::sql::job_updates::{AttemptRow, JobUpdate};
use crate::sql::system::session::GENERIC_PLANS_BY_INDEX;
use crate::sql::{JobKey, Token, sql};

/// The idle-in-transaction timeout is the job's remaining time plus this margin, so that the job times out first.
const IDLE_MARGIN: Duration = Duration::from_secs(5);

/// The statement timeout is the job's remaining time plus this margin. The margin is short because a statement that
/// outlives its job still holds a connection and locks, while each retry needs another connection.
const STATEMENT_MARGIN: Duration = Duration::from_millis(200);

/// Returns SQL that tags a transaction with its claim token and sets the idle and statement timeouts from `left`, the
/// job's remaining time. Server-side timeouts are needed because dropping a handler does not cancel its running
/// statement.
///
/// The settings are local to the transaction and vanish with it. So [`is_tagged`] notices if user SQL ran `COMMIT`, and
/// nothing leaks through a connection pooler.
pub fn tag_sql(token: Token, left: Duration) -> String {
    format!(
        "set local idle_in_transaction_session_timeout = {}; set local statement_timeout = {}; \
         set local hookgate.claim = '{}'",
        milliseconds(left + IDLE_MARGIN),
        milliseconds(left + STATEMENT_MARGIN),
        token_text(token)
    )
}

/// Whether the transaction that [`tag_sql`] tagged is still open.
pub async fn is_tagged(conn: &mut PgConnection, token: Token) -> sqlx::Result<bool> {
    sql!(
        "select current_setting('hookgate.claim', true) is not distinct from $1",
        token_text(token)
    )
    .value(conn)
    .await
}

/// Prepares the handler's transaction for storing the job's result. Returns whether the transaction that [`tag_sql`]
/// tagged is still open. Removes the job's statement timeout and makes the planner prefer indexes. Also sets the idle
/// timeout to `idle_at_most`, because the next statements lock the lane or the job, and a frozen process must not keep
/// that lock for long.
pub async fn prepare_for_result(
    conn: &mut PgConnection,
    token: Token,
    idle_at_most: Duration,
) -> sqlx::Result<bool> {
    let planning = GENERIC_PLANS_BY_INDEX
        .map(|(name, value)| format!("set local {name} = {value}; "))
        .concat();
    // Send all statements in one simple-protocol message. SET is not planned, so nothing needs to be prepared.
    let taken = format!(
        "set local idle_in_transaction_session_timeout = {}; set local statement_timeout = 0; {planning}\
         select current_setting('hookgate.claim', true)",
        milliseconds(idle_at_most)
    );
    let rows = sqlx::raw_sql(AssertSqlSafe(taken)).fetch_all(conn).await?;
    let claim: Option<String> = rows.last().ok_or(sqlx::Error::RowNotFound)?.try_get(0)?;
    Ok(claim == Some(token_text(token)))
}

/// Returns statements that check the tag and apply `update`, or else fail, so that a commit can follow them in the same
/// message. Returns `None` unless the update is the bare success of a job outside lanes.
pub fn finish_statements(update: &JobUpdate, lock_wait: Duration) -> Option<[String; 3]> {
    let (
        JobKey {
            delivery,
            event,
            subscription,
            run,
        },
        _,
    ) = update.job.filter(|_| update.is_plain())?;
    let Some(AttemptRow {
        outcome: "ok",
        started_at: Some(started_at),
        status: None,
        called: _,
        error: None,
        script: None,
        sent: None,
        output: None,
        ended_by_signal: false,
    }) = &update.attempt
    else {
        return None;
    };
    // Every argument is made of numbers, UUIDs or a time, so none needs escaping.
    let finish = format!(
        "select hookgate.finish_job('{}', '{}', '{delivery}', {event}, {subscription}, {run}, '{}', {}, '{}')",
        token_text(update.token),
        milliseconds(lock_wait),
        update.token.worker,
        update.token.n,
        started_at.to_rfc3339()
    );
    Some([
        "set local statement_timeout = 0".to_owned(),
        "savepoint finishing".to_owned(),
        finish,
    ])
}

/// Leaves the session ready for [`prepare_for_result`] after the statement `step` of [`finish_statements`] failed with `error`. Returns
/// that error if the handler's writes are lost.
pub async fn undo_finishing(
    conn: &mut PgConnection,
    step: usize,
    error: sqlx::Error,
) -> sqlx::Result<()> {
    match step {
        // There is no transaction, which `take_back` will find.
        1 if ErrorClass::from_error(&error) == Some(ErrorClass::Transaction) => Ok(()),
        2 => sqlx::raw_sql("rollback to savepoint finishing")
            .execute(conn)
            .await
            .map(drop),
        _ => Err(error),
    }
}

fn token_text(token: Token) -> String {
    format!("{}:{}", token.worker, token.n)
}

/// Formats a timeout for Postgres. The value is clamped, because Postgres treats zero as "no limit" and rejects values
/// above `i32::MAX`.
fn milliseconds(limit: Duration) -> String {
    limit.as_millis().clamp(1, i32::MAX as u128).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_is_clamped_between_1_ms_and_the_postgres_maximum() {
        assert_eq!(milliseconds(Duration::ZERO), "1");
        assert_eq!(milliseconds(Duration::from_secs(35)), "35000");
        assert_eq!(milliseconds(Duration::MAX), i32::MAX.to_string());
    }
}
