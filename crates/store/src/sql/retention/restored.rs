//! The rules for deliveries that were restored from the archive: how long their days stay, when their guards are gone,
//! and what becomes of their dead jobs.
//!
//! A restored dead job is a row of `restored_dead`, not of `dead`. So it is shown, but raises no alert, and neither a
//! provider's resend nor a command for lanes or handlers runs it. Only a replay moves it to `dead`.

pub mod rows;

use sqlx::{AssertSqlSafe, PgConnection};
use uuid::Uuid;

use super::expired::Day;
use crate::sql::queue::dead::is_uncertain;
use crate::sql::sql;

/// The columns that `dead` and `restored_dead` share.
const DEAD_COLUMNS: &str = "delivery, event, subscription, run, retention, lane, lane_label, seq, version, attempt, \
                            reason, error, died_at, elements, redriven_to, erased, dismissed_at";

/// A subquery with all dead jobs, restored or not.
pub fn all_dead() -> String {
    format!(
        "(select {DEAD_COLUMNS} from hookgate.dead union all select {DEAD_COLUMNS} from hookgate.restored_dead)"
    )
}

/// SQL condition: the delivery `d` is restored, and the rows that keep its handlers from repeating their effects
/// ([`super::expired::GUARDS`]) may be gone.
pub const UNGUARDED: &str =
    "(d.restored_at is not null and d.id < (select kept_from from hookgate.guard_horizon))";

/// Notes that the guards of deliveries before `end` may be gone. Commit this before deleting them. A longer retention
/// brings no guard back, so the horizon never moves backwards.
pub async fn advance_horizon(conn: &mut PgConnection, end: Uuid) -> sqlx::Result<()> {
    sql!(
        "update hookgate.guard_horizon set kept_from = $1 where kept_from < $1",
        end
    )
    .run(conn)
    .await
}

/// Moves the restored dead jobs of these deliveries and this subscription to `dead`. The caller must have locked the
/// deliveries, and must requeue the jobs in the same transaction.
pub async fn revive(
    conn: &mut PgConnection,
    deliveries: &[Uuid],
    subscription: i32,
    with_uncertain: bool,
) -> sqlx::Result<()> {
    let is_uncertain = is_uncertain("x");
    let query = format!(
        "with job as (
             delete from hookgate.restored_dead x
              where delivery = any($1) and subscription = $2 and redriven_to is null and not erased
                and ($3 or not {is_uncertain})
             returning *
         )
         insert into hookgate.dead ({DEAD_COLUMNS}) select {DEAD_COLUMNS} from job on conflict do nothing"
    );
    sql!(
        AssertSqlSafe(query),
        deliveries,
        subscription,
        with_uncertain
    )
    .run(conn)
    .await
}

/// SQL condition: the restore `r` keeps its days in Postgres.
pub const KEEPS: &str = "(r.state = 'running' or r.kept_until > clock_timestamp())";

/// Takes a lock that blocks new restores until the transaction ends, and returns whether a restore keeps this day. A
/// transaction that deletes rows of an expired day must call this first.
pub async fn keeps(tx: &mut PgConnection, day: &Day) -> sqlx::Result<bool> {
    sql!("select pg_advisory_xact_lock_shared(hashtext('hookgate.restores'))")
        .run(tx)
        .await?;
    let query = format!(
        "select exists (select from hookgate.restored_days d join hookgate.restores r on r.id = d.restore
                         where (d.retention, d.day) = ($1, $2) and {KEEPS})"
    );
    sql!(AssertSqlSafe(query), day.class, day.day)
        .value(tx)
        .await
}

/// The number of the newest restore, or 0.
pub async fn newest(conn: &mut PgConnection) -> sqlx::Result<i64> {
    sql!("select coalesce(max(id), 0) from hookgate.restores")
        .value(conn)
        .await
}

/// Waits for the transactions that called [`keeps`]. A transaction that starts a restore must call this first.
pub async fn wait_for_expiry(tx: &mut PgConnection) -> sqlx::Result<()> {
    sql!("select pg_advisory_xact_lock(hashtext('hookgate.restores'))")
        .run(tx)
        .await
}

/// Takes a lock that blocks new erasures until the transaction ends. Returns a running erasure that may have to erase
/// deliveries of this source from `first` to `last`. It may have searched that range already, so nothing may be restored
/// there. Messages are erased with older deliveries of any source, so pass `None` for them.
pub async fn erasure_in_the_way(
    tx: &mut PgConnection,
    source: Option<&str>,
    (first, last): (Uuid, Uuid),
) -> sqlx::Result<Option<i64>> {
    sql!("select pg_advisory_xact_lock_shared(hashtext('hookgate.restoring'))")
        .run(tx)
        .await?;
    let query = format!(
        "select min(e.id) from hookgate.erasures e
          where e.state = 'running' and e.after < $3 and ($1::text is null or e.last >= $2 and {})",
        super::scope::may_select(
            "(select id from hookgate.sources where name = $1)",
            "nullif(e.source, 0)",
            "e.tenant"
        )
    );
    sql!(sqlx::AssertSqlSafe(query), source, first, last)
        .value(tx)
        .await
}

/// Waits for the transactions that called [`erasure_in_the_way`]. A transaction that starts an erasure must call this
/// first.
pub async fn wait_for_restoring(tx: &mut PgConnection) -> sqlx::Result<()> {
    sql!("select pg_advisory_xact_lock(hashtext('hookgate.restoring'))")
        .run(tx)
        .await
}
