//! Decides what happens to a webhook that can't go straight to the database.
//!
//! Whether a provider retries affects only the response, and not whether the webhook is kept. So a wrong fact in the
//! catalogue loses nothing.

use super::LogStatus;

/// What the intake log does with a webhook.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fallback {
    /// It is buffered, and acknowledged as `spooled`.
    Acknowledge,
    /// It is buffered, and its sender gets 503 as well. A retry is a duplicate.
    BufferAndReject,
    /// It is not buffered, and its sender gets 503.
    Reject,
}

impl Fallback {
    /// Whether the webhook may go to the log, if it fits. `status` is called only if the answer depends on it.
    pub(super) fn may_buffer(self, status: impl FnOnce() -> LogStatus) -> bool {
        match self {
            Self::Acknowledge => true,
            Self::BufferAndReject => status().has_room_for_unacknowledged(),
            Self::Reject => false,
        }
    }
}

/// What the decision depends on.
#[derive(Debug, Clone, Copy)]
pub(super) struct Circumstances {
    /// The log is on a disk that may not outlast the process, and the provider is expected to retry. Its own copy is
    /// then safer than ours.
    pub(super) prefers_retry: bool,
    /// Whether every gateway would take a retry for a duplicate.
    pub(super) is_retry_recognised: bool,
    /// A handler must produce the response, which it can't while the webhook is in a log.
    pub(super) needs_response: bool,
    /// A person sees the error and tries again, so the failed request must not run later.
    pub(super) is_user_waiting: bool,
}

impl Circumstances {
    pub(super) fn fallback(self) -> Fallback {
        if self.is_user_waiting && (self.needs_response || self.prefers_retry) {
            Fallback::Reject
        } else if self.needs_response || self.prefers_retry && self.is_retry_recognised {
            Fallback::BufferAndReject
        } else {
            Fallback::Acknowledge
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Fallback::{Acknowledge, BufferAndReject, Reject};
    use super::*;

    const EVENT: Circumstances = Circumstances {
        prefers_retry: true,
        is_retry_recognised: true,
        needs_response: false,
        is_user_waiting: false,
    };

    #[test]
    fn a_retry_is_asked_for_only_if_it_would_be_a_duplicate() {
        let without_id = Circumstances {
            is_retry_recognised: false,
            ..EVENT
        };
        let never_retried = Circumstances {
            prefers_retry: false,
            ..EVENT
        };

        assert_eq!(EVENT.fallback(), BufferAndReject);
        assert_eq!(without_id.fallback(), Acknowledge);
        assert_eq!(never_retried.fallback(), Acknowledge);
    }

    #[test]
    fn a_request_is_left_out_of_the_log_only_if_a_user_sees_it_fail() {
        let table = [
            (false, true, false, BufferAndReject),
            (true, true, false, Reject),
            (true, false, true, Reject),
            (true, false, false, Acknowledge),
        ];
        for (is_user_waiting, needs_response, prefers_retry, expected) in table {
            let circumstances = Circumstances {
                prefers_retry,
                needs_response,
                is_user_waiting,
                ..EVENT
            };
            assert_eq!(circumstances.fallback(), expected, "{circumstances:?}");
        }
    }
}
