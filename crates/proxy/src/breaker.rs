//! A proxy's circuit breaker. It stops sending new requests to a failing API, because each would become uncertain and
//! need a manual review.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use hookgate_base::locked;
use http::StatusCode;

/// The number of consecutive uncertain requests that opens the breaker.
const MAX_FAILURES: u32 = 5;
/// How long an open breaker rejects requests before it tests the API.
const PAUSE: Duration = Duration::from_secs(10);
/// After this long, a real request is let through even if probes fail, in case only the probed URL is broken.
const MAX_PROBING: Duration = Duration::from_secs(120);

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
}

impl Breaker {
    pub(crate) fn close(&self) {
        *locked(&self.0) = None;
    }

    pub(crate) fn count(&self, failure: Failure, now: Instant) {
        let mut streak = locked(&self.0);
        let failures = streak
            .as_ref()
            .map_or(1, |streak| streak.failures.saturating_add(1));
        *streak = Some(Streak {
            failures,
            last_failure: failure,
            failed_at: now,
            paused_until: now + PAUSE,
        });
    }

    pub(crate) fn admit(&self, now: Instant) -> Admission {
        let mut streak = locked(&self.0);
        let Some(streak) = streak
            .as_mut()
            .filter(|streak| streak.failures >= MAX_FAILURES)
        else {
            return Admission::Send;
        };
        if now < streak.paused_until {
            return Admission::Reject;
        }

        streak.paused_until = now + PAUSE;
        if streak.last_failure == Failure::Unavailable && now < streak.failed_at + MAX_PROBING {
            Admission::ProbeFirst
        } else {
            Admission::Send
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn opened_by(failure: Failure, now: Instant) -> Breaker {
        let breaker = Breaker::default();
        for _ in 0..MAX_FAILURES {
            assert_eq!(breaker.admit(now), Admission::Send);
            breaker.count(failure, now);
        }
        assert_eq!(breaker.admit(now), Admission::Reject);
        breaker
    }

    #[test]
    fn an_unavailable_api_is_probed_before_another_request_is_risked() {
        let now = Instant::now();
        let breaker = opened_by(Failure::Unavailable, now);

        assert_eq!(breaker.admit(now + PAUSE), Admission::ProbeFirst);
        assert_eq!(breaker.admit(now + PAUSE), Admission::Reject);
        assert_eq!(breaker.admit(now + MAX_PROBING), Admission::Send);
    }

    #[test]
    fn an_api_that_responds_is_tested_with_one_request() {
        let now = Instant::now();
        let breaker = opened_by(Failure::Ambiguous, now);

        assert_eq!(breaker.admit(now + PAUSE), Admission::Send);
        assert_eq!(breaker.admit(now + PAUSE), Admission::Reject);
        breaker.close();
        assert_eq!(breaker.admit(now + PAUSE), Admission::Send);
    }
}
