//! The claim transaction (T2), in which a worker reserves ready lanes and jobs. The first job of each claim is marked
//! as started.

mod heads;

use std::collections::{HashMap, HashSet, VecDeque};
use std::time::{Duration, Instant};

use sqlx::PgConnection;

use super::low_water::Read;
use super::own_claims::{Hold, Number};
use super::permit::Permits;
use super::served::{Asked, Got};
use super::suspects::{SuspectPlace, Suspects};
use super::{Back, Worker, sooner};
use crate::database::begin;
use crate::store::jobs::{self, Job};
use crate::store::lanes::{self, ClaimedLane};
use crate::store::pick::{self, Grab, Group, Picked, Queue};
use crate::store::pulled::Leased;
use crate::store::steps::{self, Mark, Moved, Release, Step};
use crate::store::workers::{self, Lease};
use crate::store::{Held, JobKey, LaneKey, Token};
use heads::{Heads, heads, ready_again, runnable};

/// How long a lane is postponed if its first job is suspected of crashing workers, and this process is already running
/// another such job.
const SUSPECTS_WAIT: Duration = Duration::from_millis(500);

/// How long to wait before polling the queue again if jobs were found, but none could be started.
const PUT_OFF_WAIT: Duration = Duration::from_millis(25);

/// A worker's exclusive reservation of the next jobs in a lane, or of a single unordered job. Created only by
/// [`claim`].
#[derive(Debug)]
pub(crate) struct Claim {
    held: Held,
    token: Token,
    pub(super) made_at: Instant,
    /// Marks the claim as in use, so that `hand_back::sweep` does not treat it as orphaned and requeue its jobs.
    _live: Hold,
    /// A guard that is held if the job is suspected of crashing workers. It prevents this process from running a second
    /// such job.
    _suspect: Option<SuspectPlace>,
    subscription: i32,
    sequence: Sequence,
    /// The claimed jobs, in execution order. The first job is already marked as started.
    jobs: VecDeque<Job>,
    /// Whether this claim is the circuit breaker's probe, which tests if the destination has recovered.
    is_probe: bool,
}

/// The order in which the jobs of a lane run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sequence {
    /// In the order in which they were received.
    Received,
    /// In the order received. These jobs were queued before their handler changed to `order = "latest"`.
    BeforeNewest,
    /// Jobs that arrived close together are sorted by the provider's version.
    Sorted,
    /// Only the newest job runs.
    Newest,
}

impl Sequence {
    fn of(latest: bool, before_newest: bool, sorted: bool) -> Self {
        match (latest, sorted) {
            (true, _) => Self::Newest,
            (false, _) if before_newest => Self::BeforeNewest,
            (false, true) => Self::Sorted,
            (false, false) => Self::Received,
        }
    }
}

impl Claim {
    /// Reconstructs the `Claim` for a job that is leased to an external (pull) worker.
    pub(super) fn leased(worker: &Worker, leased: &Leased, token: Token) -> Self {
        let Leased { job, latest, in_order_to, sorted, .. } = leased;
        let held = job.lane.as_deref().and_then(key_of).map_or(Held::Job(job.key()), Held::Lane);
        Self {
            held,
            token,
            made_at: Instant::now(),
            _live: worker.live.number().hold(held),
            _suspect: None,
            subscription: job.subscription,
            sequence: Sequence::of(*latest, in_order_to.is_some(), *sorted),
            jobs: VecDeque::new(),
            is_probe: false,
        }
    }

    pub(crate) fn held(&self) -> Held {
        self.held
    }

    pub(crate) fn token(&self) -> Token {
        self.token
    }

    pub(crate) fn subscription(&self) -> i32 {
        self.subscription
    }

    pub(crate) fn is_probe(&self) -> bool {
        self.is_probe
    }

    /// Whether the lane uses `order = "latest"`, which runs only the newest job.
    pub(crate) fn is_latest(&self) -> bool {
        self.sequence == Sequence::Newest
    }

    /// Returns the value to record as the lane's newest processed version after this job has been handled.
    ///
    /// With `order = "latest"`, the job must be newer than the recorded version, even if that version changed after the
    /// claim. Forced replays are exempt: replaying an older event leaves the recorded version unchanged.
    pub(crate) fn mark(&self, job: &Job) -> Option<Mark> {
        let mark = |must_raise| Some(Mark { version: job.version, seq: job.seq?, must_raise });
        match self.sequence {
            Sequence::Received => None,
            Sequence::BeforeNewest => mark(false),
            // A job without a version sets no mark, since later versions could not be compared with it.
            Sequence::Sorted => job.version.and_then(|_| mark(false)),
            Sequence::Newest => mark(job.run == 0),
        }
    }

    /// The jobs that have not run, in order.
    pub(super) fn jobs(&mut self) -> &mut VecDeque<Job> {
        &mut self.jobs
    }
}

/// The result of one search for work: the new claims, and a summary for each handler in the search.
#[derive(Default)]
pub(super) struct Claimed {
    pub(super) claims: Vec<Claim>,
    pub(super) got: Vec<Got>,
    /// The delay before the next search, if this search started no job but may have missed runnable jobs.
    pub(super) again_in: Option<Duration>,
}

/// A claim that is not committed yet.
struct Making {
    subscription: i32,
    sequence: Sequence,
    held: Held,
    suspect: Option<SuspectPlace>,
    jobs: VecDeque<Job>,
}

/// Claims work for the handlers' reserved concurrency slots, as far as rate limits and breakers allow. Marks the first
/// job of each claim as started. A lane's claim has up to `lane_claim` jobs. At most one suspect is claimed, and only
/// while no other suspect runs in this process.
///
/// If `lease` is given, the claims belong to a pull worker. If that lease is already stored, nothing is claimed.
///
/// Transaction: the claims, the lease, the started jobs, their rate tokens and the breakers' probes commit together.
pub(super) async fn claim(
    worker: &Worker,
    asked: &[Asked],
    number: &Number,
    lease: Option<&Lease>,
    now: Instant,
) -> sqlx::Result<Claimed> {
    // Each process may run only one job that is suspected of causing crashes. A pull worker is a separate process, so
    // its lease does not count towards this process's limit.
    let mut suspect = if lease.is_some() { Suspects::default().place() } else { worker.suspects.place() };
    let token = lease.map_or(Token { worker: worker.id, n: number.get() }, |lease| lease.token);
    let mut tx = begin(&worker.pool).await?;
    let mut permits = Permits::lock(&mut tx, asked, token).await?;
    let groups = grouped(worker, asked, &permits, suspect.is_some());
    let (from, began) = (|queue| worker.low_water.of(queue, now), Instant::now());
    let picked = pick::pick(&mut tx, &groups, from).await?;
    // Remove duplicates: the query can return a job both as a new arrival and from its queue. Keep `picked` too,
    // because duplicates count towards the query's limits, and later code checks whether those limits were reached.
    let mut seen = HashSet::new();
    let distinct: Vec<&Picked> =
        picked.iter().filter(|picked| seen.insert((picked.lane.clone(), picked.job()))).collect();
    let took = began.elapsed();
    let lane_claim = |subscription| {
        let asked = asked.iter().find(|asked| asked.has(subscription));
        // With a rate limit or a probe, claim one job per lane: further jobs would bypass the limit or the breaker.
        let is_bounded = asked.is_some_and(|asked| asked.limit().is_some() || asked.probes().is_some());
        if is_bounded || lease.is_some() { 1 } else { worker.settings.lane_claim }
    };
    let is_suspect = |job: &Job| {
        let asked = asked.iter().find(|asked| asked.has(job.subscription));
        asked.is_some_and(|asked| job.rescues >= worker.suspects.begin_at(asked.handler()))
    };
    let mut makings = Vec::new();
    let lanes: Vec<LaneKey> = distinct.iter().filter_map(|picked| key_of(picked.lane.as_deref()?)).collect();
    if !lanes.is_empty() {
        let claimed = lanes::take(&mut tx, &lanes, token).await?;
        makings = start_lanes(&mut tx, claimed, token, lane_claim, is_suspect, &mut suspect).await?;
    }
    let alone: Vec<JobKey> = distinct.iter().filter_map(|picked| picked.job()).collect();
    if !alone.is_empty() {
        let jobs = jobs::take(&mut tx, &alone, token).await?;
        makings.extend(start_alone(&mut tx, jobs, token, is_suspect, &mut suspect).await?);
    }
    let started = |asked: &Asked| makings.iter().filter(|making| asked.has(making.subscription)).count();
    let started: Vec<usize> = asked.iter().map(started).collect();
    permits.take(&mut tx, asked, &started, token, &worker.breakers).await?;
    let mut is_hastened = false;
    for (asked, &started) in asked.iter().zip(&started) {
        // A failing destination may recover long before the next retry. If no job is due to test it, make one due now.
        let needs_test = asked.needs_retest(started, &worker.breakers) || (asked.probes().is_some() && started == 0);
        if needs_test
            && permits.places(asked) > 0
            && let Some(subscriptions) = asked.hastens()
        {
            is_hastened |= pick::hasten_one(&mut tx, &subscriptions).await?;
        }
    }
    if let Some(lease) = lease.filter(|_| !makings.is_empty())
        && !workers::lend(&mut tx, lease).await?
    {
        // The pull worker sent this claim request twice, and the other request stored its lease first.
        tx.rollback().await?;
        return Ok(Claimed::default());
    }
    tx.commit().await?;

    let is_probe = |subscription| asked.iter().any(|asked| asked.has(subscription) && asked.probes().is_some());
    let made = makings.into_iter().map(|Making { subscription, sequence, held, suspect, jobs }| Claim {
        held,
        token,
        made_at: began,
        _live: number.hold(held),
        _suspect: suspect,
        subscription,
        sequence,
        jobs,
        is_probe: is_probe(subscription),
    });
    let made = by_turns(made);
    let got: Vec<Got> = asked.iter().map(|asked| got(asked, &groups, &picked, &permits)).collect();
    let is_cut = is_hastened || asked.iter().zip(&got).any(|(asked, got)| is_cut(asked, got, &picked));
    let read = asked.iter().zip(&got).flat_map(|(asked, got)| read(asked, got, &picked)).collect::<Vec<_>>();
    let front_in = worker.low_water.learn(&read, now, took);
    let again_in = sooner(Some(PUT_OFF_WAIT).filter(|_| is_cut), front_in).filter(|_| made.is_empty());
    Ok(Claimed { claims: made, got, again_in })
}

/// Interleaves claims by source, so that a source with few claims does not wait behind a source with hundreds.
fn by_turns(claims: impl Iterator<Item = Claim>) -> Vec<Claim> {
    let mut turns: HashMap<i32, usize> = HashMap::new();
    let numbered = claims.map(|claim| {
        let turn = turns.entry(claim.subscription).or_default();
        *turn += 1;
        (*turn, claim)
    });
    let mut numbered: Vec<(usize, Claim)> = numbered.collect();
    numbered.sort_by_key(|(turn, _)| *turn);
    numbered.into_iter().map(|(_, claim)| claim).collect()
}

/// Builds each handler's input for the `pick` query: its queues, and how many jobs its rate limit and circuit breaker
/// allow it to start.
fn grouped<'a>(worker: &Worker, asked: &'a [Asked], permits: &Permits, takes_suspect: bool) -> Vec<Group<'a>> {
    let groups = asked.iter().map(|asked| Group {
        places: permits.places(asked),
        rescues_below: if takes_suspect { i32::MAX } else { worker.suspects.begin_at(asked.handler()) },
        fresh: asked.fresh,
        grabs: &asked.grabs,
    });
    groups.filter(|group| group.places > 0).collect()
}

fn got(asked: &Asked, groups: &[Group<'_>], picked: &[Picked], permits: &Permits) -> Got {
    let mine: Vec<&Picked> = picked.iter().filter(|picked| asked.has(picked.queue().subscription)).collect();
    let in_line =
        |queue: Queue| mine.iter().filter(|picked| picked.queue() == queue && !picked.is_fresh).count() as i64;
    let group = groups.iter().find(|group| std::ptr::eq(group.grabs, asked.grabs.as_slice()));
    Got {
        taken: asked.grabs.iter().map(|grab| in_line(grab.queue)).collect(),
        is_full: group.is_none_or(|group| mine.len() as i64 >= group.places),
        dry_for: permits.dry_for(asked),
        is_behind: mine.iter().any(|picked| picked.is_old && picked.queue().class == 0),
    }
}

/// Lists the queues that the claim query certainly scanned, so that their low-water marks can be updated. If the query
/// filled all slots, it may have stopped early, so queues that returned no job are left out.
fn read(asked: &Asked, got: &Got, picked: &[Picked]) -> Vec<Read> {
    let queues = asked.grabs.iter().zip(&got.taken).filter(|(_, taken)| **taken > 0 || !got.is_full);
    let in_line = |queue: Queue| picked.iter().filter(move |picked| picked.queue() == queue && !picked.is_fresh);
    let first = |queue| in_line(queue).map(|picked| picked.due).min();
    queues.map(|(Grab { queue, .. }, _)| Read { queue: *queue, first: first(*queue) }).collect()
}

/// Whether the query reached a row limit, so that more jobs may be ready than it returned.
fn is_cut(asked: &Asked, got: &Got, picked: &[Picked]) -> bool {
    let most = asked.grabs.iter().zip(&got.taken).any(|(grab, taken)| *taken >= grab.at_most);
    most || got.is_full && picked.iter().any(|picked| asked.has(picked.queue().subscription))
}

/// Builds claims for jobs that have no lane. The query has already marked these jobs as started. If several jobs are
/// suspected of crashing workers, only one may run. The others are requeued without counting an attempt.
async fn start_alone(
    tx: &mut PgConnection,
    claimed: Vec<Job>,
    token: Token,
    is_suspect: impl Fn(&Job) -> bool,
    suspect: &mut Option<SuspectPlace>,
) -> sqlx::Result<Vec<Making>> {
    let (mut made, mut back) = (Vec::with_capacity(claimed.len()), Vec::new());
    for job in claimed {
        let (held, subscription) = (Held::Job(job.key()), job.subscription);
        let is_suspect = is_suspect(&job);
        let place = if is_suspect { suspect.take() } else { None };
        if is_suspect && place.is_none() {
            back.push(Back::NotStarted(Duration::ZERO).step(held, token, Some(job.key())));
        } else {
            let jobs = [job].into();
            made.push(Making { subscription, sequence: Sequence::Received, held, suspect: place, jobs });
        }
    }
    if !back.is_empty() {
        steps::take(tx, &back.iter().collect::<Vec<_>>(), false).await?;
    }
    Ok(made)
}

/// Starts the first job of each lane, and releases the lanes whose first job can't run now.
async fn start_lanes(
    tx: &mut PgConnection,
    claimed: Vec<ClaimedLane>,
    token: Token,
    lane_claim: impl Fn(i32) -> i64,
    is_suspect: impl Fn(&Job) -> bool,
    suspect: &mut Option<SuspectPlace>,
) -> sqlx::Result<Vec<Making>> {
    let mut heads = heads(&mut *tx, &claimed, &lane_claim).await?;
    let (mut starting, mut steps) = (Vec::new(), Vec::new());
    for lane in claimed {
        let Some(key) = key_of(&lane.lane) else { continue };
        let Heads { jobs, rank, due_in } = heads.remove(&key).unwrap_or_default();
        let most = lane_claim(lane.subscription) as usize;
        // Jobs up to `in_order_to` run in order. Later ones are claimed one at a time, because only the newest of them
        // runs.
        let counts = |job: &Job| lane.in_order_to.is_none_or(|last| job.seq <= Some(last));
        let each = if jobs.first().is_some_and(counts) { jobs.iter().take_while(|job| counts(job)).count() } else { 1 };
        let jobs: VecDeque<Job> = runnable(jobs, &is_suspect).take(most.min(each)).collect();
        let is_suspect = jobs.front().is_some_and(&is_suspect);
        let place = if is_suspect { suspect.take() } else { None };
        let release = match jobs.front() {
            Some(_) if is_suspect && place.is_none() => Some(Release::After(SUSPECTS_WAIT)),
            Some(_) => None,
            // No job can run yet, although a redrive or a snooze marked the lane as ready.
            None => Some(ready_again(&mut *tx, &key, due_in).await?),
        };
        let next = jobs.front().filter(|_| release.is_none()).map(|first| (first.key(), rank));
        let held = Held::Lane(key);
        steps.push(Step { held, token, job: None, attempt: None, release, mark: None, next });
        let sequence = Sequence::of(lane.latest, lane.in_order_to.is_some(), lane.sorted);
        starting.push(Making { subscription: lane.subscription, sequence, held, suspect: place, jobs });
    }
    let moved = steps::take(&mut *tx, &steps.iter().collect::<Vec<_>>(), false).await?;
    let (mut made, mut back) = (Vec::with_capacity(starting.len()), Vec::new());
    for ((step, moved), mut making) in steps.into_iter().zip(moved).zip(starting) {
        match (moved, making.jobs.front_mut()) {
            (Some(Moved { started: Some(started), .. }), Some(first)) => {
                first.started(started);
                made.push(making);
            }
            // The job did not start because an earlier job just returned to the lane. Release the lane.
            _ if step.release.is_none() => back.push(Step { release: Some(Release::Now), next: None, ..step }),
            _ => {}
        }
    }
    if !back.is_empty() {
        steps::take(tx, &back.iter().collect::<Vec<_>>(), false).await?;
    }
    Ok(made)
}

/// Converts a lane's key to an array. A table constraint ensures that stored keys have 16 bytes.
pub(crate) fn key_of(lane: &[u8]) -> Option<LaneKey> {
    lane.try_into().ok()
}
