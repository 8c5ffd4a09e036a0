//! Requeues jobs from the table `dead`, which stores jobs that failed permanently or were cancelled. A job may be
//! requeued only by the transaction that deletes the job's row from this table.

use std::collections::HashSet;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use crate::object::{UNKNOWN, WHOLE_LANE};
use crate::sql::sql;

/// SQL condition: the dead job in the row `x` is uncertain. It did not fail: its writes or effects may be committed, and
/// it is dead so that they are not repeated. It ended its transaction itself, or its last run was cut off for good: by a
/// stop, a crash or a cancel, or a local program's by its timeout or a signal. Any other destination has the downstream
/// key for that.
pub fn is_uncertain(x: &str) -> String {
    format!(
        "({x}.reason in ('poison', 'transaction_escaped')
          or {x}.reason = 'cancelled'
             -- The attempt has a worker only if the job was running.
             and (select ca.worker from hookgate.attempts ca
                   where ca.retention = {x}.retention and ca.outcome = 'cancelled'
                     and (ca.delivery, ca.event, ca.subscription, ca.run, ca.attempt)
                         = ({x}.delivery, {x}.event, {x}.subscription, {x}.run, {x}.attempt) limit 1) is not null
          -- Only a local program has output.
          or (select la.outcome = 'lost' and {x}.reason = 'cancelled'
                     or la.output is not null
                        and (la.outcome = 'timeout' or la.error ~ ' was (killed .|ended by )signal [0-9]'
                             -- Earlier releases sealed these words, so it may have been a signal. A refusal has a status.
                             or la.error like 'sealed:%' and la.status is null)
                from hookgate.attempts la
               where la.retention = {x}.retention and la.outcome <> 'cancelled'
                 and (la.delivery, la.event, la.subscription, la.run) = ({x}.delivery, {x}.event, {x}.subscription, {x}.run)
               order by la.attempt desc limit 1) is true)"
    )
}

/// The words by which [`is_uncertain`] knows whether a signal ended a local program, because no column says so. They
/// follow the program's name in the attempt's error, and must not be sealed.
pub fn how_it_ended(exit: ExitStatus) -> String {
    match (exit.code(), exit.signal().unwrap_or_default()) {
        (Some(code), _) => format!("exited with status {code}"),
        (None, 9) => "was killed (signal 9), perhaps for lack of memory".to_owned(),
        (None, signal) => format!("was ended by signal {signal}"),
    }
}

/// SQL condition: a redelivery requeues the dead job in the row `x`. A sender knows nothing of why it is dead.
pub fn sender_requeues(x: &str) -> String {
    format!(
        "({x}.reason <> 'cancelled' and {x}.dismissed_at is null and not {})",
        is_uncertain(x)
    )
}

/// A job that went back into the queue.
#[derive(Debug, Clone, PartialEq, Eq, FromRow)]
pub struct Redriven {
    pub subscription: i32,
    pub out_of_order: bool,
    event: i32,
    elements: Option<Vec<i32>>,
}

impl Redriven {
    /// The first of the job's events that is also in `events`.
    pub fn first_of(&self, events: &HashSet<i32>) -> Option<i32> {
        let own = self
            .elements
            .as_deref()
            .unwrap_or(std::slice::from_ref(&self.event));
        own.iter().copied().find(|event| events.contains(event))
    }
}

/// The origin of a request to run dead jobs again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Requester {
    /// The provider sent the event again. A redelivery does not requeue cancelled, dismissed or uncertain jobs.
    Sender,
    Operator {
        /// If this is a bulk replay: when it was counted. Jobs that died later stay dead. The others get the replay class,
        /// which has lower priority than live jobs and retries.
        bulk: Option<chrono::DateTime<chrono::Utc>>,
        /// Whether uncertain jobs run too (see [`is_uncertain`]).
        runs_uncertain: bool,
    },
}

/// Requeues the dead jobs of these deliveries, and returns the requeued jobs. One statement deletes the `dead` row and
/// inserts the job, so if two callers race, only one requeues it. Each job gets a full set of retries, but its attempt
/// counter is not reset. A job in a lane returns to its original position, ahead of later jobs.
///
/// `events` and `subscriptions` are optional filters. Jobs that were handed over to another handler are skipped. Lock
/// order: dead → lanes (sorted) → jobs.
pub async fn redrive(
    conn: &mut PgConnection,
    deliveries: &[Uuid],
    events: Option<&[i32]>,
    subscriptions: Option<&[i32]>,
    asking: Requester,
) -> sqlx::Result<Vec<Redriven>> {
    let (may_run, bulk) = match asking {
        Requester::Sender => (sender_requeues("x"), None),
        Requester::Operator {
            bulk,
            runs_uncertain: false,
        } => (format!("not {}", is_uncertain("x")), bulk),
        Requester::Operator {
            bulk,
            runs_uncertain: true,
        } => ("true".to_owned(), bulk),
    };
    let tenant_key = crate::sql::requests::tenants::key_of("x");
    let query = format!(
        "\
         with ticket as (
             delete from hookgate.dead x
              where delivery = any($1)
                -- $2 may list thousands of events. `in (..) is true` makes Postgres put them in a hash table.
                and ($2::int[] is null or (event in (select * from unnest($2))) is true or elements && $2)
                and ($3::int[] is null or subscription = any($3))
                and redriven_to is null and not erased and {may_run} and (not $4 or died_at <= $5)
             returning *, {tenant_key} as tenant_key
         ), lane as (
             insert into hookgate.lanes as l (lane, subscription, label, state, class, pending, next_seq, due, tenant_key)
             select lane, min(subscription), coalesce(min(lane_label), ''), 'ready', case when $4 then 2 else 0 end,
                    count(*), (extract(epoch from clock_timestamp()) * 1000000)::bigint, now(),
                    case when min(tenant_key) <> max(tenant_key) then 0 else min(tenant_key) end
               from ticket where lane is not null group by lane order by lane
                 on conflict (lane) do update
                set pending = l.pending + excluded.pending,
                    -- An idle lane still has the priority class of its earlier jobs, so overwrite that class.
                    class = case when l.pending = 0 then excluded.class else least(l.class, excluded.class) end,
                    state = case l.state when 'idle' then 'ready' else l.state end,
                    -- The lane may be waiting for a later job's retry. The requeued job comes first and can run now.
                    due = least(l.due, excluded.due)
             returning 1
         )
         insert into hookgate.jobs
                (delivery, event, subscription, run, retention, class, lane, seq, version, attempt, elements,
                 tenant_key, object, ambiguous, out_of_order)
         select t.delivery, t.event, t.subscription, t.run, t.retention, case when $4 then 2 else 1 end, t.lane, t.seq,
                t.version, t.attempt, t.elements, t.tenant_key, t.object,
                -- A job that has run is not sorted again, so any tie that it returns to is unsettled.
                (s.ordering = 'lane' and s.routing ?| array['reorder_ms', 'quiet_ms'] and t.version is not null
                 and t.object is distinct from {UNKNOWN}
                 and ((select t.version in (m.version, m.tied_version)
                         from hookgate.mark_of(t.lane, coalesce(t.object, {WHOLE_LANE}), t.subscription) m)
                      or count(*) over (partition by t.lane, t.object, t.version) > 1
                      or t.version in (select version
                                         from (select * from hookgate.jobs where lane = t.lane order by seq limit 100) j
                                        where (j.object <> t.object) is not true))
                 or (select bool_or(a.ambiguous) from hookgate.attempts a
                      where t.lane is not null
                        and (a.delivery, a.event, a.subscription, a.run, a.retention)
                            = (t.delivery, t.event, t.subscription, t.run, t.retention))) is true,
                -- The job is out of order if its lane has already finished a later job. This does not apply to `latest`
                -- ordering, which chooses jobs by version instead of `seq`.
                s.ordering <> 'latest' and t.lane is not null
                and (coalesce(l.done_seq > t.seq, false)
                     -- The lane may have been purged after that later job, so an earlier attempt's mark counts too.
                     -- A scalar subquery makes one index lookup per row, and is never planned as a join.
                     or (select true from hookgate.attempts a
                          where (a.delivery, a.event, a.subscription, a.run, a.retention)
                                = (t.delivery, t.event, t.subscription, t.run, t.retention)
                            and a.out_of_order limit 1) is not null)
           from ticket t
           join hookgate.routes s on s.id = t.subscription
           -- Look up each lane by key in the table. A join with the CTE `lane` might compare every job with every lane.
           -- The caller has locked the lanes, so `done_seq` is current.
           left join lateral (select * from hookgate.lanes l where l.lane = t.lane offset 0) l on true
          where (select count(*) from lane) >= 0
         returning subscription, out_of_order, event, elements"
    );
    sql!(
        AssertSqlSafe(query),
        deliveries,
        events,
        subscriptions,
        bulk.is_some(),
        bulk
    )
    .all(conn)
    .await
}
