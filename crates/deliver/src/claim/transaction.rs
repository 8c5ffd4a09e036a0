//! The claim transaction, in which a worker reserves ready lanes and jobs. The first job of each claim is marked
//! as started. If this process will run that job, the same statement returns the job's payload, unless that is large.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use hookgate_store::database::{Single, begin, single};
use hookgate_store::job::LaneTransition;
use hookgate_store::sql::job_updates::{self, Applied, JobUpdate, NextJob};
use hookgate_store::sql::queue::jobs::Job;
use hookgate_store::sql::queue::lanes::{self, ClaimedLane, Sequence};
use hookgate_store::sql::queue::workers::{self, Lease};
use hookgate_store::sql::requests::deliveries::PayloadRow;
use hookgate_store::sql::{ClaimTarget, LaneKey, Token, claim};
use sqlx::PgConnection;
use tokio::sync::OwnedSemaphorePermit;

use super::heads::{self, Heads, ready_again};
use crate::attempt::payload;
use crate::claim::Claim;
use crate::claim::unclaim::UnclaimReason;
use crate::internal::*;
use crate::limits::per_tenant::Allowances;
use crate::limits::permit::Permits;
use crate::recovery::suspects;
use crate::schedule::claim_request::ClaimRequest;
use crate::{Worker, sooner};

/// How long a lane is postponed if its first job is suspected of crashing workers, and this process is already running
/// another such job.
const SUSPECTS_WAIT: Duration = Duration::from_millis(500);

/// The delay before the next search, if this one left work that it had found, or was made from an outdated registry.
const TRY_AGAIN: Duration = Duration::from_millis(1);

/// How many jobs of lanes a worker reads ahead in all. With more, a lane's turn would end before most of them ran.
const MOST_HEADS: usize = 10_000;

/// Claims jobs for the handlers in `requests`, as far as rate limits and breakers allow. Returns the claims, and the
/// delay after which another search may find more work, if known. With a delay of zero, the caller should try again at
/// once.
///
/// If `lease` is given, the claims belong to a pull worker. If that lease is already stored, nothing is claimed.
///
/// Transaction: the claims, the lease, the started jobs, their rate tokens and the breakers' probes commit together.
/// If there are only jobs without lanes, one statement claims them, and no transaction is begun.
pub async fn claim_jobs(
    worker: &Worker,
    requests: &mut [ClaimRequest],
    lease: Option<&Lease>,
) -> sqlx::Result<(Vec<Claim>, Option<Duration>)> {
    // Without a standby, a failover would forget that the job has run.
    worker.replication.require(&worker.pool).await?;
    let (n, _in_use) = worker.own_claims.begin();
    let token = lease.map_or(
        Token {
            worker: worker.id,
            n,
        },
        |lease| lease.token,
    );
    // A pull worker is a separate process. So its claim gets a permit of its own for a suspect, instead of this
    // process's only permit.
    let suspect = if lease.is_some() {
        suspects::slot()
    } else {
        worker.suspect.clone()
    }
    .try_acquire_owned()
    .ok();
    if suspect.is_some() {
        requests
            .iter_mut()
            .for_each(|request| request.group.rescues_below = i32::MAX);
    }
    let holds_locks = lease.is_some() || requests.iter().any(ClaimRequest::needs_transaction);
    let mut tx = if holds_locks {
        Single::Within(begin(&worker.pool).await?)
    } else {
        single(&worker.pool).await?
    };
    let permits = Permits::lock(&mut tx, requests, token).await?;
    for request in &mut *requests {
        worker.choose_probe(&mut tx, request).await?;
    }
    let allowances = Allowances::apply(&mut tx, requests).await?;
    let began = Instant::now();
    // Read no payloads here for a pull worker. `load_lease` reads them afterwards, because it must also return them
    // when the worker repeats its request and nothing new is claimed.
    let payloads = lease.is_none().then(|| payload::room(worker));
    let generation = requests.first().map_or(0, |request| request.generation);
    let terms = claim::Terms {
        token,
        generation,
        within: worker.timeout() / 2,
        payloads,
    };
    let groups: Vec<_> = requests.iter().map(|request| &request.group).collect();
    let unconfirmed = worker.own_claims.awaiting(n);
    let Some(claim::Found { picked, jobs, took }) = claim::pick(&mut tx, &groups, terms).await?
    else {
        unconfirmed.settle();
        return tx.done().await.map(|()| (Vec::new(), Some(TRY_AGAIN)));
    };
    let mut seen = HashSet::new();
    let lanes: Vec<LaneKey> = picked
        .iter()
        .filter_map(|row| row.lane)
        .filter(|lane| holds_locks && seen.insert(*lane))
        .collect();
    let mut again_in = (lanes.len() + jobs.len() < picked.len()).then_some(TRY_AGAIN);
    let largest_payload = payloads.map(|room| room.largest(picked.len()));
    let mut claiming = Claiming {
        worker,
        requests,
        token,
        began,
        largest_payload,
        suspect,
        claims: Vec::new(),
    };
    if !lanes.is_empty() {
        let share = (MOST_HEADS / (worker.running.len() + lanes.len())).max(1) as i64;
        let most = if lease.is_some() {
            1
        } else {
            worker.settings.lane_claim.min(share)
        };
        claiming.start_lanes(&mut tx, &lanes, most).await?;
    }
    claiming.admit_alone(&mut tx, jobs).await?;
    // Interleave the sources, so that a source with few claims does not wait behind a source with hundreds.
    let mut counts: HashMap<i32, usize> = HashMap::new();
    let mut turn = |claim: &Claim| {
        *counts
            .entry(claim.jobs[0].subscription)
            .and_modify(|n| *n += 1)
            .or_insert(1)
    };
    let mut claims: Vec<(usize, Claim)> = claiming
        .claims
        .into_iter()
        .map(|claim| (turn(&claim), claim))
        .collect();
    claims.sort_by_key(|(turn, _)| *turn);
    for request in &mut *requests {
        request.started = request
            .sources
            .keys()
            .filter_map(|subscription| counts.get(subscription))
            .sum();
    }
    permits
        .consume(&mut tx, requests, token, &worker.breakers)
        .await?;
    claims
        .iter_mut()
        .for_each(|(_, claim)| allowances.join_batches(claim));
    allowances
        .consume(
            &mut tx,
            claims.iter().map(|(_, claim)| &claim.jobs[0]).collect(),
        )
        .await?;
    let mut front_in = None;
    let mut retried = Vec::new();
    for request in requests
        .iter()
        .filter(|request| request.needs_early_retry(&worker.breakers))
        .collect::<Vec<_>>()
    {
        let subscriptions = request.waiting(worker, &mut tx).await?;
        if claim::run_one_now(&mut tx, &subscriptions).await? {
            retried.extend(subscriptions);
            again_in = Some(Duration::ZERO);
        }
    }
    if let Some(lease) = lease.filter(|_| !claims.is_empty())
        && !workers::lend(&mut tx, lease).await?
    {
        // The pull worker sent this claim request twice, and the other request stored its lease first.
        unconfirmed.settle();
        return tx.undo().await.map(|()| (Vec::new(), Some(Duration::ZERO)));
    }
    tx.done().await?;
    unconfirmed.settle();
    worker
        .wake
        .hint_local(retried.into_iter().flat_map(claim::Queue::all_of));
    for request in requests {
        request.is_confirmed = true;
        let next = request.record(&picked, took);
        // A search may skip the front of a handler's queues (see `schedule/low_water.rs`). `front_in` is the delay until a
        // search reads them from the front again. Keep the longest delay, so that one search can do this for all
        // handlers.
        (again_in, front_in) = (sooner(again_in, next.again_in), front_in.max(next.front_in));
    }
    if front_in.is_some() {
        worker.front_skipped.notify_one();
    }
    Ok((
        claims.into_iter().map(|(_, claim)| claim).collect(),
        sooner(again_in, front_in),
    ))
}

/// Collects the claims of one transaction.
struct Claiming<'a> {
    worker: &'a Worker,
    requests: &'a [ClaimRequest],
    token: Token,
    began: Instant,
    /// The size limit for the first jobs' payloads, or `None` to read no payloads.
    largest_payload: Option<i32>,
    /// The permit to run one job that is suspected of crashing workers. `None` once a claim holds the permit.
    suspect: Option<OwnedSemaphorePermit>,
    claims: Vec<Claim>,
}

impl<'a> Claiming<'a> {
    fn request(&self, subscription: i32) -> Option<&'a ClaimRequest> {
        self.requests
            .iter()
            .find(|request| request.sources.contains_key(&subscription))
    }

    /// Builds a claim on `jobs`, which must not be empty. A job that is suspected of crashing workers is always claimed
    /// alone. Returns `None` if the first job is such a suspect, and the permit to run a suspect is already taken.
    fn admit(
        &mut self,
        target: ClaimTarget,
        sequence: Sequence,
        mut jobs: Vec<Job>,
    ) -> Option<Claim> {
        let ClaimRequest { active, probes, .. } = self.request(jobs[0].subscription)?;
        let suspect_at = jobs
            .iter()
            .position(|job| job.rescues >= suspects::threshold(&active.handler));
        let suspect = if suspect_at == Some(0) {
            Some(self.suspect.take()?)
        } else {
            None
        };
        jobs.truncate(suspect_at.unwrap_or(usize::MAX).max(1));
        let mut claim = Claim::new(
            self.worker,
            active,
            (target, &jobs[0]),
            self.token,
            sequence,
        );
        (claim.made_at, claim.jobs, claim.is_probe, claim.suspect) =
            (self.began, jobs.into(), probes.is_some(), suspect);
        Some(claim)
    }

    /// Builds the claims on started jobs that have no lane. If a job is suspected of crashing workers and can't get the
    /// permit to run, it is requeued without counting an attempt.
    async fn admit_alone(
        &mut self,
        tx: &mut PgConnection,
        jobs: Vec<(Job, PayloadRow)>,
    ) -> sqlx::Result<()> {
        let mut requeued = Vec::new();
        for (job, payload) in jobs {
            let key = job.key();
            let target = ClaimTarget::Job(key);
            match self.admit(target, Sequence::Received, vec![job]) {
                Some(mut claim) => {
                    claim.payload = Some(payload);
                    self.claims.push(claim);
                }
                None => requeued.push(UnclaimReason::NotStarted(Duration::ZERO).update(
                    target,
                    self.token,
                    Some(key),
                )),
            }
        }
        job_updates::apply(tx, &requeued.iter().collect::<Vec<_>>(), false)
            .await
            .map(drop)
    }

    /// Claims up to `most` jobs of each lane and starts the first. Unclaims the lanes whose first job can't run now.
    async fn start_lanes(
        &mut self,
        tx: &mut PgConnection,
        keys: &[LaneKey],
        most: i64,
    ) -> sqlx::Result<()> {
        let claimed = lanes::take(&mut *tx, keys, self.token).await?;
        // Rate limit tokens and a breaker's probe are granted only for the first job of a claim. So if either applies,
        // claim one job per lane. Further jobs would bypass the limit or the breaker. A burst is one request, and takes one token.
        let most = |lane: &ClaimedLane| {
            let Some(ClaimRequest { active, probes, .. }) = self.request(lane.subscription) else {
                return most;
            };
            match &active.handler.batching {
                _ if probes.is_some() => 1,
                Some(batching) if lane.is_debounced => batching.limits.events as i64,
                _ if active.handler.limit().is_some()
                    || active.handler.per_tenant.rate.is_some() =>
                {
                    1
                }
                _ => most,
            }
        };
        let (mut heads, quiet_in) = heads::load(tx, &self.worker.data_keys, &claimed, most).await?;
        let mut updates = Vec::new();
        let mut claims = Vec::new();
        let largest_payload = self.largest_payload;
        for ClaimedLane {
            lane,
            sequence,
            in_order_to,
            ..
        } in claimed
        {
            let target = ClaimTarget::Lane(lane);
            let Heads {
                mut jobs,
                rank,
                due_in,
            } = heads.remove(&lane).unwrap_or_default();
            // Stop at the first job that is not due, to preserve the order. If the handler has switched to
            // `order = "latest"`, also stop after `in_order_to`, the last job queued before the switch. The jobs after
            // that one do not run in turn: only the newest of them runs.
            let is_later = |(n, job): (usize, &Job)| {
                n > 0 && in_order_to.is_some_and(|last| job.seq > Some(last))
            };
            jobs.truncate(
                jobs.iter()
                    .enumerate()
                    .take_while(|at| at.1.is_due && !is_later(*at))
                    .count(),
            );
            let (claim, wait) = match jobs.is_empty() {
                // The lane was marked as ready, by a redrive or a snooze, but none of its jobs can run yet.
                true => (
                    None,
                    ready_again(&mut *tx, &lane, due_in, quiet_in.get(&lane).copied()).await?,
                ),
                false => self
                    .admit(target, sequence, jobs)
                    .map_or((None, SUSPECTS_WAIT), |c| (Some(c), Duration::ZERO)),
            };
            let next = claim.as_ref().map(|claim| NextJob {
                key: claim.jobs[0].key(),
                rank,
                largest_payload,
            });
            updates.push(JobUpdate {
                next,
                ..JobUpdate::unclaim(target, self.token, LaneTransition::Waits(wait))
            });
            claims.push(claim);
        }
        for (applied, claim) in job_updates::apply(tx, &updates.iter().collect::<Vec<_>>(), false)
            .await?
            .into_iter()
            .zip(claims)
        {
            if let (Some(Applied::Next(started, payload)), Some(mut claim)) = (applied, claim) {
                claim.jobs[0].started(started);
                claim.payload = Some(payload);
                self.claims.push(claim);
            }
        }
        Ok(())
    }
}
