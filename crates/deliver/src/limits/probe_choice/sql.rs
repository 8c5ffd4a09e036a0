//! Queries for the jobs that could be a circuit breaker's probe.

use chrono::{DateTime, Utc};
use hookgate_store::sql::claim::Queue;
use hookgate_store::sql::{JobKey, LaneKey, sql};
use hookgate_store::tenant::TenantKey;
use sqlx::{AssertSqlSafe, FromRow, PgConnection};

/// How many rows are read from each end of a queue. A handler's subscriptions share this number. No index has the event
/// type, and a backlog can have millions of jobs.
const SAMPLE_SIZE: usize = 500;

/// A due job that has no lane, or is the first of a ready lane.
#[derive(Debug, FromRow)]
pub(super) struct Candidate {
    #[sqlx(flatten)]
    job: JobKey,
    lane: Option<LaneKey>,
    class: i16,
    tenant_key: Option<TenantKey>,
    pub(super) due: DateTime<Utc>,
    pub(super) event_type: Option<String>,
}

impl Candidate {
    pub(super) fn queue(&self) -> Queue {
        Queue {
            subscription: self.job.subscription,
            tenant_key: self.tenant_key,
            class: self.class,
            in_lanes: self.lane.is_some(),
        }
    }
}

/// Samples the oldest and the newest due jobs, and returns one for each subscription, tenant and event type.
pub(super) async fn candidates(
    conn: &mut PgConnection,
    subscriptions: &[i32],
) -> sqlx::Result<Vec<Candidate>> {
    let [oldest, newest] = ["asc", "desc"].map(sample);
    let query = format!(
        "select distinct on (s.id, w.tenant_key, d.event_type)
                w.delivery, w.event, s.id as subscription, w.run, w.lane, c.class, w.tenant_key, w.due, d.event_type
           from unnest($1::int[]) as s(id)
          cross join lateral (select from hookgate.routes r where r.id = s.id and not r.paused limit 1) unpaused
          cross join unnest(array[0, 1, 2]::smallint[]) as c(class)
          cross join lateral ({oldest} union {newest}) w
          cross join lateral (
                select d.event_type from hookgate.deliveries d
                 where d.id = w.delivery and d.retention = w.retention limit 1) d
          where hookgate.is_paused(w.tenant_key) is not true
          order by s.id, w.tenant_key, d.event_type, w.due"
    );

    let limit = SAMPLE_SIZE.div_ceil(subscriptions.len().max(1)) as i64;
    sql!(AssertSqlSafe(query), subscriptions, limit)
        .all(conn)
        .await
}

/// Reads one end of the indexes `jobs_due` and `lanes_ready`, for the subscription `s` and the class `c`.
fn sample(direction: &str) -> String {
    format!(
        "(select j.delivery, j.event, j.run, j.retention, j.lane, j.tenant_key, j.due
            from hookgate.jobs j
           where j.subscription = s.id and j.class = c.class and j.lane is null and j.due <= now()
             and j.state in ('ready', 'waiting') and (j.snoozed_until is null or j.snoozed_until <= now())
           order by j.due {direction} limit $2)
          union
         (select j.delivery, j.event, j.run, j.retention, l.lane, l.tenant_key, l.due
            from (select l.lane, l.tenant_key, l.due from hookgate.lanes l
                   where l.subscription = s.id and l.class = c.class and l.state = 'ready' and l.due <= now()
                   order by l.due {direction} limit $2) l
           cross join lateral (select * from hookgate.jobs j where j.lane = l.lane order by j.seq, j.run limit 1) j)"
    )
}

/// Moves the candidate's due time slightly back, so that a scan from the returned time finds it first. Jobs that were
/// recorded together share a due time, and every scan includes the last 200 ms. Returns `None` if the row is locked or has
/// changed.
pub(super) async fn give_distinct_due_time(
    tx: &mut PgConnection,
    candidate: &Candidate,
) -> sqlx::Result<Option<DateTime<Utc>>> {
    let update = |table: &str, is_candidate: &str| {
        AssertSqlSafe(format!(
            "update hookgate.{table} set due = least(due, now() - interval '200 ms') - interval '1 microsecond'
              where ctid = (select ctid from hookgate.{table}
                             where due = $1 and {is_candidate} for no key update skip locked)
             returning due"
        ))
    };
    let statement = match candidate.lane {
        Some(lane) => sql!(update("lanes", "lane = $2"), candidate.due, lane),
        None => {
            let query = update(
                "jobs",
                "(delivery, event, subscription, run) = ($2, $3, $4, $5)",
            );
            sql!(query, candidate.due, candidate.job)
        }
    };
    statement.optional_value(tx).await
}
