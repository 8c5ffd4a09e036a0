//! The state machine of a circuit breaker, as pure functions. Each breaker protects one forward, or one named
//! dependency of Rust handlers. The state is stored in a database row, so all gateways share it.
//!
//! ```text
//! closed    → open       too many failures in a row; open for a set time, or as long as the last 503 asked for
//! open      → half_open  the time is over, and one claim (a worker's reserved job) may make a trial call: the probe
//! half_open → half_open  the probe had no clear result, or its claim is lost: the next claim probes
//! half_open → closed     the probe succeeded
//! half_open → open       the probe failed: open for longer than before
//! any       → open, closed  an operator's order
//! ```
//!
//! Nothing here reads a clock, a database or the environment. `breaker/shared.rs` reads and writes the rows.
//!
//! A 503 with `Retry-After` does not open a breaker at once, because the destination may refuse only one request in
//! ten. A failed probe counts as an attempt, or a job that always fails could be the probe for ever.

mod endpoints;
pub mod names;
mod shared;

use std::time::Duration;

use chrono::{DateTime, Utc};

use crate::job::Outcome;
use crate::sql::Token;
pub(crate) use crate::sql::queue::breakers::Breaker;
use crate::sql::queue::breakers::Probe;
pub use crate::sql::queue::breakers::State;
pub use endpoints::{EndpointKey, endpoint_named};
use hookgate_base::Backoff;
/// When a breaker opens, and for how long.
pub use hookgate_config::Breaker as Policy;
pub use shared::{Availability, Breakers, Caller};

/// If a probe reports no result within its attempt's time plus this margin, another probe may start.
pub const PROBE_MARGIN: Duration = Duration::from_secs(5);

/// A report says whether an attempt found the destination healthy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HealthReport {
    /// The destination works, even if it refused this event.
    Succeeded,
    /// The destination is unreachable or responded with a server error.
    Failed {
        /// The delay that the destination requested in `Retry-After`.
        unavailable_for: Option<Duration>,
    },
    /// Like `Failed`, but the fault may lie with one endpoint or event type. It can begin a run of failures, but neither
    /// adds to one nor opens the breaker.
    FailedAlone,
    /// The destination answered 429: it is healthy, but is rate limiting requests.
    Limited {
        /// How long to stop sending to the destination.
        pause: Duration,
    },
    /// The attempt does not show whether the destination is healthy.
    Unclear,
}

/// Judges a destination's health from a forward's attempt. A 4xx other than 429 (rate limit) means that the event is at
/// fault, so the destination counts as healthy. It also counts as healthy after a permanent failure with status 508,
/// which a working gateway sends when it detects a forwarding loop.
pub fn health_report(outcome: &Outcome, status: Option<u16>) -> HealthReport {
    match (status, outcome) {
        (Some(503), Outcome::Failed { retry_after }) => HealthReport::Failed {
            unavailable_for: retry_after.filter(|wait| !wait.is_zero()),
        },
        (Some(429), Outcome::Deferred { wait }) => HealthReport::Limited { pause: *wait },
        (Some(508), Outcome::Permanent) => HealthReport::Succeeded,
        // The application has said this about one job.
        (Some(_), Outcome::Snoozed { .. } | Outcome::Held { step: Some(_), .. }) => {
            HealthReport::Succeeded
        }
        (Some(status), _) if status >= 500 => HealthReport::Failed {
            unavailable_for: None,
        },
        (Some(_), _) => HealthReport::Succeeded,
        (
            None,
            Outcome::Failed { .. }
            | Outcome::Timeout
            | Outcome::Held {
                unanswered: true, ..
            },
        ) => HealthReport::Failed {
            unavailable_for: None,
        },
        (None, _) => HealthReport::Unclear,
    }
}

impl Breaker {
    /// Returns the breaker's state after this report. While the breaker is open or half-open, only the report of its
    /// trial call (the probe) counts, because all other attempts began before the breaker opened.
    pub fn after(
        self,
        report: HealthReport,
        by: Token,
        now: DateTime<Utc>,
        policy: &Policy,
    ) -> Self {
        let is_probe = self.probe.is_some_and(|probe| probe.by == by);
        // Rate limiting is not a failure: a destination that answers 429 is healthy.
        let report = if let HealthReport::Limited { .. } = report {
            HealthReport::Succeeded
        } else {
            report
        };
        match (self.state, report) {
            (State::Closed, HealthReport::Succeeded) => Self {
                failures: 0,
                counting_since: None,
                ..self
            },
            (State::Closed, HealthReport::Failed { unavailable_for }) => {
                self.failed(unavailable_for, now, policy)
            }
            (State::Closed, HealthReport::FailedAlone) if self.counting(now, policy).is_none() => {
                Self {
                    failures: 1,
                    counting_since: Some(now),
                    ..self
                }
            }
            (State::HalfOpen, HealthReport::Succeeded) if is_probe => self.closed(now),
            (State::HalfOpen, HealthReport::Failed { unavailable_for }) if is_probe => {
                // A probe that timed out has used up the wait for the next one.
                let waited = self.open_until.map(|due| elapsed(due, now));
                let wait =
                    backoff(self.openings, policy).saturating_sub(waited.unwrap_or_default());
                let failed = Self {
                    // A breaker that an operator has opened had none.
                    failures: self.failures.max(1),
                    ..self
                };
                failed.opened(wait.max(requested_delay(unavailable_for, policy)), now)
            }
            (State::HalfOpen, HealthReport::Unclear) if is_probe => Self {
                probe: None,
                ..self
            },
            _ => self,
        }
    }

    /// When the current run of failures began, if a failure at `now` would belong to it.
    fn counting(self, now: DateTime<Utc>, policy: &Policy) -> Option<DateTime<Utc>> {
        self.counting_since
            .filter(|since| elapsed(*since, now) <= policy.within)
    }

    fn failed(
        self,
        unavailable_for: Option<Duration>,
        now: DateTime<Utc>,
        policy: &Policy,
    ) -> Self {
        let counting = self.counting(now, policy);
        let failures = counting.map_or(1, |_| self.failures.saturating_add(1));
        let counted = Self {
            failures,
            counting_since: counting.or(Some(now)),
            ..self
        };
        match unavailable_for {
            _ if failures < policy.failures => counted,
            Some(_) => counted.opened(requested_delay(unavailable_for, policy), now),
            None => counted.opened(backoff(self.openings, policy), now),
        }
    }

    /// Reserves the breaker's trial call (the probe) for the claim `by`, until the time `until`. Returns `None` if the
    /// breaker is closed, if its open period is not over, or if another probe is running.
    pub fn probed(self, by: Token, until: DateTime<Utc>, now: DateTime<Utc>) -> Option<Self> {
        let is_due =
            self.state != State::Closed && self.open_until.is_none_or(|until| until <= now);
        let is_free = self.probe.is_none_or(|probe| probe.until <= now);
        (is_due && is_free).then_some(Self {
            state: State::HalfOpen,
            probe: Some(Probe { by, until }),
            ..self
        })
    }

    /// Opens the breaker for `length`, starting at `now`.
    pub fn opened(self, length: Duration, now: DateTime<Utc>) -> Self {
        Self {
            state: State::Open,
            openings: self.openings.saturating_add(1),
            opened_at: Some(now),
            open_until: Some(saturating_add(now, length)),
            probe: None,
            ..self
        }
    }

    /// Closes the breaker now.
    pub fn closed(self, now: DateTime<Utc>) -> Self {
        Self {
            closed_at: Some(now),
            opened_at: self.opened_at,
            ..Self::default()
        }
    }
}

fn backoff(openings: u32, policy: &Policy) -> Duration {
    Backoff::doubling(policy.open_for, policy.longest).delay(openings)
}

fn requested_delay(unavailable_for: Option<Duration>, policy: &Policy) -> Duration {
    unavailable_for.unwrap_or_default().min(policy.longest)
}

fn elapsed(since: DateTime<Utc>, now: DateTime<Utc>) -> Duration {
    (now - since).to_std().unwrap_or_default()
}

/// Adds `length` to `now`, saturating at the maximum date.
pub fn saturating_add(now: DateTime<Utc>, length: Duration) -> DateTime<Utc> {
    let length = chrono::TimeDelta::from_std(length).ok();
    length
        .and_then(|length| now.checked_add_signed(length))
        .unwrap_or(DateTime::<Utc>::MAX_UTC)
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const POLICY: Policy = Policy {
        failures: 3,
        within: Duration::from_secs(60),
        open_for: Duration::from_secs(30),
        longest: Duration::from_secs(100),
    };
    const FAILED: HealthReport = HealthReport::Failed {
        unavailable_for: None,
    };

    fn at(seconds: i64) -> DateTime<Utc> {
        DateTime::from_timestamp(1_800_000_000 + seconds, 0).unwrap()
    }

    fn claim(n: i64) -> Token {
        Token {
            worker: Uuid::from_u128(7),
            n,
        }
    }

    fn open() -> Breaker {
        (0..3).fold(Breaker::default(), |breaker, n| {
            breaker.after(FAILED, claim(n), at(0), &POLICY)
        })
    }

    fn seconds_open(breaker: Breaker) -> i64 {
        (breaker.open_until.unwrap() - breaker.opened_at.unwrap()).num_seconds()
    }

    #[test]
    fn breaker_opens_after_the_configured_number_of_consecutive_failures() {
        let two = Breaker::default()
            .after(FAILED, claim(1), at(0), &POLICY)
            .after(FAILED, claim(2), at(1), &POLICY);
        assert_eq!((two.state, two.failures), (State::Closed, 2));
        let after_success = two
            .after(HealthReport::Succeeded, claim(3), at(2), &POLICY)
            .after(FAILED, claim(4), at(3), &POLICY);
        assert_eq!(
            (after_success.state, after_success.failures),
            (State::Closed, 1),
            "in a row"
        );
        let limited = two.after(
            HealthReport::Limited { pause: SECOND },
            claim(3),
            at(2),
            &POLICY,
        );
        assert_eq!(
            (limited.state, limited.failures),
            (State::Closed, 0),
            "a limit is no failure"
        );
        let unclear = two.after(HealthReport::Unclear, claim(3), at(2), &POLICY);
        assert_eq!(unclear, two, "what tells nothing changes nothing");
        let three = two.after(FAILED, claim(3), at(60), &POLICY);
        assert_eq!((three.state, three.open_until), (State::Open, Some(at(90))));
    }

    #[test]
    fn failures_that_are_far_apart_do_not_add_up() {
        let two = Breaker::default()
            .after(FAILED, claim(1), at(0), &POLICY)
            .after(FAILED, claim(2), at(1), &POLICY);
        let late = two.after(FAILED, claim(3), at(61), &POLICY);
        assert_eq!(
            (late.state, late.failures, late.counting_since),
            (State::Closed, 1, Some(at(61)))
        );
    }

    #[test]
    fn retry_after_sets_the_open_duration_up_to_the_maximum() {
        let unavailable = |s| HealthReport::Failed {
            unavailable_for: Some(Duration::from_secs(s)),
        };
        let once = Breaker::default().after(unavailable(7), claim(1), at(0), &POLICY);
        assert_eq!(
            once.state,
            State::Closed,
            "one instance of many may be busy"
        );
        let two = once.after(FAILED, claim(2), at(0), &POLICY);
        assert_eq!(
            seconds_open(two.after(unavailable(7), claim(3), at(0), &POLICY)),
            7
        );
        assert_eq!(
            seconds_open(two.after(unavailable(u64::MAX), claim(3), at(0), &POLICY)),
            100,
            "at most the longest"
        );
    }

    #[test]
    fn half_open_breaker_allows_one_probe_at_a_time() {
        let breaker = open();
        assert_eq!(breaker.probed(claim(9), at(40), at(29)), None, "too early");
        let tried = breaker.probed(claim(9), at(65), at(30)).unwrap();
        assert_eq!(tried.state, State::HalfOpen);
        assert_eq!(tried.probed(claim(10), at(70), at(64)), None, "one has it");
        let replaced = tried.probed(claim(10), at(100), at(65)).unwrap();
        assert_eq!(
            replaced.probe.unwrap().by,
            claim(10),
            "the first is taken for lost"
        );
        assert_eq!(
            replaced.after(HealthReport::Succeeded, claim(9), at(66), &POLICY),
            replaced,
            "and is not heard any more"
        );
        assert_eq!(
            Breaker::default().probed(claim(1), at(1), at(0)),
            None,
            "a closed one needs no try"
        );
    }

    #[test]
    fn only_the_probe_result_changes_a_half_open_breaker() {
        let tried = open().probed(claim(9), at(65), at(30)).unwrap();
        for late in [HealthReport::Succeeded, FAILED, HealthReport::Unclear] {
            assert_eq!(
                tried.after(late, claim(2), at(31), &POLICY),
                tried,
                "it began before"
            );
            assert_eq!(
                open().after(late, claim(2), at(31), &POLICY),
                open(),
                "it began before"
            );
        }
        let closed = tried.after(HealthReport::Succeeded, claim(9), at(31), &POLICY);
        assert_eq!(
            (closed.state, closed.failures, closed.openings),
            (State::Closed, 0, 0)
        );
        assert_eq!(
            (closed.closed_at, closed.open_until, closed.probe),
            (Some(at(31)), None, None)
        );
        assert_eq!(
            tried.after(
                HealthReport::Limited { pause: SECOND },
                claim(9),
                at(31),
                &POLICY
            ),
            closed,
            "it is there"
        );
        let unclear = tried.after(HealthReport::Unclear, claim(9), at(31), &POLICY);
        assert!(
            unclear.probed(claim(10), at(70), at(31)).is_some(),
            "the next may try at once"
        );
    }

    #[test]
    fn the_time_that_a_probe_takes_counts_towards_the_next_wait() {
        let tried = open().probed(claim(9), at(100), at(30)).unwrap();
        let timed_out = tried.after(FAILED, claim(9), at(75), &POLICY);
        assert_eq!(timed_out.open_until, Some(at(90)));
    }

    #[test]
    fn each_failed_probe_doubles_the_open_duration_up_to_the_maximum() {
        let mut breaker = open();
        let mut lengths = vec![seconds_open(breaker)];
        for n in 0..4 {
            let now = breaker.open_until.unwrap();
            let tried = breaker
                .probed(claim(n), saturating_add(now, SECOND), now)
                .unwrap();
            breaker = tried.after(FAILED, claim(n), now, &POLICY);
            lengths.push(seconds_open(breaker));
        }
        assert_eq!(lengths, [30, 60, 100, 100, 100]);
        let closed = breaker.closed(at(0));
        let again = (0..3).fold(closed, |breaker, n| {
            breaker.after(FAILED, claim(n), at(0), &POLICY)
        });
        assert_eq!(seconds_open(again), 30, "a success starts it afresh");
    }

    #[test]
    fn failures_caused_by_the_event_do_not_count_against_the_destination() {
        let failed = |after| Outcome::Failed { retry_after: after };
        let table = [
            (Outcome::Ok, Some(204), HealthReport::Succeeded),
            (failed(None), Some(400), HealthReport::Succeeded),
            (Outcome::Permanent, Some(410), HealthReport::Succeeded),
            (failed(None), Some(302), HealthReport::Succeeded),
            (
                Outcome::Deferred { wait: SECOND },
                Some(429),
                HealthReport::Limited { pause: SECOND },
            ),
            (
                Outcome::Deferred { wait: SECOND },
                None,
                HealthReport::Unclear,
            ),
            (failed(None), Some(500), FAILED),
            (Outcome::Permanent, Some(501), FAILED),
            (Outcome::Permanent, Some(508), HealthReport::Succeeded),
            (Outcome::Timeout, None, FAILED),
            (failed(None), None, FAILED),
            (
                failed(Some(SECOND)),
                Some(503),
                HealthReport::Failed {
                    unavailable_for: Some(SECOND),
                },
            ),
            (failed(Some(Duration::ZERO)), Some(503), FAILED),
            (
                Outcome::Held {
                    tried: true,
                    unanswered: true,
                    step: None,
                },
                None,
                FAILED,
            ),
            (
                Outcome::Held {
                    tried: true,
                    unanswered: false,
                    step: None,
                },
                None,
                HealthReport::Unclear,
            ),
            (Outcome::Permanent, None, HealthReport::Unclear),
            (Outcome::Panic, None, HealthReport::Unclear),
        ];
        for (outcome, status, expected) in table {
            assert_eq!(
                health_report(&outcome, status),
                expected,
                "{outcome:?} {status:?}"
            );
        }
    }

    #[test]
    fn maximum_durations_and_counts_do_not_overflow() {
        let endless = Policy {
            open_for: Duration::MAX,
            longest: Duration::MAX,
            ..POLICY
        };
        let worn = Breaker {
            openings: u32::MAX,
            failures: u32::MAX,
            counting_since: Some(at(0)),
            ..Breaker::default()
        };
        let opened = worn.after(FAILED, claim(1), at(0), &endless);
        assert_eq!(opened.open_until, Some(DateTime::<Utc>::MAX_UTC));
    }
}
