//! Keeps requests within a rate. This module does no I/O.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use chrono::{DateTime, Utc};
use hookgate_base::locked;
use hookgate_config::Rate;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// Remembers the times of the latest requests. A token bucket would allow twice the rate in its first period, which
/// providers refuse.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    pub(super) rate: Option<Rate>,
    turns: VecDeque<Instant>,
    /// Until when the provider has asked to be left alone.
    paused_until: Option<Instant>,
}

/// The rate limit that all clients of one source share.
pub(crate) type RateLimit = Arc<Mutex<Pace>>;

/// The rate limits of this process's sources. Each lasts as long as a client uses it.
#[derive(Clone, Default)]
pub(crate) struct RateLimits(Arc<Mutex<HashMap<String, Weak<Mutex<Pace>>>>>);

impl RateLimits {
    pub(crate) fn of_source(&self, name: &str) -> RateLimit {
        let mut limits = locked(&self.0);
        if let Some(limit) = limits.get(name).and_then(Weak::upgrade) {
            return limit;
        }

        limits.retain(|_, limit| limit.strong_count() > 0);
        let limit = RateLimit::default();
        limits.insert(name.to_owned(), Arc::downgrade(&limit));
        limit
    }
}

/// What a client has used of its rates, as it is stored between turns.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Paces {
    pub(super) at: DateTime<Utc>,
    pub(super) used: [Vec<u64>; 3],
}

impl Pace {
    /// The ages of the requests that still count, in milliseconds.
    pub(super) fn used(&mut self, now: Instant) -> Vec<u64> {
        self.wait(now);
        self.turns
            .iter()
            .map(|turn| now.saturating_duration_since(*turn).as_millis() as u64)
            .collect()
    }

    /// Goes on from what was used `ago`. Requests that this process has made since then still count.
    pub(super) fn resume(&mut self, ages: &[u64], ago: Duration, now: Instant) {
        let stored_at = now.checked_sub(ago);
        let newer = self
            .turns
            .iter()
            .copied()
            .filter(|turn| Some(*turn) > stored_at);
        self.turns = ages
            .iter()
            .filter_map(|age| now.checked_sub(ago + Duration::from_millis(*age)))
            .chain(newer)
            .collect();
    }

    /// Counts a request that is made at this time.
    pub(crate) fn count(&mut self, at: Instant) {
        self.turns.extend(self.rate.map(|_| at));
    }

    /// How long it takes until the next turn.
    pub(crate) fn wait(&mut self, now: Instant) -> Duration {
        let Some(rate) = self.rate else {
            return Duration::ZERO;
        };
        // The provider counts by the time of arrival, which varies.
        let period = rate.per + rate.per / 50;
        while self.turns.front().is_some_and(|turn| *turn + period <= now) {
            self.turns.pop_front();
        }
        let blocking = self
            .turns
            .len()
            .checked_sub(rate.jobs.max(1) as usize)
            .and_then(|at| self.turns.get(at));
        blocking.map_or(Duration::ZERO, |turn| {
            (*turn + period).saturating_duration_since(now)
        })
    }

    /// Takes the next turn, and returns how long to wait for it. If that is longer than `max_wait`, the turn stays free
    /// and the wait is the error.
    pub(super) fn take(&mut self, now: Instant, max_wait: Duration) -> Result<Duration, Duration> {
        let wait = self.wait(now);
        if wait > max_wait {
            return Err(wait);
        }
        self.count(now + wait);
        Ok(wait)
    }

    pub(super) fn pause(&mut self, now: Instant, wait: Duration) {
        self.paused_until = self.paused_until.max(now.checked_add(wait));
    }

    /// What is left of a pause.
    pub(super) fn paused(&self, now: Instant) -> Duration {
        self.paused_until
            .map_or(Duration::ZERO, |until| until.saturating_duration_since(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_paced_to_the_configured_rate() {
        let (mut pace, now) = (
            Pace {
                rate: Rate::parse("2/s").ok(),
                ..Pace::default()
            },
            Instant::now(),
        );
        let mut take = |at| pace.take(now + Duration::from_millis(at), Duration::from_secs(2));
        let waits =
            [0, 500, 500, 500, 500, 500, 9000].map(|at| take(at).map(|wait| wait.as_millis()));
        assert_eq!(
            waits,
            [
                Ok(0),
                Ok(0),
                Ok(520),
                Ok(1020),
                Ok(1540),
                Err(Duration::from_millis(2040)),
                Ok(0)
            ]
        );
    }

    #[test]
    fn resuming_repair_keeps_the_fetches_since_its_last_turn() {
        let mut pace = Pace {
            rate: Rate::parse("2/m").ok(),
            ..Pace::default()
        };
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);

        pace.count(at(0));
        let stored = pace.used(at(1));
        pace.count(at(2));
        pace.resume(&stored, Duration::from_secs(2), at(3));

        assert_eq!(pace.used(at(3)), [3000, 1000]);
    }

    #[test]
    fn shorter_pause_does_not_shorten_a_longer_one() {
        let (mut pace, now) = (Pace::default(), Instant::now());
        pace.pause(now, Duration::from_secs(60));
        pace.pause(now, Duration::from_secs(1));
        assert_eq!(
            pace.paused(now + Duration::from_secs(10)),
            Duration::from_secs(50)
        );
        assert_eq!(pace.paused(now + Duration::from_secs(61)), Duration::ZERO);
    }
}
