//! The statements that change a bulk operation's row.

use hookgate_store::sql::sql;
use sqlx::{AssertSqlSafe, PgConnection};
use uuid::Uuid;

use super::{BulkOperation, BulkState};

/// Moves an operation's cursor from `from` to `to`. If `to` is `None`, the operation is done. Returns `false` if it is
/// no longer running, or another gateway moved the cursor.
pub(crate) async fn move_cursor<B: BulkOperation>(
    conn: &mut PgConnection,
    id: i64,
    from: Uuid,
    to: Option<Uuid>,
) -> sqlx::Result<bool> {
    let query = format!(
        "update {} set cursor = coalesce($3, last), state = case when $3 is null then 'done' else state end,
                       ended_at = case when $3 is null then clock_timestamp() end
          where id = $1 and cursor = $2 and state = 'running'",
        B::TABLE
    );
    Ok(sql!(AssertSqlSafe(query), id, from, to)
        .affected(conn)
        .await?
        == 1)
}

/// Sets an operation's state to `to`, if it is one of `from`. Returns the state that was replaced.
pub(super) async fn change_state<B: BulkOperation>(
    conn: &mut PgConnection,
    id: i64,
    from: &[BulkState],
    to: &BulkState,
) -> sqlx::Result<Option<BulkState>> {
    let from: Vec<&str> = from.iter().map(BulkState::as_str).collect();
    // Lock the row first, so that the returned state is the one that this update replaced.
    let query = format!(
        "with old as (select id, state from {table} where id = $1 and state = any($2) for update)
         update {table} r set state = $3, ended_at = case when $3 = 'cancelled' then clock_timestamp() end
           from old where r.id = old.id
         returning old.state",
        table = B::TABLE
    );
    sql!(AssertSqlSafe(query), id, from, to.as_str())
        .optional_value(conn)
        .await
}
