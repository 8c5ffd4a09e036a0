//! Queries for replays. They find the state of each subscription's jobs for a delivery, and queue new jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Value, json};
use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use crate::sql::ordering::place::{self, FIRST_SEQ, Place};
use crate::sql::queue::attempts::{SKIPPED, SUPERSEDED_OR_STALE, is_unhandled};
use crate::sql::queue::dead::is_uncertain;
use crate::sql::record::NewJob;
use crate::sql::retention::restored::all_dead;
use crate::sql::search::Stamp;
use crate::sql::sql;

/// The state of a subscription's job for an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, sqlx::Type)]
#[sqlx(type_name = "text", rename_all = "lowercase")]
pub enum WorkState {
    #[sqlx(rename = "job")]
    Unfinished,
    /// The job is dead, and may have had its effect (see [`is_uncertain`]).
    Uncertain,
    Dead,
    /// A script skipped the event (see [`SKIPPED`]).
    Skipped,
    /// The application had no handler for the event (see [`is_unhandled`]).
    Unhandled,
    /// A newer event ran instead of this one (see [`SUPERSEDED_OR_STALE`]).
    Superseded,
    /// The job finished, or was redriven to another handler.
    Ended,
}

/// The state of the job that handles one event for one subscription. That job may handle other events too.
#[derive(Debug, Clone, PartialEq, Eq, FromRow)]
pub struct ExistingJob {
    pub delivery: Uuid,
    pub event: i32,
    pub subscription: i32,
    /// The event index in the job's key. For a job with several events, this is the first of them.
    pub job: i32,
    /// Whether the job is one for a whole batch. Its downstream key depends on that.
    pub is_whole: bool,
    /// The job's state. A job may have rows in several of the tables `jobs`, `dead` and `attempts`. In that case, the
    /// state that is declared first in [`WorkState`] is used.
    pub state: WorkState,
    /// Whether the job is dead, and an operator has dismissed it.
    pub is_dismissed: bool,
    /// The job's position in its lane, if it had a lane.
    pub seq: Option<i64>,
    /// When its latest attempt ended, or it died.
    pub ended_at: Option<chrono::DateTime<chrono::Utc>>,
}

/// Returns the state of each subscription's past and present jobs for these deliveries. All tables are read in one
/// snapshot, so a job that finishes concurrently is not missed. If a job for a whole batch was split, an event has the
/// attempts of two jobs, and the newest attempt names its job.
pub async fn existing_jobs(
    conn: &mut PgConnection,
    deliveries: &[Uuid],
) -> sqlx::Result<Vec<ExistingJob>> {
    let query = format!(
        "select delivery, e.event, subscription, (array_agg(w.event order by rank, at desc, w.event))[1] as job,
                (array_agg(w.elements is not null order by rank, at desc, w.event))[1] as is_whole,
                (array_agg(state order by rank))[1] as state, max(seq) as seq, max(greatest(at, died_at)) as ended_at,
                (array_agg(is_dismissed order by rank, is_dismissed))[1] as is_dismissed
           from (select delivery, event, subscription, 'job' as state, 0 as rank, seq, elements, null::timestamptz as at,
                        null::timestamptz as died_at, false as is_dismissed
                   from hookgate.jobs where delivery = any($1)
                 union all
                 -- A job that was moved to another handler counts as ended for its original handler.
                 select delivery, event, subscription,
                        case when redriven_to is not null then 'ended' when is_uncertain then 'uncertain' else 'dead' end,
                        case when redriven_to is not null then 3 when is_uncertain then 1 else 2 end, seq, elements, null, died_at,
                        dismissed_at is not null
                   from {} x, lateral (select {} as is_uncertain) u where delivery = any($1)
                 union all
                 select delivery, event, subscription,
                        case when is_skipped then 'skipped' when is_unhandled then 'unhandled'
                             when is_superseded then 'superseded' else 'ended' end,
                        case when is_skipped then 4 when is_unhandled then 5 when is_superseded then 6 else 7 end,
                        seq, elements, ended_at, null, false
                   from hookgate.attempts a,
                        lateral (select {SKIPPED} as is_skipped, {} as is_unhandled, {SUPERSEDED_OR_STALE} as is_superseded) s
                  where delivery = any($1)) w
          cross join lateral unnest(coalesce(w.elements, array[w.event])) as e(event)
          group by delivery, e.event, subscription",
        all_dead(),
        is_uncertain("x"), is_unhandled()
    );
    sql!(AssertSqlSafe(query), deliveries).all(conn).await
}

/// SQL condition: the delivery `d` has a call that may have taken effect, nobody has said whether it did, and the call's
/// handler no longer subscribes or has no live worker. That handler may now run under another name, with another key.
/// The same goes for an uncertain dead job of a handler that has left.
pub fn orphaned_call() -> String {
    format!(
        "({UNDECIDED_CALL} or exists (
             select from hookgate.dead ox
               join hookgate.routes ou on ou.id = ox.subscription
               join hookgate.handlers oh on oh.id = ou.handler
              where ox.delivery = d.id and ox.redriven_to is null and (not ou.active or oh.retired_at is not null) and {}))",
        is_uncertain("ox")
    )
}

const UNDECIDED_CALL: &str = "exists (
    select from hookgate.holds o
      join hookgate.routes ou on ou.id = o.subscription
      join hookgate.handlers oh on oh.id = ou.handler
     where o.delivery = d.id and o.why is not null
       and not exists (select from hookgate.holds n
                        where (n.delivery, n.event, n.subscription) = (o.delivery, o.event, o.subscription)
                          and n.id >= o.id and n.why is not null and n.decision in ('approved', 'confirmed'))
       and (not ou.active or oh.retired_at is not null
            or not exists (select from hookgate.workers ow
                            where oh.name = any(ow.handlers)
                              and coalesce(ow.leased_until, ow.heartbeat_at + interval '1 minute') >= now())))";

/// Whether [`orphaned_call`] holds for this delivery.
pub async fn has_orphaned_call(conn: &mut PgConnection, delivery: Uuid) -> sqlx::Result<bool> {
    let query = format!("select {} from (select $1::uuid as id) d", orphaned_call());
    sql!(AssertSqlSafe(query), delivery).value(conn).await
}

/// Records a replay and returns its number. The replay's jobs store that number in their `run` column.
pub async fn insert(
    conn: &mut PgConnection,
    asked_by: &str,
    delivery: Uuid,
    handlers: &[String],
    forced: bool,
    bulk_replay: Option<i64>,
) -> sqlx::Result<i32> {
    let query = "\
         insert into hookgate.replays (asked_by, delivery, handlers, forced, bulk_replay)
         values ($1, $2, $3, $4, $5) returning run";
    sql!(query, asked_by, delivery, handlers, forced, bulk_replay)
        .value(conn)
        .await
}

/// Like [`insert`], for several deliveries, each with the handlers that run. Returns each delivery's number.
pub async fn insert_many(
    conn: &mut PgConnection,
    asked_by: &str,
    handlers: &BTreeMap<Uuid, BTreeSet<&str>>,
    forced: bool,
    bulk_replay: Option<i64>,
) -> sqlx::Result<BTreeMap<Uuid, i32>> {
    let query = "\
         insert into hookgate.replays (asked_by, delivery, handlers, forced, bulk_replay)
         select $1, key::uuid, array(select jsonb_array_elements_text(value)), $3, $4 from jsonb_each($2) order by 2
         returning delivery, run";
    let runs: Vec<(Uuid, i32)> = sql!(query, asked_by, json!(handlers), forced, bulk_replay)
        .all(conn)
        .await?;
    Ok(runs.into_iter().collect())
}

/// The record of a delivery's replay.
#[derive(Debug, Clone, PartialEq, Eq, FromRow)]
pub struct ReplayRow {
    pub run: i32,
    pub at: Stamp,
    pub by: String,
    pub handlers: Vec<String>,
    pub forced: bool,
}

pub async fn asked_at(
    conn: &mut PgConnection,
    run: i32,
) -> sqlx::Result<Option<chrono::DateTime<chrono::Utc>>> {
    sql!("select asked_at from hookgate.replays where run = $1", run)
        .optional_value(conn)
        .await
}

/// The first `limit` replays of a delivery.
pub async fn for_delivery(
    conn: &mut PgConnection,
    delivery: Uuid,
    limit: i64,
) -> sqlx::Result<Vec<ReplayRow>> {
    let query = "\
         select run, asked_at as at, asked_by as by, handlers, forced
           from hookgate.replays where delivery = $1 order by run limit $2";
    sql!(query, delivery, limit).all(conn).await
}

/// A job to queue with replay priority.
#[derive(Debug, Clone, Copy)]
pub struct Queued<'a> {
    pub job: &'a NewJob,
    pub run: i32,
    /// The job's previous position in its lane. If `None`, the job is appended to the lane.
    pub seq: Option<i64>,
    /// Set if the job may be recorded late.
    pub place: Option<Place>,
}

impl<'a> Queued<'a> {
    /// Prepares `job` to be queued for its first run, at the end of its lane.
    pub fn first(job: &'a NewJob) -> Self {
        Self {
            job,
            run: 0,
            seq: None,
            place: None,
        }
    }
}

/// The maximum number of jobs per statement. Kept small, because Postgres may join the new jobs to their lanes with a
/// nested loop, which compares every job with every lane.
const MAX_BATCH_SIZE: usize = 250;

/// Queues jobs in the given order, skipping any that are already queued, and returns how many were added. `jobs` must
/// contain no duplicates, and the caller must have locked the jobs' lanes.
pub async fn queue(conn: &mut PgConnection, jobs: &[Queued<'_>]) -> sqlx::Result<u64> {
    let mut queued = 0;
    for jobs in jobs.chunks(MAX_BATCH_SIZE) {
        let rows = jobs.iter().enumerate().map(|(n, Queued { job, run, seq, place })| {
            let (lane, label) =
                job.lane.as_ref().map(|(lane, label)| (format!("\\x{}", hex::encode(lane)), label)).unzip();
            json!({
                "n": n, "delivery": job.delivery, "event": job.event, "subscription": job.subscription, "run": run,
                "object": job.object, "stage": job.stage.map(crate::event_record::stage_name),
                "retention": job.retention, "version": job.version, "lane": lane, "label": label, "seq": seq,
                "elements": job.elements, "eager": job.is_latest, "received_at": place.map(|place| place.received_at),
                "answered_at": place.map(|place| place.answered_at),
                "is_unsure": place.map(|place| place.is_unsure && !job.by_object),
                "tenant_key": job.tenant_key, "came_at": crate::sql::retention::partitions::stamped_at(job.delivery),
            })
        });
        queued += sql!(AssertSqlSafe(queue_sql()), rows.collect::<Value>())
            .affected(conn)
            .await?;
    }
    Ok(queued)
}

fn queue_sql() -> String {
    let (seq, out_of_order) = place::position_sql("l.next_seq - j.from_end");
    format!("
    with wanted as (
        select w.*, row_number() over (partition by w.lane order by w.n desc) as from_end
          from jsonb_to_recordset($1) as w(n int, delivery uuid, event int, subscription int, run int, retention text,
                                           version bigint, lane bytea, label text, seq bigint, elements int[], tenant_key bigint,
                                           came_at timestamptz, object bigint, stage text,
                                           eager bool, received_at timestamptz, answered_at timestamptz, is_unsure bool)
         where not exists (select from hookgate.jobs j
                            where (j.delivery, j.event, j.subscription, j.run) = (w.delivery, w.event, w.subscription, w.run))
    ), lane as (
        insert into hookgate.lanes as l (lane, subscription, label, state, class, pending, next_seq, due, tenant_key)
        select lane, min(subscription), min(label), 'ready', 2, count(*),
               {FIRST_SEQ} + count(*), now(), min(tenant_key)
          from wanted j where lane is not null group by lane order by lane
            on conflict (lane) do update
           set pending = l.pending + excluded.pending, next_seq = greatest(l.next_seq + excluded.pending, excluded.next_seq),
               label = excluded.label,
               -- An idle lane still has the priority class of its earlier jobs, so overwrite that class.
               class = case when l.pending = 0 then excluded.class else least(l.class, excluded.class) end,
               state = case l.state when 'idle' then 'ready' else l.state end,
               due = least(l.due, excluded.due)
        returning lane, next_seq, done_seq, version, lacks_version
    )
    insert into hookgate.jobs
           (delivery, event, subscription, run, retention, class, lane, seq, object, stage, version, elements, tenant_key, out_of_order,
            due, waits_since, quiet_ms, ambiguous, attempt)
    select j.delivery, j.event, j.subscription, j.run, j.retention, 2, j.lane,
           coalesce(j.seq, case when j.lane is not null then {seq} end),
           j.object, j.stage, j.version, j.elements, j.tenant_key,
           -- With `latest` ordering, an unhandled job is compared with its object's version when it is claimed.
           not (j.eager and earlier.attempts is not null)
           and coalesce(case when j.object < 0 and j.seq is not null
                             then hookgate.is_outdated_part(j.lane, j.object, j.subscription, j.version, j.seq) end,
                        l.done_seq > j.seq, j.lane is not null and {out_of_order})
           -- A lane that does not know the event's earlier run, as after a change of `order`, knows no newer one either.
           or j.run > 0
              and (select bool_or(j.lane is not null and a.seq is null or j.eager and a.out_of_order
                                  or not j.eager and a.run = 0 and a.outcome in ('superseded', 'stale')
                                  or j.eager and a.outcome in ('ok', 'superseded', 'stale') and a.seq > l.done_seq)
                     from hookgate.attempts a
                    where (a.delivery, a.retention, a.subscription) = (j.delivery, j.retention, j.subscription)
                      and (a.event = j.event or j.event = any(a.elements))) is true,
           -- Jobs without a lane start in the order of their due times, so each gets its own.
           coalesce(w.due, case when j.lane is null then clock_timestamp() else now() end),
           case when w.due is not null then j.came_at end, w.quiet_ms,
           j.lane is not null
           and (select bool_or(a.ambiguous) from hookgate.attempts a
                 where (a.delivery, a.event, a.retention) = (j.delivery, j.event, j.retention)
                   and (j.run = 0 and a.run = 0 or a.subscription = j.subscription)) is true,
           coalesce(earlier.attempts, 0)
      from wanted j left join lane l on l.lane = j.lane
      -- An unhandled job continues the numbering of its attempts.
     cross join lateral (select case when bool_or(a.outcome = 'unhandled') then max(a.attempt) end as attempts
                           from hookgate.attempts a
                          where (a.retention, a.delivery, a.event, a.subscription, a.run)
                                = (j.retention, j.delivery, j.event, j.subscription, j.run)) earlier
      -- A handler's first job for an event waits for what is left of its `delay` or `debounce`.
      left join lateral (select j.came_at + (routing ->> 'delay_ms')::int * interval '1 ms' as due,
                                (routing ->> 'quiet_ms')::int as quiet_ms
                           from hookgate.routes where id = j.subscription and j.run = 0 and j.seq is null offset 0) w on w.due > now()
     order by j.n
        on conflict do nothing")
}

/// Deletes up to `limit` records of replays whose delivery is older than `end` and gone, and returns how many. The
/// numbers come from a sequence, so none is used again.
pub async fn purge(conn: &mut PgConnection, end: Uuid, limit: i64) -> sqlx::Result<u64> {
    let query = "\
         delete from hookgate.replays
          where run = any(array(select run from hookgate.replays r
                                 -- A scalar subquery makes one index lookup per row, and is never planned as a join.
                                 where delivery < $1
                                   and (select d.id from hookgate.deliveries d where d.id = r.delivery limit 1) is null
                                 order by delivery limit $2 for update skip locked))";
    sql!(query, end, limit).affected(conn).await
}

/// Deletes up to `limit` bulk replays that ended more than `age` ago, and returns how many. Their `Idempotency-Key` can
/// then be used again.
pub async fn purge_bulk(conn: &mut PgConnection, age: Duration, limit: i64) -> sqlx::Result<u64> {
    let query = "\
         delete from hookgate.bulk_replays
          where id = any(array(select id from hookgate.bulk_replays where now() - ended_at > make_interval(secs => $1)
                                order by id limit $2 for update skip locked))";
    sql!(query, age.as_secs_f64(), limit).affected(conn).await
}
