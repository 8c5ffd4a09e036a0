//! Queries for the table `lanes`. A lane is the queue of jobs with the same subscription and object or ordering key.
//! The lane's row stores its sequence counters, its current claim and its next due time.
//!
//! Adding a job and finishing a job both lock the lane's row to update the `pending` counter. So a worker that releases
//! a lane also sees jobs that were added since its last query, and does not wrongly mark the lane as idle.

use std::ops::Range;
use std::time::Duration;

use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use crate::sql::record::NewJob;
use crate::sql::requests::deliveries::sorted_unique;
use crate::sql::retention::pages::ON_PAGES;
use crate::sql::{LaneKey, Token, sql};

/// How long an idle lane is kept. A lane that stores its object's latest version is kept for `retention.receipts`
/// instead, so that outdated events are still recognised.
pub const IDLE_LANE_RETENTION: Duration = Duration::from_secs(3600);

/// A claimed lane.
#[derive(Debug, Clone, PartialEq, Eq, FromRow)]
pub struct ClaimedLane {
    pub lane: LaneKey,
    pub subscription: i32,
    pub sequence: Sequence,
    /// Set if the handler switched to `order = "latest"` while jobs were queued. This is the sequence number of the
    /// last of those jobs. They all run in order, and none is skipped in favour of a newer job.
    pub in_order_to: Option<i64>,
    /// Whether its first job may be older than another event, or have the same version, so that they must be compared.
    pub may_tie: bool,
    /// Whether the lane compares versions, and one of its first jobs has no object yet.
    pub has_unread_objects: bool,
    pub is_debounced: bool,
    pub has_snoozed_jobs: bool,
    /// Whether the handler has the default order, so that the lane is a record's.
    pub by_record: bool,
    /// Whether its first job has failed and lets later jobs pass.
    pub has_passed_job: bool,
    /// Whether it has several jobs, of which one creates its record.
    pub has_creation: bool,
    pub tenant_key: Option<crate::tenant::TenantKey>,
    /// When the source's `tenant_from` last changed, as a sequence number. It is 0 if the option has never changed, and
    /// `None` if the source has never had it.
    pub tenants_since: Option<i64>,
}

/// The order in which the jobs of a lane run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, sqlx::Type)]
#[sqlx(type_name = "text", rename_all = "snake_case")]
pub enum Sequence {
    /// In the order in which they were received.
    Received,
    /// In the order received. These jobs were queued before their handler changed to `order = "latest"`.
    BeforeNewest,
    /// Jobs that wait together are sorted by the provider's version.
    Sorted,
    /// Only the newest job of each object runs.
    Newest,
}

/// SQL for the [`Sequence`] of the lane `l`. For a job without a lane, all columns of `l` must be null.
pub(crate) const SEQUENCE: &str = "
    coalesce((select case when l.in_order_to is not null then 'before_newest'
                          when s.ordering = 'latest' then 'newest'
                          when s.ordering = 'object' or s.routing ?| array['reorder_ms', 'quiet_ms'] then 'sorted' end
                from hookgate.routes s where s.id = l.subscription), 'received') as sequence";

/// Locks a lane that is claimed under this token, and waits for the lock if necessary. Returns `false` if the claim was
/// lost.
pub async fn lock_held(
    conn: &mut PgConnection,
    lane: &LaneKey,
    token: Token,
) -> sqlx::Result<bool> {
    // Tests recognise this statement by the words "may update hookgate.lanes" in its SQL comment.
    let query = "\
         -- Locks the lane first, so that `job_updates.sql` may update hookgate.lanes.
         select true from hookgate.lanes
          where lane = $1 and (worker, claim) is not distinct from ($2, $3) for no key update";
    Ok(sql!(query, lane.as_slice(), token.worker, token.n)
        .optional_row(conn)
        .await?
        .is_some())
}

/// Locks those of these lanes that `worker` has claimed, in sorted order and by their primary key, and waits for the
/// locks if necessary. Returns each with the number of its claim.
pub async fn lock_all(
    conn: &mut PgConnection,
    lanes: &[LaneKey],
    worker: Uuid,
) -> sqlx::Result<Vec<(LaneKey, i64)>> {
    let query = "\
         select lane, claim from hookgate.lanes
          where lane = any($1) and worker is not distinct from $2 order by lane for no key update";
    sql!(query, lanes, worker).all(conn).await
}

/// Locks the lanes that `worker` has claimed, for crash recovery. Skips lanes that are already locked, so that a worker
/// that is storing a result can finish.
pub async fn lock_orphans(
    conn: &mut PgConnection,
    worker: Uuid,
    limit: i64,
) -> sqlx::Result<Vec<Orphan>> {
    let query = "\
         select l.lane, l.claim,
                (select coalesce((s.routing ->> 'halts')::boolean, false)
                   from hookgate.routes s where s.id = l.subscription) as halts
           from hookgate.lanes l
          where l.worker = $1 order by l.lane limit $2 for no key update of l skip locked";
    sql!(query, worker, limit).all(conn).await
}

/// A lane whose worker stopped sending heartbeats.
#[derive(Debug, Clone, PartialEq, Eq, FromRow)]
pub struct Orphan {
    pub lane: LaneKey,
    pub claim: i64,
    /// Whether the lane halts when its first job dies. This option is read from the database, because the process that
    /// performs the recovery may not run this handler.
    pub halts: bool,
}

/// Counts the lanes in each state except `idle`, for the metrics.
pub async fn count_by_state(conn: &mut PgConnection) -> sqlx::Result<Vec<(String, i64)>> {
    sql!("select state, count(*) from hookgate.lanes where state <> 'idle' group by state")
        .all(conn)
        .await
}

/// Scans a range of table pages, and deletes up to `limit` lanes that have been idle for `age`. For a lane that stores
/// its newest processed version, the required idle time is `marked` instead. A lane with dead jobs
/// is kept, so that operators can see which of its events were not handled. If a deleted lane is recreated, its sequence
/// numbers start at the current time in microseconds, so they never decrease.
pub async fn purge_idle(
    conn: &mut PgConnection,
    pages: Range<i64>,
    (age, marked): (Duration, Duration),
    limit: i64,
) -> sqlx::Result<u64> {
    let query = format!(
        "delete from hookgate.lanes
          where ctid = any(array(
                select ctid from hookgate.lanes l
                 where {ON_PAGES} and state = 'idle' and pending = 0
                   and touched_at < now() - case when mark_seq is null then $3 else $4 end::float8 * interval '1 second'
                   and not exists (select from hookgate.dead d where d.lane = l.lane offset 0)
                 limit $5 for update skip locked))"
    );
    sql!(
        AssertSqlSafe(query),
        pages.start,
        pages.end,
        age.as_secs_f64(),
        marked.as_secs_f64(),
        limit
    )
    .affected(conn)
    .await
}

/// A lane whose `pending` counter was corrected because it did not match the actual number of jobs.
#[derive(Debug, Clone, PartialEq, Eq, FromRow)]
pub struct Repaired {
    pub subscription: i32,
    pub pending: i32,
    pub counted: i32,
}

/// Finds lanes whose `pending` counter differs from their actual number of jobs. Idle lanes without jobs are not read,
/// because there can be millions. A wrong counter there does no harm before the lane's next job, and is found then.
pub async fn miscounted(conn: &mut PgConnection, limit: i64) -> sqlx::Result<Vec<Vec<u8>>> {
    let query = "\
         with counted as materialized (
             select lane, count(*) as jobs from hookgate.jobs where lane is not null group by lane
         )
         select l.lane from counted c join hookgate.lanes l using (lane) where l.pending <> c.jobs
          union all
         select l.lane from hookgate.lanes l
          -- Each of these three conditions is that of an index.
          where (l.state = 'ready' or l.worker is not null or l.state in ('halted', 'paused'))
            and l.pending > 0 and not exists (select from hookgate.jobs j where j.lane = l.lane offset 0)
          limit $1";
    sql!(query, limit).values(conn).await
}

/// Corrects these lanes' `pending` counters. Must run inside a transaction. Jobs are added and removed only under their
/// lane's lock, so the count is exact once the locks are held. The count needs a second statement, whose snapshot is
/// taken after the locks were acquired.
pub async fn recount(conn: &mut PgConnection, lanes: &[Vec<u8>]) -> sqlx::Result<Vec<Repaired>> {
    let query = "select lane from hookgate.lanes where lane = any($1) order by lane for no key update skip locked";
    let locked: Vec<Vec<u8>> = sql!(query, lanes).values(conn).await?;
    let query = "\
         with counted as materialized (
             select l.lane, l.pending as was, count(j.lane)::int as jobs
               from hookgate.lanes l left join hookgate.jobs j using (lane)
              where l.lane = any($1)
              group by l.lane
         )
         update hookgate.lanes l
            set pending = c.jobs,
                state = case when c.jobs > 0 and l.state = 'idle' then 'ready'
                             when c.jobs = 0 and l.state = 'ready' then 'idle'
                             else l.state end
           from counted c
          where l.lane = c.lane and l.pending <> c.jobs
         returning l.subscription, c.was as pending, c.jobs as counted";
    sql!(query, &locked).all(conn).await
}

/// Locks the dead jobs of `events`, and then two sets of lanes:
/// - the lanes that hold unfinished or dead jobs of `events`;
/// - the lanes that the new `jobs` will join.
///
/// To avoid deadlocks, lanes must be locked in sorted order and before any queued job. This function locks them all up
/// front, so the caller can then safely requeue jobs, add jobs or make jobs due.
///
/// A lane that was purged is inserted again as idle, because a missing row can't be locked.
pub async fn lock(
    conn: &mut PgConnection,
    events: &[(Uuid, i32)],
    jobs: &[&NewJob],
) -> sqlx::Result<()> {
    if events.is_empty() && jobs.is_empty() {
        return Ok(());
    }
    let (deliveries, numbers): (Vec<Uuid>, Vec<i32>) = events.iter().copied().unzip();
    let ordered: Vec<_> = jobs
        .iter()
        .filter_map(|job| Some((job.lane.as_ref()?, job.subscription)))
        .collect();
    let query = "\
         with event as materialized (
             -- `in (..) is true` looks up events in a hash table. A join may be planned as a nested loop, which takes
             -- minutes for thousands of events.
             select * from unnest($1::uuid[], $2::int[]) as e(delivery, event)
         ), ticket as materialized (
             select d.lane, d.subscription, d.lane_label
               from hookgate.dead d
              where d.delivery = any($6)
                and exists (select from unnest(array_append(d.elements, d.event)) as n(event)
                             where ((d.delivery, n.event) in (select delivery, event from event)) is true)
              order by d.delivery, d.event, d.subscription, d.run
                for update of d
         ), wanted (lane, subscription, label, class) as (
             select lane, subscription, coalesce(lane_label, ''), 0 from ticket
              union all
             select j.lane, j.subscription, '', 0
               from hookgate.jobs j
              where j.delivery = any($6)
                and exists (select from unnest(array_append(j.elements, j.event)) as n(event)
                             where ((j.delivery, n.event) in (select delivery, event from event)) is true)
              union all
             select lane, subscription, label, 2
               from unnest($3::bytea[], $4::int[], $5::text[]) as n(lane, subscription, label)
         )
         insert into hookgate.lanes (lane, subscription, label, state, class, pending, next_seq, due)
         select lane, min(subscription), max(label), 'idle', min(class), 0,
                -- This leaves room for a request that was received a moment ago (`place.rs`).
                (extract(epoch from clock_timestamp() - interval '1 minute') * 1000000)::bigint, now()
           from wanted where lane is not null
          group by lane
          order by lane
             on conflict (lane) do update set touched_at = clock_timestamp()";
    sql!(query, &deliveries, &numbers)
        .bind_column(&ordered, |((lane, _), _)| lane)
        .bind_column(&ordered, |(_, subscription)| subscription)
        .bind_column(&ordered, |((_, label), _)| label)
        .bind(sorted_unique(&deliveries))
        .run(conn)
        .await
}
