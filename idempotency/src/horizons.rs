//! Determines how long idempotency keys must be retained.

use std::time::Duration;

/// The maximum delay after which a duplicate request can arrive, for each cause of duplicates.
///
/// A finished request's key is retained for the longest of these delays. During that time, a retry never runs the
/// handler again.
#[derive(Debug, Clone, Copy, Default)]
pub struct Horizons {
    /// How long the caller keeps retrying.
    pub client_retries: Duration,
    /// How long a queue between the caller and this service may redeliver the request.
    pub queue: Duration,
    /// How long a provider may resend the webhook that triggers the request.
    pub webhooks: Duration,
    /// How long an operator may replay old events.
    pub operator_replay: Duration,
    /// How long a payment may take to be settled, disputed or reconciled.
    pub settlement: Duration,
}

impl Horizons {
    pub(crate) fn longest(self) -> Duration {
        let Self {
            client_retries,
            queue,
            webhooks,
            operator_replay,
            settlement,
        } = self;
        [client_retries, queue, webhooks, operator_replay, settlement]
            .into_iter()
            .max()
            .unwrap_or_default()
    }
}
