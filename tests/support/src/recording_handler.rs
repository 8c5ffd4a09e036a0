//! A handler that reports its runs to the test.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use hookgate::{Context, Handler, HandlerError, Named, Raw};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use uuid::Uuid;

use super::eventually::TIME_LIMIT;

/// Receives the delivery id of each call to a `recording_handler`.
pub struct Runs(UnboundedReceiver<Uuid>);

impl Runs {
    /// Waits for the next run. Returns the id of its delivery.
    pub async fn next(&mut self) -> String {
        let run = tokio::time::timeout(TIME_LIMIT, self.0.recv()).await;
        run.expect("the handler never ran")
            .expect("the handler is there")
            .to_string()
    }

    /// Returns the delivery id of the next unread handler call, if any, without waiting.
    pub fn try_next(&mut self) -> Option<String> {
        self.0.try_recv().ok().map(|id| id.to_string())
    }
}

/// A handler that succeeds. Also returns its runs, each with the id of its delivery.
pub fn recording_handler(handler: Named) -> (Handler, Runs) {
    failing_first(handler, 0, || HandlerError::because("never"))
}

/// Like `recording_handler`, but the handler's first `failures` calls return `error()`.
pub fn failing_first(
    handler: Named,
    failures: u32,
    error: fn() -> HandlerError,
) -> (Handler, Runs) {
    let (sender, runs) = unbounded_channel();
    let left = Arc::new(AtomicU32::new(failures));
    let handler = handler.run(move |_: Raw, cx: &mut Context| {
        let _ = sender.send(cx.delivery().id());
        let fails = left
            .try_update(Ordering::SeqCst, Ordering::SeqCst, |left| {
                left.checked_sub(1)
            })
            .is_ok();
        async move { if fails { Err(error()) } else { Ok(()) } }
    });
    (handler, Runs(runs))
}

/// A handler that takes no event. Handlers that are added later are then not the source's first, and so get no earlier events.
pub fn idle_handler(source: &str) -> Handler {
    recording_handler(hookgate::on(source, &["never.sent"]).name("idle")).0
}
