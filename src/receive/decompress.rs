//! Decompresses bodies whose signature covers the decompressed content. Even a forged body must be decompressed before
//! it can be refused. A few kilobytes may expand to 64 MB, which takes a second. So each source's large bodies are
//! decompressed one at a time, to keep them from delaying other requests.

use std::time::Duration;

use hookgate_providers::{Coding, Provider, Request, SignedForm};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// A body that expands to at most this many bytes is decompressed at once, without waiting in the queue. Decompressing
/// it takes about a millisecond at most. Most events are smaller than this.
const SMALL: usize = 1 << 20;
/// How long a body that expands to more than [`SMALL`] bytes may wait in the queue for decompression. After that, the
/// sender is asked to retry.
const TIME_LIMIT: Duration = Duration::from_secs(2);

/// Lets the large bodies of a source be decompressed one at a time.
#[derive(Debug)]
pub(crate) struct DecompressionQueue(Semaphore);

impl DecompressionQueue {
    pub(crate) fn new() -> Self {
        Self(Semaphore::new(1))
    }

    /// Runs `verify`, which decompresses the request's body. Returns `None` if the wait for other large bodies times
    /// out.
    pub(crate) async fn run<T>(
        &self,
        provider: &Provider,
        request: &Request<'_>,
        verify: impl FnOnce() -> T,
    ) -> Option<T> {
        if !is_large(provider, request) {
            return Some(verify());
        }
        let _turn = timeout(TIME_LIMIT, self.0.acquire()).await.ok()?.ok()?;
        Some(match Handle::current().runtime_flavor() {
            // `block_in_place` would panic on a current-thread runtime, so call the function directly.
            RuntimeFlavor::CurrentThread => verify(),
            _ => tokio::task::block_in_place(verify),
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
