//! Counts the jobs that are unfinished or dead.

use hookgate_store::sql::sql;
use sqlx::{FromRow, PgConnection};
use uuid::Uuid;

use crate::deliveries::api::JobState;

/// The number of a handler's unfinished jobs in one state.
#[derive(Debug, Clone, PartialEq, FromRow)]
pub struct Unfinished {
    pub handler: String,
    pub state: JobState,
    pub jobs: i64,
    /// How many of these jobs have failed at least twice.
    pub(crate) failing: i64,
    /// Seconds since the first of these jobs became due; negative if none is due yet.
    pub overdue_seconds: f64,
}

/// Counts unfinished jobs by handler and state, in one scan of `jobs`.
pub async fn unfinished(conn: &mut PgConnection) -> sqlx::Result<Vec<Unfinished>> {
    let query = "\
         select h.name as handler, w.state, sum(w.jobs)::bigint as jobs,
                sum(w.failing)::bigint as failing,
                extract(epoch from clock_timestamp() - min(w.due))::float8 as overdue_seconds
           from (select subscription, state, count(*) as jobs, count(*) filter (where failures > 1) as failing,
                        min(due) as due
                   from hookgate.jobs group by subscription, state) w
           join hookgate.subscriptions u on u.id = w.subscription
           join hookgate.handlers h on h.id = u.handler
          group by h.name, w.state";
    sql!(query).all(conn).await
}

/// Reads the `examined` oldest unfinished jobs, and returns each handler's oldest delivery among them. The scan follows
/// the primary key, so its cost does not grow with the backlog.
pub(super) async fn oldest(
    conn: &mut PgConnection,
    examined: i64,
) -> sqlx::Result<Vec<(String, Uuid)>> {
    let query = "\
         select distinct on (h.name) h.name, o.delivery
           from (select delivery, subscription from hookgate.jobs
                  order by delivery, event, subscription, run limit $1) o
           join hookgate.subscriptions u on u.id = o.subscription
           join hookgate.handlers h on h.id = u.handler
          order by h.name, o.delivery";
    sql!(query, examined).all(conn).await
}

/// Counts each handler's dead jobs, and how many of those an operator cancelled. Dismissed jobs are left out.
pub async fn dead(conn: &mut PgConnection) -> sqlx::Result<Vec<(String, i64, i64)>> {
    let query = "\
         select h.name, sum(w.jobs)::bigint, sum(w.cancelled)::bigint
           from (select subscription, count(*) as jobs, count(*) filter (where reason = 'cancelled') as cancelled
                   from hookgate.dead
                  where redriven_to is null and dismissed_at is null group by subscription) w
           join hookgate.subscriptions u on u.id = w.subscription
           join hookgate.handlers h on h.id = u.handler
          group by h.name";
    sql!(query).all(conn).await
}
