//! Requeues jobs from the table `dead`, which stores jobs that failed permanently or were cancelled. A job may be
//! requeued only by the transaction that deletes the job's row from this table.

use std::collections::HashSet;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use crate::object::{UNKNOWN, WHOLE_LANE};
use crate::sql::sql;

/// SQL condition: the dead job in the row `x` is uncertain. Its writes or effects may have happened, so it runs again
/// only if an operator approves. That is the case if:
///
/// - its handler ended the job's transaction itself;
/// - its last run was interrupted by a shutdown, a crash or a cancellation; or
/// - it ran a local program, which a timeout or a signal ended. Such an attempt always has `output`. Other destinations
///   can recognise a repeat by the downstream key.
pub fn is_uncertain(x: &str) -> String {
    format!(
        "({x}.reason in ('poison', 'transaction_escaped')
          or {x}.reason = 'cancelled'
             -- The attempt has a worker only if the job was running.
             and (select ca.worker from hookgate.attempts ca
                   where ca.retention = {x}.retention and ca.outcome = 'cancelled'
                     and (ca.delivery, ca.event, ca.subscription, ca.run, ca.attempt)
                         = ({x}.delivery, {x}.event, {x}.subscription, {x}.run, {x}.attempt) limit 1) is not null
          or (select la.outcome = 'lost' and {x}.reason = 'cancelled'
                     or la.output is not null
                        -- Earlier releases don't set `ended_by_signal`. Assume a signal, unless there was a response.
                        and (la.outcome = 'timeout' or coalesce(la.ended_by_signal, la.status is null))
                from hookgate.attempts la
               where la.retention = {x}.retention and la.outcome <> 'cancelled'
                 and (la.delivery, la.event, la.subscription, la.run) = ({x}.delivery, {x}.event, {x}.subscription, {x}.run)
               order by la.attempt desc limit 1) is true)"
    )
}

/// Describes how a local program ended, for the attempt's error.
pub fn describe_exit(exit: ExitStatus) -> String {
    match (exit.code(), exit.signal().unwrap_or_default()) {
        (Some(code), _) => format!("exited with status {code}"),
        (None, 9) => "was killed (signal 9), perhaps for lack of memory".to_owned(),
        (None, signal) => format!("was ended by signal {signal}"),
    }
}

/// SQL condition: a redelivery requeues the dead job in the row `x`. A sender knows nothing of why it is dead.
pub fn sender_requeues(x: &str) -> String {
    format!(
        "({x}.reason not in ('cancelled', 'overtaken') and {x}.dismissed_at is null and not {})",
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
    /// The provider sent the event again. A redelivery does not requeue cancelled, overtaken, dismissed or uncertain jobs.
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
/// `events` and `subscriptions` are optional filters. Jobs that were redriven to another handler are skipped. Lock
/// order: dead → lanes (sorted) → jobs.
pub async fn redrive(
    conn: &mut PgConnection,
    deliveries: &[Uuid],
    events: Option<&[i32]>,
    subscriptions: Option<&[i32]>,
    requester: Requester,
) -> sqlx::Result<Vec<Redriven>> {
    let (may_run, bulk) = match requester {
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
    let tenant_key = crate::sql::requests::tenants::key_sql("x");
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
                set pending = l.pending + excluded.pending, label = coalesce(nullif(l.label, ''), excluded.label),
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
                ((s.ordering = 'object' or s.ordering = 'lane' and s.routing ?| array['reorder_ms', 'quiet_ms'])
                 and t.version is not null and t.object is distinct from {UNKNOWN}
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
                and (coalesce(case when t.object < 0
                                   then hookgate.is_outdated_part(t.lane, t.object, t.subscription, t.version, t.seq) end,
                              l.done_seq > t.seq, false)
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

#[cfg(test)]
mod tests {
    use super::*;
    use hookgate_testkit::postgres::database;

    /// Five dead jobs as earlier releases wrote them, without `ended_by_signal`.
    const EARLIER_ROWS: &str = "
        create table hookgate.attempts_of_test partition of hookgate.attempts_standard default;
        with source as (
            insert into hookgate.sources (name, provider, release) values ('s', 'stripe', 1) returning id
        ), handler as (
            insert into hookgate.handlers (name, kind, sources, patterns, ordering, release)
            values ('h', 'forward', '*', '{*}', 'none', 1) returning id
        ), subscription as (
            insert into hookgate.subscriptions (source, handler, patterns, ordering)
            select source.id, handler.id, '{*}', 'none' from source, handler returning id
        ), attempt as (
            insert into hookgate.attempts (retention, delivery, event, subscription, run, attempt, outcome,
                                           started_at, ended_at, status, error, output)
            select 'standard', gen_random_uuid(), event, id, 0, 1, 'failed', now(), now(), status, error, 'printed'
              from subscription,
                   (values (1, null, '`deploy` was ended by signal 15'),
                           (2, null, 'the program was killed (signal 9), perhaps for lack of memory'),
                           (3, null, 'sealed:1:AAAA'),
                           (4, null, '`deploy` exited with status 1'),
                           (5, 500, 'sealed:1:AAAA')) as given(event, status, error)
            returning *
        )
        insert into hookgate.dead (retention, delivery, event, subscription, run, attempt, reason)
        select retention, delivery, event, subscription, run, attempt, 'exhausted' from attempt";

    async fn uncertain_events(conn: &mut PgConnection) -> Vec<i32> {
        let query = format!(
            "select event from hookgate.dead x where {} order by event",
            is_uncertain("x")
        );
        sql!(AssertSqlSafe(query)).values(conn).await.unwrap()
    }

    #[tokio::test]
    async fn an_attempt_of_an_earlier_release_is_uncertain_unless_a_signal_is_ruled_out() {
        let database = database().await;
        let pool = database.pool().await;
        let mut tx = pool.begin().await.unwrap();

        sqlx::raw_sql(EARLIER_ROWS).execute(&mut *tx).await.unwrap();
        assert_eq!(uncertain_events(&mut tx).await, [1, 2, 3, 4]);

        let backfill = include_str!("../../../migrations/0095_fill_error_causes.sql");
        sqlx::raw_sql(backfill).execute(&mut *tx).await.unwrap();
        assert_eq!(uncertain_events(&mut tx).await, [1, 2, 3]);
    }
}
