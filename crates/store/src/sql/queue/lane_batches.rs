//! Starts and ends a *lane batch*: a lane's running job and the jobs right behind it, which a handler processes in one
//! call.
//!
//! Normally only the lane carries the claim's token. In a batch each job does too, so that it can be finished or
//! recovered by itself. The caller must have locked the lane with [`super::lanes::lock_held`].

use sqlx::PgConnection;

use crate::sql::{JobKey, LaneKey, Token, sql};

/// Gives the token to the running job `jobs[0]`, and starts the others for as long as they are the lane's next, are due
/// and have had `tried` attempts, none with a failure or a crash of their own. Returns how many of `jobs` now have the
/// token, which is none during a pause.
pub async fn start(
    conn: &mut PgConnection,
    lane: &LaneKey,
    jobs: &[JobKey],
    token: Token,
    tried: i32,
) -> sqlx::Result<u64> {
    let query = "\
         with head as materialized (
             select j.ctid as job_at, l.done_seq, l.version
               from hookgate.lanes l
              cross join lateral (
                    select j.ctid from hookgate.jobs j
                     where (j.delivery, j.event, j.subscription, j.run)
                           = (($1::uuid[])[1], ($2::int[])[1], ($3::int[])[1], ($4::int[])[1])
                       and j.state = 'running'
                    offset 0) j
              where l.lane = $5 and not l.pausing and not (select paused from hookgate.routes where id = l.subscription)
                and hookgate.is_paused(l.tenant_key) is not true
         ), behind as materialized (
             select job_at, bool_and(is_fresh and (delivery, event, run) = ($1[n], $2[n], $4[n])) over (order by n) as goes
               from (select *, row_number() over (order by seq, run)::int + 1 as n
                       from (select j.ctid as job_at, j.delivery, j.event, j.run, j.seq,
                                    j.state = 'ready' and j.attempt = $8 and j.failures = 0 and j.rescues = 0
                                        and j.due <= clock_timestamp() as is_fresh
                               from hookgate.jobs j
                              where j.lane = $5 and j.ctid <> (select job_at from head)
                              order by j.seq, j.run
                              limit cardinality($1) - 1) next) numbered
         )
         update hookgate.jobs j
            set state = 'running', worker = $6, claim = $7, waits_since = null,
                attempt = j.attempt + (j.ctid <> h.job_at)::int,
                started_at = case when j.ctid = h.job_at then j.started_at else clock_timestamp() end,
                -- As in `started_jobs` of `job_updates.sql`.
                out_of_order = j.out_of_order or coalesce(
                    case when j.object < 0
                         then hookgate.is_outdated_part(j.lane, j.object, j.subscription, j.version, j.seq) end,
                    h.done_seq > j.seq or h.version > j.version, false)
           from head h
          where j.ctid = any(array(select job_at from head union all select job_at from behind where goes))";
    sql!(query)
        .bind_jobs(jobs)
        .bind(lane.as_slice())
        .bind(token.worker)
        .bind(token.n)
        .bind(tried)
        .affected(conn)
        .await
}

/// The lane's jobs that carry the token.
pub async fn running(
    conn: &mut PgConnection,
    lane: &LaneKey,
    token: Token,
) -> sqlx::Result<Vec<JobKey>> {
    let query = "\
         select delivery, event, subscription, run from hookgate.jobs
          where lane = $1 and worker = $2 and claim = $3
          order by seq, run";
    sql!(query, lane.as_slice(), token.worker, token.n)
        .all(conn)
        .await
}

/// Does the lane's part for jobs that are about to be done or dead under their own claims. The caller must roll back
/// unless it then ends all of them. Jobs that die remember their lane, so that a redrive returns them to it.
pub async fn leave(
    conn: &mut PgConnection,
    lane: &LaneKey,
    jobs: &[JobKey],
    die: bool,
) -> sqlx::Result<()> {
    let query = "\
         with route as materialized (
             select ordering = 'object' as by_record, routing ? 'quiet_ms' as is_debounced
               from hookgate.routes where id = ($3::int[])[1]
         ), leaving as materialized (
             select j.*, (j.object < 0 and (select by_record from route)) is true as is_part
               from unnest($1::uuid[], $2::int[], $3::int[], $4::int[]) as k(delivery, event, subscription, run)
              cross join lateral (
                    select j.ctid as job_at, j.delivery, j.subscription, j.seq, j.object, j.version from hookgate.jobs j
                     where (j.delivery, j.event, j.subscription, j.run) = (k.delivery, k.event, k.subscription, k.run)
                    offset 0) j
         ), marked as materialized (
             select hookgate.raise_mark($5, object, subscription, version, seq, delivery, null)
               from leaving
              where not $6 and (is_part or object < 0 and version is not null and (select is_debounced from route))
         ), remembered as (
             update hookgate.jobs set home = lane where $6 and ctid = any(array(select job_at from leaving))
         )
         update hookgate.lanes
            set pending = pending - (select count(*) from leaving),
                done_seq = greatest(done_seq, (select max(seq) from leaving where not is_part)),
                version = case when not $6 and (select by_record or is_debounced from route)
                               then greatest(version, (select max(version) from leaving where not is_part))
                               else version end
          where lane = $5 and (select count(*) from marked) >= 0";
    sql!(query)
        .bind_jobs(jobs)
        .bind(lane.as_slice())
        .bind(die)
        .run(conn)
        .await
}

/// Like [`leave`] for jobs that no handler took. They change neither the lane's position nor any object's version.
pub async fn leave_unhandled(
    conn: &mut PgConnection,
    lane: &LaneKey,
    jobs: i64,
) -> sqlx::Result<()> {
    sql!(
        "update hookgate.lanes set pending = pending - $2 where lane = $1",
        lane.as_slice(),
        jobs
    )
    .run(conn)
    .await
}
