//! Caches fetched keys, and records when each fetch was last attempted. This module reads no clock: callers pass in the
//! current time.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, Shared};
use tokio::time::Instant;

use super::Unavailable;
use super::outbound::Fetched;

/// The maximum number of cached keys. A fetched key has at most 256 kB, so the cache uses at most 32 MB. Entries
/// without a key (pending or failed fetches) are counted separately, and are also limited to this number.
const MAX_ENTRIES: usize = 128;
/// Pause after a failure before the host is tried again.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// The shortest time between two fetches that are triggered by requests naming an unknown key.
const MIN_RENEW_INTERVAL: Duration = Duration::from_secs(60);

/// A fetch under way, which any number of requests can await.
pub(super) type KeyFetch = Shared<BoxFuture<'static, Result<Arc<[u8]>, Unavailable>>>;

/// The result of looking up a key in the cache.
#[derive(Debug)]
pub(super) enum CacheLookup {
    /// The key is cached and still fresh.
    Fresh(Arc<[u8]>),
    /// The cached key is stale but usable. If `refresh` is set, the caller should refetch the key in the background.
    Stale { bytes: Arc<[u8]>, refresh: bool },
    /// The key is already being fetched, and the caller should await that fetch.
    InFlight(KeyFetch),
    /// A fetch failed recently, and it is too early to retry.
    Failed,
    /// Nothing usable is cached, so fetch the key.
    Nothing,
}

/// The action to take when a request names a key that is not in the cached key set.
#[derive(Debug)]
pub(super) enum Renewal {
    /// A newer key set is already in the cache.
    Cached(Arc<[u8]>),
    /// The keys are already being refetched, and the caller should await that fetch.
    InFlight(KeyFetch),
    /// Fetch the keys again.
    Due,
    /// The key may have been published since the last fetch, but the rate limit does not allow another fetch yet.
    NotYet,
    /// The key does not exist: it is missing from a key set that was fetched after the request arrived.
    Nothing,
}

#[derive(Debug, Default)]
pub(super) struct KeyCache(HashMap<String, CacheEntry>);

#[derive(Debug)]
struct CacheEntry {
    cached: Option<CachedKey>,
    fetch: Option<KeyFetch>,
    tried: Instant,
    failed: Option<Instant>,
    used: Instant,
}

#[derive(Debug)]
struct CachedKey {
    bytes: Arc<[u8]>,
    requested_at: Instant,
    fresh_until: Instant,
    usable_until: Instant,
}

impl CacheEntry {
    /// The fetch in progress, if any. A fetch normally unregisters itself when it ends. If its task panicked, the
    /// finished fetch is still registered, and is ignored here.
    fn running_fetch(&self) -> Option<&KeyFetch> {
        self.fetch.as_ref().filter(|fetch| fetch.peek().is_none())
    }
}

impl KeyCache {
    pub(super) fn lookup(&mut self, id: &str, now: Instant) -> CacheLookup {
        let Some(entry) = self.0.get_mut(id) else {
            return CacheLookup::Nothing;
        };
        entry.used = now;
        let failed = entry.failed.is_some_and(|at| now < at + RETRY_DELAY);
        match &entry.cached {
            Some(cached) if now < cached.fresh_until => {
                return CacheLookup::Fresh(Arc::clone(&cached.bytes));
            }
            Some(cached) if now < cached.usable_until => {
                let refresh = !failed && entry.running_fetch().is_none();
                return CacheLookup::Stale {
                    bytes: Arc::clone(&cached.bytes),
                    refresh,
                };
            }
            _ => {}
        }

        match entry.running_fetch() {
            Some(fetch) => CacheLookup::InFlight(fetch.clone()),
            None if failed => CacheLookup::Failed,
            None => CacheLookup::Nothing,
        }
    }

    /// Decides how to get a newer key set than `known`. `since` is the arrival time of the request that needs it.
    pub(super) fn newer(
        &self,
        id: &str,
        known: &Arc<[u8]>,
        since: Instant,
        now: Instant,
    ) -> Renewal {
        let Some(entry) = self.0.get(id) else {
            return Renewal::Due;
        };

        match &entry.cached {
            Some(cached) if !Arc::ptr_eq(&cached.bytes, known) => {
                return Renewal::Cached(Arc::clone(&cached.bytes));
            }
            Some(cached) if cached.requested_at >= since => return Renewal::Nothing,
            _ => {}
        }

        match entry.running_fetch() {
            Some(fetch) => Renewal::InFlight(fetch.clone()),
            None if now < entry.tried + MIN_RENEW_INTERVAL => Renewal::NotYet,
            None => Renewal::Due,
        }
    }

    /// Makes room to register a fetch. Never evicts a cached key: if it did, any sender could empty the cache by
    /// triggering fetches that fail. Returns `false` if too many fetches are in progress.
    pub(super) fn make_room(&mut self, id: &str) -> bool {
        self.0.contains_key(id) || self.evict_if_full(|entry| entry.cached.is_none())
    }

    /// Makes room among the entries that `is_in_group` selects. If there are `MAX_ENTRIES` of them, evicts the least recently
    /// used entry that has no fetch in progress. Returns whether there is room now.
    fn evict_if_full(&mut self, is_in_group: fn(&CacheEntry) -> bool) -> bool {
        if self.0.values().filter(|entry| is_in_group(entry)).count() < MAX_ENTRIES {
            return true;
        }
        let idle = self
            .0
            .iter()
            .filter(|(_, entry)| is_in_group(entry) && entry.running_fetch().is_none());
        let Some(last) = idle
            .min_by_key(|(_, entry)| entry.used)
            .map(|(id, _)| id.clone())
        else {
            return false;
        };
        self.0.remove(&last);
        true
    }

    pub(super) fn start_fetch(&mut self, id: String, fetch: KeyFetch, now: Instant) {
        let entry = self.0.entry(id).or_insert_with(|| CacheEntry {
            cached: None,
            fetch: None,
            tried: now,
            failed: None,
            used: now,
        });
        entry.fetch = Some(fetch);
        entry.tried = now;
    }

    /// Stores the outcome of a fetch. If the fetch failed, the previously cached key is kept.
    pub(super) fn finish_fetch(
        &mut self,
        id: &str,
        fetched: Option<Fetched>,
        now: Instant,
    ) -> Result<Arc<[u8]>, Unavailable> {
        if fetched.is_some() && self.0.get(id).is_some_and(|entry| entry.cached.is_none()) {
            // `evict_if_full` always makes room here. It fails only if all `MAX_ENTRIES` cached keys are being refetched, and
            // far fewer fetches run at once.
            self.evict_if_full(|entry| entry.cached.is_some());
        }

        let entry = self.0.get_mut(id).ok_or(Unavailable)?;
        entry.fetch = None;
        let Some(fetched) = fetched else {
            entry.failed = Some(now);
            return Err(Unavailable);
        };

        let bytes: Arc<[u8]> = fetched.bytes.into();
        entry.failed = None;
        entry.cached = Some(CachedKey {
            bytes: Arc::clone(&bytes),
            requested_at: entry.tried,
            fresh_until: now + fetched.fresh_for,
            usable_until: now + fetched.usable_for,
        });
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);
    const SECOND: Duration = Duration::from_secs(1);

    fn under_way() -> KeyFetch {
        std::future::pending().boxed().shared()
    }

    fn fetch(cache: &mut KeyCache, id: &str, answer: Option<&str>, now: Instant) {
        assert!(cache.make_room(id));
        cache.start_fetch(id.to_owned(), under_way(), now);
        let fetched = answer.map(|text| Fetched {
            bytes: text.into(),
            fresh_for: HOUR,
            usable_for: 25 * HOUR,
        });
        let _ = cache.finish_fetch(id, fetched, now);
    }

    fn lookup(cache: &mut KeyCache, id: &str, now: Instant) -> String {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        match cache.lookup(id, now) {
            CacheLookup::Fresh(bytes) => format!("fresh {}", text(&bytes)),
            CacheLookup::Stale {
                bytes,
                refresh: true,
            } => format!("stale {}, refresh", text(&bytes)),
            CacheLookup::Stale {
                bytes,
                refresh: false,
            } => format!("stale {}", text(&bytes)),
            CacheLookup::InFlight(_) => "awaited".to_owned(),
            CacheLookup::Failed => "failed".to_owned(),
            CacheLookup::Nothing => "nothing".to_owned(),
        }
    }

    fn newer(cache: &KeyCache, known: &Arc<[u8]>, since: Instant, now: Instant) -> &'static str {
        match cache.newer("k", known, since, now) {
            Renewal::Cached(_) => "there",
            Renewal::InFlight(_) => "awaited",
            Renewal::Due => "due",
            Renewal::NotYet => "not yet",
            Renewal::Nothing => "nothing",
        }
    }

    fn cached(cache: &KeyCache) -> Arc<[u8]> {
        Arc::clone(&cache.0["k"].cached.as_ref().unwrap().bytes)
    }

    #[test]
    fn cached_key_is_fresh_for_an_hour_and_stale_for_a_day() {
        let (mut cache, t0) = (KeyCache::default(), Instant::now());
        assert_eq!(lookup(&mut cache, "k", t0), "nothing");
        fetch(&mut cache, "k", Some("v1"), t0);
        assert_eq!(lookup(&mut cache, "k", t0 + HOUR - SECOND), "fresh v1");
        assert_eq!(lookup(&mut cache, "k", t0 + HOUR), "stale v1, refresh");
        assert_eq!(
            lookup(&mut cache, "k", t0 + 25 * HOUR - SECOND),
            "stale v1, refresh"
        );
        assert_eq!(lookup(&mut cache, "k", t0 + 25 * HOUR), "nothing");
        fetch(&mut cache, "k", Some("v2"), t0 + 2 * HOUR);
        assert_eq!(lookup(&mut cache, "k", t0 + 2 * HOUR), "fresh v2");
    }

    #[test]
    fn failed_fetch_is_cached_for_10_seconds_and_keeps_the_stale_key() {
        let (mut cache, t0) = (KeyCache::default(), Instant::now());
        fetch(&mut cache, "k", None, t0);
        assert_eq!(lookup(&mut cache, "k", t0 + 9 * SECOND), "failed");
        assert_eq!(lookup(&mut cache, "k", t0 + 10 * SECOND), "nothing");
        fetch(&mut cache, "k", Some("v1"), t0);
        fetch(&mut cache, "k", None, t0 + HOUR);
        assert_eq!(
            lookup(&mut cache, "k", t0 + HOUR + SECOND),
            "stale v1",
            "the host was asked a moment ago"
        );
        assert_eq!(
            lookup(&mut cache, "k", t0 + HOUR + 10 * SECOND),
            "stale v1, refresh"
        );
    }

    #[test]
    fn requests_share_a_fetch_unless_it_crashed() {
        let (mut cache, t0) = (KeyCache::default(), Instant::now());
        cache.start_fetch("k".to_owned(), under_way(), t0);
        assert_eq!(lookup(&mut cache, "k", t0), "awaited");
        let crashed = std::future::ready(Err(Unavailable)).boxed().shared();
        let _ = crashed.clone().now_or_never();
        cache.start_fetch("k".to_owned(), crashed, t0);
        assert_eq!(lookup(&mut cache, "k", t0), "nothing");
    }

    #[test]
    fn fresh_key_is_refetched_at_most_once_a_minute() {
        let (mut cache, t0) = (KeyCache::default(), Instant::now());
        fetch(&mut cache, "k", Some("v1"), t0);
        let known = cached(&cache);
        let at = |cache: &KeyCache, now| newer(cache, &known, now, now);
        assert_eq!(at(&cache, t0 + 59 * SECOND), "not yet");
        assert_eq!(at(&cache, t0 + 60 * SECOND), "due");
        fetch(&mut cache, "k", None, t0 + 60 * SECOND);
        assert_eq!(
            at(&cache, t0 + 119 * SECOND),
            "not yet",
            "a failure counts too"
        );
        assert_eq!(at(&cache, t0 + 120 * SECOND), "due");
    }

    #[test]
    fn key_is_unknown_only_if_a_fetch_started_after_the_request_lacks_it() {
        let (mut cache, t0) = (KeyCache::default(), Instant::now());
        fetch(&mut cache, "k", Some("v1"), t0);
        let known = cached(&cache);
        assert_eq!(newer(&cache, &known, t0, t0 + SECOND), "nothing");
        cache.start_fetch("k".to_owned(), under_way(), t0 + HOUR);
        assert_eq!(
            newer(&cache, &known, t0 + HOUR + SECOND, t0 + HOUR + SECOND),
            "awaited"
        );
        fetch(&mut cache, "k", Some("v2"), t0 + HOUR);
        assert_eq!(
            newer(&cache, &known, t0 + HOUR + SECOND, t0 + HOUR + SECOND),
            "there"
        );
        let known = cached(&cache);
        assert_eq!(
            newer(&cache, &known, t0 + HOUR + SECOND, t0 + HOUR + SECOND),
            "not yet"
        );
        fetch(&mut cache, "k", None, t0 + HOUR + 2 * SECOND);
        assert_eq!(
            newer(&cache, &known, t0 + HOUR + SECOND, t0 + HOUR + 3 * SECOND),
            "not yet",
            "it failed"
        );
    }

    #[test]
    fn cache_is_bounded_and_failed_fetches_do_not_evict_keys() {
        let (mut cache, t0) = (KeyCache::default(), Instant::now());
        fetch(&mut cache, "honest", Some("v"), t0);
        for n in 0..10 * MAX_ENTRIES {
            fetch(&mut cache, &format!("bogus {n}"), None, t0 + SECOND);
        }
        assert_eq!(cache.0.len(), MAX_ENTRIES + 1);
        assert_eq!(lookup(&mut cache, "honest", t0 + SECOND), "fresh v");
        for n in 0..MAX_ENTRIES {
            assert!(cache.make_room(&format!("slow {n}")));
            cache.start_fetch(format!("slow {n}"), under_way(), t0 + SECOND);
        }
        assert!(
            !cache.make_room("one more"),
            "nothing that others wait for is dropped"
        );
    }

    #[test]
    fn a_full_cache_evicts_a_key_only_after_a_successful_fetch() {
        let (mut cache, t0) = (KeyCache::default(), Instant::now());
        fetch(&mut cache, "oldest", Some("v"), t0);
        for n in 1..MAX_ENTRIES {
            fetch(&mut cache, &format!("key {n}"), Some("v"), t0 + SECOND);
        }
        fetch(&mut cache, "bogus", None, t0 + SECOND);
        fetch(&mut cache, "key 1", Some("v2"), t0 + SECOND);
        assert!(cache.0.contains_key("oldest"));
        assert_eq!(lookup(&mut cache, "bogus", t0 + SECOND), "failed");
        fetch(&mut cache, "new", Some("v"), t0 + SECOND);
        assert!(!cache.0.contains_key("oldest"));
        assert_eq!(
            cache
                .0
                .values()
                .filter(|entry| entry.cached.is_some())
                .count(),
            MAX_ENTRIES
        );
    }
}
