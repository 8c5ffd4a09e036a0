//! Queries for the table `holds`, which stores approval requests for jobs and the decisions on them. A job that awaits
//! approval has the state `held` in `jobs`.

use std::time::Duration;

use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use crate::sql::{JobKey, sql};

/// SQL condition on a row of `holds`: it is an approval whose job may have run, although the database has no record of
/// that. Since the approval, the database has been restored, or has restarted or failed over without the gateways
/// confirming that nothing was lost.
pub(crate) const IS_STALE_APPROVAL: &str =
    "(decision = 'approved' and database_run <> (select hookgate.database_run())) is true";

/// SQL condition: the job of the undecided hold `o` was held before a restore too, so it may have run.
pub const MAY_HAVE_RUN: &str = "(o.decision is null and exists (
        select from hookgate.holds e
         where (e.delivery, e.event, e.subscription, e.run) = (o.delivery, o.event, o.subscription, o.run)
           and case when e.decision is null then split_part(e.database_run, ' ', 1) <> (select hookgate.database_files())
                    when e.decision = 'approved' then e.database_run <> (select hookgate.database_run())
                    else e.may_have_run end))";

/// Records that a job awaits approval. If approval is needed because an earlier attempt may have taken effect, `why`
/// explains this. Otherwise `why` is `None`. `step` is the durable step whose call `why` describes.
/// A command that asks for approval itself may have a shorter limit than `expires_in`.
pub async fn open(
    conn: &mut PgConnection,
    key: JobKey,
    why: Option<&str>,
    step: Option<Uuid>,
    expires_in: Option<Duration>,
) -> sqlx::Result<()> {
    // If the job was cancelled while held and then requeued, its old hold is still undecided. Replace that hold with
    // one that has a new id. An outdated dashboard page may still show the old hold, and a decision made there must not
    // apply to this attempt.
    let query = "\
         delete from hookgate.holds
          where (delivery, event, subscription, run) = ($1, $2, $3, $4) and decision is null";
    sql!(query, key).run(conn).await?;
    let query = "\
         insert into hookgate.holds (delivery, event, subscription, run, why, expires_at, step)
         select $1, $2, $3, $4, $5::text, clock_timestamp() + least($6::float8, own) * interval '1 millisecond', $7::uuid
           from (select min((sender ->> 'hold_for_ms')::float8) as own
                   from hookgate.deliveries where id = $1 and $5::text is null) d";
    sql!(
        query,
        key,
        why,
        expires_in.map(|wait| wait.as_millis() as f64),
        step
    )
    .run(conn)
    .await
}

/// Whether the decision on the job's latest approval request lets the job run.
pub async fn is_approved(conn: &mut PgConnection, key: JobKey) -> sqlx::Result<bool> {
    let query = format!(
        "select decision in ('approved', 'confirmed') and not {IS_STALE_APPROVAL} from hookgate.holds
          where (delivery, event, subscription, run) = ($1, $2, $3, $4) order by id desc limit 1"
    );
    let last: Option<Option<bool>> = sql!(AssertSqlSafe(query), key).optional_value(conn).await?;
    Ok(last.flatten() == Some(true))
}

/// An approval request (a hold), and the job that it is for.
#[derive(Debug, Clone, PartialEq, FromRow)]
pub struct Hold {
    pub id: i64,
    #[sqlx(flatten)]
    pub key: JobKey,
    pub handler: String,
    pub is_forward: bool,
    /// Whether a forward's destination or a pull worker has asked about a part of the job.
    pub is_question: bool,
    /// Whether the job is held because of a call that may have taken effect.
    pub is_about_call: bool,
    /// The job's lane, if the job is unfinished and has a lane.
    pub lane: Option<Vec<u8>>,
    pub decision: Option<String>,
    pub decided_by: Option<String>,
}

pub async fn find(conn: &mut PgConnection, id: i64) -> sqlx::Result<Option<Hold>> {
    let query = format!(
        "select o.id, o.delivery, o.event, o.subscription, o.run, h.name as handler, j.lane, o.decision, o.decided_by,
                h.kind in ('forward', 'pull') and o.step is not null as is_question,
                h.kind = 'forward' as is_forward, o.why is not null
                or h.kind = 'forward' and ({MAY_HAVE_RUN} or o.database_run <> hookgate.database_run()) is true as is_about_call
           from hookgate.holds o
           join hookgate.subscriptions u on u.id = o.subscription
           join hookgate.handlers h on h.id = u.handler
           left join hookgate.jobs j
                  on (j.delivery, j.event, j.subscription, j.run) = (o.delivery, o.event, o.subscription, o.run)
          where o.id = $1"
    );
    sql!(AssertSqlSafe(query), id).optional(conn).await
}

/// Whether a job of this subscription for this event awaits approval.
pub async fn is_waiting(
    conn: &mut PgConnection,
    (delivery, event, subscription): (Uuid, i32, i32),
) -> sqlx::Result<bool> {
    let query = "\
         select exists (select from hookgate.jobs
                         where (delivery, subscription) = ($1, $3) and ($2 = event or $2 = any(elements))
                           and state = 'held')";
    sql!(query, delivery, event, subscription).value(conn).await
}

/// Returns the ids of undecided holds that have expired, earliest deadline first.
pub async fn expired(conn: &mut PgConnection, limit: i64) -> sqlx::Result<Vec<i64>> {
    let query = "\
         select o.id from hookgate.holds o
           join hookgate.jobs j on (j.delivery, j.event, j.subscription, j.run) = (o.delivery, o.event, o.subscription, o.run)
          where o.decision is null and o.expires_at <= now() and j.state = 'held'
          order by o.expires_at limit $1";
    sql!(query, limit).values(conn).await
}

/// Locks the hold's job and stores the decision. Returns `false` if the job is no longer held or the hold already has a
/// decision. The caller must have locked the job's lane.
pub async fn decide(
    conn: &mut PgConnection,
    hold: &Hold,
    decision: &str,
    by: &str,
    reason: Option<&str>,
) -> sqlx::Result<bool> {
    let query = "\
         select 1 from hookgate.jobs
          where (delivery, event, subscription, run) = ($1, $2, $3, $4) and state = 'held' for no key update";
    let held: Option<i32> = sql!(query, hold.key).optional_value(conn).await?;
    if held.is_none() {
        return Ok(false);
    }
    let query = format!(
        "update hookgate.holds o
            set decision = $2, decided_at = clock_timestamp(), decided_by = $3, reason = $4, database_run = default,
                may_have_run = {MAY_HAVE_RUN}
          where id = $1 and decision is null"
    );
    Ok(sql!(AssertSqlSafe(query), hold.id, decision, by, reason)
        .affected(conn)
        .await?
        == 1)
}

/// Requeues a held job with a full set of retries. The caller must have locked the job and its lane.
pub async fn release(conn: &mut PgConnection, key: JobKey) -> sqlx::Result<()> {
    let query = "\
         with job as (
             update hookgate.jobs set state = 'ready', due = now(), failures = 0, failing_since = null
              where (delivery, event, subscription, run) = ($1, $2, $3, $4)
             returning lane
         )
         update hookgate.lanes l set due = least(l.due, now()) from job where l.lane = job.lane";
    sql!(query, key).run(conn).await
}
