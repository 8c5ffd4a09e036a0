//! Coordinates the gateways that drain the intake log in a bucket. An advisory lock lets one of them work at a time,
//! and the table `intake_recorded` lists the objects that are already recorded.

use std::time::Duration;

use hookgate_store::sql::sql;
use sqlx::PgConnection;

/// Takes the lock until the transaction ends, unless another session has it. Returns whether it did.
///
/// The lock belongs to the transaction, so it works behind a pooler. The holder soon leaves its session idle, and the
/// server ends it after `idle_timeout`. A frozen holder therefore keeps nobody waiting for longer.
pub(crate) async fn try_lock(
    conn: &mut PgConnection,
    idle_timeout: Duration,
) -> sqlx::Result<bool> {
    let query = "select pg_try_advisory_xact_lock(hashtext('hookgate.intake'))
                   from set_config('idle_in_transaction_session_timeout', $1, true)";
    sql!(query, idle_timeout.as_millis().to_string())
        .value(conn)
        .await
}

/// Notes objects whose entries are all committed, and forgets old notes. A missing note only costs a second recording.
/// It locks no row that another session has.
pub(crate) async fn mark_recorded(conn: &mut PgConnection, names: &[String]) -> sqlx::Result<()> {
    let query = "\
         with old as (
             delete from hookgate.intake_recorded
              where name in (select name from hookgate.intake_recorded
                              where at < clock_timestamp() - interval '10 minutes' for update skip locked)
         )
         insert into hookgate.intake_recorded (name) select unnest($1::text[]) on conflict do nothing";
    sql!(query, names).run(conn).await
}

/// Those of the objects that some gateway has recorded.
pub(crate) async fn recorded_among(
    conn: &mut PgConnection,
    names: &[String],
) -> sqlx::Result<Vec<String>> {
    sql!(
        "select name from hookgate.intake_recorded where name = any($1)",
        names
    )
    .values(conn)
    .await
}
