//! Rate limiters that use the generic cell rate algorithm (GCRA). They read no clock: callers pass in the current time.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

use hookgate_base::locked;
use hookgate_config::Rate;
use tokio::time::Instant;

use crate::serve::Peer;

/// The number of peers that each of the rate limiter's two maps can hold. With more peers than this, some are
/// forgotten, so limits become approximate.
pub(crate) const MAX_PEERS: usize = 10_000;
/// The same for an endpoint, of which there may be very many.
pub(crate) const MAX_PEERS_PER_ENDPOINT: usize = 100;

/// Allows a burst of `burst` requests, and one more after each interval.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RateLimit {
    interval: Duration,
    burst: u32,
}

/// When the next request would be due if requests were evenly spaced. `None` before the first request.
type Due = Option<Instant>;

impl RateLimit {
    pub(crate) const fn new(interval: Duration, burst: u32) -> Self {
        Self { interval, burst }
    }

    /// Admits and counts one request. If the limit is reached, returns the time until a request is allowed again.
    fn take(self, due: &mut Due, now: Instant) -> Result<(), Duration> {
        // Each admitted request moves `due` one interval ahead. The last request of a full burst therefore finds it
        // `burst - 1` intervals in the future, and anything beyond that is over the limit.
        let at = due.map_or(now, |due| due.max(now));
        let ahead = at.saturating_duration_since(now);
        let allowed = self.interval * (self.burst.saturating_sub(1));
        if ahead > allowed {
            return Err(ahead - allowed);
        }
        *due = Some(at + self.interval);
        Ok(())
    }
}

/// A rate of N per period allows a burst of N requests, then one request every period / N.
impl From<Rate> for RateLimit {
    fn from(rate: Rate) -> Self {
        Self::new(rate.per / rate.jobs.max(1), rate.jobs)
    }
}

/// A single limit shared by all senders.
#[derive(Debug)]
pub(crate) struct RateLimiter {
    pace: RateLimit,
    due: Mutex<Due>,
}

impl RateLimiter {
    pub(crate) fn new(pace: RateLimit) -> Self {
        Self {
            pace,
            due: Mutex::default(),
        }
    }

    pub(crate) fn take(&self, now: Instant) -> Result<(), Duration> {
        self.pace.take(&mut locked(&self.due), now)
    }
}

/// A rate limit that applies to each peer separately.
#[derive(Debug)]
pub(crate) struct PeerRateLimiter {
    pace: RateLimit,
    max_peers: usize,
    generations: Mutex<Generations>,
}

/// Keeps peers in two maps, which bounds memory without a search for entries to evict. When `young` is full, it
/// replaces `old`, and peers that were only in `old` are forgotten.
#[derive(Debug, Default)]
struct Generations {
    young: HashMap<Peer, Due>,
    old: HashMap<Peer, Due>,
}

impl PeerRateLimiter {
    pub(crate) fn new(pace: RateLimit, max_peers: usize) -> Self {
        Self {
            pace,
            max_peers,
            generations: Mutex::default(),
        }
    }

    pub(crate) fn take(&self, peer: Peer, now: Instant) -> Result<(), Duration> {
        let mut generations = locked(&self.generations);
        self.pace.take(generations.due(peer, self.max_peers), now)
    }
}

impl Generations {
    fn due(&mut self, peer: Peer, max_peers: usize) -> &mut Due {
        if self.young.len() >= max_peers && !self.young.contains_key(&peer) {
            self.old = std::mem::take(&mut self.young);
        }
        let Self { young, old } = self;
        young
            .entry(peer)
            .or_insert_with(|| old.remove(&peer).flatten())
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn peer(number: u32) -> Peer {
        IpAddr::from(number.to_be_bytes()).into()
    }

    #[test]
    fn rate_limiter_allows_a_burst_and_then_one_request_per_interval() {
        let paced = RateLimiter::new(Rate::parse("60/m").unwrap().into());
        let start = Instant::now();
        assert_eq!((0..70).filter(|_| paced.take(start).is_ok()).count(), 60);
        assert_eq!(paced.take(start), Err(SECOND));
        assert_eq!(paced.take(start + SECOND / 2), Err(SECOND / 2));
        assert_eq!(
            paced.take(start + SECOND),
            Ok(()),
            "what was refused cost nothing"
        );
        assert!(paced.take(start + SECOND).is_err());
        let later = start + 3600 * SECOND;
        assert_eq!(
            (0..70).filter(|_| paced.take(later).is_ok()).count(),
            60,
            "silence saves up one burst"
        );
    }

    #[test]
    fn peers_are_limited_separately_and_tracked_in_bounded_memory() {
        let paced = PeerRateLimiter::new(Rate::parse("1/h").unwrap().into(), MAX_PEERS);
        let now = Instant::now();
        for number in 0..MAX_PEERS as u32 {
            assert_eq!(paced.take(peer(number), now), Ok(()));
        }
        assert!(paced.take(peer(7), now).is_err());
        assert_eq!(
            paced.take(peer(u32::MAX), now),
            Ok(()),
            "there is always room for one more"
        );
        assert!(
            paced.take(peer(7), now).is_err(),
            "who comes again is remembered"
        );
        for number in 0..3 * MAX_PEERS as u32 {
            let _ = paced.take(peer(number + 1_000_000), now);
        }
        let generations = paced.generations.lock().unwrap();
        assert!(generations.young.len() <= MAX_PEERS && generations.old.len() <= MAX_PEERS);
    }
}
