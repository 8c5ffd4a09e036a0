//! Asks a handler to stop what it has started, where dropping its future would not wait for that.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio_util::sync::CancellationToken;

/// The worker's request to end an attempt early. Only a handler with an `overtime` gets one.
#[derive(Debug, Default)]
pub struct Interruption {
    asked: CancellationToken,
    was_observed: AtomicBool,
}

impl Interruption {
    pub fn request(&self) {
        self.asked.cancel();
    }

    /// Waits for the request, for ever if there can be none. Once this has returned, the attempt is recorded as
    /// interrupted, whatever the handler returns.
    pub async fn wait(this: Option<&Self>) {
        let Some(this) = this else {
            return std::future::pending().await;
        };
        this.asked.cancelled().await;
        this.was_observed.store(true, Ordering::Relaxed);
    }

    pub(crate) fn was_observed(&self) -> bool {
        self.was_observed.load(Ordering::Relaxed)
    }
}
