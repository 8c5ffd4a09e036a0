//! Ends the wait of a debounced lane's jobs.
//!
//! Such a job is recorded with its upper bound as its due time, and its lane is due once it may be quiet. So a further event
//! rewrites no job, and a job runs by its bound whatever becomes of its handler's options.

use std::collections::HashMap;

use sqlx::PgConnection;

use super::{LaneKey, sql};

/// SQL condition: the job `j` still waits on purpose.
pub(super) const WAITS: &str = "(j.waits_since is not null and j.due > clock_timestamp())";

/// Makes the jobs due in those of these locked lanes that are quiet, or whose oldest job has reached its bound. For each of the
/// others that has such jobs, returns the seconds until then.
pub async fn release(conn: &mut PgConnection, lanes: &[LaneKey]) -> sqlx::Result<HashMap<LaneKey, f64>> {
    // The bound counts a moment early, or the claim's next statement could find the oldest job due without the others.
    let query = "\
         with burst as materialized (
             select c.lane, b.jobs, extract(epoch from least(b.bound, b.last + u.quiet) - clock_timestamp())::float8 as ends_in
               from unnest($1::bytea[]) as c(lane)
              cross join lateral (
                    select array_agg(ctid) as jobs, min(subscription) as subscription, max(waits_since) as last,
                           min(due) - interval '100 ms' as bound
                      from hookgate.jobs where lane = c.lane and waits_since is not null) b
              cross join lateral (select (routing ->> 'quiet_ms')::int * interval '1 ms' as quiet
                                    from hookgate.routes where id = b.subscription offset 0) u
         ), released as (
             update hookgate.jobs set due = least(due, now()), waits_since = null
              where ctid = any(array(select unnest(jobs) from burst where ends_in <= 0))
         )
         select lane, ends_in from burst where ends_in > 0";
    Ok(sql!(query, lanes).all::<(LaneKey, f64)>(conn).await?.into_iter().collect())
}
