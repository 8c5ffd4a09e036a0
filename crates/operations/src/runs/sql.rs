//! Lists the requests that services and agents sent, with the state of each resulting delivery.

use hookgate_store::sql::search::state;
use hookgate_store::sql::sql;
use sqlx::{AssertSqlSafe, PgConnection};
use uuid::Uuid;

use super::api::Call;

/// Returns up to `limit` of a task's calls with ids above `after`, in arrival order.
pub(super) async fn calls(
    conn: &mut PgConnection,
    task: &str,
    after: Uuid,
    limit: i64,
) -> sqlx::Result<Vec<Call>> {
    let query = shown("where task = $1 and id > $2 order by id limit $3", "asc");
    sql!(AssertSqlSafe(query), task, after, limit)
        .all(conn)
        .await
}

/// Returns up to `limit` calls with ids below `before`, newest first.
pub(super) async fn latest(
    conn: &mut PgConnection,
    before: Uuid,
    limit: i64,
) -> sqlx::Result<Vec<Call>> {
    let query = shown("where id < $1 order by id desc limit $2", "desc");
    sql!(AssertSqlSafe(query), before, limit).all(conn).await
}

fn shown(selection: &str, direction: &str) -> String {
    let state = state(None);
    format!(
        "select c.id, c.called_at, nullif(c.task, '') as task, c.step, c.tool, coalesce(s.name, c.proxy, '') as source,
                c.tenant, c.operation, c.key, c.outcome, c.delivery, v.state, c.status, coalesce(o.id, c.hold) as hold,
                case when coalesce(o.id, p.id) is not null then coalesce(o.decision, p.decision, 'waiting') end as hold_state,
                coalesce(o.why, p.why) is not null as hold_uncertain
           from (select * from hookgate.calls {selection}) c
           left join hookgate.sources s on s.id = c.source
           left join lateral (select {state} as state from hookgate.deliveries d where d.id = c.delivery) v on true
           left join lateral (select id, decision, why from hookgate.holds where delivery = c.delivery
                               order by decision is null desc, id desc limit 1) o on true
           left join hookgate.proxy_holds p on p.id = c.hold
          order by c.id {direction}"
    )
}
