//! Lists the requests that a service or agent sent for one task, with the state of each resulting delivery.

use sqlx::{AssertSqlSafe, PgConnection};
use uuid::Uuid;

use super::api::Call;
use crate::store::search::state;
use crate::store::statement::sql;

/// Returns up to `limit` of a task's calls with ids above `after`, in arrival order.
pub(super) async fn calls(conn: &mut PgConnection, task: &str, after: Uuid, limit: i64) -> sqlx::Result<Vec<Call>> {
    let state = state(None);
    let query = format!(
        "select c.id, c.called_at, c.step, s.name as source, c.tenant, c.operation, c.key, c.outcome, c.delivery, v.state
           from (select * from hookgate.calls where task = $1 and id > $2 order by id limit $3) c
           join hookgate.sources s on s.id = c.source
           left join lateral (select {state} as state from hookgate.deliveries d where d.id = c.delivery) v on true
          order by c.id"
    );
    sql!(AssertSqlSafe(query), task, after, limit).all(conn).await
}
