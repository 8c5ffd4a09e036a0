//! Cancels jobs for an operator. Each job moves from `jobs` to `dead` as `cancelled`, and gets a row in `attempts`.
//!
//! Works in batches: [`pick`] some jobs, [`lock`] their lanes, then [`cancel`] the jobs that have not changed since
//! they were picked.

use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use crate::sql::config::sources::is_among;
use crate::sql::queue::jobs::Job;
use crate::sql::retention::scope::serves;
use crate::sql::{JobKey, Statement, sql};

/// Selects unfinished jobs. `None` matches any value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct JobSelection {
    /// A template's subscription selects those of its endpoints too.
    pub subscriptions: Option<Vec<i32>>,
    pub tenant: Option<String>,
    pub delivery: Option<Uuid>,
    /// Selects only the jobs of deliveries with a lower id.
    pub below: Option<Uuid>,
    pub event: Option<i32>,
    pub run: Option<i32>,
    /// Also selects running jobs. Cancelling a running job revokes its claim, so the worker's result is refused.
    pub running: bool,
}

impl JobSelection {
    fn deliveries(&self) -> (Uuid, Uuid) {
        let newest = self.below.map_or(Uuid::max(), |id| {
            Uuid::from_u128(id.as_u128().saturating_sub(1))
        });
        (
            self.delivery.unwrap_or_default(),
            self.delivery.unwrap_or(newest),
        )
    }
}

/// A job to be cancelled.
#[derive(Debug, Clone, PartialEq, Eq, FromRow)]
pub struct Picked {
    #[sqlx(flatten)]
    pub key: JobKey,
    pub lane: Option<Vec<u8>>,
}

/// A key that sorts before all real job keys. Pagination starts from it.
pub const MIN_JOB_KEY: JobKey = JobKey {
    delivery: Uuid::nil(),
    event: i32::MIN,
    subscription: 0,
    run: 0,
};

/// Returns the selected jobs whose keys are greater than `after`, oldest delivery first. Paging this way scans the
/// primary key only once. Call this function in a separate transaction, after [`crate::sql::system::session::plan_by_index`].
pub async fn pick(
    conn: &mut PgConnection,
    wanted: &JobSelection,
    after: JobKey,
    limit: i64,
) -> sqlx::Result<Vec<Picked>> {
    pick_sql(
        wanted,
        after,
        limit,
        (
            "hookgate.jobs",
            "order by delivery, event, subscription, run",
        ),
    )
    .all(conn)
    .await
}

/// Like [`pick`], for the jobs of these lanes, in no order.
pub async fn pick_in(
    conn: &mut PgConnection,
    wanted: &JobSelection,
    (lanes, after): (&[&[u8]], JobKey),
    limit: i64,
) -> sqlx::Result<Vec<Picked>> {
    let jobs = "(select j.* from (select distinct unnest($13::bytea[])) l(lane),
                        lateral (select * from hookgate.jobs j where j.lane = l.lane offset 0) j)";
    pick_sql(wanted, after, limit, (jobs, ""))
        .bind(lanes)
        .all(conn)
        .await
}

fn pick_sql(
    wanted: &JobSelection,
    after: JobKey,
    limit: i64,
    (jobs, order): (&str, &str),
) -> Statement {
    let (first, last) = wanted.deliveries();
    let is_selected = is_among("j.subscription", "$8");
    let is_of_tenant = serves(("j.subscription", "j.tenant_key"), "$12::text");
    let query = format!(
        "select delivery, event, subscription, run, lane from {jobs} j
          where delivery >= $1 and delivery <= $2 and (delivery, event, subscription, run) > ($3, $4, $5, $6)
            and ($7::int is null or event = $7 or $7 = any(elements))
            and ($8::int[] is null or {is_selected}) and {is_of_tenant}
            and ($9::int is null or run = $9)
            and ($10 or state <> 'running')
          {order} limit $11"
    );
    let JobSelection {
        subscriptions,
        tenant,
        event,
        run,
        running,
        ..
    } = wanted;
    sql!(
        AssertSqlSafe(query),
        first,
        last,
        after,
        event,
        subscriptions,
        run,
        running,
        limit,
        tenant
    )
}

/// Returns how many of the selected jobs would be cancelled, and how many are running.
pub async fn count(conn: &mut PgConnection, wanted: &JobSelection) -> sqlx::Result<(i64, i64)> {
    let (first, last) = wanted.deliveries();
    let is_selected = is_among("j.subscription", "$4");
    let is_of_tenant = serves(("j.subscription", "j.tenant_key"), "$7::text");
    let query = format!(
        "select count(*) filter (where $6 or state <> 'running'), count(*) filter (where state = 'running')
           from hookgate.jobs j
          where delivery >= $1 and delivery <= $2
            and ($3::int is null or event = $3 or $3 = any(elements))
            and ($4::int[] is null or {is_selected}) and {is_of_tenant}
            and ($5::int is null or run = $5)"
    );
    sql!(
        AssertSqlSafe(query),
        first,
        last,
        wanted.event,
        &wanted.subscriptions,
        wanted.run,
        wanted.running,
        &wanted.tenant
    )
    .one(conn)
    .await
}

/// Locks lanes in sorted order. Call it before touching any of their jobs.
pub async fn lock(conn: &mut PgConnection, lanes: &[&[u8]]) -> sqlx::Result<()> {
    sql!(
        "select from hookgate.lanes where lane = any($1) order by lane for no key update",
        lanes
    )
    .run(conn)
    .await
}

/// The details that are stored with cancelled jobs.
#[derive(Debug, Clone, Copy)]
pub struct CancelNote<'a> {
    /// Says who cancelled the jobs, and why.
    pub text: &'a str,
    /// The handler that takes over the cancelled jobs, if any.
    pub redriven_to: Option<&'a str>,
}

/// Cancels these jobs and returns those that were cancelled. Skips running jobs, unless `running` is true. `locked`
/// lists the lanes that the caller has locked. A job that has moved to any other lane is skipped too.
///
/// Cancelling a running job revokes the claim on the job or its lane, so the worker can't store a result. Cancelling a
/// waiting job does not count as running it: the lane's `done_seq` is unchanged, and the lane may continue at once.
///
/// The caller must have locked the lanes. `jobs` must be sorted by primary key, so that rows are locked in one order.
pub async fn cancel(
    conn: &mut PgConnection,
    jobs: &[JobKey],
    locked: &[&[u8]],
    running: bool,
    note: CancelNote<'_>,
) -> sqlx::Result<Vec<Picked>> {
    let query = "\
         with target as materialized (
             -- The locking lateral subquery forces a primary key lookup for each job. A plain join may be planned as a
             -- scan of all jobs.
             select t.*
               from unnest($1::uuid[], $2::int[], $3::int[], $4::int[]) as k(delivery, event, subscription, run)
              cross join lateral (
                    select j.delivery, j.event, j.subscription, j.run from hookgate.jobs j
                     where (j.delivery, j.event, j.subscription, j.run) = (k.delivery, k.event, k.subscription, k.run)
                       and ($6 or j.state <> 'running') and (j.lane is null or j.lane = any($5))
                       for update) t
         ), gone as (
             delete from hookgate.jobs j using target t
              where (j.delivery, j.event, j.subscription, j.run) = (t.delivery, t.event, t.subscription, t.run)
             returning j.*
         ), lane as (
             update hookgate.lanes l
                set pending = l.pending - g.jobs,
                    snoozed = greatest(0, l.snoozed - g.aside),
                    state = case when l.state in ('halted', 'paused') or (l.state = 'claimed' and not g.ran) then l.state
                                 when l.pausing then 'paused'
                                 when l.pending > g.jobs then 'ready' else 'idle' end,
                    pausing = l.pausing and not g.ran,
                    worker = case when g.ran then null else l.worker end,
                    claim = case when g.ran then null else l.claim end,
                    due = least(l.due, now()),
                    touched_at = clock_timestamp()
               from (select lane, count(*)::int as jobs, bool_or(state = 'running') as ran,
                            (count(*) filter (where snoozed_until is not null))::int as aside
                       from gone where lane is not null group by lane) g
              where l.lane = g.lane
         ), buried as (
             insert into hookgate.dead
                    (delivery, event, subscription, run, retention, lane, lane_label, seq, version, attempt, reason, error,
                     elements, redriven_to, object)
             select g.delivery, g.event, g.subscription, g.run, g.retention, coalesce(g.lane, g.home), l.label, g.seq,
                    g.version, g.attempt + case g.state when 'running' then 0 else 1 end, 'cancelled', $7, g.elements, $8,
                    g.object
               from gone g left join hookgate.lanes l on l.lane = coalesce(g.lane, g.home)
                 on conflict do nothing
         ), logged as (
             insert into hookgate.attempts
                    (retention, delivery, event, subscription, run, attempt, seq, outcome, started_at, ended_at, error,
                     out_of_order, elements, worker)
             select retention, delivery, event, subscription, run, attempt + case state when 'running' then 0 else 1 end,
                    seq, 'cancelled', case state when 'running' then coalesce(started_at, now()) else now() end,
                    clock_timestamp(), $7, out_of_order, elements,
                    -- Store the worker only for a running job. Other queries check `worker` to learn whether the job
                    -- was running when it was cancelled. Such a job may have taken effect.
                    case state when 'running'
                         then coalesce(g.worker, (select l.worker from hookgate.lanes l where l.lane = g.lane)) end
               from gone g
                 on conflict do nothing
         )
         select delivery, event, subscription, run, lane from gone";
    sql!(query)
        .bind_jobs(jobs)
        .bind(locked)
        .bind(running)
        .bind(note.text)
        .bind(note.redriven_to)
        .all(conn)
        .await
}

/// Adds what a program printed to the record of the attempt that was cancelled, or taken for lost, while it ran.
pub async fn store_output(conn: &mut PgConnection, job: &Job, output: &str) -> sqlx::Result<()> {
    let query = "\
         update hookgate.attempts set output = $7
          where (delivery, event, subscription, run) = ($1, $2, $3, $4) and attempt = $5 and retention = $6
            -- Such an attempt has an error until its delivery is erased.
            and outcome in ('cancelled', 'lost') and error is not null";
    sql!(query, job.key(), job.attempt, &job.retention, output)
        .run(conn)
        .await
}
