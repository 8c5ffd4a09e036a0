//! Queries for the table `open_calls`, which lists the calls of durable steps that have no result. `durable_steps.rs`
//! adds and removes its rows. The queries here deal with the calls whose job is dead.

use std::time::Duration;

use hookgate_base::sealing::DataKeys;
use hookgate_config::builtin_source::SOURCE;
use sqlx::{FromRow, PgConnection};
use uuid::Uuid;

use crate::sql::queue::jobs::Job;
use crate::sql::requests::data_keys;
use crate::sql::{sql, storable};

/// How much of a dead job's error is kept when a note is added, and the limit for the note, in bytes. Together they
/// stay below the limit for encrypted text.
const MAX_ERROR_LENGTH: usize = 1800;
const MAX_NOTE_LENGTH: usize = 1000;

/// A call that a dead job has left without a result.
#[derive(Debug, Clone, FromRow)]
pub struct Abandoned {
    /// The call's idempotency key.
    pub step: Uuid,
    /// The step's name. Empty if it was erased.
    pub name: String,
    /// How often the step was begun. If this has changed, a job has taken the call over.
    starts: i32,
    /// Seconds since the call ended. Negative until the deadline of an attempt that did not report an end.
    pub quiet: f64,
    pub verifies: bool,
    /// The checks in a row that got no answer, including the one that begins now.
    pub tries: i32,
    pub handler: String,
    pub is_paused: bool,
    pub is_poison: bool,
    pub is_erased: bool,
    /// Whether the job's steps are to be undone. They are, unless the job was cancelled without being rejected.
    pub undoes: bool,
    #[sqlx(flatten)]
    pub job: Job,
}

/// Reserves up to `limit` calls of dead jobs for the time `lease`. It takes the calls of `handlers` that are not
/// paused, and any call that nobody has taken for the time `overdue`.
pub async fn reserve(
    conn: &mut PgConnection,
    handlers: &[String],
    (lease, overdue): (Duration, Duration),
    limit: i64,
) -> sqlx::Result<Vec<Abandoned>> {
    let query = "\
         with due as (
             select c.step, s.name, s.starts, extract(epoch from clock_timestamp() - s.busy_until)::float8 as quiet,
                    h.name as handler, u.paused as is_paused, d.reason = 'poison' as is_poison, d.erased as is_erased,
                    d.reason <> 'cancelled'
                        or (select o.decision in ('rejected', 'expired') and o.decided_at >= c.begun_at from hookgate.holds o
                             where (o.delivery, o.event, o.subscription, o.run) = (d.delivery, d.event, d.subscription, d.run)
                             order by o.id desc limit 1) is true as undoes,
                    d.retention, d.lane, d.seq, d.elements, d.attempt, d.version
               from hookgate.open_calls c
               join hookgate.dead d
                 on (d.delivery, d.event, d.subscription, d.run) = (c.delivery, c.event, c.subscription, c.run)
               join hookgate.durable_steps s on s.key = c.step and s.ended_at is null
               join hookgate.routes u on u.id = c.subscription
               join hookgate.handlers h on h.id = u.handler
              where c.check_at <= now() and (c.told_at is null or c.told_at < d.died_at) and d.redriven_to is null
                and (h.name = any($1) and not u.paused or greatest(c.check_at, d.died_at) < now() - $3 * interval '1 second')
              -- A job's earlier calls come first, because its handler has to get past them to reach the later ones.
              order by c.begun_at limit $4 for update of c skip locked
         )
         update hookgate.open_calls c set check_at = now() + $2 * interval '1 second', tries = c.tries + 1, told_at = null
           from due where c.step = due.step
         returning due.*, c.verifies, c.tries, c.delivery, c.event, c.subscription, c.run, now() as due, true as is_due,
                   null::bigint as tenant_key,
                   0 as failures, 0 as rescues, 0::bigint as snoozed_ms, null::bigint as failing_ms, false as out_of_order,
                   false as ambiguous";
    sql!(
        query,
        handlers,
        lease.as_secs_f64(),
        overdue.as_secs_f64(),
        limit
    )
    .all(conn)
    .await
}

/// Locks the dead job, so that it is not requeued meanwhile, and then the step, so that no job begins it. Returns false
/// if either has happened since the call was taken, or the step has got its result.
pub async fn lock(conn: &mut PgConnection, call: &Abandoned) -> sqlx::Result<bool> {
    let job = call.job.key();
    let query = "select from hookgate.dead where (delivery, event, subscription, run, erased) = ($1, $2, $3, $4, $5) for update";
    let dead = sql!(query, job, call.is_erased).optional_row(conn).await?;
    if dead.is_none() {
        return Ok(false);
    }
    let query = "select from hookgate.durable_steps where key = $1 and starts = $2 and ended_at is null for update";
    Ok(sql!(query, call.step, call.starts)
        .optional_row(conn)
        .await?
        .is_some())
}

/// Sets the time of the next check, and the number of checks in a row that got no answer.
pub async fn postpone(
    conn: &mut PgConnection,
    step: Uuid,
    wait: Duration,
    tries: i32,
) -> sqlx::Result<()> {
    let query = "update hookgate.open_calls set check_at = now() + $2 * interval '1 second', tries = $3 where step = $1";
    sql!(query, step, wait.as_secs_f64(), tries).run(conn).await
}

/// Deletes a step whose call is proven to have had no effect. The next job that reaches the step begins it afresh.
pub async fn delete_step(conn: &mut PgConnection, step: Uuid) -> sqlx::Result<()> {
    let query = "with call as (delete from hookgate.open_calls where step = $1) delete from hookgate.durable_steps where key = $1";
    sql!(query, step).run(conn).await
}

/// Leaves the call to a person. It is not checked again, or it could be undone both by the person and by hookgate.
pub async fn escalate(conn: &mut PgConnection, call: &Abandoned) -> sqlx::Result<()> {
    let job = call.job.key();
    let query = "\
         insert into hookgate.open_calls (step, delivery, event, subscription, run, verifies, told_at)
         values ($1, $2, $3, $4, $5, $6, clock_timestamp())
             on conflict (step) do update set told_at = excluded.told_at, check_at = excluded.check_at, tries = 0";
    sql!(query, call.step, job, call.verifies).run(conn).await
}

/// The calls of one handler that were left to a person.
#[derive(Debug, Clone, FromRow)]
pub struct Unsettled {
    pub handler: String,
    pub takes_alerts: bool,
    pub calls: i64,
    /// Seconds since the latest call was left to a person. `delivery` and `step` name that call.
    pub ago: f64,
    pub delivery: Uuid,
    pub step: Uuid,
}

/// Counts the calls that were left to a person within the time `within`, and whose jobs were not requeued since.
pub async fn unsettled(conn: &mut PgConnection, within: Duration) -> sqlx::Result<Vec<Unsettled>> {
    let query = "\
         select distinct on (h.name) h.name as handler, h.sources = $1 as takes_alerts, c.delivery, c.step,
                count(*) over (partition by h.name) as calls, extract(epoch from now() - c.told_at)::float8 as ago
           from hookgate.open_calls c
           join hookgate.dead d on (d.delivery, d.event, d.subscription, d.run) = (c.delivery, c.event, c.subscription, c.run)
           join hookgate.subscriptions u on u.id = c.subscription
           join hookgate.handlers h on h.id = u.handler
          where c.told_at >= d.died_at and c.told_at > now() - $2 * interval '1 second'
          order by h.name, c.told_at desc";
    sql!(query, SOURCE, within.as_secs_f64()).all(conn).await
}

/// Adds `note` to the error of the call's dead job, unless the job was erased. The caller has locked the job.
pub async fn annotate(
    conn: &mut PgConnection,
    keys: &DataKeys,
    call: &Abandoned,
    note: &str,
) -> sqlx::Result<()> {
    if call.is_erased {
        return Ok(());
    }
    let job = call.job.key();
    let query = "select error from hookgate.dead where (delivery, event, subscription, run) = ($1, $2, $3, $4)";
    let mut error: Option<String> = sql!(query, job).value(conn).await?;
    data_keys::open_text(&mut *conn, keys, job.delivery, &mut error).await;
    let before = error
        .map(|error| format!("{}; then: ", storable(&error, MAX_ERROR_LENGTH)))
        .unwrap_or_default();
    let query = "update hookgate.dead set error = $5 where (delivery, event, subscription, run) = ($1, $2, $3, $4)";
    sql!(
        query,
        job,
        keys.seal_text(
            job.delivery,
            &format!("{before}{}", storable(note, MAX_NOTE_LENGTH))
        )
    )
    .run(conn)
    .await
}
