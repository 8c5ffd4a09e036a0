//! Decompresses bodies whose signature covers the decompressed content. Such a body must be decompressed before a forged one can
//! be refused. A few kilobytes may expand to 64 MB, a second of work that must not delay other requests.

use std::time::Duration;

use hookgate_providers::{Coding, Provider, Request, SignedForm};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Bodies up to this decompressed size are opened without waiting. Most events are smaller, and this size takes about a
/// millisecond.
const SMALL: usize = 1 << 20;
/// How long a larger body waits for its turn. After that the sender is asked to try again.
const PATIENCE: Duration = Duration::from_secs(2);

/// Lets the large bodies of a source be decompressed one at a time.
#[derive(Debug)]
pub(crate) struct Opening {
    turn: Semaphore,
}

impl Opening {
    pub(crate) fn new() -> Self {
        Self { turn: Semaphore::new(1) }
    }

    /// Runs `judge`, which decompresses the request's body. `None` if its turn did not come in time.
    pub(crate) async fn open<T>(
        &self,
        provider: &Provider,
        request: &Request<'_>,
        judge: impl FnOnce() -> T,
    ) -> Option<T> {
        if !is_large(provider, request) {
            return Some(judge());
        }
        let _turn = timeout(PATIENCE, self.turn.acquire()).await.ok()?.ok()?;
        Some(match Handle::current().runtime_flavor() {
            // A current-thread runtime has no other thread to move the remaining tasks to.
            RuntimeFlavor::CurrentThread => judge(),
            _ => tokio::task::block_in_place(judge),
        })
    }
}

fn is_large(provider: &Provider, request: &Request<'_>) -> bool {
    if provider.signed == SignedForm::Received {
        return false;
    }
    match Coding::of(request.headers) {
        None | Some(Coding::Identity) => false,
        Some(coding) => coding.decode_beginning(request.body, SMALL + 1).len() > SMALL,
    }
}
