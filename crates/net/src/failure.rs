//! The error of sending a message to a destination. It says whether the message may have arrived, which decides whether
//! a retry is safe.

use std::time::Duration;

use hookgate_base::handler_protocol::Stated;
use hookgate_config::Permanent;
use tokio::time::Instant;

pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Why a message was not accepted. The texts are shown to operators, so they hold no secret.
#[derive(Debug, PartialEq, Eq)]
pub enum Failure {
    /// This event can't be sent to this destination, now or later.
    Unsendable(String),
    /// Nothing was sent, because there is no connection.
    Unreachable(String),
    /// It was sent, but the connection broke or the answer makes no sense.
    Unanswered(String),
    /// No answer came in time, and it may have been sent.
    TimedOut(String),
    /// The destination answered that it does not accept it.
    Refused(Refusal),
}

impl Failure {
    /// The server answered that it did not take the message. `status` is the nearest code of HTTP.
    pub fn refused(status: u16, why: String, permanent: &Permanent) -> Self {
        let retry = if permanent.holds(status) {
            Retry::Never
        } else {
            Retry::Later(None)
        };
        Self::Refused(Refusal {
            status,
            why,
            retry,
            proves_no_effect: true,
            is_by_rule: false,
            is_handler_failure: false,
        })
    }

    /// A failure after which the message may have reached some of its places, or may still do so.
    pub fn maybe_accepted(status: u16, why: String) -> Self {
        Self::Refused(Refusal {
            status,
            why,
            retry: Retry::Later(None),
            proves_no_effect: false,
            is_by_rule: false,
            is_handler_failure: false,
        })
    }

    /// The message has `size` bytes, and `whose` limit, such as "the server's `max_payload`", is lower.
    pub fn too_large(size: usize, limit: usize, whose: &str) -> Self {
        Self::above(&format!(
            "it has {size} bytes, and {whose} is {limit} bytes"
        ))
    }

    /// The message is too large, as `how` explains. No retry would change that, so the job is dead at once.
    pub fn above(how: &str) -> Self {
        let why = format!(
            "the message is too large: {how}. Raise the limit or shorten it with `transform`, and replay it"
        );
        Self::Refused(Refusal {
            status: 413,
            why,
            retry: Retry::Never,
            proves_no_effect: true,
            is_by_rule: false,
            is_handler_failure: false,
        })
    }
}

#[derive(Debug, PartialEq, Eq)]
pub struct Refusal {
    /// A code of HTTP. 5xx counts against the breaker.
    pub status: u16,
    pub why: String,
    pub retry: Retry,
    /// Whether the answer proves that the message had no effect. After a 500, for example, it may have had one.
    pub proves_no_effect: bool,
    /// Whether one of the user's `answers` says what it means.
    pub is_by_rule: bool,
    /// Whether the application says that it is up, and that only this event's handler failed.
    pub is_handler_failure: bool,
}

/// When a refused message is sent again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retry {
    /// By the forward's schedule, but not before the time that the destination asked for.
    Later(Option<Duration>),
    /// The destination limits its rate, so the whole forward pauses, and the job counts no failure.
    AfterPause(Option<Duration>),
    Never,
    /// The application has said what becomes of this job.
    AsStated(Stated),
}

/// The time until `deadline`.
pub fn left(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}

/// The first error of this type among an error and its causes.
pub(crate) fn cause<'a, E: std::error::Error + 'static>(
    error: &'a (dyn std::error::Error + 'static),
) -> Option<&'a E> {
    // An I/O error does not give the error that it wraps as its source.
    let causes = std::iter::successors(Some(error), |&error| {
        let wrapped = error
            .downcast_ref::<std::io::Error>()
            .and_then(std::io::Error::get_ref);
        wrapped
            .map(|inner| inner as &(dyn std::error::Error + 'static))
            .or_else(|| error.source())
    });
    causes.into_iter().find_map(|error| error.downcast_ref())
}
