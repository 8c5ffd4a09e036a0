//! `jobs`: unfinished work. A finished job has no row here; its last `attempts` row says how it ended.
//!
//! A job without a lane is claimed individually. A job in a lane is claimed by claiming the whole lane.
//! [`crate::sql::job_updates`] records the result of each attempt.

use chrono::{DateTime, Utc};
use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use crate::object::{ObjectKey, UNKNOWN};
use crate::sql::claim::Queue;
use crate::sql::{ClaimTarget, JobKey, LaneKey, Token, sql};

/// The columns of a job that a worker needs.
#[derive(Debug, Clone, Default, PartialEq, FromRow)]
pub struct Job {
    pub delivery: Uuid,
    pub event: i32,
    pub subscription: i32,
    /// Zero for the event's original job, and otherwise the number of the forced replay that created this one.
    pub run: i32,
    pub tenant_key: Option<crate::tenant::TenantKey>,
    /// The delivery's retention class, which also applies to the job's attempts.
    pub retention: String,
    pub lane: Option<LaneKey>,
    /// The job's position in its lane.
    pub seq: Option<i64>,
    /// The indexes of this job's events, if its handler processes a whole batch at once. `event` holds the first index.
    pub elements: Option<Vec<i32>>,
    pub due: DateTime<Utc>,
    pub attempt: i32,
    pub failures: i32,
    /// How many workers have crashed while running the job.
    pub rescues: i32,
    pub snoozed_ms: i64,
    /// Time since the job's `give_up_after` timer started. The first failure starts the timer, and so does a deferral
    /// of a forward's job.
    pub failing_ms: Option<i64>,
    pub out_of_order: bool,
    /// Whether it is unknown if this event or another one for the same object is newer.
    pub ambiguous: bool,
    /// The object that the event is about. Only queries for jobs in lanes select it.
    #[sqlx(default)]
    pub object: Option<ObjectKey>,
    /// Whether other jobs were in its lane when that was claimed.
    #[sqlx(default)]
    pub shares_lane: bool,
    pub version: Option<i64>,
    /// Whether the job is due, by the database's clock.
    pub is_due: bool,
    /// Whether the first attempt is known to have used today's kind of downstream key (`receipts/origins.rs`).
    #[sqlx(default)]
    pub began_by_origin: bool,
}

/// The columns of a [`Job`] that can change after its lane is claimed. They are read again when the job starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, FromRow)]
pub struct Started {
    attempt: i32,
    out_of_order: bool,
    ambiguous: bool,
    failures: i32,
    snoozed_ms: i64,
    failing_ms: Option<i64>,
}

impl Job {
    /// A job outside lanes during its first attempt.
    pub fn first_attempt(delivery: Uuid, event: i32) -> Self {
        Self {
            delivery,
            event,
            attempt: 1,
            is_due: true,
            ..Self::default()
        }
    }

    /// Whether a newer event can make this job unnecessary. It can't if the job's object is unknown, or if the job has
    /// several events. Then `object` and `version` describe only the first.
    pub fn is_replaceable(&self) -> bool {
        self.object != Some(UNKNOWN)
            && self
                .elements
                .as_ref()
                .is_none_or(|events| events.len() == 1)
    }

    pub fn key(&self) -> JobKey {
        JobKey {
            delivery: self.delivery,
            event: self.event,
            subscription: self.subscription,
            run: self.run,
        }
    }

    /// Returns the lane that a worker claims to run this job, or the job itself if it has no lane.
    pub fn target(&self) -> ClaimTarget {
        self.lane
            .map_or(ClaimTarget::Job(self.key()), ClaimTarget::Lane)
    }

    /// The queue in which the job's lane is likely to be when this job has ended, if it has a lane.
    pub fn queue_of_lane(&self) -> Option<Queue> {
        let class = if self.run == 0 {
            Queue::LIVE
        } else {
            Queue::REPLAY
        };
        self.lane.map(|_| Queue {
            subscription: self.subscription,
            tenant_key: self.tenant_key,
            class,
            in_lanes: true,
        })
    }

    /// Updates this in-memory job with the values that the database returned when the attempt started.
    pub fn started(&mut self, started: Started) {
        self.attempt = started.attempt;
        self.out_of_order = started.out_of_order;
        self.ambiguous = started.ambiguous;
        self.failures = started.failures;
        self.snoozed_ms = started.snoozed_ms;
        self.failing_ms = started.failing_ms;
    }
}

/// Reduces a running job with several events to its first event. Returns `false` if the claim was lost. The caller
/// must have locked the job's lane, and must queue jobs for the other events.
pub async fn narrow(conn: &mut PgConnection, job: JobKey, token: Token) -> sqlx::Result<bool> {
    let query = "\
         update hookgate.jobs j set elements = null
          where (j.delivery, j.event, j.subscription, j.run) = ($1, $2, $3, $4) and j.state = 'running'
            and j.elements is not null
            and ((j.worker, j.claim) is not distinct from ($5, $6)
                 or exists (select from hookgate.lanes l
                             where l.lane = j.lane and (l.worker, l.claim) is not distinct from ($5, $6)))";
    Ok(sql!(query, job, token.worker, token.n)
        .affected(conn)
        .await?
        == 1)
}

/// Whether all of these jobs are still marked as running, and neither their handler nor one of their lanes is paused.
pub async fn all_may_run(conn: &mut PgConnection, jobs: &[JobKey]) -> sqlx::Result<bool> {
    let query = "\
         select bool_and((select j.state = 'running'
                                 and not (select r.paused from hookgate.routes r where r.id = j.subscription)
                                 and hookgate.is_paused(j.tenant_key) is not true
                                 and (select l.pausing from hookgate.lanes l where l.lane = j.lane) is not true
                            from hookgate.jobs j
                           where (j.delivery, j.event, j.subscription, j.run)
                                 = (k.delivery, k.event, k.subscription, k.run)) is true) is true
           from unnest($1::uuid[], $2::int[], $3::int[], $4::int[]) as k(delivery, event, subscription, run)";
    sql!(query).bind_jobs(jobs).value(conn).await
}

/// Returns the first jobs of each lane in arrival order, skipping snoozed jobs. Returns at most `limits[i]` jobs for
/// `lanes[i]`. Run this as a separate statement after locking the lanes, so that it gets a new snapshot. The locking
/// statement's snapshot could miss jobs that a lane's `pending` counter already includes.
pub async fn heads(
    conn: &mut PgConnection,
    lanes: &[LaneKey],
    limits: &[i64],
) -> sqlx::Result<Vec<Job>> {
    let query = "\
         select h.*
           from unnest($1::bytea[], $2::bigint[]) as c(lane, most)
          cross join lateral (select done_seq, version, pending from hookgate.lanes where lane = c.lane offset 0) l
          cross join lateral (
                select j.delivery, j.event, j.subscription, j.run, j.retention, j.lane, j.seq, j.elements, j.due, j.attempt, j.failures,
                       j.rescues, j.snoozed_ms, j.ambiguous, j.object, j.version, j.tenant_key, j.began_by_origin,
                       l.pending > 1 as shares_lane,
                       j.due <= clock_timestamp() and j.state <> 'held' and hookgate.is_paused(j.tenant_key) is not true as is_due,
                       -- Starting a job sets this too, but the messages of a batch are made before its jobs start.
                       (j.out_of_order or coalesce(
                           case when j.object < 0
                                then hookgate.is_outdated_part(j.lane, j.object, j.subscription, j.version, j.seq) end,
                           l.done_seq > j.seq or l.version > j.version)) is true as out_of_order,
                       (extract(epoch from clock_timestamp() - j.failing_since) * 1000)::bigint as failing_ms
                  from hookgate.jobs j
                 where j.lane = c.lane and (j.snoozed_until is null or j.snoozed_until <= clock_timestamp())
                 order by j.seq, j.run
                 limit c.most) h
          order by h.lane, h.seq, h.run";
    sql!(query, lanes, limits).all(conn).await
}

/// Returns the seconds until the lane's first job is due, or until one of its snoozed jobs wakes up, whichever comes
/// first. Jobs that are still snoozed don't count as the first job. Returns `None` if the lane is empty.
pub async fn earliest_due(conn: &mut PgConnection, lane: &LaneKey) -> sqlx::Result<Option<f64>> {
    let query = "\
         select extract(epoch from least(
                  (select due from hookgate.jobs
                    where lane = $1 and (snoozed_until is null or snoozed_until <= clock_timestamp())
                    order by seq, run limit 1),
                  (select min(snoozed_until) from hookgate.jobs
                    where lane = $1 and snoozed_until > clock_timestamp()
                      and (select snoozed from hookgate.lanes where lane = $1) > 0)) - clock_timestamp())::float8";
    sql!(query, lane.as_slice()).value(conn).await
}

/// A job that is marked as running although its worker is gone.
#[derive(Debug, Clone, PartialEq, FromRow)]
pub struct Lost {
    #[sqlx(flatten)]
    pub key: JobKey,
    pub lane: Option<LaneKey>,
    pub rescues: i32,
    pub claim: Option<i64>,
    /// Whether the job's handler is a forward, which runs no user code.
    pub forwarded: bool,
}

/// SQL that selects the columns of `Lost`. Callers append a `where` clause to find the jobs whose worker is gone.
const LOST: &str = "select j.delivery, j.event, j.subscription, j.run, j.lane, j.rescues, j.claim,
           (select h.kind = 'forward' from hookgate.subscriptions s join hookgate.handlers h on h.id = s.handler
             where s.id = j.subscription) as forwarded
      from hookgate.jobs j";

/// Locks the jobs that `worker` has claimed outside lanes. Skips jobs whose result is being stored right now.
pub async fn lock_orphans(
    conn: &mut PgConnection,
    worker: Uuid,
    limit: i64,
) -> sqlx::Result<Vec<Lost>> {
    let orphans = format!(
        "{LOST} where j.worker = $1 order by j.delivery, j.event, j.subscription, j.run
          limit $2 for no key update of j skip locked"
    );
    sql!(AssertSqlSafe(orphans), worker, limit).all(conn).await
}

/// The first running job of each of these lanes. The caller has locked the lanes.
pub async fn running_in(conn: &mut PgConnection, lanes: &[LaneKey]) -> sqlx::Result<Vec<Lost>> {
    let running = format!(
        "select r.* from unnest($1::bytea[]) as l(lane)
          cross join lateral ({LOST} where j.lane = l.lane and j.state = 'running' order by j.seq, j.run limit 1) r"
    );
    sql!(AssertSqlSafe(running), lanes).all(conn).await
}
