//! Finds the jobs of a claimed lane that may run now.

use std::collections::HashMap;
use std::time::Duration;

use sqlx::PgConnection;

use super::key_of;
use crate::store::jobs::{self, Job};
use crate::store::lanes::ClaimedLane;
use crate::store::steps::{Rank, Release};
use crate::store::{LaneKey, newest};

/// The first jobs of a claimed lane.
pub(super) struct Heads {
    pub(super) jobs: Vec<Job>,
    pub(super) rank: Rank,
    /// Seconds until the lane's newest job is due. Only used with `order = "latest"`.
    pub(super) due_in: Option<f64>,
}

impl Default for Heads {
    fn default() -> Self {
        Self { jobs: Vec::new(), rank: Rank::First, due_in: None }
    }
}

/// Loads the first jobs of each claimed lane, grouped by lane key.
pub(super) async fn heads(
    tx: &mut PgConnection,
    claimed: &[ClaimedLane],
    lane_claim: impl Fn(i32) -> i64,
) -> sqlx::Result<HashMap<LaneKey, Heads>> {
    let keys = |of: &dyn Fn(&ClaimedLane) -> bool| -> Vec<LaneKey> {
        claimed.iter().filter(|lane| of(lane)).filter_map(|lane| key_of(&lane.lane)).collect()
    };
    let (latest, sorted) =
        (keys(&|lane| lane.latest), keys(&|lane| lane.sorted && !lane.latest && lane.in_order_to.is_none()));
    if !sorted.is_empty() {
        newest::sort(&mut *tx, &sorted).await?;
    }
    let mut heads: HashMap<LaneKey, Heads> = HashMap::new();
    if !latest.is_empty() {
        for found in newest::take(&mut *tx, &latest).await? {
            if let Some(lane) = found.job.lane.as_deref().and_then(key_of) {
                let rank = Rank::Newest { ambiguous: found.is_tied };
                heads.insert(lane, Heads { jobs: vec![found.job], rank, due_in: Some(found.due_in) });
            }
        }
    }
    let most = claimed.iter().map(|lane| lane_claim(lane.subscription)).max().unwrap_or_default();
    for job in jobs::heads(&mut *tx, &keys(&|lane| !lane.latest), most).await? {
        if let Some(lane) = job.lane.as_deref().and_then(key_of) {
            heads.entry(lane).or_default().jobs.push(job);
        }
    }
    Ok(heads)
}

/// Returns the jobs that may run now. Stops at the first job that isn't due, to preserve the lane's order. A job that
/// is suspected of crashing workers is returned only if it comes first, and then without any other job.
pub(super) fn runnable(jobs: Vec<Job>, is_suspect: impl Fn(&Job) -> bool) -> impl Iterator<Item = Job> {
    let limit = jobs.iter().position(is_suspect).unwrap_or(usize::MAX).max(1);
    jobs.into_iter().take_while(|job| job.is_due).take(limit)
}

/// Decides when a lane without a runnable job may be claimed again: normally when its next job is due. An empty lane is
/// released without delay, because the lane's job counter shows whether a job has arrived in the meantime.
pub(super) async fn ready_again(tx: &mut PgConnection, key: &LaneKey, due_in: Option<f64>) -> sqlx::Result<Release> {
    let due_in = match due_in {
        None => jobs::earliest_due(tx, key).await?,
        newest => newest,
    };
    let wait = due_in.map(|wait| Duration::from_secs_f64(wait.clamp(0.05, 3600.0)));
    Ok(wait.map_or(Release::Now, Release::After))
}
