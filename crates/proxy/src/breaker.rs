//! A proxy's circuit breaker. It stops sending new requests to a failing API, because each would become uncertain and
//! need a manual review. One failing route does not show that the API is down, so others are stopped only if a probe fails.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use hookgate_base::intervals::scaled;
use hookgate_base::locked;
use http::StatusCode;

/// The number of consecutive uncertain requests that opens the breaker.
const MAX_FAILURES: u32 = 5;
/// How long an open breaker rejects requests before it tests the API.
const PAUSE: Duration = Duration::from_secs(10);
/// After this long, a real request is let through even if probes fail, in case only the probed URL is broken.
const MAX_PROBING: Duration = Duration::from_secs(120);

/// How many failing routes are remembered. A path with an id in it counts as a route of its own.
const MAX_ROUTES: usize = 32;

/// Why a request became uncertain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Failure {
    /// There was no response, or a reverse proxy reported that the API is down.
    Unavailable,
    /// The API gave an ambiguous response such as 500, which the request itself may have caused.
    Ambiguous,
}

impl Failure {
    pub(crate) fn from_status(status: StatusCode) -> Self {
        // Cloudflare reports an unavailable origin with 520 to 524.
        if matches!(status.as_u16(), 502..=504 | 520..=524) {
            Self::Unavailable
        } else {
            Self::Ambiguous
        }
    }
}

/// What to do with a new request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Admission {
    Send,
    /// Send it only if the API responds to a request that has no effect.
    ProbeFirst,
    Reject,
}

#[derive(Default)]
pub(crate) struct Breaker(Mutex<Option<Streak>>);

/// The failures since the last clear response.
struct Streak {
    failures: u32,
    last_failure: Failure,
    failed_at: Instant,
    paused_until: Instant,
    routes: VecDeque<String>,
    has_failed_probe: bool,
}

impl Breaker {
    pub(crate) fn close(&self) {
        *locked(&self.0) = None;
    }

    pub(crate) fn count(&self, route: &str, failure: Failure, now: Instant) {
        let mut streak = locked(&self.0);
        let streak = streak.get_or_insert_with(|| Streak {
            failures: 0,
            last_failure: failure,
            failed_at: now,
            paused_until: now,
            routes: VecDeque::new(),
            has_failed_probe: false,
        });
        streak.failures = streak.failures.saturating_add(1);
        streak.last_failure = failure;
        streak.failed_at = now;
        streak.paused_until = now + scaled(PAUSE);

        streak.routes.retain(|failed| failed != route);
        streak.routes.push_front(route.to_owned());
        streak.routes.truncate(MAX_ROUTES);
    }

    pub(crate) fn record_probe(&self, is_available: bool) {
        if let Some(streak) = locked(&self.0).as_mut() {
            streak.has_failed_probe = !is_available;
        }
    }

    pub(crate) fn admit(&self, route: &str, now: Instant) -> Admission {
        let mut streak = locked(&self.0);
        let Some(streak) = streak
            .as_mut()
            .filter(|streak| streak.failures >= MAX_FAILURES)
        else {
            return Admission::Send;
        };
        let has_route_failed = streak.routes.iter().any(|failed| failed == route);
        if !has_route_failed && !streak.has_failed_probe {
            return Admission::ProbeFirst;
        }
        if now < streak.paused_until {
            return Admission::Reject;
        }

        streak.paused_until = now + scaled(PAUSE);
        if streak.last_failure == Failure::Unavailable
            && now < streak.failed_at + scaled(MAX_PROBING)
        {
            Admission::ProbeFirst
        } else {
            Admission::Send
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUTE: &str = "POST /reports";

    fn opened_by(failure: Failure, now: Instant) -> Breaker {
        let breaker = Breaker::default();
        for _ in 0..MAX_FAILURES {
            assert_eq!(breaker.admit(ROUTE, now), Admission::Send);
            breaker.count(ROUTE, failure, now);
        }
        assert_eq!(breaker.admit(ROUTE, now), Admission::Reject);
        breaker
    }

    #[test]
    fn an_unavailable_api_is_probed_before_another_request_is_risked() {
        let now = Instant::now();
        let breaker = opened_by(Failure::Unavailable, now);

        assert_eq!(breaker.admit(ROUTE, now + PAUSE), Admission::ProbeFirst);
        assert_eq!(breaker.admit(ROUTE, now + PAUSE), Admission::Reject);
        assert_eq!(breaker.admit(ROUTE, now + MAX_PROBING), Admission::Send);
    }

    #[test]
    fn another_route_is_rejected_only_after_a_failed_probe() {
        let now = Instant::now();
        let breaker = opened_by(Failure::Unavailable, now);
        assert_eq!(breaker.admit("POST /charges", now), Admission::ProbeFirst);

        breaker.record_probe(true);
        assert_eq!(breaker.admit("POST /charges", now), Admission::ProbeFirst);
        assert_eq!(breaker.admit(ROUTE, now), Admission::Reject);

        breaker.record_probe(false);
        assert_eq!(breaker.admit("POST /charges", now), Admission::Reject);
        assert_eq!(
            breaker.admit("POST /charges", now + PAUSE),
            Admission::ProbeFirst
        );
    }

    #[test]
    fn an_api_that_responds_is_tested_with_one_request() {
        let now = Instant::now();
        let breaker = opened_by(Failure::Ambiguous, now);

        assert_eq!(breaker.admit(ROUTE, now + PAUSE), Admission::Send);
        assert_eq!(breaker.admit(ROUTE, now + PAUSE), Admission::Reject);
        breaker.close();
        assert_eq!(breaker.admit(ROUTE, now + PAUSE), Admission::Send);
    }
}
