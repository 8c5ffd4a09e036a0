//! Lists the requests that a service or agent sent for one task, with the state of each resulting delivery.

use schemars::JsonSchema;
use serde::Serialize;
use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use crate::store::search::{STATE, Stamp};

/// A request that a service or agent sent as part of a task.
#[derive(Debug, Clone, PartialEq, Serialize, FromRow, JsonSchema)]
#[schemars(rename = "Call")]
pub(crate) struct CallRow {
    pub(crate) id: Uuid,
    pub(crate) called_at: Stamp,
    pub(crate) step: Option<String>,
    pub(crate) source: String,
    pub(crate) tenant: String,
    pub(crate) operation: String,
    pub(crate) key: Option<String>,
    /// `accepted` if this call created the delivery, or `duplicate` if it repeated an earlier call. Any other value is
    /// the reason why the call was refused.
    pub(crate) outcome: String,
    pub(crate) delivery: Option<Uuid>,
    /// The delivery's state now. `None` if the call was refused, or the delivery is deleted.
    pub(crate) state: Option<String>,
}

/// Returns up to `limit` of a task's calls with ids above `after`, in arrival order.
pub(crate) async fn calls(conn: &mut PgConnection, task: &str, after: Uuid, limit: i64) -> sqlx::Result<Vec<CallRow>> {
    let sql = format!(
        "select c.id, c.called_at, c.step, s.name as source, c.tenant, c.operation, c.key, c.outcome, c.delivery, v.state
           from (select * from hookgate.calls where task = $1 and id > $2 order by id limit $3) c
           join hookgate.sources s on s.id = c.source
           left join lateral (select {STATE} as state from hookgate.deliveries d where d.id = c.delivery) v on true
          order by c.id"
    );
    sqlx::query_as(AssertSqlSafe(sql)).bind(task).bind(after).bind(limit).fetch_all(conn).await
}
