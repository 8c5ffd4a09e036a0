//! Lists jobs that await approval, and past approval decisions.

use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use super::api::HeldJob;
use crate::sealing::DataKeys;
use crate::store::data_keys;
use crate::store::scope::selects_by_name;
use crate::store::search::Stamp;
use crate::store::statement::sql;

/// Lists the holds that are in `state` and have ids less than `below`, newest first.
pub(crate) async fn list(
    conn: &mut PgConnection,
    keys: &DataKeys,
    state: &str,
    (handler, source, tenant): (Option<&str>, Option<&str>, Option<&str>),
    below: i64,
    limit: i64,
) -> sqlx::Result<Vec<HeldJob>> {
    let query = format!(
        "select o.id, o.delivery, o.event, o.run, o.source, o.handler, coalesce(d.element ->> 'type', d.event_type) as event_type,
                coalesce(d.element ->> 'id', d.provider_id) as provider_id, coalesce(o.decision, 'waiting') as state, o.held_at,
                o.expires_at, o.why, o.decided_at, o.decided_by, o.reason,
                (select name from hookgate.durable_steps where key = o.step) as step
           from (select o.*, h.name as handler, s.name as source
                   from hookgate.holds o
                   join hookgate.subscriptions u on u.id = o.subscription
                   join hookgate.handlers h on h.id = u.handler
                   join hookgate.sources s on s.id = u.source
                  where o.id < $1 and o.decision is not distinct from nullif($2, 'waiting') and ($3::text is null or h.name = $3)
                    and {}
                    -- Hide an undecided hold if its job is no longer held, for example because the job was cancelled.
                    and (o.decision is not null
                         or exists (select from hookgate.jobs j
                                     where (j.delivery, j.event, j.subscription, j.run) = (o.delivery, o.event, o.subscription, o.run)
                                       and j.state = 'held'))
                  order by o.id desc limit $4) o
           left join lateral (select event_type, provider_id, batch -> o.event as element
                                from hookgate.deliveries where id = o.delivery limit 1) d on true
          order by o.id desc",
selects_by_name("s.id", "$5::text", "$6::text")
    );
    let mut rows: Vec<HeldJob> =
        sql!(AssertSqlSafe(query), below, state, handler, limit, source, tenant).all(conn).await?;
    for row in &mut rows {
        data_keys::open_text(&mut *conn, keys, row.delivery, &mut row.why).await;
    }
    Ok(rows)
}

/// An approval request and its decision, as shown in a delivery's history.
#[derive(Debug, Clone, PartialEq, FromRow)]
pub(crate) struct DecisionRow {
    pub(crate) handler: String,
    pub(crate) event: i32,
    pub(crate) run: i32,
    pub(crate) held_at: Stamp,
    pub(crate) decision: Option<String>,
    pub(crate) decided_at: Option<Stamp>,
    pub(crate) decided_by: Option<String>,
    pub(crate) reason: Option<String>,
}

/// Returns the first `limit` approval requests for a delivery's jobs.
pub(crate) async fn of(conn: &mut PgConnection, delivery: Uuid, limit: i64) -> sqlx::Result<Vec<DecisionRow>> {
    let query = "\
         select h.name as handler, o.event, o.run, o.held_at, o.decision, o.decided_at, o.decided_by, o.reason
           from hookgate.holds o
           join hookgate.subscriptions u on u.id = o.subscription
           join hookgate.handlers h on h.id = u.handler
          where o.delivery = $1 order by o.id limit $2";
    sql!(query, delivery, limit).all(conn).await
}
