//! Reads why a job is late, so that a worker can decide whether it is still wanted.

use std::time::Duration;

use sqlx::{FromRow, PgConnection};
use uuid::Uuid;

use super::jobs::Job;
use crate::sql::sql;

#[derive(Debug, Clone, Copy, FromRow)]
pub struct LateJob {
    /// Whether an operator has replayed or approved the job, or has released its request from the quarantine.
    pub is_requested: bool,
    /// Whether the job has finished a durable step, or was cut off by a shutdown or a crash.
    pub is_under_way: bool,
    running_seconds: f64,
}

impl LateJob {
    /// The total duration of the job's earlier attempts.
    pub fn running_time(&self) -> Duration {
        Duration::try_from_secs_f64(self.running_seconds).unwrap_or_default()
    }
}

/// `step_owner` identifies the job in the rows of its durable steps.
pub async fn read(
    conn: &mut PgConnection,
    job: &Job,
    handler: &str,
    step_owner: Uuid,
) -> sqlx::Result<LateJob> {
    // A catch-up or a redrive to another handler records no replay, but gives its jobs the replay class, 2.
    let query = "\
         select exists (select from hookgate.replays where delivery = $1 and $6 = any(handlers))
                or exists (select from hookgate.jobs
                            where (delivery, event, subscription, run) = ($1, $2, $3, $4) and class = 2)
                or exists (select from hookgate.holds
                            where (delivery, event, subscription, run) = ($1, $2, $3, $4)
                              and decision in ('approved', 'confirmed'))
                or exists (select from hookgate.deliveries
                            where (id, retention) = ($1, $5) and (sender ->> 'released')::bool) as is_requested,
                bool_or(a.outcome = 'lost') is true
                or exists (select from hookgate.durable_steps
                            where (delivery, owner) = ($1, $7) and ended_at is not null) as is_under_way,
                coalesce(extract(epoch from sum(a.ended_at - a.started_at)), 0)::float8 as running_seconds
           from hookgate.attempts a
          where (a.delivery, a.event, a.subscription, a.run, a.retention) = ($1, $2, $3, $4, $5)";
    sql!(query, job.key(), &job.retention, handler, step_owner)
        .one(conn)
        .await
}
