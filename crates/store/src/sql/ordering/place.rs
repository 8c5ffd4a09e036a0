//! Decides where in its lane a job goes that may be recorded late.
//!
//! Sequence numbers are microseconds, and keep up with the times at which requests were received. A new job goes to the
//! end of its lane, unless the lane has a job that was received after the new job's sender was answered. It then goes
//! before that job, and is marked `out_of_order` or found stale if that job has run. Requests that overlap in time have
//! no order, so they are neither moved nor marked.

use std::collections::HashMap;

use chrono::{DateTime, Utc};
use sqlx::PgConnection;

use crate::sql::queue::lanes::IDLE_LANE_RETENTION;
use crate::sql::record::NewJob;
use crate::sql::sql;

/// The time in which a request happened, as far as order is concerned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    pub received_at: DateTime<Utc>,
    /// What was received after this time is newer.
    pub answered_at: DateTime<Utc>,
    /// Whether a newer job may have run in a lane that has been purged since.
    pub is_unsure: bool,
}

/// For some lanes, when the newest event was received that each has finished.
#[derive(Debug)]
pub struct LaneProgress(HashMap<Vec<u8>, DateTime<Utc>>);

impl LaneProgress {
    /// Reads the lanes of these jobs, which the caller has locked.
    pub async fn load(conn: &mut PgConnection, jobs: &[&NewJob]) -> sqlx::Result<Self> {
        let lanes: Vec<&[u8]> = jobs
            .iter()
            .filter_map(|job| Some(&job.lane.as_ref()?.0[..]))
            .collect();
        let query = "\
             select lane, timestamptz 'epoch' + done_seq * interval '1 microsecond' from hookgate.lanes where lane = any($1)";
        let rows: Vec<(Vec<u8>, DateTime<Utc>)> = sql!(query, lanes).all(conn).await?;
        Ok(Self(rows.into_iter().collect()))
    }

    /// Whether the job would run after a later event. With `order = "latest"`, it would be skipped instead.
    pub fn has_overtaken(&self, job: &NewJob, received_at: DateTime<Utc>) -> bool {
        let done_until = job
            .lane
            .as_ref()
            .and_then(|(lane, _)| self.0.get(&lane[..]));
        !job.is_latest && done_until.is_some_and(|until| *until > received_at)
    }
}

/// SQL for the first sequence number that the group of new jobs `j` needs in their lane. It is never ahead of the
/// database's clock, which jobs without a [`Place`] use, also if the group has late ones.
pub(crate) const FIRST_SEQ: &str = "(extract(epoch from least(clock_timestamp(), max(coalesce(j.received_at, 'infinity')))) * 1000000)::bigint";

/// SQL for the `seq` and the `out_of_order` of the new job `j`, which has the columns of a [`Place`] or nulls. `end` is
/// its `seq` at the end of the lane `l`.
pub(crate) fn position_sql(end: &str) -> (String, String) {
    let idle = IDLE_LANE_RETENTION.as_secs();
    (
        // A job that comes in time is never moved, even if the lane is ahead because the clock was set back. Nor is
        // one whose version is higher than all that its object has handled.
        format!(
            "least({end}, case when j.answered_at < clock_timestamp()
                                and (not j.eager and j.object = 0 and j.version > l.version and not l.lacks_version) is not true
                               then (extract(epoch from j.answered_at) * 1000000)::bigint + j.event end)"
        ),
        // Lanes with a watermark are kept.
        format!(
            "coalesce(j.is_unsure and j.answered_at < now() - {idle} * interval '1 second' and not j.eager, false)"
        ),
    )
}
