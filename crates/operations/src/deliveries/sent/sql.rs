//! Reads what the attempts of forwards recorded of their scripts.

use hookgate_store::sql::config::registry::Routing;
use hookgate_store::sql::sql;
use sqlx::types::Json;
use sqlx::{FromRow, PgConnection};
use uuid::Uuid;

/// Selects among a delivery's jobs.
#[derive(Debug)]
pub(super) struct Selection<'a> {
    pub(super) handler: Option<&'a str>,
    pub(super) event: Option<i32>,
    pub(super) run: Option<i32>,
}

/// The attempts of one job that recorded the same.
#[derive(Debug, FromRow)]
pub(super) struct AttemptGroup {
    pub(super) handler: String,
    pub(super) routing: Json<Routing>,
    pub(super) retention: String,
    pub(super) event: i32,
    pub(super) subscription: i32,
    pub(super) run: i32,
    pub(super) elements: Option<Vec<i32>>,
    pub(super) attempts: Vec<i32>,
    pub(super) script: Option<Uuid>,
    pub(super) sent: Option<Uuid>,
    pub(super) is_skipped: bool,
    pub(super) is_lost: bool,
    /// Whether the attempts ended before they reached the destination.
    pub(super) is_unsent: bool,
    pub(super) ambiguous: bool,
    pub(super) out_of_order: bool,
}

/// Returns the newest `limit`. Rows that only record why a job did not run are left out.
pub(super) async fn attempt_groups(
    conn: &mut PgConnection,
    delivery: Uuid,
    Selection {
        handler,
        event,
        run,
    }: &Selection<'_>,
    limit: i64,
) -> sqlx::Result<Vec<AttemptGroup>> {
    let query = "\
         select h.name as handler, u.routing, a.retention, a.event, a.subscription, a.run, a.elements, a.script, a.sent,
                a.outcome = 'skipped' as is_skipped, a.outcome = 'lost' as is_lost,
                a.status is null and (a.called is false or a.outcome = 'snoozed') as is_unsent, a.ambiguous, a.out_of_order,
                array_agg(a.attempt order by a.attempt) as attempts
           from hookgate.attempts a
           join hookgate.routes u on u.id = a.subscription
           join hookgate.handlers h on h.id = u.handler
          where a.delivery = $1 and (h.kind = 'forward' or a.script is not null)
            and a.outcome not in ('cancelled', 'stale', 'superseded')
            and ($2::text is null or h.name = $2) and ($3::int is null or a.event = $3) and ($4::int is null or a.run = $4)
          group by 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14
          order by max(a.started_at) desc, h.name, a.event
          limit $5";
    sql!(query, delivery, handler, event, run, limit)
        .all(conn)
        .await
}
