//! The `Idempotency` layer and its settings.

use std::sync::Arc;
use std::time::Duration;

use axum::http::HeaderName;
use sqlx::PgPool;
use tokio::sync::Semaphore;

use crate::Horizons;
use crate::fingerprint::Covers;
use crate::running::Running;
use crate::store::Lifetimes;

/// The default limit on retries that are waiting for their original request to finish.
const DEFAULT_MAX_WAITERS: usize = 32;
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Adds support for idempotency keys to the handlers of a `Router`. Add it as a layer, and take a
/// [`Claim`](crate::Claim) or an [`Effect`](crate::Effect) in the handler.
///
/// Clones share one limit on the number of waiting requests (see [`Idempotency::waiting`]).
#[derive(Debug, Clone)]
pub struct Idempotency {
    pub(crate) pool: PgPool,
    pub(crate) optional: bool,
    pub(crate) covers: Covers,
    pub(crate) lifetimes: Lifetimes,
    pub(crate) lease: Duration,
    pub(crate) downstream_memory: Duration,
    pub(crate) longest_request: usize,
    pub(crate) longest_answer: usize,
    pub(crate) longest_wait: Duration,
    pub(crate) waiters: Arc<Semaphore>,
    pub(crate) running: Arc<Running>,
}

impl Idempotency {
    /// Creates a layer that stores idempotency keys in the database of `pool`. Run [`migrate`](crate::migrate) on that
    /// database first.
    pub fn new(pool: PgPool) -> Self {
        Self {
            pool,
            optional: false,
            covers: Covers::default(),
            lifetimes: Lifetimes {
                answer: DAY,
                record: DAY,
            },
            lease: Duration::from_secs(60),
            downstream_memory: Duration::ZERO,
            longest_request: 1 << 20,
            longest_answer: 64 << 10,
            longest_wait: Duration::from_secs(10),
            waiters: Arc::new(Semaphore::new(DEFAULT_MAX_WAITERS)),
            running: Arc::default(),
        }
    }

    /// Accepts requests without a key, for callers that don't send one yet. Each of them gets a random key, so it runs
    /// every time. By default such requests get 400.
    #[must_use]
    pub fn optional(mut self) -> Self {
        self.optional = true;
        self
    }

    /// Adds a header to the fingerprint. By default, no headers are compared.
    #[must_use]
    pub fn compare_header(mut self, name: HeaderName) -> Self {
        self.covers.headers.push(name);
        self
    }

    /// Compares only these members of a JSON body, named by JSON pointers such as `/order/id`. By default, the whole
    /// body is compared.
    #[must_use]
    pub fn compare_only<P: Into<String>>(mut self, pointers: impl IntoIterator<Item = P>) -> Self {
        self.covers.pointers = pointers.into_iter().map(Into::into).collect();
        self
    }

    /// Sets the maximum size of a request body, in bytes. The default is 1 MiB. The body stays in memory while the
    /// handler runs.
    #[must_use]
    pub fn longest_request(mut self, bytes: usize) -> Self {
        self.longest_request = bytes;
        self
    }

    /// Sets the maximum size of a stored response body, in bytes. The default is 64 KiB. For a larger or streaming
    /// response, only `Location` is stored.
    #[must_use]
    pub fn longest_answer(mut self, bytes: usize) -> Self {
        self.longest_answer = bytes;
        self
    }

    /// Sets the limits for `Prefer: wait=N`, the header with which a retry asks to wait until the original request
    /// finishes. Each retry waits for at most `longest` (default: ten seconds). At most `requests` retries wait at a
    /// time (default: 32). Further retries get 409 immediately.
    #[must_use]
    pub fn waiting(mut self, longest: Duration, requests: usize) -> Self {
        self.longest_wait = longest;
        self.waiters = Arc::new(Semaphore::new(requests));
        self
    }
    /// Sets how long retries get the stored response. The default is 24 hours.
    #[must_use]
    pub fn keep_answers(mut self, time: Duration) -> Self {
        self.lifetimes.answer = time;
        self
    }

    /// Sets how long idempotency keys are retained: for the longest duration in `horizons`, and at least as long as the
    /// stored response. The default is 24 hours. If the response has expired but the key has not, a retry gets 410 with
    /// the response's `Location`.
    #[must_use]
    pub fn keep_records(mut self, horizons: Horizons) -> Self {
        self.lifetimes.record = horizons.longest();
        self
    }

    /// Sets how long an [`Effect`](crate::Effect) handler holds its idempotency key. The default is one minute. Choose
    /// more than the handler's timeout, because the lease expires even while the handler runs. The key is then
    /// released, or marked uncertain if the external call has begun.
    #[must_use]
    pub fn lease(mut self, time: Duration) -> Self {
        self.lease = time;
        self
    }

    /// Tells the layer how long the external systems that your [`Effect`](crate::Effect) handlers call remember an
    /// idempotency key. Within this time, those systems detect duplicates, so a request with an unknown outcome can
    /// safely run again. With the default of zero, an operator must resolve such requests.
    #[must_use]
    pub fn downstream_memory(mut self, time: Duration) -> Self {
        self.downstream_memory = time;
        self
    }
}
