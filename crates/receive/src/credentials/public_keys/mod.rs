//! Fetches and caches the public keys that providers publish and rotate. A stale key stays in use for a while if its
//! host fails.
//!
//! Promises:
//!
//! - Each key has at most one fetch under way, shared by all requests that need it. A fetch has a timeout of a few
//!   seconds and a size limit.
//! - Only public hosts are contacted, over https and without redirects. Behind `outbound.proxy`, the proxy resolves
//!   their names.
//! - If a key's host fails, the stale key stays in use for up to a day, unless the provider sets a shorter limit.
//! - Memory is bounded. A failed fetch never evicts a cached key.
//!
//! Any sender can trigger a fetch. To limit fetches, `hookgate-providers` asks for a key only after all checks that
//! need no key have passed.

mod key_cache;
mod outbound;

use std::sync::{Arc, Mutex};

use futures_util::FutureExt;
use hookgate_base::locked;
use hookgate_providers::KeyRequest;
use hookgate_telemetry as telemetry;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use key_cache::{CacheLookup, KeyCache, KeyFetch, Renewal};
pub(crate) use outbound::FetchError;
use outbound::KeyServerRequest;
pub use outbound::{Outbound, TestServer};

/// The maximum number of concurrent fetches. A limit is needed, because any sender can trigger a fetch by naming a key
/// on a provider's host.
const MAX_CONCURRENT_FETCHES: usize = 16;

/// The error for a public key that is temporarily unavailable. The request that needs the key may still be valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unavailable;

/// Fetches and caches providers' public keys.
#[derive(Debug)]
pub struct KeyStore {
    outbound: Outbound,
    cache: Mutex<KeyCache>,
    slots: Arc<Semaphore>,
}

impl KeyStore {
    pub fn new(outbound: Outbound) -> Arc<Self> {
        Arc::new(Self {
            outbound,
            cache: Mutex::default(),
            slots: Arc::new(Semaphore::new(MAX_CONCURRENT_FETCHES)),
        })
    }

    /// Returns the key server's response to `request`, from the cache if possible.
    pub async fn get(self: &Arc<Self>, request: &KeyRequest) -> Result<Arc<[u8]>, Unavailable> {
        let wanted = KeyServerRequest::new(request);
        let fetch = {
            let mut cache = locked(&self.cache);
            match cache.lookup(&wanted.id, Instant::now()) {
                CacheLookup::Fresh(bytes) => return Ok(bytes),
                CacheLookup::Stale { bytes, refresh } => {
                    if refresh {
                        // The caller gets the stale key at once. The refresh only benefits later requests.
                        let _ = self.spawn_fetch(&mut cache, wanted);
                    }
                    return Ok(bytes);
                }
                CacheLookup::InFlight(fetch) => fetch,
                CacheLookup::Failed => return Err(Unavailable),
                CacheLookup::Nothing => self.spawn_fetch(&mut cache, wanted)?,
            }
        };
        fetch.await
    }

    /// Refetches a provider's keys, because the cached response `known` lacks the key that a webhook names. `since` is
    /// the webhook's arrival time. Returns `None` if `known` is up to date.
    ///
    /// Fetches at most once a minute, because any sender can name a key that does not exist.
    pub(crate) async fn renew(
        self: &Arc<Self>,
        request: &KeyRequest,
        known: &Arc<[u8]>,
        since: Instant,
    ) -> Result<Option<Arc<[u8]>>, Unavailable> {
        let wanted = KeyServerRequest::new(request);
        let fetch = {
            let mut cache = locked(&self.cache);
            match cache.newer(&wanted.id, known, since, Instant::now()) {
                Renewal::Cached(bytes) => return Ok(Some(bytes)),
                Renewal::Nothing => return Ok(None),
                Renewal::NotYet => return Err(Unavailable),
                Renewal::InFlight(fetch) => fetch,
                Renewal::Due => self.spawn_fetch(&mut cache, wanted)?,
            }
        };
        fetch.await.map(Some)
    }

    /// Requests a URL, such as a subscription's confirmation link, and discards the response.
    pub(crate) async fn visit(&self, url: &str) -> Result<(), FetchError> {
        let _slot = self.slots.try_acquire().map_err(|_| FetchError::Busy)?;
        self.outbound
            .fetch(&KeyServerRequest::get(String::new(), url.to_owned()))
            .await
            .map(drop)
    }

    /// Starts a fetch in its own task, which outlives the caller because other requests may wait for the same key. The
    /// cache stays locked until the fetch is registered, so the task can't store its result before then.
    fn spawn_fetch(
        self: &Arc<Self>,
        cache: &mut KeyCache,
        wanted: KeyServerRequest,
    ) -> Result<KeyFetch, Unavailable> {
        let slot = Arc::clone(&self.slots)
            .try_acquire_owned()
            .map_err(|_| Unavailable)?;
        if !cache.make_room(&wanted.id) {
            return Err(Unavailable);
        }

        let store = Arc::clone(self);
        let id = wanted.id.clone();
        let task = tokio::spawn(async move {
            let fetched = store.outbound.fetch(&wanted).await;
            drop(slot);
            let outcome = if fetched.is_ok() { "fetched" } else { "failed" };
            metrics::counter!(telemetry::KEY_FETCHES, "outcome" => outcome).increment(1);
            if let Err(failure) = &fetched {
                tracing::warn!(
                    host = wanted.host(),
                    error = failure as &dyn std::error::Error,
                    "key.fetch_failed"
                );
            }
            locked(&store.cache).finish_fetch(&wanted.id, fetched.ok(), Instant::now())
        });
        let fetch = async move { task.await.unwrap_or(Err(Unavailable)) }
            .boxed()
            .shared();
        cache.start_fetch(id, fetch.clone(), Instant::now());
        Ok(fetch)
    }
}
