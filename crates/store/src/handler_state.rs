//! What hookgate does about a failing handler, as a pure state machine. Nothing here reads a clock or a database.
//!
//! One rule decides what counts: an event that was already failing before the handler's last success is a bad event, and
//! says nothing about the handler. An attempt that could not connect always counts, because no event can cause that.
//!
//! | part | input | output |
//! | --- | --- | --- |
//! | [`breaker`] | each attempt's result | whether jobs may start |
//! | [`outage`] | the failing jobs, every few seconds | the state for alerts, and when failed jobs run early |
//! | [`choice`] | a sample of the waiting jobs | the job with which to test the handler |
//! | [`hangs`] | each request's duration | whether a job may take a slot |
//!
//! An outage is only a guess, so it holds no job back and decides no order. `handler_state/simulation.rs` runs the parts
//! together.

pub mod breaker;
pub mod choice;
pub mod hangs;
pub mod outage;
#[cfg(test)]
mod simulation;

use serde::{Deserialize, Serialize};

/// How many failing jobs of a lane are tried again before a later job passes them.
pub const MAX_PASSED_JOBS: i64 = 10;

/// Why an attempt failed. It is stored as JSON and is not encrypted, so it never quotes a payload.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cause {
    /// For example, "status 401" or "timed out after 30s".
    pub text: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
    /// Whether no connection could be made, which no event can have caused.
    #[serde(default)]
    pub is_unreachable: bool,
    /// Whether the request was sent, and then timed out or lost its connection.
    #[serde(default)]
    pub is_unanswered: bool,
    /// Whether the application has no function for the event's type, although it has handled that type before.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_no_longer_handled: bool,
}

impl Cause {
    /// Whether the application itself has answered. A proxy reports a missing application with 502 to 504, and Cloudflare
    /// also from 520 on: <https://developers.cloudflare.com/fundamentals/reference/error-responses/>.
    pub fn is_from_application(&self) -> bool {
        let is_from_proxy = matches!(self.status, Some(502..=504 | 520..));
        !(self.is_unreachable || self.is_unanswered || is_from_proxy)
    }

    /// Whether later jobs may pass a job that has just failed for this cause, and has used up `block_for`.
    /// `other_failing_jobs` are those in its lane that no job has overtaken.
    ///
    /// Each pass risks that a fix lands between the two attempts. So unless the handler works for other events, few are
    /// made: only one after a request without an answer, which takes long, and none if nothing could be sent.
    pub fn may_be_passed(&self, works_for_others: bool, other_failing_jobs: i64) -> bool {
        let limit = match self {
            _ if self.is_unreachable => 0,
            _ if self.is_unanswered => 1,
            _ => MAX_PASSED_JOBS,
        };
        works_for_others || other_failing_jobs < limit
    }
}
