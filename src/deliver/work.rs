//! Runs the jobs of a claim in sequence, storing each result before the next job starts.
//!
//! Rarely needed futures are boxed to keep each claim's future small, because spawning a task copies that future.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::Worker;
use super::claim::Claim;
use super::execute::{self, Ran};
use super::hand_back::{Back, give_back};
use super::payload::{self, Payload};
use super::served::Served;
use super::settle::{self, Decision, Ended, Settled, Unsettled, Went};
use super::standstill::Stage;
use crate::breaker::{self, Availability, Report};
use crate::database::without_rows;
use crate::handler::{Approval, Handler};
use crate::job::{self, History, LaneStep, Outcome};
use crate::sealing;
use crate::sqlstate::Refusal;
use crate::store::jobs::Job;
use crate::store::partitions::stamped_at;
use crate::telemetry::{self, outage};

/// How many times to try storing a result that the database refuses. The cause may be temporary, such as a locked table
/// or a missing privilege.
const REFUSALS: u32 = 6;

/// How long a claimed job waits for a concurrency slot before being requeued, so that another process can run the job.
const PLACE_WAIT: Duration = Duration::from_secs(1);

/// The retry delay when a database problem prevented reading a job's payload.
const UNREADABLE: Duration = Duration::from_secs(1);
/// The retry delay if this gateway lacks the key to decrypt a job's payload. It is long, because only an operator can
/// fix this.
const KEY_MISSING: Duration = Duration::from_secs(30);

/// Runs the claim's jobs until all are done or one fails. Stops early if the time slice `lane_turn` expires, the worker
/// shuts down, an operator pauses the subscription, or the claim is lost.
pub(crate) async fn work(worker: &Worker, served: &Served, claim: &mut Claim) {
    let (handler, began) = (&served.handler, Instant::now());
    let Some(mut job) = claim.jobs().pop_front() else { return };
    let mut read_ahead = Some(worker.reader.ask(&job));
    loop {
        let starting = served.stages.enter(Stage::Starting);
        let place = served.place(PLACE_WAIT, &worker.stop).await;
        if place.is_none() || !may_start(worker, served, claim) {
            return Box::pin(not_started(worker, handler, claim, &job, Duration::ZERO)).await;
        }
        let small = match read_ahead.take() {
            Some(read) => read.await.ok(),
            None => None,
        };
        let (payload, room): (Payload, _) = match small {
            Some(stored) => (Ok(stored), None),
            None => {
                let loaded = Box::pin(payload::load(worker, &job)).await;
                outage::noted("payload", &loaded);
                match loaded {
                    Ok(loaded) => loaded,
                    Err(error) => {
                        return Box::pin(not_started(worker, handler, claim, &job, unreadable(&error))).await;
                    }
                }
            }
        };
        // Loading the payload can take any length of time, so check again that the job may still start.
        if !may_start(worker, served, claim) {
            return Box::pin(not_started(worker, handler, claim, &job, Duration::ZERO)).await;
        }
        drop(starting);
        worker.moves.fetch_add(1, Ordering::Relaxed);
        read_ahead = claim.jobs().front().map(|next| worker.reader.ask(next));
        let (running, started) = (served.stages.enter(Stage::Running), Instant::now());
        let ran = execute::execute(worker, handler, claim, &job, payload).await;
        served.ran(started.elapsed());
        drop(running);
        worker.moves.fetch_add(1, Ordering::Relaxed);
        let settling = served.stages.enter(Stage::Settling);
        // If the handler opened a transaction, keep the concurrency slot until the job's result is stored.
        let place = place.filter(|_| ran.transaction.is_some());
        drop(room);
        if let Some(name) = &handler.breaker {
            let verdict = breaker::judge(&ran.outcome, ran.status);
            Box::pin(worker.breakers.report(name, claim.token(), verdict, claim.is_probe())).await;
        }
        let job_history = history(worker, handler, claim, &job);
        let transition = job::decide(&ran.outcome, job_history, &handler.policy, rand::random());
        report(handler, &job, &ran, transition);
        // The lane's next job starts under this claim only after a success.
        let goes_on = transition == job::Transition::Done
            && began.elapsed() < worker.settings.lane_turn
            && !worker.stop.is_cancelled()
            && !worker.paused.covers(claim.subscription())
            && may_start(worker, served, claim);
        let next = if goes_on { claim.jobs().pop_front() } else { None };
        let has_published = ran.has_published || (ran.may_undo && matches!(transition, job::Transition::Dead(_)));
        let settled = settle_surely(worker, handler, claim, &job, ran, transition, next.as_ref()).await;
        drop((place, settling));
        if has_published {
            worker.wake.poke_outbox();
        }
        worker.moves.fetch_add(1, Ordering::Relaxed);
        match settled {
            Some(Settled::Next(next)) => job = *next,
            Some(Settled::Released) => return,
            Some(Settled::Fenced) => {
                metrics::counter!(telemetry::FENCED).increment(1);
                tracing::warn!(handler = %handler.name, delivery = %job.delivery, "attempt.fenced: the claim was lost meanwhile");
                return;
            }
            Some(Settled::Unknown) => {
                return Box::pin(give_back(worker, claim.held(), claim.token(), Back::NotStarted(Duration::ZERO)))
                    .await;
            }
            // The database accepted neither the result nor a failure record. Abandon the claim; the periodic cleanup of
            // orphaned claims requeues the job.
            None => return,
        }
    }
}

/// The retry delay after this error prevented reading a job's payload.
pub(super) fn unreadable(error: &sqlx::Error) -> Duration {
    if sealing::missing_key(error).is_some() { KEY_MISSING } else { UNREADABLE }
}

/// Requeues a claimed job that did not start. If the job was the circuit breaker's probe, another probe may start
/// immediately.
async fn not_started(worker: &Worker, handler: &Handler, claim: &Claim, job: &Job, wait: Duration) {
    if let Some(name) = handler.breaker.as_ref().filter(|_| claim.is_probe()) {
        worker.breakers.report(name, claim.token(), Report::Unclear, true).await;
    }
    let back = Back::NotStarted(wait);
    let step = back.step(claim.held(), claim.token(), Some(job.key()));
    if !matches!(worker.settler.settle(step).await, Ok(Went::On(_) | Went::Fenced)) {
        give_back(worker, claim.held(), claim.token(), back).await;
    }
}

/// Whether a job of this claim may start now. Since the claim was made, a reload may have replaced the handler, the
/// breaker may have opened, or the claim may have been revoked while heartbeats failed.
fn may_start(worker: &Worker, served: &Served, claim: &Claim) -> bool {
    !served.is_over() && !is_held_up(worker, &served.handler, claim) && worker.pulse.covers(claim.made_at)
}

/// Whether the job must wait because the breaker opened after the claim was made. A probe is exempt. The caller can
/// requeue the job without a delay, because the open breaker prevents new claims.
fn is_held_up(worker: &Worker, handler: &Handler, claim: &Claim) -> bool {
    let name = handler.breaker.as_ref().filter(|_| !claim.is_probe());
    name.is_some_and(|name| worker.breakers.standing(name) != Availability::Closed)
}

/// Collects the job's past failures and delays for `job::decide`. The time that the job has blocked its lane counts
/// only since the circuit breaker last closed.
pub(super) fn history(worker: &Worker, handler: &Handler, claim: &Claim, job: &Job) -> History {
    let closed_for =
        handler.breaker.as_ref().and_then(|name| worker.breakers.closed_for(name)).unwrap_or(Duration::MAX);
    let failing = job.failing_ms.map(|ms| Duration::from_millis(ms.unsigned_abs()));
    History {
        failures: job.failures.unsigned_abs(),
        snoozed: Duration::from_millis(job.snoozed_ms.unsigned_abs()),
        blocking: failing.filter(|_| job.lane.is_some()).map(|failing| failing.min(closed_for)),
        failing,
        in_lane: job.lane.is_some(),
        latest: claim.is_latest(),
    }
}

/// Stores a job's result, retrying for as long as the database is unavailable. No other process takes over the job
/// while this process sends heartbeats. If the claim is lost, the token check prevents a second result.
///
/// If the database keeps refusing the result, the attempt is recorded as failed, with the database's error. Returns
/// `None` if the failure can't be recorded either.
async fn settle_surely(
    worker: &Worker,
    handler: &Handler,
    claim: &Claim,
    job: &Job,
    mut ran: Ran,
    mut transition: job::Transition,
    next: Option<&Job>,
) -> Option<Settled> {
    let mut pause = Pause::default();
    let mut refusals = 0;
    loop {
        let transaction = ran.transaction.take();
        let had_transaction = transaction.is_some();
        let lane = job::decide_lane(transition, claim.is_latest(), handler.policy.on_failure);
        let decision = Decision { job: transition, lane };
        // Start the next job only after a success. A failed commit in an earlier round may have changed `transition`.
        let next = next.filter(|_| transition == job::Transition::Done);
        let ended = Ended { claim, job, ran: &ran, decision, next };
        match settle::settle(worker, &ended, transaction).await {
            Ok(settled) => {
                outage::went_well("settle");
                if lane == LaneStep::Halts && matches!(settled, Settled::Released) {
                    warn_of_halt(handler, job);
                }
                return Some(settled);
            }
            Err(error @ Unsettled::Escaped) => {
                ran.outcome = Outcome::Escaped;
                ran.error = Some(error.to_string());
                transition = job::Transition::Dead(job::Death::TransactionEscaped);
                continue;
            }
            Err(Unsettled::Database(error)) => {
                outage::failed("settle", &error);
                // Count the error towards the retry limit, unless the handler ended its own transaction. Giving up
                // would requeue that job, whose writes may already be committed.
                refusals +=
                    u32::from(Refusal::of(&error).is_some_and(Refusal::is_final) && ran.outcome != Outcome::Escaped);
                // The handler's transaction may or may not have committed, so try to record a failure. After a
                // rollback, that is the correct result. After a commit, the job is already finished and the next try
                // changes nothing.
                if had_transaction || (refusals == REFUSALS && ran.outcome != Outcome::Escaped) {
                    let asks = handler.approval == Approval::ButCommands;
                    ran.fail(format!("the job's transaction did not commit: {error}"), asks);
                    let history = history(worker, handler, claim, job);
                    transition = job::decide(&ran.outcome, history, &handler.policy, rand::random());
                    pause = Pause::default();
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
        pause.rest().await;
    }
}

/// Exponential backoff between retries, from 50 ms up to 1.6 seconds.
#[derive(Debug, Default)]
struct Pause(u32);

impl Pause {
    async fn rest(&mut self) {
        let wait = Duration::from_millis(50 << self.0.min(5));
        self.0 += 1;
        tokio::time::sleep(wait).await;
    }
}

pub(super) fn warn_of_halt(handler: &Handler, job: &Job) {
    tracing::warn!(
        handler = %handler.name, delivery = %job.delivery,
        "lane.halted: no job with this key starts until an operator resumes, skips or cancels"
    );
}

pub(super) fn report(handler: &Handler, job: &Job, ran: &Ran, transition: job::Transition) {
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
        fn size<'a, F: Future>(_: impl FnOnce(&'a Worker, &'a Served, &'a mut Claim) -> F) -> usize {
            size_of::<F>()
        }
        let size = size(work);
        assert!(size < 8 * 1024, "{size} bytes");
    }
}
