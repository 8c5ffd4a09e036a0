//! Restarts erasures that may have missed a delivery, and deletes the records of old erasures.

use std::time::Duration;

use sqlx::{AssertSqlSafe, PgConnection};
use uuid::Uuid;

use crate::sql::sql;

/// Returns the SQL assignments that restart an erasure and move its cursor back to the id `to`.
///
/// If the erasure has skipped any delivery, its cursor moves back to the start of its range instead, and its counters
/// of skipped deliveries are reset. A partial scan could count a skipped delivery twice, because the counters do not
/// record which deliveries were skipped.
fn rewind(to: &str) -> String {
    let cursor = format!(
        "case when left_unfinished + left_held > 0 then after else greatest(after, {to}) end"
    );
    format!(
        "state = 'running', ended_at = null, left_unfinished = 0, left_held = 0, cursor = {cursor}"
    )
}

/// Moves erasures' cursors back so that they also scan the deliveries from `first` to `last`. These deliveries were
/// stored long after they were received, so an erasure may have missed them.
pub async fn rescan(conn: &mut PgConnection, first: Uuid, last: Uuid) -> sqlx::Result<()> {
    // An erasure whose cursor is still behind them may be in a step that has searched their range.
    let query = "update hookgate.erasures set rescans = rescans + 1 where after < $2 and last >= $1 and state = 'running'";
    sql!(query, first, last).run(conn).await?;
    let query = format!(
        "update hookgate.erasures set {}
          where after < $2 and last >= $1 and (state = 'done' or state = 'running' and cursor >= $1)",
        rewind("$3")
    );
    sql!(
        AssertSqlSafe(query),
        first,
        last,
        Uuid::from_u128(first.as_u128().saturating_sub(1))
    )
    .run(conn)
    .await
}

/// Restarts erasures that may have missed a webhook which was received but not yet committed. Committing a webhook can
/// take up to a minute. So this affects erasures that finished less than a minute after they were requested. Once that
/// minute is over, such an erasure runs again. It scans the deliveries received since one minute before it was
/// requested.
pub async fn rescan_for_late(conn: &mut PgConnection) -> sqlx::Result<()> {
    // The smallest UUIDv7 whose timestamp is one minute before the erasure was requested.
    let to = "(lpad(to_hex((extract(epoch from asked_at) * 1000)::bigint - 60000), 12, '0') || repeat('0', 20))::uuid";
    let query = format!(
        "update hookgate.erasures set {}
          where state = 'done' and ended_at < asked_at + interval '1 minute'
            and asked_at < clock_timestamp() - interval '1 minute'",
        rewind(to)
    );
    sql!(AssertSqlSafe(query)).run(conn).await
}

/// Deletes the records of erasures that ended more than `age` ago, because their filters may contain personal data.
pub async fn purge(conn: &mut PgConnection, age: Duration) -> sqlx::Result<()> {
    let query = "delete from hookgate.erasures where ended_at < clock_timestamp() - make_interval(secs => $1)";
    sql!(query, age.as_secs_f64()).run(conn).await
}
