//! Loads the jobs that newly claimed lanes run next (their *heads*), in the order that the handler asks for: as
//! received, sorted by version, or only the newest. If a lane has no runnable job, computes when to claim it again.

use std::collections::HashMap;
use std::sync::LazyLock;
use std::time::Duration;

use hookgate_base::sealing::DataKeys;
use hookgate_providers::ALL;
use hookgate_store::sql::LaneKey;
use hookgate_store::sql::job_updates::Rank;
use hookgate_store::sql::ordering::debounce::{self, Debounce};
use hookgate_store::sql::ordering::{newest, passed, sorting};
use hookgate_store::sql::queue::jobs::{self, Job};
use hookgate_store::sql::queue::lanes::{ClaimedLane, Sequence};
use hookgate_store::sql::requests::tenants;
use sqlx::PgConnection;

use super::{objects, ties};

/// When a source's tenant settings change, an ordering key moves to a new lane, which waits until the old one is
/// empty. It checks at this interval, in seconds.
const OLD_LANE_POLL_SECONDS: f64 = 1.0;

/// The providers for which different objects of a lane may describe one record.
static OVERLAPPING: LazyLock<Vec<&'static str>> = LazyLock::new(|| {
    ALL.iter()
        .filter(|provider| provider.has_overlapping_events())
        .map(|provider| provider.name)
        .collect()
});

/// The limits for the delay of a lane whose jobs can't run yet, in seconds.
const MIN_DELAY_SECONDS: f64 = 0.05;
const MAX_DELAY_SECONDS: f64 = 3600.0;

/// The first jobs of a claimed lane.
#[derive(Default)]
pub(super) struct Heads {
    pub(super) jobs: Vec<Job>,
    pub(super) rank: Rank,
    /// Seconds until the lane should be claimed again if its jobs can't run now, where that is known without a query.
    due_in: Option<f64>,
    /// Seconds until the lane's debounce period ends, if it waits for that.
    debounce_ends_in: Option<f64>,
}

impl Heads {
    fn postponed(seconds: f64) -> Self {
        Self {
            due_in: Some(seconds),
            ..Self::default()
        }
    }

    /// For a lane whose jobs can't run yet, returns the delay before it may be claimed again: normally until its next
    /// job is due. An empty lane gets no delay, because unclaiming it makes it idle. (It stays active if its `pending`
    /// counter shows that a job has just arrived.)
    pub(super) async fn delay_until_ready(
        &self,
        tx: &mut PgConnection,
        lane: &LaneKey,
    ) -> sqlx::Result<Duration> {
        let due_in = match self.due_in {
            Some(seconds) => Some(seconds),
            None => jobs::earliest_due(tx, lane).await?,
        };
        let soonest = due_in
            .into_iter()
            .chain(self.debounce_ends_in)
            .reduce(f64::min);
        Ok(soonest.map_or(Duration::ZERO, |seconds| {
            Duration::from_secs_f64(seconds.clamp(MIN_DELAY_SECONDS, MAX_DELAY_SECONDS))
        }))
    }
}

/// Loads the first jobs of each claimed lane, up to its `job_limit`.
///
/// The steps before `load_in_order` send a query only for the lanes that need them. Most lanes need none.
pub(super) async fn load(
    tx: &mut PgConnection,
    data_keys: &DataKeys,
    claimed: &[ClaimedLane],
    job_limit: impl Fn(&ClaimedLane) -> i64,
    passing_rules: impl Fn(&ClaimedLane) -> Option<passed::Passing>,
) -> sqlx::Result<HashMap<LaneKey, Heads>> {
    // A lane can't run before its jobs' objects are known, or while its key still has jobs in an old lane.
    let unread = keys_where(claimed, |lane| lane.has_unread_objects);
    let still_unread = objects::assign(tx, data_keys, &unread).await?;
    let with_tenants: Vec<_> = claimed
        .iter()
        .filter(|lane| lane.tenants_since.is_some())
        .collect();
    let behind_old_lane = tenants::follow_change(tx, &with_tenants).await?;
    let runnable: Vec<ClaimedLane> = claimed
        .iter()
        .filter(|lane| !behind_old_lane.contains(&lane.lane) && !still_unread.contains(&lane.lane))
        .cloned()
        .collect();

    let with_creation = keys_where(&runnable, |lane| lane.by_record && lane.has_creation);
    sorting::put_creations_first(tx, &with_creation).await?;

    let debounced = keys_where(&runnable, |lane| lane.is_debounced);
    let mut debounce_ends_in = debounce::release(tx, &debounced, Debounce::Configured).await?;

    let with_possible_ties = keys_where(&runnable, |lane| {
        matches!(lane.sequence, Sequence::Sorted | Sequence::Newest) && needs_comparing(lane)
    });
    if !with_possible_ties.is_empty() {
        ties::settle(tx, data_keys, &with_possible_ties).await?;
    }

    let with_passed_jobs = runnable
        .iter()
        .filter(|lane| lane.has_snoozed_jobs || lane.has_passed_job);
    let passing: Vec<_> = with_passed_jobs.filter_map(passing_rules).collect();
    passed::end_overtaken_jobs(tx, &passing).await?;
    passed::retry_before_later_jobs(tx, &passing).await?;

    let mut heads = load_in_order(tx, &runnable, job_limit).await?;

    // Only one new job passes in each claim, so that the next claim sees whether it has succeeded.
    let with_passed_head = keys_where(&runnable, |lane| lane.has_passed_job);
    for lane in passing.iter().filter(|lane| lane.block_for.is_none()) {
        if with_passed_head.contains(&lane.lane)
            && let Some(Heads { jobs, .. }) = heads.get_mut(&lane.lane)
            && let Some(first_new) = jobs.iter().position(|job| job.failures == 0)
        {
            jobs.truncate(first_new + 1);
        }
    }

    // A lane without a due job may still be waiting for a `debounce` that its handler no longer has.
    let without_due_job = keys_where(&runnable, |lane| {
        !lane.is_debounced
            && heads
                .get(&lane.lane)
                .is_none_or(|heads| !heads.jobs[0].is_due)
    });
    debounce_ends_in.extend(debounce::release(tx, &without_due_job, Debounce::Removed).await?);

    for lane in behind_old_lane {
        heads.insert(lane, Heads::postponed(OLD_LANE_POLL_SECONDS));
    }
    for lane in still_unread {
        heads.insert(lane, Heads::postponed(0.0));
    }
    for (lane, seconds) in debounce_ends_in {
        heads.entry(lane).or_default().debounce_ends_in = Some(seconds);
    }
    Ok(heads)
}

/// Reads the first jobs of each lane, after sorting them by version if the lane asks for that. With `order = "latest"`,
/// it reads only the job that runs next.
async fn load_in_order(
    tx: &mut PgConnection,
    lanes: &[ClaimedLane],
    job_limit: impl Fn(&ClaimedLane) -> i64,
) -> sqlx::Result<HashMap<LaneKey, Heads>> {
    let to_sort = keys_where(lanes, needs_sorting);
    if !to_sort.is_empty() {
        sorting::sort_by_version(&mut *tx, &to_sort).await?;
    }

    let latest = keys_where(lanes, |lane| lane.sequence == Sequence::Newest);
    let mut heads = load_newest(tx, &latest).await?;

    let (others, limits): (Vec<LaneKey>, Vec<i64>) = lanes
        .iter()
        .filter(|lane| lane.sequence != Sequence::Newest)
        .map(|lane| (lane.lane, job_limit(lane)))
        .unzip();
    for job in jobs::heads(tx, &others, &limits).await? {
        let lane = job.lane.unwrap_or_default();
        heads.entry(lane).or_default().jobs.push(job);
    }

    for lane in lanes.iter().filter(|lane| needs_sorting(lane)) {
        if let Some(heads) = heads.get_mut(&lane.lane) {
            mark_out_of_order(&mut heads.jobs, lane.by_record);
        }
    }
    Ok(heads)
}

/// Picks the next job of each of these lanes, which have `order = "latest"`.
async fn load_newest(
    tx: &mut PgConnection,
    lanes: &[LaneKey],
) -> sqlx::Result<HashMap<LaneKey, Heads>> {
    let mut heads = HashMap::new();
    if lanes.is_empty() {
        return Ok(heads);
    }
    for next in newest::select_next(tx, lanes, &OVERLAPPING).await? {
        let lane = next.job.lane.unwrap_or_default();
        let head = Heads {
            jobs: vec![next.job],
            rank: Rank::Newest {
                ambiguous: next.is_ambiguous,
            },
            due_in: Some(next.due_in),
            debounce_ends_in: None,
        };
        heads.insert(lane, head);
    }
    Ok(heads)
}

/// Marks each job that follows one with a higher version, because sorting can't move every job. The database does that
/// too when a job starts, but the messages of a batch are made before then.
/// In a record's lane, only jobs of the same part are compared.
fn mark_out_of_order(jobs: &mut [Job], by_record: bool) {
    let mut newest_of_parts = HashMap::new();
    for job in jobs.iter_mut().filter(|job| job.version.is_some()) {
        let newest = newest_of_parts
            .entry(job.object.filter(|_| by_record))
            .or_default();
        job.out_of_order |= job.version < *newest;
        *newest = job.version.max(*newest);
    }
}

fn needs_sorting(lane: &ClaimedLane) -> bool {
    lane.sequence == Sequence::Sorted && needs_comparing(lane)
}

/// Whether the lane's versions must be compared. A single job that is newer than all handled ones just runs.
fn needs_comparing(lane: &ClaimedLane) -> bool {
    lane.may_tie || lane.has_unread_objects
}

fn keys_where(lanes: &[ClaimedLane], condition: impl Fn(&ClaimedLane) -> bool) -> Vec<LaneKey> {
    lanes
        .iter()
        .filter(|lane| condition(lane))
        .map(|lane| lane.lane)
        .collect()
}
