//! Describes why an attempt failed, for the handler's state and its alert. This module does no I/O.

use hookgate_config::show_duration;
use hookgate_store::handler_state::Cause;
use hookgate_store::job::Outcome;
use hookgate_store::sql::queue::dead::describe_exit;
use hookgate_store::sql::storable;

use super::AttemptResult;
use crate::handler::{Handler, HandlerKind};

const MAX_TEXT_BYTES: usize = 400;

/// Returns `None` if the attempt did not fail. The attempt's error is used only if nothing was sent, because it could
/// otherwise quote the payload.
pub(super) fn cause(result: &AttemptResult, handler: &Handler) -> Option<Cause> {
    let is_forward = handler.kind == HandlerKind::Forward;
    let mut is_unreachable = false;

    let text = match (&result.outcome, result.exit, result.status) {
        (Outcome::Timeout, ..) => format!("timed out after {}", show_duration(handler.timeout)),
        (Outcome::Panic, ..) => "the handler panicked".to_owned(),
        (Outcome::NoLongerHandled, ..) => "the application no longer handles this type".to_owned(),
        (Outcome::Unprepared, ..) => "its fetch or script failed".to_owned(),
        (Outcome::Failed { .. }, Some(exit), _) => format!("the program {}", describe_exit(exit)),
        (Outcome::Failed { .. } | Outcome::Deferred { .. }, _, Some(status)) => {
            format!("status {status}")
        }
        // A forward got no response. `called` says whether its request was sent, if that is known.
        (Outcome::Failed { .. }, ..) if is_forward => match (result.called, &result.error) {
            (Some(false), Some(error)) => {
                is_unreachable = true;
                storable(error, MAX_TEXT_BYTES)
            }
            (Some(true), _) => "the connection was reset or closed without a response".to_owned(),
            _ => "no response in time".to_owned(),
        },
        (Outcome::Failed { .. }, ..) => "the handler returned an error".to_owned(),
        _ => return None,
    };

    let has_response = result.status.is_some() || result.exit.is_some();
    let is_unanswered = match result.outcome {
        Outcome::Timeout => true,
        Outcome::Failed { .. } => is_forward && !has_response && !is_unreachable,
        _ => false,
    };
    Some(Cause {
        is_unanswered,
        text,
        status: result.status,
        is_unreachable,
        is_no_longer_handled: result.outcome == Outcome::NoLongerHandled,
    })
}
