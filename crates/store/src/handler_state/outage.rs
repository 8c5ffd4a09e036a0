//! Decides whether a handler is down, and when its failed jobs run early. `sql/queue/outages.rs` reads the facts, and
//! `deliver/recovery/outages.rs` acts on the state.
//!
//! ```text
//! healthy     → down          two events, or every connection, have kept failing for some time
//! down        → catching up   an event succeeded, or the failed jobs were cancelled or paused
//! catching up → healthy       every job that waited for the outage has been tried
//! catching up → down          it fails again; the outage continues
//! ```
//!
//! Time is measured from one failed attempt to another. So waiting, as for a `Retry-After`, is not failure.

use std::collections::HashSet;
use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use hookgate_base::intervals::scaled_delta;
use serde::Deserialize;
use uuid::Uuid;

use super::Cause;
use crate::sql::claim::Owner;

/// How long every event must fail before the handler is down. Until then, retry delays are short in any case.
pub const DOWN_AFTER: TimeDelta = TimeDelta::seconds(10);
/// [`DOWN_AFTER`] for a destination that responds only with 429. Many rate limits reset after a minute.
const DOWN_AFTER_LIMITS: TimeDelta = TimeDelta::seconds(65);
/// How long every event must fail before that is an incident. An application restart takes less time.
const INCIDENT_AFTER: TimeDelta = TimeDelta::seconds(30);
/// How long a handler must work before its incident resolves, so that a crash loop is one incident.
pub const RESOLVE_AFTER: TimeDelta = TimeDelta::seconds(60);
/// A share of failures means nothing below this number.
const MIN_FAILURES_FOR_SHARE: i64 = 3;

/// Bad events are tested each time this share of their age has passed.
const TESTS_PER_AGE: i32 = 30;
const MAX_TEST_INTERVAL: TimeDelta = TimeDelta::minutes(5);

/// A period in which a handler was down.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outage {
    pub down_at: DateTime<Utc>,
    pub recovered_at: Option<DateTime<Utc>>,
    pub cause: Option<Cause>,
    /// Whether it has lasted long enough for an alert.
    pub is_incident: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HandlerState {
    Healthy,
    Down(Outage),
    CatchingUp(Outage),
}

/// A job that has failed or got a 429, and is neither paused nor held.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct FailingJob {
    pub delivery: Uuid,
    pub event_type: Option<String>,
    /// The tenant or endpoint that the event belongs to.
    pub customer: Option<Owner>,
    pub failing_since: DateTime<Utc>,
    pub failed_at: DateTime<Utc>,
    pub unreachable_since: Option<DateTime<Utc>>,
    /// When it last started, or became due.
    pub tried_at: DateTime<Utc>,
    pub cause: Option<Cause>,
}

impl FailingJob {
    fn is_limited(&self) -> bool {
        self.cause.as_ref().is_some_and(|it| it.status == Some(429))
    }
}

/// The first attempts of a handler's events in some period.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
pub struct FirstAttempts {
    pub all: i64,
    pub failed: i64,
}

/// What the database knows about a handler that has failing jobs or an outage.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Observation {
    pub handler: String,
    pub now: DateTime<Utc>,
    pub succeeded_at: Option<DateTime<Utc>>,
    /// The time and the delivery of the first failure after that success.
    pub first_failure: Option<(DateTime<Utc>, Uuid)>,
    /// The jobs that began to fail most recently.
    pub failing: Vec<FailingJob>,
    /// The last minute, and the one before.
    pub first_attempts: [FirstAttempts; 2],
    /// The latest outage, as it is stored.
    pub outage: Option<Outage>,
    pub is_caught_up: bool,
    /// Whether a job that waited for that outage has yet to be tried.
    pub has_backlog: bool,
    /// When the handler last recovered from an incident, or was last seen degraded.
    pub incident_recovered_at: Option<DateTime<Utc>>,
}

impl Observation {
    pub fn state(&self) -> HandlerState {
        if let Some(outage) = self.current_outage() {
            return HandlerState::Down(outage);
        }
        match self.recovered_outage() {
            Some(outage) if self.has_backlog => HandlerState::CatchingUp(outage),
            _ => HandlerState::Healthy,
        }
    }

    /// The stored outage, unless the handler has caught up with it.
    pub fn open_outage(&self) -> Option<&Outage> {
        self.outage.as_ref().filter(|_| !self.is_caught_up)
    }

    /// The open outage with its end. Call this only if the handler is not down.
    pub fn recovered_outage(&self) -> Option<Outage> {
        let outage = self.open_outage()?.clone();
        Some(Outage {
            recovered_at: outage.recovered_at.or(Some(self.now)),
            ..outage
        })
    }

    fn recovered_at(&self) -> Option<DateTime<Utc>> {
        self.outage.as_ref()?.recovered_at
    }

    /// The failing jobs that say something about the handler, oldest first. A pause also counts as a recovery.
    pub fn evidence(&self) -> Vec<&FailingJob> {
        let worked_at = self.succeeded_at.max(self.recovered_at());
        let counts = |job: &&FailingJob| {
            let is_bad_event = Some(job.failing_since) <= self.succeeded_at;
            Some(job.failed_at) > worked_at && (!is_bad_event || job.unreachable_since.is_some())
        };
        let mut jobs: Vec<_> = self.failing.iter().filter(counts).collect();
        jobs.sort_by_key(|job| job.failing_since);
        jobs
    }

    fn second_event_failed_at(&self, evidence: &[&FailingJob]) -> Option<DateTime<Utc>> {
        match self.first_failure {
            _ if evidence.is_empty() => None,
            // The first event may have died, been replaced by a newer one, or be outside the sample.
            Some((at, delivery)) if evidence.iter().all(|job| job.delivery != delivery) => Some(at),
            _ => evidence.get(1).map(|job| job.failing_since),
        }
    }

    /// Since when no single event or customer explains the failures.
    fn suspected_since(&self, evidence: &[&FailingJob]) -> Option<DateTime<Utc>> {
        // Among many customers, a few are always at their own rate limit.
        let min_customers = if is_limited(evidence) { 3 } else { 2 };
        let customers: HashSet<_> = evidence.iter().map(|job| job.customer).collect();
        let is_general = customers.contains(&None) || customers.len() >= min_customers;

        let second_event = self.second_event_failed_at(evidence);
        let unreachable = evidence.iter().filter_map(|job| job.unreachable_since);
        let since = unreachable
            .chain(second_event.filter(|_| is_general))
            .min()?;
        Some(since).max(self.succeeded_at).max(self.recovered_at())
    }

    fn current_outage(&self) -> Option<Outage> {
        let evidence = self.evidence();
        let latest = evidence.iter().max_by_key(|job| job.failed_at)?;
        let since = self.suspected_since(&evidence)?;
        let lasted = latest.failed_at - since;
        let limit = if is_limited(&evidence) {
            DOWN_AFTER_LIMITS
        } else {
            DOWN_AFTER
        };
        if lasted < scaled_delta(limit) {
            return None;
        }

        let open = self.open_outage();
        let first_failure = self
            .first_failure
            .map(|(at, _)| at)
            .max(self.recovered_at());
        let down_at = first_failure.filter(|at| Some(*at) >= self.succeeded_at);
        let is_crash_loop = self.recovered_at() > Some(since - scaled_delta(RESOLVE_AFTER))
            || self.had_incident_just_before(since);
        let is_long = lasted >= scaled_delta(INCIDENT_AFTER) || is_crash_loop;
        Some(Outage {
            down_at: open.map_or(down_at.unwrap_or(since).min(since), |it| it.down_at),
            recovered_at: None,
            cause: latest.cause.clone(),
            is_incident: open.is_some_and(|it| it.is_incident)
                || (is_long && !self.is_reported(&evidence)),
        })
    }

    fn had_incident_just_before(&self, time: DateTime<Utc>) -> bool {
        self.incident_recovered_at > Some(time - scaled_delta(RESOLVE_AFTER))
    }

    /// Whether each event fails like a bad event of its type that is left from an incident, and keeps that open.
    fn is_reported(&self, evidence: &[&FailingJob]) -> bool {
        let is_left = |job: &&FailingJob| {
            Some(job.failing_since) < self.incident_recovered_at.min(self.succeeded_at)
        };
        let left: Vec<_> = self.failing.iter().filter(is_left).collect();
        evidence.iter().all(|job| {
            let is_alike =
                |old: &&FailingJob| (&old.event_type, &old.cause) == (&job.event_type, &job.cause);
            job.cause.as_ref().is_some_and(Cause::is_from_application) && left.iter().any(is_alike)
        })
    }

    /// The last minute's first attempts, if some succeed but most have failed for two minutes. Once that is an incident,
    /// it lasts for as long as a quarter fail.
    pub fn degraded(&self) -> Option<FirstAttempts> {
        let [last, before] = self.first_attempts;
        let mostly_fail =
            |it: FirstAttempts| it.failed >= MIN_FAILURES_FOR_SHARE && 2 * it.failed > it.all;
        let begins = mostly_fail(last) && mostly_fail(before);
        let continues = self.had_incident_just_before(self.now) && 4 * last.failed > last.all;

        let is_recent = |at: DateTime<Utc>| self.now - at < TimeDelta::minutes(2);
        let still_failing = self.failing.iter().filter(|it| is_recent(it.failing_since));
        let is_mixed = self.succeeded_at.is_some_and(is_recent)
            && still_failing.count() as i64 >= MIN_FAILURES_FOR_SHARE;
        (is_mixed && (begins || continues)).then_some(last)
    }

    /// How much of the last `period` the handler was down, as far as its latest outage shows.
    pub fn time_down(&self, period: Duration) -> Duration {
        let Some(outage) = self.current_outage().or_else(|| self.outage.clone()) else {
            return Duration::ZERO;
        };
        let ago = |at: DateTime<Utc>| (self.now - at).to_std().unwrap_or_default();
        let since_recovery = outage.recovered_at.map(ago).unwrap_or_default();
        ago(outage.down_at)
            .min(period)
            .saturating_sub(since_recovery)
    }

    /// When to retry a failed job early, to find out if the cause is gone. `tested_at` is the time of the caller's last
    /// test. A single event that the application has answered is never tested.
    pub fn next_test(
        &self,
        interval: Duration,
        tested_at: Option<DateTime<Utc>>,
    ) -> Option<DateTime<Utc>> {
        let evidence = self.evidence();
        let is_unanswered = |job: &&FailingJob| {
            job.cause
                .as_ref()
                .is_some_and(|it| !it.is_from_application())
        };
        let mut interval = TimeDelta::from_std(interval).ok()?;

        let are_several = self.second_event_failed_at(&evidence).is_some();
        if !are_several && !evidence.iter().any(is_unanswered) {
            // Several bad events may share a cause, such as a broken event type or tenant.
            if self.failing.len() < 2 {
                return None;
            }
            let first_failed_at = self.failing.iter().map(|job| job.failing_since).min();
            let age = self.now - first_failed_at.max(self.recovered_at())?;
            interval = interval.max((age / TESTS_PER_AGE).min(MAX_TEST_INTERVAL));
        }

        let tried_at = self.failing.iter().map(|job| job.tried_at).max();
        tried_at.max(tested_at)?.checked_add_signed(interval)
    }
}

/// Whether all of these jobs got 429.
pub fn is_limited(jobs: &[&FailingJob]) -> bool {
    jobs.iter().all(|job| job.is_limited())
}

#[cfg(test)]
mod tests;
