//! Queries for the table `holds`, which stores approval requests for jobs and the decisions on them. A job that awaits
//! approval has the state `held` in `jobs`.

use std::time::Duration;

use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use super::JobKey;
use super::bind::Bind;

/// Records that a job awaits approval. If approval is needed because an earlier attempt may have taken effect, `why`
/// explains this. Otherwise `why` is `None`. `step` is the durable step whose call `why` describes.
pub(crate) async fn open(
    conn: &mut PgConnection,
    key: JobKey,
    why: Option<&str>,
    step: Option<Uuid>,
    expires_in: Option<Duration>,
) -> sqlx::Result<()> {
    // If the job was cancelled while held and then requeued, its old hold is still undecided. Replace that hold with
    // one that has a new id. An outdated dashboard page may still show the old hold, and a decision made there must not
    // apply to this attempt.
    sqlx::query(
        "delete from hookgate.holds
          where (delivery, event, subscription, run) = ($1, $2, $3, $4) and decision is null",
    )
    .bind_job(key)
    .execute(&mut *conn)
    .await?;
    sqlx::query(
        "insert into hookgate.holds (delivery, event, subscription, run, why, expires_at, step)
         values ($1, $2, $3, $4, $5, clock_timestamp() + $6 * interval '1 millisecond', $7)",
    )
    .bind_job(key)
    .bind(why)
    .bind(expires_in.map(|wait| wait.as_millis() as f64))
    .bind(step)
    .execute(conn)
    .await?;
    Ok(())
}

/// Whether the decision on the job's latest approval request lets the job run.
pub(crate) async fn is_approved(conn: &mut PgConnection, key: JobKey) -> sqlx::Result<bool> {
    let last: Option<Option<bool>> = sqlx::query_scalar(
        "select decision in ('approved', 'confirmed') from hookgate.holds
          where (delivery, event, subscription, run) = ($1, $2, $3, $4) order by id desc limit 1",
    )
    .bind_job(key)
    .fetch_optional(conn)
    .await?;
    Ok(last.flatten() == Some(true))
}

/// An approval request (a hold), and the job that it is for.
#[derive(Debug, Clone, PartialEq, FromRow)]
pub(crate) struct Hold {
    pub(crate) id: i64,
    #[sqlx(flatten)]
    pub(crate) key: JobKey,
    pub(crate) handler: String,
    pub(crate) is_forward: bool,
    /// Whether the job is held because of a call that may have taken effect.
    pub(crate) is_about_call: bool,
    /// The job's lane, if the job is unfinished and has a lane.
    pub(crate) lane: Option<Vec<u8>>,
    pub(crate) decision: Option<String>,
    pub(crate) decided_by: Option<String>,
}

/// SQL that selects approval requests together with their jobs.
const HOLDS: &str = "select o.id, o.delivery, o.event, o.subscription, o.run, h.name as handler, j.lane, o.decision, o.decided_by,
           h.kind = 'forward' as is_forward, o.why is not null as is_about_call
      from hookgate.holds o
      join hookgate.subscriptions u on u.id = o.subscription
      join hookgate.handlers h on h.id = u.handler
      left join hookgate.jobs j on (j.delivery, j.event, j.subscription, j.run) = (o.delivery, o.event, o.subscription, o.run)";

pub(crate) async fn find(conn: &mut PgConnection, id: i64) -> sqlx::Result<Option<Hold>> {
    let sql = format!("{HOLDS} where o.id = $1");
    sqlx::query_as(AssertSqlSafe(sql)).bind(id).fetch_optional(conn).await
}

/// Whether a job of this subscription for this event awaits approval.
pub(crate) async fn is_waiting(
    conn: &mut PgConnection,
    (delivery, event, subscription): (Uuid, i32, i32),
) -> sqlx::Result<bool> {
    sqlx::query_scalar(
        "select exists (select from hookgate.jobs
                         where (delivery, subscription) = ($1, $3) and ($2 = event or $2 = any(elements))
                           and state = 'held')",
    )
    .bind(delivery)
    .bind(event)
    .bind(subscription)
    .fetch_one(conn)
    .await
}

/// Returns the ids of undecided holds that have expired, earliest deadline first.
pub(crate) async fn expired(conn: &mut PgConnection, limit: i64) -> sqlx::Result<Vec<i64>> {
    sqlx::query_scalar(
        "select o.id from hookgate.holds o
           join hookgate.jobs j on (j.delivery, j.event, j.subscription, j.run) = (o.delivery, o.event, o.subscription, o.run)
          where o.decision is null and o.expires_at <= now() and j.state = 'held'
          order by o.expires_at limit $1",
    )
    .bind(limit)
    .fetch_all(conn)
    .await
}

/// Locks the hold's job and stores the decision. Returns `false` if the job is no longer held or the hold already has a
/// decision. The caller must have locked the job's lane.
pub(crate) async fn decide(
    conn: &mut PgConnection,
    hold: &Hold,
    decision: &str,
    by: &str,
    reason: Option<&str>,
) -> sqlx::Result<bool> {
    let held: Option<i32> = sqlx::query_scalar(
        "select 1 from hookgate.jobs
          where (delivery, event, subscription, run) = ($1, $2, $3, $4) and state = 'held' for no key update",
    )
    .bind_job(hold.key)
    .fetch_optional(&mut *conn)
    .await?;
    if held.is_none() {
        return Ok(false);
    }
    let done = sqlx::query(
        "update hookgate.holds set decision = $2, decided_at = clock_timestamp(), decided_by = $3, reason = $4
          where id = $1 and decision is null",
    )
    .bind(hold.id)
    .bind(decision)
    .bind(by)
    .bind(reason)
    .execute(conn)
    .await?;
    Ok(done.rows_affected() == 1)
}

/// Requeues a held job with a full set of retries. The caller must have locked the job and its lane.
pub(crate) async fn release(conn: &mut PgConnection, key: JobKey) -> sqlx::Result<()> {
    sqlx::query(
        "with job as (
             update hookgate.jobs set state = 'ready', due = now(), failures = 0, failing_since = null
              where (delivery, event, subscription, run) = ($1, $2, $3, $4)
             returning lane
         )
         update hookgate.lanes l set due = least(l.due, now()) from job where l.lane = job.lane",
    )
    .bind_job(key)
    .execute(conn)
    .await?;
    Ok(())
}
