//! Keeps a handler that uses `Effect` running after its client disconnects.
//!
//! Cancelling such a handler would leave the outcome of its external call unknown. All other handlers are cancelled on
//! disconnect, as usual.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::timeout;

use crate::call::Call;

/// Wraps a handler's future. If the wrapper is dropped early and the handler uses `Effect`, the handler continues in a
/// background task.
pub(crate) struct Persistent<T: Send + 'static> {
    handler: Option<Pin<Box<dyn Future<Output = T> + Send>>>,
    call: Call,
    /// The maximum time that the handler keeps running after its caller has disconnected.
    longest: Duration,
}

impl<T: Send + 'static> Persistent<T> {
    pub(crate) fn new(
        handler: impl Future<Output = T> + Send + 'static,
        call: Call,
        longest: Duration,
    ) -> Self {
        Self {
            handler: Some(Box::pin(handler)),
            call,
            longest,
        }
    }
}

impl<T: Send + 'static> Future for Persistent<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        // Take the handler out of `self` while polling it. Otherwise, after a panic, `drop` could move the panicked
        // handler to a background task and poll it again.
        let Some(mut handler) = self.handler.take() else {
            return Poll::Pending;
        };
        let polled = handler.as_mut().poll(context);
        if polled.is_pending() {
            self.handler = Some(handler);
        }
        polled
    }
}

impl<T: Send + 'static> Drop for Persistent<T> {
    fn drop(&mut self) {
        if let Some(handler) = self.handler.take()
            && self.call.is_effect()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(timeout(self.longest, handler));
        }
    }
}
