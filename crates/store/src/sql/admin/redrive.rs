//! Moves jobs from one handler to another. Finds the jobs to move, and the events that the target handler has already
//! received.
//!
//! The old handler keeps a row in `dead` that names the new one (`redriven_to`), so a repeated command moves no job
//! twice. That row also keeps the count of attempts, in case the job is moved back.

use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use crate::sql::config::sources::is_among;
use crate::sql::queue::attempts::may_have_acted;
use crate::sql::queue::dead::is_uncertain;
use crate::sql::{JobKey, sql};

/// A queued or dead job that may be moved to another handler.
#[derive(Debug, Clone, PartialEq, Eq, FromRow)]
pub struct Movable {
    pub delivery: Uuid,
    pub event: i32,
    pub subscription: i32,
    pub run: i32,
    pub lane: Option<Vec<u8>>,
    pub elements: Option<Vec<i32>>,
    pub is_dead: bool,
    /// Whether the job must stay with its current handler: see [`IS_UNMOVABLE`]. So must an uncertain one.
    pub stays: bool,
}

/// SQL condition: the job `j` awaits approval, was rejected, or has made calls that a compensation may have to undo.
/// Such a job is not redriven, because the target handler would skip the approval and repeat the calls.
const IS_UNMOVABLE: &str = "(exists (select from hookgate.compensations c
                where (c.delivery, c.event, c.subscription, c.run) = (j.delivery, j.event, j.subscription, j.run)
                  and c.given_up_at is null
                  and exists (select from hookgate.compensations u where u.step = c.step and u.topic <> ''))
      or (select h.decision is distinct from 'approved' from hookgate.holds h
           where (h.delivery, h.event, h.subscription, h.run) = (j.delivery, j.event, j.subscription, j.run)
           order by h.id desc limit 1) is true)";

impl Movable {
    pub fn key(&self) -> JobKey {
        JobKey {
            delivery: self.delivery,
            event: self.event,
            subscription: self.subscription,
            run: self.run,
        }
    }

    /// Returns the indexes, within the delivery, of the events that this job processes.
    pub fn events(&self) -> Vec<i32> {
        self.elements.clone().unwrap_or_else(|| vec![self.event])
    }
}

/// Returns jobs that may be moved to another handler and whose keys are greater than `after`. The oldest delivery comes
/// first, so that the target handler gets the events in arrival order. Skips jobs that are running, dismissed or
/// redriven. Call this function in a separate transaction, after [`crate::sql::system::session::plan_by_index`].
pub async fn pick(
    conn: &mut PgConnection,
    subscriptions: &[i32],
    after: JobKey,
    limit: i64,
) -> sqlx::Result<Vec<Movable>> {
    // Run two queries and merge the results here. A union would need a sort in Postgres, but `plan_by_index` disables
    // sorts.
    let mut movable: Vec<Movable> = Vec::new();
    let is_selected = is_among("j.subscription", "$5");
    let tables = [
        ("jobs", false, "state <> 'running'"),
        (
            "dead",
            true,
            "redriven_to is null and not erased and dismissed_at is null",
        ),
    ];
    for (table, is_dead, may_move) in tables {
        let is_uncertain = if is_dead {
            is_uncertain("j")
        } else {
            "false".to_owned()
        };
        let query = format!(
            "select delivery, event, subscription, run, lane, elements, {is_dead} as is_dead,
                    {is_uncertain} or {IS_UNMOVABLE} as stays
               from hookgate.{table} j
              where (delivery, event, subscription, run) > ($1, $2, $3, $4) and {is_selected}
                and {may_move}
              order by delivery, event, subscription, run limit $6"
        );
        let page = sql!(AssertSqlSafe(query), after, subscriptions, limit);
        movable.extend(page.all(conn).await?);
    }
    movable.sort_by_key(|job| (job.delivery, job.event, job.subscription, job.run));
    movable.truncate(limit as usize);
    Ok(movable)
}

/// The jobs of a subscription of the file, with those of its endpoints.
#[derive(Debug, Clone, Copy, FromRow)]
pub struct JobCounts {
    pub subscription: i32,
    /// How many can be moved to another handler.
    pub movable: i64,
    /// How many can't, because they are running.
    pub running: i64,
    /// How many of the `movable` ones stay, because they are dead and uncertain.
    pub uncertain: i64,
    /// How many of the other `movable` ones have been attempted.
    pub attempted: i64,
}

/// Counts the jobs of those of these subscriptions that have any, for the deliveries with an id less than `below`.
pub async fn count(
    conn: &mut PgConnection,
    subscriptions: &[i32],
    below: Uuid,
) -> sqlx::Result<Vec<JobCounts>> {
    let is_uncertain = is_uncertain("x");
    let is_selected = is_among("x.subscription", "$1");
    let query = format!(
        "\
         select u.id as subscription, sum(movable)::bigint as movable, sum(running)::bigint as running,
                sum(uncertain)::bigint as uncertain, sum(attempted)::bigint as attempted
           from (select subscription, count(*) filter (where state <> 'running') as movable,
                        count(*) filter (where state = 'running') as running, 0 as uncertain,
                        count(*) filter (where state not in ('running', 'held') and attempt > 0) as attempted
                   from hookgate.jobs where delivery < $2 group by subscription
                  union all
                 select subscription, count(*), 0, count(*) filter (where {is_uncertain}),
                        -- Cancelling counts as an attempt.
                        count(*) filter (where attempt > (reason = 'cancelled')::int and ({is_uncertain}) is not true)
                   from hookgate.dead x
                  where redriven_to is null and not erased and dismissed_at is null and delivery < $2 and {is_selected}
                  group by subscription) c
          cross join lateral (select coalesce(parent, id) as id from hookgate.subscriptions
                               where id = c.subscription offset 0) u
          where u.id = any($1) group by u.id"
    );
    sql!(AssertSqlSafe(query), subscriptions, below)
        .all(conn)
        .await
}

/// Locks queued jobs by primary key, so that no worker starts them during the redrive. The caller must have locked the
/// jobs' lanes, and must pass the jobs in key order.
pub async fn lock_jobs(conn: &mut PgConnection, jobs: &[JobKey]) -> sqlx::Result<()> {
    let query = "\
         select from unnest($1::uuid[], $2::int[], $3::int[], $4::int[]) as k(delivery, event, subscription, run)
          cross join lateral (
                select from hookgate.jobs j
                 where (j.delivery, j.event, j.subscription, j.run) = (k.delivery, k.event, k.subscription, k.run)
                   for update) t";
    sql!(query).bind_jobs(jobs).run(conn).await
}

/// Returns those of a forward's jobs that are queued and can't have had an effect, nor wait for a job that may have or in
/// a stopped lane. Replays are left out. An attempt without a record may have sent its request.
pub async fn untried(conn: &mut PgConnection, jobs: &[JobKey]) -> sqlx::Result<Vec<JobKey>> {
    let may_have_acted = may_have_acted();
    let is_untried = |job: &str| {
        format!(
            "{job}.run = 0 and (
                 select count(*) >= {job}.attempt and bool_or(a.outcome = 'ok' or {may_have_acted}) is not true
                   from hookgate.attempts a, (select 'forward' as kind) h
                  where (a.retention, a.delivery, a.event, a.subscription, a.run)
                        = ({job}.retention, {job}.delivery, {job}.event, {job}.subscription, 0))"
        )
    };
    let query = format!(
        "select j.delivery, j.event, j.subscription, j.run
           from unnest($1::uuid[], $2::int[], $3::int[], $4::int[]) as k(delivery, event, subscription, run)
           join hookgate.jobs j using (delivery, event, subscription, run)
          where {}
            and (j.lane is null
                 or (select state = 'ready' from hookgate.lanes where lane = j.lane)
                    and (select {} from hookgate.jobs head where head.lane = j.lane order by head.seq limit 1))",
        is_untried("j"),
        is_untried("head")
    );
    sql!(AssertSqlSafe(query)).bind_jobs(jobs).all(conn).await
}

/// Finds the deliveries that are commands (`provider = "api"`) and that the handler may already have executed, in the
/// original job or in a replay. A forward's attempt is ignored if the destination clearly refused the call. Other kinds
/// of handler don't record whether a call was refused, so each of their attempts is assumed to have taken effect.
pub async fn tried_commands(
    conn: &mut PgConnection,
    deliveries: &[Uuid],
    handler: &str,
) -> sqlx::Result<Vec<Uuid>> {
    let query = format!(
        "select distinct a.delivery from hookgate.attempts a
           join hookgate.subscriptions u on u.id = a.subscription
           join hookgate.sources s on s.id = u.source
           join hookgate.handlers h on h.id = u.handler
          where a.delivery = any($1) and h.name = $2 and s.provider = 'api'
            and (a.outcome = 'ok' or {} or h.kind <> 'forward' and a.outcome <> 'cancelled')",
        may_have_acted()
    );
    sql!(AssertSqlSafe(query), deliveries, handler)
        .values(conn)
        .await
}

/// Returns the events of these deliveries that a subscription has already handled or has a job for. These events need
/// no new job. Omits events that were moved from this subscription to another handler, so that they can be moved back.
pub async fn already_covered(
    conn: &mut PgConnection,
    deliveries: &[Uuid],
    subscriptions: &[i32],
) -> sqlx::Result<Vec<(Uuid, i32, i32)>> {
    let query = "\
         select distinct w.delivery, e.event, w.subscription
           from (select delivery, event, subscription, elements from hookgate.jobs
                  where delivery = any($1) and subscription = any($2)
                  union all
                 select delivery, event, subscription, elements from hookgate.dead
                  where delivery = any($1) and subscription = any($2) and redriven_to is null
                  union all
                 select delivery, event, subscription, elements from hookgate.attempts a
                  where delivery = any($1) and subscription = any($2)
                    and not exists (select from hookgate.dead d
                                     where (d.delivery, d.event, d.subscription, d.run)
                                           = (a.delivery, a.event, a.subscription, a.run)
                                       and d.redriven_to is not null)) w
          cross join lateral unnest(coalesce(w.elements, array[w.event])) as e(event)";
    sql!(query, deliveries, subscriptions).all(conn).await
}

/// Marks dead jobs as redriven, and returns their keys. Skips jobs that are no longer dead or are already marked.
pub async fn mark_redriven(
    conn: &mut PgConnection,
    jobs: &[JobKey],
    to: &str,
    text: &str,
) -> sqlx::Result<Vec<JobKey>> {
    let query = "\
         with target as materialized (
             -- As in `cancel`, the locking lateral subquery forces a primary key lookup for each job.
             select t.*
               from unnest($1::uuid[], $2::int[], $3::int[], $4::int[]) as k(delivery, event, subscription, run)
              cross join lateral (
                    select d.delivery, d.event, d.subscription, d.run from hookgate.dead d
                     where (d.delivery, d.event, d.subscription, d.run) = (k.delivery, k.event, k.subscription, k.run)
                       and d.redriven_to is null
                       for update) t
         )
         update hookgate.dead d set reason = 'cancelled', error = $6, redriven_to = $5
           from target t
          where (d.delivery, d.event, d.subscription, d.run) = (t.delivery, t.event, t.subscription, t.run)
         returning d.delivery, d.event, d.subscription, d.run";
    sql!(query)
        .bind_jobs(jobs)
        .bind(to)
        .bind(text)
        .all(conn)
        .await
}

/// Marks a new job `out_of_order` if the handler `from` has ended a newer event in the lane that the job has left.
pub async fn mark_overtaken(conn: &mut PgConnection, key: JobKey, from: &str) -> sqlx::Result<()> {
    let query = "\
         update hookgate.jobs j set out_of_order = true
          where (delivery, event, subscription, run) = ($1, $2, $3, $4)
            and (select bool_or(case when l.version <> d.version then l.version > d.version else l.done_seq > d.seq end)
                   from hookgate.dead d
                  cross join lateral (select * from hookgate.lanes where lane = d.lane offset 0) l
                  where d.delivery = $1 and (d.event = $2 or $2 = any(d.elements) or d.event = any(j.elements))
                    and (select name from hookgate.handlers
                          where id = (select handler from hookgate.subscriptions where id = d.subscription)) = $5)";
    sql!(query, key, from).run(conn).await
}

/// Preserves a job's attempt count when the job is moved back to a handler that had it before. The count is taken from
/// the job's old row in `dead`, if there is one.
pub async fn restore_attempt_counts(conn: &mut PgConnection, key: JobKey) -> sqlx::Result<()> {
    let query = "\
         with left_here as (
             delete from hookgate.dead
              where delivery = $1 and event = $2 and subscription = $3 and run = $4 and redriven_to is not null
             returning attempt
         )
         update hookgate.jobs set attempt = (select attempt from left_here)
          where delivery = $1 and event = $2 and subscription = $3 and run = $4 and exists (select from left_here)";
    sql!(query, key).run(conn).await
}
