//! Runs the jobs of a claim in sequence, storing each result before the next job starts.
//!
//! Rarely needed futures are boxed to keep each claim's future small, because spawning a task copies that future.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::Worker;
use super::claim::Claim;
use super::execute::{self, Ran};
use super::hand_back::{Back, give_back};
use super::payload;
use super::settle::{self, Ended, Unsettled};
use super::standstill::Stage;
use crate::breaker::{self, Availability, Report};
use crate::database::without_rows;
use crate::handler::Approval;
use crate::job::{self, History, Outcome, Transition};
use crate::sealing;
use crate::sqlstate::Refusal;
use crate::store::jobs::Job;
use crate::store::lanes::Sequence;
use crate::store::partitions::stamped_at;
use crate::store::steps::Settled;
use crate::telemetry::{self, outage};

/// How many times to try storing a result that the database refuses. The cause may be temporary, such as a locked table
/// or a missing privilege.
const REFUSALS: u32 = 6;
/// The first and the longest pause between two tries to store a result. The pause doubles each time.
const PAUSES: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(1600));

/// How long a claimed job waits for a concurrency slot before being requeued, so that another process can run the job.
const SLOT_WAIT: Duration = Duration::from_secs(1);

/// The retry delay when a database problem prevented reading a job's payload.
const UNREADABLE: Duration = Duration::from_secs(1);
/// The retry delay if this gateway lacks the key to decrypt a job's payload. It is long, because only an operator can
/// fix this.
const KEY_MISSING: Duration = Duration::from_secs(30);

/// Runs the claim's jobs until all are done or one fails. Stops early if the time slice `lane_turn` expires, the worker
/// shuts down, an operator pauses the subscription, or the claim is lost.
pub(super) async fn work(worker: &Worker, claim: &mut Claim) {
    let (active, began) = (claim.active.clone(), Instant::now());
    let Some(mut job) = claim.jobs.pop_front() else { return };
    loop {
        let starting = active.stages.enter(Stage::Starting);
        let slot = active.slots.acquire(SLOT_WAIT, &worker.stop).await;
        if slot.is_none() || !may_start(worker, claim) {
            return Box::pin(not_started(worker, claim, &job, Duration::ZERO)).await;
        }
        let (payload, memory) = match payload::open_or_load(worker, &job, claim.payload.take()).await {
            // Loading the payload can take any length of time, so check again that the job may still start.
            Ok(loaded) if may_start(worker, claim) => loaded,
            Ok(_) => return Box::pin(not_started(worker, claim, &job, Duration::ZERO)).await,
            Err(error) => return Box::pin(not_started(worker, claim, &job, unreadable(&error))).await,
        };
        drop(starting);
        worker.progress.fetch_add(1, Ordering::Relaxed);
        let (running, started) = (active.stages.enter(Stage::Running), Instant::now());
        let ran = execute::execute(worker, claim, &job, payload).await;
        active.slots.note_run(started.elapsed());
        drop((running, memory));
        worker.progress.fetch_add(1, Ordering::Relaxed);
        let settling = active.stages.enter(Stage::Settling);
        // If the handler opened a transaction, keep the concurrency slot until the job's result is stored.
        let slot = slot.filter(|_| ran.transaction.is_some());
        if let Some(name) = &active.handler.breaker {
            let verdict = breaker::judge(&ran.outcome, ran.status);
            Box::pin(worker.breakers.report(name, claim.token, verdict, claim.is_probe)).await;
        }
        let transition = decide(worker, claim, &job, &ran);
        report(claim, &job, &ran, transition);
        let goes_on =
            began.elapsed() < worker.settings.lane_turn && !worker.stop.is_cancelled() && may_start(worker, claim);
        let next = claim.jobs.pop_front().filter(|_| goes_on);
        let has_published = ran.has_published || (ran.may_undo && matches!(transition, Transition::Dead(_)));
        let settled = settle_with_retries(worker, claim, &job, ran, transition, next.as_ref()).await;
        drop((slot, settling));
        if has_published {
            worker.wake.notify_outbox();
        }
        worker.progress.fetch_add(1, Ordering::Relaxed);
        match (settled, next) {
            (Some(Settled::Next(started, payload)), Some(next)) => {
                (job, claim.payload) = (next, Some(payload));
                job.started(started);
            }
            (Some(Settled::Fenced), _) => {
                metrics::counter!(telemetry::FENCED).increment(1);
                let handler = &active.handler.name;
                return tracing::warn!(%handler, delivery = %job.delivery, "attempt.fenced: the claim was lost meanwhile");
            }
            (Some(Settled::Unchanged), _) => {
                return Box::pin(give_back(worker, claim.target, claim.token, Back::NotStarted(Duration::ZERO))).await;
            }
            // The claim has ended, or the database refused to store anything. In the second case, the periodic cleanup
            // of orphaned claims (strays) requeues the job.
            _ => return,
        }
    }
}

/// The retry delay after this error prevented reading a job's payload.
pub(super) fn unreadable(error: &sqlx::Error) -> Duration {
    if sealing::missing_key(error).is_some() { KEY_MISSING } else { UNREADABLE }
}

/// Requeues a claimed job that did not start. If the job was the circuit breaker's probe, another probe may start
/// immediately.
async fn not_started(worker: &Worker, claim: &Claim, job: &Job, wait: Duration) {
    if let Some(name) = claim.active.handler.breaker.as_ref().filter(|_| claim.is_probe) {
        worker.breakers.report(name, claim.token, Report::Unclear, true).await;
    }
    let back = Back::NotStarted(wait);
    if !matches!(worker.settler.store(back.step(claim.target, claim.token, Some(job.key()))).await, Ok(Some(_))) {
        give_back(worker, claim.target, claim.token, back).await;
    }
}

/// Whether a job of this claim may start now. Since the claim was made, a reload may have replaced the handler, the
/// breaker may have opened, or the claim may have been revoked while heartbeats failed.
fn may_start(worker: &Worker, claim: &Claim) -> bool {
    let breaker = claim.active.handler.breaker.as_ref().filter(|_| !claim.is_probe);
    !claim.active.is_replaced.load(Ordering::Acquire)
        && breaker.is_none_or(|name| worker.breakers.standing(name) == Availability::Closed)
        && worker.heartbeats.cover(claim.made_at)
}

/// Decides the job's next state from this attempt and the job's past failures and delays. One input,
/// `History::blocking`, is how long the failing job has blocked its lane. That time starts again from zero when the
/// handler's breaker closes, or when a pause after a 429 ends.
pub(super) fn decide(worker: &Worker, claim: &Claim, job: &Job, ran: &Ran) -> Transition {
    let handler = &claim.active.handler;
    let closed_for = handler.breaker.as_ref().and_then(|name| worker.breakers.closed_for(name));
    let failing = job.failing_ms.map(|ms| Duration::from_millis(ms.unsigned_abs()));
    let history = History {
        failures: job.failures.unsigned_abs(),
        snoozed: Duration::from_millis(job.snoozed_ms.unsigned_abs()),
        blocking: failing.filter(|_| job.lane.is_some()).map(|failing| failing.min(closed_for.unwrap_or(failing))),
        failing,
        in_lane: job.lane.is_some(),
        latest: claim.sequence == Sequence::Newest,
    };
    job::decide(&ran.outcome, history, &handler.policy, rand::random())
}

/// Stores a job's result, retrying for as long as the database is unavailable. No other process takes over the job
/// while this process sends heartbeats. If the claim is lost, the token check prevents a second result.
///
/// If the database keeps refusing the result, the attempt is recorded as failed, with the database's error. Returns
/// `None` if the failure can't be recorded either.
async fn settle_with_retries(
    worker: &Worker,
    claim: &Claim,
    job: &Job,
    mut ran: Ran,
    mut transition: Transition,
    next: Option<&Job>,
) -> Option<Settled> {
    let (handler, mut pause, mut refusals) = (&claim.active.handler, PAUSES.0, 0);
    loop {
        let transaction = ran.transaction.take();
        let had_transaction = transaction.is_some();
        match settle::settle(worker, &Ended { claim, job, ran: &ran, transition, next }, transaction).await {
            Ok(settled) => {
                outage::went_well("settle");
                return Some(settled);
            }
            Err(error @ Unsettled::Escaped) => {
                ran.outcome = Outcome::Escaped;
                ran.error = Some(error.to_string());
                transition = Transition::Dead(job::Death::TransactionEscaped);
                continue;
            }
            Err(Unsettled::Database(error)) => {
                outage::failed("settle", &error);
                // Count errors that a retry is unlikely to fix. After too many, this function gives up and the job is
                // requeued. Never give up if the handler committed or rolled back its transaction itself: its writes
                // may be committed, and another run would repeat them.
                refusals +=
                    u32::from(Refusal::of(&error).is_some_and(Refusal::is_final) && ran.outcome != Outcome::Escaped);
                // The handler's transaction is gone, and it is unknown whether it committed. So try to record a
                // failure. If the transaction rolled back, a failure is the correct result. If it committed, the job is
                // already finished and recording the failure changes nothing.
                if had_transaction || (refusals == REFUSALS && ran.outcome != Outcome::Escaped) {
                    let asks = handler.approval == Approval::ButCommands;
                    ran.fail(format!("the job's transaction did not commit: {error}"), asks);
                    (transition, pause) = (decide(worker, claim, job, &ran), PAUSES.0);
                }
                if refusals == 2 * REFUSALS {
                    metrics::counter!(telemetry::SETTLES_REFUSED, "handler" => handler.name.to_string()).increment(1);
                    tracing::error!(
                        error = without_rows(&error), handler = %handler.name, delivery = %job.delivery,
                        "settle.refused: the database refuses the job's result; the job will run again"
                    );
                    return None;
                }
            }
        }
        tokio::time::sleep(pause).await;
        pause = (2 * pause).min(PAUSES.1);
    }
}

/// Writes an attempt's metrics and its debug log line.
pub(super) fn report(claim: &Claim, job: &Job, ran: &Ran, transition: Transition) {
    let handler = &claim.active.handler;
    let outcome = settle::ending(&ran.outcome).as_str();
    let name = handler.name.to_string();
    metrics::counter!(telemetry::ATTEMPTS, "handler" => name, "outcome" => outcome).increment(1);
    let elapsed = (chrono::Utc::now() - ran.started_at).to_std().unwrap_or_default();
    metrics::histogram!(telemetry::ATTEMPT_SECONDS).record(elapsed);
    if ran.outcome == Outcome::Ok
        && let Some(received) = stamped_at(job.delivery)
    {
        let name = handler.name.to_string();
        let taken = (chrono::Utc::now() - received).to_std().unwrap_or_default();
        metrics::histogram!(telemetry::DELIVERED_SECONDS, "handler" => name).record(taken);
    }
    tracing::debug!(
        handler = %handler.name, delivery = %job.delivery, attempt = job.attempt, outcome, job = transition.to(),
        "attempt.ended"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The future must stay small: it is copied into a new task up to ten thousand times a second.
    #[test]
    fn a_claims_future_is_small() {
        fn size<'a, F: Future>(_: impl FnOnce(&'a Worker, &'a mut Claim) -> F) -> usize {
            size_of::<F>()
        }
        let size = size(work);
        assert!(size < 8 * 1024, "{size} bytes");
    }
}
