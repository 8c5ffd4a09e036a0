//! The mock's in-memory state: keys with their responses, effect counters, and a log of all requests.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use hookgate_idempotency::contract::Taken;
use http::{HeaderMap, StatusCode};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::routes::Routes;

/// A request that the mock received, and its outcome.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Call {
    /// The HTTP method.
    pub method: String,
    /// The request path, without the query.
    pub path: String,
    /// The request's `Idempotency-Key`, if it had a valid one.
    pub key: Option<String>,
    /// The response status.
    pub status: u16,
    /// Whether the request took effect.
    pub effect: bool,
    /// Whether the mock replayed a stored response.
    pub replayed: bool,
    /// Whether the mock dropped the response.
    pub lost: bool,
}

/// A stored response, which is sent again when the request is retried.
#[derive(Debug, Clone)]
pub(super) struct Stored {
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
}

/// A route's index and an idempotency key.
pub(super) type Scope = (usize, String);
/// A hash of a request, used to detect a key that is reused for a different request.
pub(super) type Fingerprint = [u8; 16];

/// A claimed key. It has no answer while its request runs.
struct Entry {
    fingerprint: Fingerprint,
    answer: Option<Stored>,
}

pub(super) struct Memory {
    inner: Mutex<Inner>,
    /// Notified when a request finishes, to wake retries that are waiting for it.
    finished: Notify,
}

#[derive(Default)]
struct Inner {
    keys: HashMap<Scope, Entry>,
    tries: HashMap<Scope, u64>,
    /// The number of requests that took effect, for each route.
    effects: Vec<u64>,
    calls: Vec<Call>,
}

impl Memory {
    pub(super) fn new(routes: &Routes) -> Self {
        let inner = Inner {
            effects: vec![0; routes.routes.len()],
            ..Inner::default()
        };
        Self {
            inner: Mutex::new(inner),
            finished: Notify::new(),
        }
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tries to claim the key. If another request with the key is running, waits up to `time_limit` for it to finish.
    /// After `None`, the request holds the key until it calls [`Self::finish`].
    pub(super) async fn claim(
        &self,
        scope: &Scope,
        fingerprint: Fingerprint,
        time_limit: Duration,
    ) -> Option<Taken> {
        let until = Instant::now() + time_limit;
        loop {
            // Create the future before checking the key, so that a notification sent in between is not missed.
            let finished = self.finished.notified();
            let claim = self.claim_now(scope, fingerprint);
            let is_running = matches!(claim, Some(Taken::Running));
            if !is_running || timeout_at(until, finished).await.is_err() {
                return claim;
            }
        }
    }

    fn claim_now(&self, scope: &Scope, fingerprint: Fingerprint) -> Option<Taken> {
        let mut inner = self.inner();
        let Some(first) = inner.keys.get(scope) else {
            inner.keys.insert(
                scope.clone(),
                Entry {
                    fingerprint,
                    answer: None,
                },
            );
            return None;
        };
        Some(
            first
                .answer
                .clone()
                .map_or(Taken::Running, Taken::answered)
                .if_same(&first.fingerprint, fingerprint),
        )
    }

    /// Stores the response for a claimed key. If `answer` is `None`, releases the key instead.
    pub(super) fn finish(&self, scope: Scope, fingerprint: Fingerprint, answer: Option<Stored>) {
        let mut inner = self.inner();
        match answer {
            Some(_) => inner.keys.insert(
                scope,
                Entry {
                    fingerprint,
                    answer,
                },
            ),
            None => inner.keys.remove(&scope),
        };
        drop(inner);
        self.finished.notify_waiters();
    }

    /// Counts an attempt and returns its number, starting at 1.
    pub(super) fn count_try(&self, scope: &Scope) -> u64 {
        let mut inner = self.inner();
        let tries = inner.tries.entry(scope.clone()).or_default();
        *tries += 1;
        *tries
    }

    /// Records that a request to `route` took effect. Returns the new total across all routes.
    pub(super) fn count_effect(&self, route: usize) -> u64 {
        let mut inner = self.inner();
        if let Some(effects) = inner.effects.get_mut(route) {
            *effects += 1;
        }
        inner.effects.iter().sum()
    }

    pub(super) fn record(&self, call: Call) {
        self.inner().calls.push(call);
    }

    pub(super) fn calls(&self) -> Vec<Call> {
        self.inner().calls.clone()
    }

    /// Builds the JSON response for `/mock/state`.
    pub(super) fn state(&self, routes: &Routes) -> Value {
        let inner = self.inner();
        let by_route = routes.routes.iter().zip(&inner.effects);
        let by_route = by_route
            .map(|(route, effects)| json!({"method": route.method.as_str(), "path": route.path, "effects": effects}));
        json!({
            "effects": inner.effects.iter().sum::<u64>(),
            "routes": by_route.collect::<Vec<_>>(),
            "calls": inner.calls,
        })
    }
}
