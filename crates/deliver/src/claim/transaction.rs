//! The claim transaction, in which a worker reserves ready lanes and jobs. It has four steps:
//!
//! 1. Lower the requests to what the limits that all gateways share allow (`limits/`).
//! 2. Pick due lanes and jobs (`store/sql/claim.sql`).
//! 3. Build a claim for each, and mark its first job as started (`builder.rs`).
//! 4. Count the started jobs against the limits, and commit.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use hookgate_store::database::{Single, acquire, begin_on, release_unchecked, single_on};
use hookgate_store::sql::claim::{self, ClaimOptions, ClaimResult, Picked};
use hookgate_store::sql::queue::workers::{self, Lease};
use hookgate_store::sql::{LaneKey, Token};
use tokio::sync::OwnedSemaphorePermit;

use super::builder::ClaimBuilder;
use crate::attempt::payload;
use crate::claim::Claim;
use crate::limits::global_concurrency;
use crate::limits::per_tenant::Allowances;
use crate::limits::permit::Permits;
use crate::recovery::suspects;
use crate::schedule::claim_request::ClaimRequest;
use crate::{Worker, sooner};

/// The delay before the next search, if this one left work that it had found, or was made from an outdated registry.
const RETRY_DELAY: Duration = Duration::from_millis(1);

/// How many jobs of lanes a worker reads ahead in all. With more, a lane's turn would end before most of them ran.
const MAX_PREFETCHED_LANE_JOBS: usize = 10_000;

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
    // If `database.replication` requires a standby, claim nothing without one. A failover would forget that a job has run.
    worker.replication.require(&worker.pool).await?;
    let (n, _in_use) = worker.own_claims.begin();
    let token = match lease {
        Some(lease) => lease.token,
        None => Token {
            worker: worker.id,
            n,
        },
    };
    let is_pulled = lease.is_some();
    let suspect_permit = allow_one_suspect(worker, requests, is_pulled);

    let is_transaction = is_pulled || requests.iter().any(ClaimRequest::needs_transaction);
    let mut conn = acquire(&worker.pool).await?;
    let mut tx = if is_transaction {
        Single::Within(begin_on(&worker.pool, &mut conn).await?)
    } else {
        single_on(&worker.pool, &mut conn).await?
    };

    // 1. Apply the shared limits. These calls send no query for a handler without limits, whose breaker is closed.
    let permits = Permits::lock(&mut tx, requests, token).await?;
    global_concurrency::apply(&mut tx, worker.id, requests).await?;
    for request in &mut *requests {
        worker.choose_probe(&mut tx, request).await?;
    }
    let allowances = Allowances::apply(&mut tx, requests).await?;

    // 2. Pick the work. A pull worker's payloads are read later, by `load_lease`, which also serves a repeated request.
    let began = Instant::now();
    let payloads = (!is_pulled).then(|| payload::budget(worker));
    let options = ClaimOptions {
        token,
        generation: requests.first().map_or(0, |request| request.generation),
        max_age: worker.timeout() / 2,
        payloads,
    };
    let queries: Vec<_> = requests.iter().map(|request| &request.query).collect();
    let pending_commit = worker.own_claims.expect_commit(n);
    let Some(ClaimResult { picked, jobs, took }) =
        claim::claim_due(&mut tx, &queries, options).await?
    else {
        pending_commit.resolve();
        tx.done().await?;
        return Ok((Vec::new(), Some(RETRY_DELAY)));
    };

    // The statement has claimed the single jobs, but only locked the lanes. Outside a transaction those locks are gone,
    // so the lanes are left to the next search.
    let lanes = if is_transaction {
        distinct_lanes(&picked)
    } else {
        Vec::new()
    };
    let has_left_work = lanes.len() + jobs.len() < picked.len();

    // 3. Build the claims.
    let mut builder = ClaimBuilder {
        worker,
        requests,
        token,
        began,
        max_payload_bytes: payloads.map(|budget| budget.largest(picked.len())),
        suspect_permit,
        claims: Vec::new(),
    };
    if !lanes.is_empty() {
        let max_jobs = if is_pulled {
            1
        } else {
            max_jobs_per_lane(worker, lanes.len())
        };
        builder.add_lanes(&mut tx, &lanes, max_jobs).await?;
    }
    builder.add_single_jobs(&mut tx, jobs).await?;
    let mut claims = builder.claims;

    // 4. Count the started jobs against the limits, and commit.
    let counts = interleave_sources(&mut claims);
    for request in &mut *requests {
        request.started = request
            .subscriptions
            .keys()
            .filter_map(|id| counts.get(id))
            .sum();
    }
    permits
        .consume(&mut tx, requests, token, &worker.breakers)
        .await?;
    for claim in &mut claims {
        allowances.join_batches(claim);
    }
    let started = claims.iter().map(|claim| &claim.jobs[0]).collect();
    allowances.consume(&mut tx, started).await?;

    if let Some(lease) = lease
        && !claims.is_empty()
        && !workers::insert_lease(&mut tx, lease).await?
    {
        // The pull worker sent this claim request twice, and the other request stored its lease first.
        pending_commit.resolve();
        tx.undo().await?;
        return Ok((Vec::new(), Some(Duration::ZERO)));
    }
    tx.done().await?;
    pending_commit.resolve();
    // The claim has found the generation unchanged, which proves that the database was not restarted or replaced.
    release_unchecked(conn);

    let again_in = record_results(worker, requests, &picked, took);
    Ok((
        claims,
        sooner(again_in, has_left_work.then_some(RETRY_DELAY)),
    ))
}

/// Takes the permit to run a job that is suspected of crashing workers, if it is free, and lets the requests find such jobs.
fn allow_one_suspect(
    worker: &Worker,
    requests: &mut [ClaimRequest],
    is_pulled: bool,
) -> Option<OwnedSemaphorePermit> {
    // A pull worker is a separate process, so it gets a permit of its own.
    let slot = if is_pulled {
        suspects::slot()
    } else {
        worker.suspect_slot.clone()
    };
    let permit = slot.try_acquire_owned().ok()?;
    for request in requests {
        request.query.rescues_below = i32::MAX;
    }
    Some(permit)
}

/// The picked lanes, in their order. Two scans of one queue may have picked the same lane.
fn distinct_lanes(picked: &[Picked]) -> Vec<LaneKey> {
    let mut seen = HashSet::new();
    picked
        .iter()
        .filter_map(|row| row.lane)
        .filter(|lane| seen.insert(*lane))
        .collect()
}

/// How many jobs to claim from each of `new_lanes` lanes.
fn max_jobs_per_lane(worker: &Worker, new_lanes: usize) -> i64 {
    let share = MAX_PREFETCHED_LANE_JOBS / (worker.running.len() + new_lanes);
    worker.settings.lane_claim.min(share.max(1) as i64)
}

/// Reorders the claims so that a source with few does not wait behind a source with hundreds. Returns the number of
/// claims for each subscription.
fn interleave_sources(claims: &mut Vec<Claim>) -> HashMap<i32, usize> {
    let mut counts = HashMap::<i32, usize>::new();
    let mut numbered = Vec::with_capacity(claims.len());
    for claim in claims.drain(..) {
        let count = counts.entry(claim.jobs[0].subscription).or_default();
        *count += 1;
        numbered.push((*count, claim));
    }

    numbered.sort_by_key(|(position, _)| *position);
    claims.extend(numbered.into_iter().map(|(_, claim)| claim));
    counts
}

/// Updates each handler's schedule after the commit. Returns the delay until another search is worthwhile, if known.
fn record_results(
    worker: &Worker,
    requests: &mut [ClaimRequest],
    picked: &[Picked],
    took: Duration,
) -> Option<Duration> {
    let mut again_in = None;
    let mut front_scan_in = None;
    for request in requests {
        request.is_registry_current = true;
        let next = request.record(picked, took);
        again_in = sooner(again_in, next.again_in);

        // A search may skip the front of a handler's queues (see `schedule/low_water.rs`). Keep the longest delay, so
        // that one search can read the fronts for all handlers.
        front_scan_in = front_scan_in.max(next.front_scan_in);
    }

    if front_scan_in.is_some() {
        worker.front_skipped.notify_one();
    }
    sooner(again_in, front_scan_in)
}
