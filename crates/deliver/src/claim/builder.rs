//! Turns the lanes and jobs that the claim transaction has picked into [`Claim`]s.
//!
//! The first job of each claim is marked as started. If this process will run that job, the same statement returns the
//! job's payload, unless that is large.

use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use hookgate_store::handler_state::MAX_PASSED_JOBS;
use hookgate_store::job::LaneTransition;
use hookgate_store::sql::job_updates::{self, Applied, AttemptLog, JobUpdate, NextJob};
use hookgate_store::sql::ordering::passed::Passing;
use hookgate_store::sql::queue::jobs::Job;
use hookgate_store::sql::queue::lanes::{ClaimedLane, Sequence};
use hookgate_store::sql::requests::deliveries::PayloadRow;
use hookgate_store::sql::{ClaimTarget, LaneKey, Token, claim};
use sqlx::PgConnection;
use tokio::sync::OwnedSemaphorePermit;

use super::heads::{self, Heads};
use crate::Worker;
use crate::claim::Claim;
use crate::claim::unclaim::UnclaimReason;
use crate::internal::*;
use crate::recovery::suspects;
use crate::schedule::claim_request::ClaimRequest;

/// How long a lane is postponed if its first job is suspected of crashing workers, and this process is already running
/// another such job.
const SUSPECT_DELAY: Duration = Duration::from_millis(500);

/// Collects the claims of one transaction.
pub(super) struct ClaimBuilder<'a> {
    pub(super) worker: &'a Worker,
    pub(super) requests: &'a [ClaimRequest],
    pub(super) token: Token,
    pub(super) began: Instant,
    /// The size limit for the first jobs' payloads, or `None` to read no payloads.
    pub(super) max_payload_bytes: Option<i32>,
    /// The permit to run one job that is suspected of crashing workers. `None` once a claim holds the permit.
    pub(super) suspect_permit: Option<OwnedSemaphorePermit>,
    pub(super) claims: Vec<Claim>,
}

impl<'a> ClaimBuilder<'a> {
    /// Claims up to `max_jobs` jobs of each lane and starts the first. Unclaims the lanes whose first job can't run now.
    pub(super) async fn add_lanes(
        &mut self,
        tx: &mut PgConnection,
        keys: &[LaneKey],
        max_jobs: i64,
    ) -> sqlx::Result<()> {
        let lanes = claim::claim_lanes(&mut *tx, keys, self.token).await?;
        let job_limit = |lane: &ClaimedLane| self.job_limit(lane, max_jobs);
        let passing_rules = |lane: &ClaimedLane| self.passing_rules(lane, max_jobs);
        let mut heads_by_lane =
            heads::load(tx, &self.worker.data_keys, &lanes, job_limit, passing_rules).await?;

        let mut updates = Vec::new();
        let mut claims = Vec::new();
        for lane in &lanes {
            let heads = heads_by_lane.remove(&lane.lane).unwrap_or_default();
            let (update, claim) = self.prepare_lane(tx, lane, heads).await?;
            updates.push(update);
            claims.push(claim);
        }

        let updates: Vec<&JobUpdate> = updates.iter().collect();
        let results = job_updates::apply(tx, &updates, AttemptLog::Skip).await?;
        for (applied, claim) in results.into_iter().zip(claims) {
            // A job may not have started after all, for example because its handler was paused meanwhile.
            if let (Some(Applied::Next(started, payload)), Some(mut claim)) = (applied, claim) {
                claim.jobs[0].started(started);
                claim.payload = Some(payload);
                self.claims.push(claim);
            }
        }
        Ok(())
    }

    /// Returns the update that starts the lane's first job, together with the claim. If that job can't run now, there
    /// is no claim, and the update postpones the lane.
    async fn prepare_lane(
        &mut self,
        tx: &mut PgConnection,
        lane: &ClaimedLane,
        mut heads: Heads,
    ) -> sqlx::Result<(JobUpdate, Option<Claim>)> {
        let target = ClaimTarget::Lane(lane.lane);
        let token = self.token;
        let postpone_lane = |delay| JobUpdate::unclaim(target, token, LaneTransition::Waits(delay));

        heads
            .jobs
            .truncate(runnable_count(&heads.jobs, lane.in_order_to));
        if heads.jobs.is_empty() {
            // The lane was marked as ready, by a redrive or a snooze, but none of its jobs can run yet.
            let delay = heads.delay_until_ready(tx, &lane.lane).await?;
            return Ok((postpone_lane(delay), None));
        }
        let Some(claim) = self.new_claim(target, lane.sequence, heads.jobs) else {
            return Ok((postpone_lane(SUSPECT_DELAY), None));
        };

        // The lane is unclaimed only if its job does not start.
        let update = JobUpdate {
            next: Some(NextJob {
                key: claim.jobs[0].key(),
                rank: heads.rank,
                max_payload_bytes: self.max_payload_bytes,
            }),
            by_object: lane.by_record,
            ..postpone_lane(Duration::ZERO)
        };
        Ok((update, Some(claim)))
    }

    /// Builds the claims on started jobs that have no lane. If a job is suspected of crashing workers and can't get the
    /// permit to run, it is requeued without counting an attempt.
    pub(super) async fn add_single_jobs(
        &mut self,
        tx: &mut PgConnection,
        jobs: Vec<(Job, PayloadRow)>,
    ) -> sqlx::Result<()> {
        let mut requeued = Vec::new();
        for (job, payload) in jobs {
            let key = job.key();
            let target = ClaimTarget::Job(key);
            match self.new_claim(target, Sequence::Received, vec![job]) {
                Some(mut claim) => {
                    claim.payload = Some(payload);
                    self.claims.push(claim);
                }
                None => {
                    let reason = UnclaimReason::NotStarted(Duration::ZERO);
                    requeued.push(reason.update(target, self.token, Some(key)));
                }
            }
        }

        let requeued: Vec<&JobUpdate> = requeued.iter().collect();
        job_updates::apply(tx, &requeued, AttemptLog::Skip).await?;
        Ok(())
    }

    /// Builds a claim on `jobs`, which must not be empty. A job that is suspected of crashing workers is always claimed
    /// alone. Returns `None` if the first job is such a suspect, and the permit to run a suspect is already taken.
    fn new_claim(
        &mut self,
        target: ClaimTarget,
        sequence: Sequence,
        mut jobs: Vec<Job>,
    ) -> Option<Claim> {
        let request = self.request_for(jobs[0].subscription)?;
        let threshold = suspects::threshold(&request.active.handler);
        let mut suspect = None;
        match jobs.iter().position(|job| job.rescues >= threshold) {
            Some(0) => {
                suspect = Some(self.suspect_permit.take()?);
                jobs.truncate(1);
            }
            Some(first_suspect) => jobs.truncate(first_suspect),
            None => {}
        }

        let mut claim = Claim::new(
            self.worker,
            &request.active,
            target,
            &jobs[0],
            self.token,
            sequence,
        );
        claim.made_at = self.began;
        claim.jobs = jobs.into();
        claim.is_probe = request.probed_breaker.is_some();
        claim.suspect = suspect;
        Some(claim)
    }

    fn request_for(&self, subscription: i32) -> Option<&'a ClaimRequest> {
        self.requests
            .iter()
            .find(|request| request.subscriptions.contains_key(&subscription))
    }

    /// How many jobs of this lane to claim.
    fn job_limit(&self, lane: &ClaimedLane, max_jobs: i64) -> i64 {
        let Some(request) = self.request_for(lane.subscription) else {
            return max_jobs;
        };
        let handler = &request.active.handler;

        if request.probed_breaker.is_some() {
            // A probe needs further jobs only in case its first ones fail and let the next pass.
            max_jobs.min(MAX_PASSED_JOBS + 1)
        } else if lane.is_debounced
            && let Some(batching) = &handler.batching
        {
            // A debounced burst is sent as one request, and so takes one token of a rate limit.
            batching.limits.events as i64
        } else if handler.limit().is_some() || handler.per_tenant.rate.is_some() {
            // Only a claim's first job takes a token, so further jobs would bypass the rate limit.
            1
        } else {
            max_jobs
        }
    }

    /// Says which of this lane's failed jobs must be tried once more before a later job may pass them.
    fn passing_rules(&self, lane: &ClaimedLane, max_jobs: i64) -> Option<Passing> {
        let request = self.request_for(lane.subscription)?;
        let handler = &request.active.handler;
        if lane.sequence == Sequence::Newest {
            return None;
        }

        // If one claim can run the failed jobs and the later job, all failed jobs are tried. Otherwise that would repeat
        // with every claim, so only those are tried that last ran before the later job was due or the breaker closed.
        let reaches_later_job = self.job_limit(lane, max_jobs) > MAX_PASSED_JOBS
            && (request.probed_breaker.is_some() || handler.batching.is_none());
        let tried_since = if reaches_later_job {
            Some(DateTime::<Utc>::MAX_UTC)
        } else {
            let breaker = handler.breaker.as_ref();
            breaker.and_then(|name| self.worker.breakers.closed_at(name))
        };
        Some(Passing {
            lane: lane.lane,
            tried_since,
            block_for: handler.policy.block_for,
        })
    }
}

/// How many of a lane's first jobs can run now. To preserve the order, they end before the first job that is not due.
///
/// If the handler has switched to `order = "latest"`, they also end after `in_order_to`, the last job queued before the
/// switch. Of the jobs after that one, only the newest runs.
fn runnable_count(jobs: &[Job], in_order_to: Option<i64>) -> usize {
    for (index, job) in jobs.iter().enumerate() {
        let is_after_switch = index > 0 && in_order_to.is_some_and(|last| job.seq > Some(last));
        if !job.is_due || is_after_switch {
            return index;
        }
    }
    jobs.len()
}
