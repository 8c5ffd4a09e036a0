//! Fails a job that the application reports as unhandled, if the handler has accepted the event's type before.
//!
//! The function is probably missing because of a rollback, or because an old process answered during a deploy. So the job
//! is retried like any other that fails. `hookgate handlers forget-type` says that the function is gone for good.

use hookgate_store::job::Outcome;

use super::{Attempt, AttemptResult};

impl Attempt<'_> {
    /// If the handler's types can't be read, the job fails too, and its next attempt decides.
    pub(super) async fn fail_if_no_longer_handled(&self, result: &mut AttemptResult) {
        if result.outcome != Outcome::Unhandled || Box::pin(self.has_unknown_type()).await {
            return;
        }

        result.outcome = Outcome::NoLongerHandled;
        result.called = Some(false);
        result.error = Some(format!(
            "the application no longer has a function for this event type. If you removed it on purpose, run \
             `hookgate handlers forget-type {} TYPE`",
            self.claim.active.handler.name
        ));
    }
}
