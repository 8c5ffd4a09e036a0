//! Lists a delivery's jobs, whether queued, dead or finished, with their attempts and their handlers' responses.

use hookgate_base::sealing::DataKeys;
use hookgate_store::sql::requests::data_keys;
use hookgate_store::sql::retention::restored::all_dead;
use hookgate_store::sql::sql;
use sqlx::{AssertSqlSafe, PgConnection};
use uuid::Uuid;

use super::api::{Attempt, HandlerResponse, HandlerSummary, Job};

/// Returns a delivery's jobs. All tables are read in one snapshot, so a job that finishes concurrently is listed once.
pub(super) async fn jobs(
    conn: &mut PgConnection,
    keys: &DataKeys,
    delivery: Uuid,
    limit: i64,
) -> sqlx::Result<Vec<Job>> {
    let dead = all_dead();
    let query = format!(
        "with kept_from as (
             select e.event::int, e.subscription::int
               from hookgate.deliveries d
              cross join lateral (
                    select 0 as event, unnest(d.filtered) as subscription where d.batch is null
                     union all
                    select place - 1, s.value::int
                      from jsonb_array_elements(d.batch) with ordinality as b(element, place),
                           jsonb_array_elements_text(coalesce(element -> 'filtered', '[]')) as s(value)) e
              where d.id = $1 and d.filtered is not null and (d.own is null or e.event = any(d.own))
         ), history as (
             select distinct on (event, subscription, run)
                    event, subscription, run, attempt, seq, outcome, started_at, ended_at, error, out_of_order,
                    ambiguous,
                    count(*) filter (where outcome in ('failed', 'timeout', 'panic'))
                        over (partition by event, subscription, run) as failures,
                    count(*) filter (where outcome = 'lost')
                        over (partition by event, subscription, run) as rescues
               from hookgate.attempts where delivery = $1
              order by event, subscription, run, attempt desc
         ), job as (
             select j.event, j.subscription, j.run, j.state, j.attempt, j.failures::bigint as failures,
                    j.rescues::bigint as rescues, j.due, j.snoozed_until, j.started_at, null::timestamptz as ended_at,
                    case j.state when 'running' then coalesce(j.worker, l.worker) end as worker,
                    l.label as lane, j.seq, j.out_of_order, j.ambiguous, null::text as reason, h.error,
                    encode(l.lane, 'hex') as lane_id,
                    case when l.state in ('halted', 'paused') then l.state end as stopped
               from hookgate.jobs j
               left join hookgate.lanes l on l.lane = j.lane
               left join history h on (h.event, h.subscription, h.run) = (j.event, j.subscription, j.run)
              where j.delivery = $1
              union all
             select d.event, d.subscription, d.run, 'dead', d.attempt, coalesce(h.failures, 0),
                    coalesce(h.rescues, 0), null, null, h.started_at, d.died_at, null, d.lane_label, d.seq,
                    coalesce(h.out_of_order, false), coalesce(h.ambiguous, false), d.reason, d.error, null, null
               from {dead} d
               left join history h on (h.event, h.subscription, h.run) = (d.event, d.subscription, d.run)
              where d.delivery = $1
              union all
             select h.event, h.subscription, h.run, case h.outcome when 'ok' then 'done' else h.outcome end, h.attempt,
                    h.failures, h.rescues, null, null, h.started_at, h.ended_at, null, null, h.seq, h.out_of_order,
                    h.ambiguous, null, h.error, null, null
               from history h
              where not exists (select from hookgate.jobs j
                                 where (j.delivery, j.event, j.subscription, j.run)
                                       = ($1, h.event, h.subscription, h.run))
                and not exists (select from {dead} d
                                 where (d.delivery, d.event, d.subscription, d.run)
                                       = ($1, h.event, h.subscription, h.run))
              union all
             -- Also list the events that a condition filtered out, unless they were replayed later.
             select k.event, k.subscription, 0, 'filtered', 0, 0, 0, null, null, null, null, null, null, null, false,
                    false, null, null, null, null
               from kept_from k
              where not exists (select from (select event, subscription, elements from hookgate.jobs where delivery = $1
                                              union all
                                             select event, subscription, elements from {dead} d where delivery = $1
                                              union all
                                             select event, subscription, elements from hookgate.attempts
                                              where delivery = $1) w
                                 where w.subscription = k.subscription
                                   and (w.event = k.event or k.event = any(w.elements)))
         )
         select h.name as handler, job.event, job.run, job.state, job.attempt, job.failures, job.rescues, job.due,
                job.snoozed_until, job.started_at, job.ended_at, job.worker,
                -- A finished job has left its lane, but the delivery keeps the keys that handlers define themselves.
                coalesce(job.lane, (select own.keys ->> 0
                                      from hookgate.deliveries d, hookgate.routes r,
                                           lateral (select d.handler_keys -> (r.routing ->> 'ordering_key') as keys) own
                                     where d.id = $1 and r.id = u.id and job.seq is not null and own.keys -> 1 is null
                                     limit 1)) as lane,
                job.seq, job.out_of_order,
                job.ambiguous, job.reason, job.error, job.lane_id, job.stopped,
                (select max(d.dismissed_at) from {dead} d
                  where (d.delivery, d.event, d.subscription, d.run) = ($1, job.event, job.subscription, job.run)) as dismissed_at
           from job
           join hookgate.subscriptions u on u.id = job.subscription
           join hookgate.handlers h on h.id = u.handler
          order by job.event, h.name, job.run
          limit $2"
    );
    let mut jobs: Vec<Job> = sql!(AssertSqlSafe(query), delivery, limit)
        .all(conn)
        .await?;
    for one in &mut jobs {
        super::open_error(&mut *conn, keys, delivery, &mut one.error).await;
    }

    Ok(jobs)
}

/// The newest `limit` attempts of a delivery.
pub(super) async fn attempts(
    conn: &mut PgConnection,
    keys: &DataKeys,
    delivery: Uuid,
    limit: i64,
) -> sqlx::Result<Vec<Attempt>> {
    let query = "\
         select h.name as handler, a.event, a.run, a.attempt, a.outcome, a.status, a.error, a.started_at, a.ended_at,
                a.worker, a.seq, a.out_of_order, a.ambiguous, a.script,
                -- An erasure by a former release leaves the output in its row.
                case when (select d.erased_at from hookgate.deliveries d where d.id = $1 limit 1) is null
                     then a.output end as output
           from hookgate.attempts a
           join hookgate.subscriptions u on u.id = a.subscription
           join hookgate.handlers h on h.id = u.handler
          where a.delivery = $1
          order by a.started_at desc, a.attempt desc, h.name
          limit $2";
    let mut attempts: Vec<Attempt> = sql!(query, delivery, limit).all(conn).await?;
    for one in &mut attempts {
        super::open_error(&mut *conn, keys, delivery, &mut one.error).await;
        data_keys::open_text(&mut *conn, keys, delivery, &mut one.output).await;
    }
    Ok(attempts)
}

/// Summarises each handler's attempts at these deliveries.
pub(super) async fn handler_summaries(
    conn: &mut PgConnection,
    deliveries: &[Uuid],
) -> sqlx::Result<Vec<HandlerSummary>> {
    let query = format!(
        "select n.id as delivery, w.attempts, w.status, w.attempted_at,
                (select h.name from hookgate.subscriptions u join hookgate.handlers h on h.id = u.handler
                  where u.id = w.subscription) as handler,
                (select (select d.handler_keys -> (r.routing ->> 'ordering_key') ->> 0 from hookgate.deliveries d
                          where d.id = n.id and d.id between $2 and $3 limit 1)
                   from hookgate.routes r where r.id = w.subscription and r.routing ? 'ordering_key') as ordering_key
           from unnest($1::uuid[]) as n(id)
          cross join lateral (
                select subscription, count(*) filter (where has_run) as attempts,
                       (array_agg(status order by ended_at desc) filter (where has_run))[1] as status,
                       max(ended_at) filter (where has_run) as attempted_at
                  from (select subscription, status, ended_at,
                               outcome not in ('stale', 'superseded') and (outcome <> 'cancelled' or worker is not null) as has_run
                          from hookgate.attempts
                         -- The range lets the planner skip the partitions of other days.
                         where delivery = n.id and delivery between $2 and $3
                         union all
                        select subscription, null, null, false from hookgate.jobs where delivery = n.id
                         union all
                        select subscription, null, null, false from {} x where delivery = n.id) r
                 group by subscription) w
          order by handler",
        all_dead()
    );
    let (first, last) = (
        deliveries.iter().min().copied(),
        deliveries.iter().max().copied(),
    );
    sql!(AssertSqlSafe(query), deliveries, first, last)
        .all(conn)
        .await
}

/// The responses that handlers gave to a delivery.
pub(super) async fn answers(
    conn: &mut PgConnection,
    delivery: Uuid,
    limit: i64,
) -> sqlx::Result<Vec<HandlerResponse>> {
    let query = "\
         select h.name as handler, a.event, a.status, a.answered_at,
                octet_length(a.body) - case when a.data_key is null then 0 else 40 end as body_size
           from hookgate.answers a
           join hookgate.subscriptions u on u.id = a.subscription
           join hookgate.handlers h on h.id = u.handler
          where a.delivery = $1
          order by a.event, h.name
          limit $2";
    sql!(query, delivery, limit).all(conn).await
}
