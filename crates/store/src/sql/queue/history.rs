//! Queries for the table `handler_history`, which has each handler's backlog and response times over time.
//!
//! Every value is written to one interval of each *grain*, both for its handler and for all handlers together. So a chart
//! reads few rows whatever its range, and nothing has to be summed up later. Rows are written in the order of the
//! primary key, to avoid deadlocks between gateways.

use std::time::Duration;

use chrono::{DateTime, Utc};
use sqlx::types::Json;
use sqlx::{AssertSqlSafe, FromRow, PgConnection};

use super::scan_cache::{QUEUE_VERSION, ScanCache};
use crate::handler_state::outage::FirstAttempts;
use crate::histogram::Histogram;
use crate::sql::sql;

/// The lengths of the stored intervals, in seconds.
pub const GRAINS: [i32; 3] = [15, 60, 3600];
/// How many hours each of the [`GRAINS`] is kept. That is at most 5,160 rows for each handler.
const RETENTION_HOURS: [i32; 3] = [6, 2 * 24, 35 * 24];

/// The unfinished jobs of a handler, or of all handlers if its id is 0.
#[derive(Debug, Clone, FromRow)]
pub struct Backlog {
    handler: i32,
    pending: i64,
    /// The time from which the oldest job's age counts.
    oldest: DateTime<Utc>,
}

/// Stores each handler's backlog, unless a gateway has already done that in the current interval of the shortest grain.
pub async fn sample_backlog(
    conn: &mut PgConnection,
    cache: &mut ScanCache<Vec<Backlog>>,
) -> sqlx::Result<()> {
    let query = format!(
        "select {QUEUE_VERSION},
                exists (select from hookgate.handler_history
                         where grain = $1 and handler = 0 and pending > 0
                           and at = date_bin($1 * interval '1 second', now(), 'epoch'))"
    );
    let (version, is_sampled): (Option<i64>, bool) =
        sql!(AssertSqlSafe(query), GRAINS[0]).one(conn).await?;
    if is_sampled {
        return Ok(());
    }

    let backlogs = match cache.get(version) {
        Some((backlogs, _)) => backlogs,
        None => {
            let backlogs = scan_backlogs(conn).await?;
            cache.store(&backlogs);
            backlogs
        }
    };

    let query = "\
         insert into hookgate.handler_history as h (grain, at, handler, pending, oldest_seconds)
         select grain, date_bin(grain * interval '1 second', now(), 'epoch'), handler, pending,
                greatest(extract(epoch from now() - oldest), 0)
           from unnest($1::int[]) as grain, unnest($2::int[], $3::bigint[], $4::timestamptz[]) as b (handler, pending, oldest)
          order by 1, 2, 3
             on conflict (grain, at, handler) do update
            set pending = greatest(h.pending, excluded.pending),
                oldest_seconds = greatest(h.oldest_seconds, excluded.oldest_seconds)";
    sql!(query, GRAINS.as_slice())
        .bind_column(&backlogs, |backlog| backlog.handler)
        .bind_column(&backlogs, |backlog| backlog.pending)
        .bind_column(&backlogs, |backlog| backlog.oldest)
        .run(conn)
        .await
}

/// A job's age counts from the receipt of its delivery, which is in the first 48 bits of the delivery's id. A replay may
/// be of a much older delivery, so its age counts from when it was due.
async fn scan_backlogs(conn: &mut PgConnection) -> sqlx::Result<Vec<Backlog>> {
    let query = "\
         with by_subscription as (
             select subscription, count(*) as pending,
                    min(delivery::text collate \"C\") filter (where run = 0) as oldest_delivery,
                    min(least(due, failing_since)) filter (where run <> 0) as oldest_replay
               from hookgate.jobs group by subscription
         )
         select coalesce(u.handler, 0) as handler, sum(j.pending)::bigint as pending,
                min(least(j.oldest_replay, to_timestamp(
                    ('x' || left(replace(j.oldest_delivery, '-', ''), 12))::bit(48)::bigint / 1000.0))) as oldest
           from by_subscription j join hookgate.subscriptions u on u.id = j.subscription
          group by rollup (u.handler)
         having count(*) > 0";
    sql!(query).all(conn).await
}

/// What a handler's attempts add to an interval.
#[derive(Debug, Default)]
pub struct Attempts {
    pub response_times: Histogram,
    pub first: FirstAttempts,
}

/// Adds attempts to the current intervals. Each entry has its handler's name.
pub async fn add_attempts(
    conn: &mut PgConnection,
    by_handler: &[(&str, &Attempts)],
) -> sqlx::Result<()> {
    let mut total = Histogram::default();
    let mut rows = Vec::new();
    for (handler, attempts) in by_handler {
        total.merge(&attempts.response_times);
        rows.push(serde_json::json!({
            "name": handler, "counts": attempts.response_times.0, "attempts": attempts.first.all,
            "failures": attempts.first.failed,
        }));
    }
    rows.push(serde_json::json!({ "name": null, "counts": total.0, "attempts": 0, "failures": 0 }));

    let query = "\
         insert into hookgate.handler_history as h (grain, at, handler, response_times, first_attempts, first_failures)
         select grain, date_bin(grain * interval '1 second', now(), 'epoch'), coalesce(known.id, 0), new.counts,
                new.attempts, new.failures
           from jsonb_to_recordset($2) as new (name text, counts bigint[], attempts bigint, failures bigint)
           left join hookgate.handlers known using (name)
          cross join unnest($1) as grain
          where new.name is null or known.id is not null
          order by 1, 2, 3
             on conflict (grain, at, handler) do update
            set first_attempts = h.first_attempts + excluded.first_attempts,
                first_failures = h.first_failures + excluded.first_failures,
                response_times = array(
                    select coalesce(stored, 0) + coalesce(added, 0)
                      from unnest(h.response_times, excluded.response_times) with ordinality as b (stored, added, bucket)
                     order by bucket)";
    sql!(query, GRAINS.as_slice(), Json(rows)).run(conn).await
}

/// A handler's response times of the last `period`.
pub async fn response_times(
    conn: &mut PgConnection,
    handler: &str,
    period: Duration,
) -> sqlx::Result<Histogram> {
    let query = "\
         select response_times from hookgate.handler_history
          where grain = 60 and at > now() - $2 and handler = (select id from hookgate.handlers where name = $1)";
    let mut total = Histogram::default();
    for counts in sql!(query, handler, period).values(conn).await? {
        total.merge(&Histogram(counts));
    }
    Ok(total)
}

/// A stored interval.
#[derive(Debug, FromRow)]
pub struct Interval {
    /// The start of the requested step that the interval belongs to.
    pub step_start: DateTime<Utc>,
    pub pending: i64,
    pub oldest_seconds: Option<f64>,
    pub response_times: Vec<i64>,
}

/// The part of the history to read.
#[derive(Debug)]
pub struct Selection<'a> {
    /// `None` for all handlers together.
    pub handler: Option<&'a str>,
    pub after: Option<DateTime<Utc>>,
    pub before: Option<DateTime<Utc>>,
    pub grain: i32,
    /// A multiple of the grain.
    pub step: Duration,
}

/// Returns the selected intervals, oldest first.
pub async fn read(
    conn: &mut PgConnection,
    selection: &Selection<'_>,
) -> sqlx::Result<Vec<Interval>> {
    let query = "\
         select date_bin($5 * interval '1 second', at, 'epoch') as step_start, pending, oldest_seconds, response_times
           from hookgate.handler_history
          where handler = case when $1::text is null then 0 else (select id from hookgate.handlers where name = $1) end
            and at >= coalesce($2::timestamptz, '-infinity') and at < coalesce($3::timestamptz, 'infinity') and grain = $4
          order by at";
    sql!(
        query,
        selection.handler,
        selection.after,
        selection.before,
        selection.grain,
        selection.step.as_secs_f64()
    )
    .all(conn)
    .await
}

/// Deletes the intervals that have expired.
pub async fn purge(conn: &mut PgConnection) -> sqlx::Result<()> {
    let query = "\
         delete from hookgate.handler_history where ctid = any(array(
             select h.ctid
               from unnest($1::int[], $2::int[]) as kept (grain, hours)
              cross join lateral (select ctid from hookgate.handler_history
                                   where grain = kept.grain and at < now() - kept.hours * interval '1 hour'
                                   order by at limit 20000 for update skip locked) h))";
    sql!(query, GRAINS.as_slice(), RETENTION_HOURS.as_slice())
        .run(conn)
        .await
}
