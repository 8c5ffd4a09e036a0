//! Decides where in its lane a job goes that may be recorded late.
//!
//! Sequence numbers are microseconds, and keep up with the times at which requests were received. A new job goes to the
//! end of its lane, unless the lane has a job that was received after the new job's sender was answered. It then goes
//! before that job, and is marked `out_of_order` or found stale if that job has run. Requests that overlap in time have
//! no order, so they are neither moved nor marked.

use std::collections::HashMap;

use chrono::{DateTime, Utc};
use sqlx::PgConnection;

use super::lanes::IDLE_LANE;
use super::sql;

/// The time in which a request happened, as far as order is concerned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    pub received_at: DateTime<Utc>,
    /// What was received after this time is newer.
    pub answered_at: DateTime<Utc>,
    /// Whether a newer job may have run in a lane that has been purged since.
    pub is_unsure: bool,
}

/// SQL for the first sequence number that the group of new jobs `j` needs in their lane. It is never ahead of the
/// database's clock, which jobs without a [`Place`] use, also if the group has late ones.
pub(super) const FIRST: &str =
    "(extract(epoch from least(clock_timestamp(), max(coalesce(j.received_at, 'infinity')))) * 1000000)::bigint";

/// SQL for the `seq` and the `out_of_order` of the new job `j`, which has the columns of a [`Place`] or nulls. `end` is
/// its `seq` at the end of the lane.
pub(super) fn of_job(end: &str) -> (String, String) {
    let idle = IDLE_LANE.as_secs();
    (
        // A job that comes in time is never moved, even if the lane is ahead because the clock was set back.
        format!(
            "least({end}, case when j.answered_at < clock_timestamp()
                               then (extract(epoch from j.answered_at) * 1000000)::bigint + j.event end)"
        ),
        // Lanes with `order = "latest"` are kept.
        format!(
            "coalesce(j.is_unsure and j.answered_at < now() - {idle} * interval '1 second' and not j.eager, false)"
        ),
    )
}

/// The places that these events of a source have taken in their lanes, as times, by receipt key. Leaves out events
/// without an ordered job.
pub async fn taken(
    conn: &mut PgConnection,
    source: i32,
    keys: &[[u8; 16]],
) -> sqlx::Result<HashMap<[u8; 16], DateTime<Utc>>> {
    let query = "\
         select e.key, max(s.seq) from unnest($2::bytea[]) as e(key)
          cross join lateral (select delivery from hookgate.receipts r where r.source = $1 and r.key = e.key offset 0) r
          cross join lateral (select seq from hookgate.jobs where delivery = r.delivery and run = 0
                               union all
                              select seq from hookgate.attempts where delivery = r.delivery and run = 0 offset 0) s
          where s.seq is not null
          group by e.key";
    let rows: Vec<([u8; 16], i64)> = sql!(query, source, keys).all(conn).await?;
    Ok(rows.into_iter().filter_map(|(key, seq)| Some((key, DateTime::from_timestamp_micros(seq)?))).collect())
}
