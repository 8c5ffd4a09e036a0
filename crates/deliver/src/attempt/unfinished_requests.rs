//! Keeps a lane waiting while the application may still be working on a request that hookgate has given up on.
//!
//! A timeout ends the request, but not the application's code. If the retry and the next event followed at once, that
//! code could write the older state last.

use std::borrow::Cow;
use std::time::Duration;

use hookgate_store::job::Outcome;
use hookgate_store::sql::queue::lanes::Sequence;

use super::{Attempt, AttemptResult};
use crate::handler::HandlerKind;

/// A proxy has given up on the application. Cloudflare says that with 524.
const PROXY_TIMEOUTS: [u16; 2] = [504, 524];

impl Attempt<'_> {
    /// How long the lane's next attempt must wait, if this one's request may still be running.
    pub(super) fn time_to_finish(&self, result: &AttemptResult) -> Option<Duration> {
        let handler = &self.claim.active.handler;
        let keeps_order = self.job.lane.is_some() && self.claim.sequence != Sequence::Newest;
        let must_wait =
            keeps_order && handler.kind == HandlerKind::Forward && may_still_run(result);

        // With the default timeout, a request has 75 seconds in all, which covers a dependency's timeout of a minute.
        let wait = handler.timeout.saturating_add(handler.timeout / 2);
        must_wait.then_some(wait.min(handler.policy.backoff_cap))
    }

    /// The outcome from which the retry's time follows. The time to finish counts like a `Retry-After`.
    pub(super) fn outcome_for_retry<'r>(&self, result: &'r AttemptResult) -> Cow<'r, Outcome> {
        let Some(wait) = self.time_to_finish(result) else {
            return Cow::Borrowed(&result.outcome);
        };
        let requested = match result.outcome {
            Outcome::Failed { retry_after } => retry_after,
            _ => None,
        };
        Cow::Owned(Outcome::Failed {
            retry_after: requested.max(Some(wait)),
        })
    }
}

fn may_still_run(result: &AttemptResult) -> bool {
    // A local command always has output, and is killed at its timeout.
    if result.output.is_some() && result.status.is_none() || result.exit.is_some() {
        return false;
    }
    match (&result.outcome, result.status) {
        (Outcome::Timeout, _) => true,
        (Outcome::Failed { .. }, Some(status)) => PROXY_TIMEOUTS.contains(&status),
        // A connection that failed or was closed has set `called`.
        (Outcome::Failed { .. }, None) => result.called.is_none(),
        _ => false,
    }
}
