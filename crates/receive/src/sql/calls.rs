//! Queries for the table `calls`. The table logs requests from the user's own services and agents. A request is logged
//! only if it names the task that it belongs to, or is a call of a tool.

use chrono::{DateTime, Utc};
use hookgate_store::sql::sql;
use sqlx::PgConnection;
use uuid::Uuid;

/// A request that a service or agent sent as part of a task.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct CallRecord {
    /// The call's id. If the call created a delivery, this is the delivery's id too.
    pub(crate) id: Uuid,
    pub(crate) at: DateTime<Utc>,
    /// Empty if a tool was called without a task.
    pub(crate) task: String,
    pub(crate) step: Option<String>,
    /// `None` if the call went to a proxy.
    pub(crate) source: Option<i32>,
    pub(crate) proxy: Option<String>,
    pub(crate) tool: Option<String>,
    pub(crate) tenant: String,
    pub(crate) operation: String,
    pub(crate) key: Option<String>,
    pub(crate) outcome: &'static str,
    pub(crate) delivery: Option<Uuid>,
    /// For a call that went to a proxy: the API's status, and the hold.
    pub(crate) status: Option<i16>,
    pub(crate) hold: Option<i64>,
}

/// Stores calls, skipping any that are already stored.
pub(crate) async fn insert(conn: &mut PgConnection, calls: &[CallRecord]) -> sqlx::Result<()> {
    let query = "\
         insert into hookgate.calls (id, called_at, task, step, source, tenant, operation, key, outcome, delivery,
                                     tool, proxy, status, hold)
         select * from unnest($1::uuid[], $2::timestamptz[], $3::text[], $4::text[], $5::int[], $6::text[], $7::text[],
                              $8::text[], $9::text[], $10::uuid[], $11::text[], $12::text[], $13::smallint[],
                              $14::bigint[])
             on conflict do nothing";
    sql!(query)
        .bind_column(calls, |call| call.id)
        .bind_column(calls, |call| call.at)
        .bind_column(calls, |call| &call.task)
        .bind_column(calls, |call| call.step.as_deref())
        .bind_column(calls, |call| call.source)
        .bind_column(calls, |call| &call.tenant)
        .bind_column(calls, |call| &call.operation)
        .bind_column(calls, |call| call.key.as_deref())
        .bind_column(calls, |call| call.outcome)
        .bind_column(calls, |call| call.delivery)
        .bind_column(calls, |call| call.tool.as_deref())
        .bind_column(calls, |call| call.proxy.as_deref())
        .bind_column(calls, |call| call.status)
        .bind_column(calls, |call| call.hold)
        .run(conn)
        .await
}

/// Deletes up to `limit` calls with ids less than `end`, oldest first. Returns how many were deleted.
pub async fn purge(conn: &mut PgConnection, end: Uuid, limit: i64) -> sqlx::Result<u64> {
    let query = "\
         delete from hookgate.calls
          where id = any(array(select id from hookgate.calls where id < $1 order by id limit $2 for update skip locked))";
    sql!(query, end, limit).affected(conn).await
}
