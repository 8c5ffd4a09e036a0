//! The errors that handlers return. An error returned with `?` causes a normal retry. A handler must request any other
//! behaviour explicitly.

use std::error::Error;
use std::fmt;
use std::time::Duration;

use hookgate_store::job::Outcome;
use uuid::Uuid;

/// Why a handler did not finish, and what should happen next.
///
/// `?` converts any error into this type, including `anyhow::Error` and `Box<dyn Error + Send + Sync>`. The job is then
/// retried on its normal schedule. For other behaviour, use the methods of [`Fail`]: `.permanent()`, `.retry_after(..)`
/// or `.snooze(..)`.
///
/// This type does not implement [`Error`] itself. If it did, its conversion from every error type would overlap with
/// the standard `From<T> for T`.
pub struct HandlerError {
    outcome: Outcome,
    cause: Box<dyn Error + Send + Sync>,
}

impl HandlerError {
    pub(crate) fn new(outcome: Outcome, text: String) -> Self {
        Self {
            outcome,
            cause: text.into(),
        }
    }

    /// Creates an error from a message. The job is retried on its normal schedule.
    pub fn because(text: impl Into<String>) -> Self {
        Self::new(Outcome::Failed { retry_after: None }, text.into())
    }

    /// Postpones the job for `wait` (at least a second). Use this method when an event depends on another event that has
    /// not arrived yet. With the default order, the job keeps its place, and its record's creation goes ahead of it. With
    /// [`Order::Lane`](hookgate_config::Order::Lane), all later events do. Snoozing uses up no attempt. A job's total
    /// snooze time is limited. A snooze that would exceed the limit counts as a failure.
    pub fn snooze(wait: Duration) -> Self {
        Self::new(Outcome::Snoozed { wait }, "stepped aside".to_owned())
    }

    /// Marks the error as permanent. The job is dead at once, without automatic retries.
    #[must_use]
    pub fn permanent(self) -> Self {
        Self {
            outcome: Outcome::Permanent,
            ..self
        }
    }

    /// Retries the job after `wait` or after the normal retry delay, whichever is longer. `wait` is limited to the
    /// handler's back-off cap.
    #[must_use]
    pub fn retry_after(self, wait: Duration) -> Self {
        Self {
            outcome: Outcome::Failed {
                retry_after: Some(wait),
            },
            ..self
        }
    }

    /// Like [`Self::held`], but for the call of the durable step with this key. The person's decision applies to that
    /// call alone.
    pub(crate) fn held_step(key: Uuid, text: String) -> Self {
        Self::new(
            Outcome::Held {
                tried: true,
                unanswered: false,
                step: Some(key),
            },
            text,
        )
    }

    /// Creates an error that makes the job wait for manual approval before it runs.
    pub(crate) fn unapproved() -> Self {
        Self::new(
            Outcome::Held {
                tried: false,
                unanswered: false,
                step: None,
            },
            "waits for approval".to_owned(),
        )
    }

    /// Formats the error and all its causes as `outer: middle: inner`. This text is stored with the attempt.
    pub fn describe(&self) -> String {
        let causes = std::iter::successors(self.cause.source(), |&cause| cause.source())
            .map(ToString::to_string);
        // Many error messages already end with their source's message. Don't append it twice.
        let append = |told: String, cause: String| {
            if told.ends_with(&cause) {
                told
            } else {
                format!("{told}: {cause}")
            }
        };
        causes.fold(self.cause.to_string(), append)
    }
}

#[doc(hidden)]
#[easy_ext::ext(InternalHandlerError)]
pub impl HandlerError
where
    Self: Sized,
{
    /// Creates a permanent error from a message.
    fn permanently(text: impl Into<String>) -> Self {
        Self::because(text).permanent()
    }

    /// Ends the attempt as a timeout, which may have had its effect.
    fn timed_out(text: String) -> Self {
        Self::new(Outcome::Timeout, text)
    }

    /// Creates an error that postpones the job by `wait`, because a resource that the handler needs is unavailable.
    fn deferred(wait: Duration, text: String) -> Self {
        Self::new(Outcome::Deferred { wait }, text)
    }

    /// Holds the job because an attempt may already have taken effect. A person must decide whether to retry.
    fn held(text: String) -> Self {
        Self::new(
            Outcome::Held {
                tried: true,
                unanswered: false,
                step: None,
            },
            text,
        )
    }

    /// Like [`Self::held`], but for a request whose response was missing or ambiguous.
    fn held_unanswered(text: String) -> Self {
        Self::new(
            Outcome::Held {
                tried: true,
                unanswered: true,
                step: None,
            },
            text,
        )
    }

    /// Ends the job without a failure, because a forward's script or `when_changed` skipped the event.
    fn skipped(text: String) -> Self {
        Self::new(Outcome::Skipped, text)
    }

    /// Retries the job without telling the breaker, because the message could not be made.
    fn unprepared(text: String) -> Self {
        Self::new(Outcome::Unprepared, text)
    }

    /// How the attempt ended.
    fn outcome(&self) -> Outcome {
        self.outcome.clone()
    }
}

impl<E: Into<Box<dyn Error + Send + Sync>>> From<E> for HandlerError {
    fn from(error: E) -> Self {
        Self {
            outcome: Outcome::Failed { retry_after: None },
            cause: error.into(),
        }
    }
}

impl fmt::Debug for HandlerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.outcome, self.describe())
    }
}

/// Chooses how a failure is handled, if the normal retry schedule is not what you want.
///
/// Works on errors, on text, on [`HandlerError`], and on the `Err` of a `Result`:
///
/// ```
/// # use hookgate_deliver::handler as hookgate;
/// use hookgate::{Fail, HandlerError};
///
/// fn check(amount: i64) -> Result<(), HandlerError> {
///     if amount <= 0 {
///         return Err("non-positive invoice").permanent();
///     }
///     "12".parse::<i64>().permanent()?;
///     Ok(())
/// }
/// # assert!(check(0).is_err() && check(1).is_ok());
/// ```
///
/// `Via` lets the compiler tell the implementations apart. User code never names it.
pub trait Fail<Via>: Sized {
    /// The return type of this trait's methods: [`HandlerError`], or a `Result` with that error type.
    type Failed;

    /// Marks the error as permanent. The job is dead at once, without automatic retries.
    fn permanent(self) -> Self::Failed;

    /// Retries the job, but not before `wait` is over.
    fn retry_after(self, wait: Duration) -> Self::Failed;

    /// Postpones the job for `wait` (at least a second), as [`HandlerError::snooze`] does.
    fn snooze(self, wait: Duration) -> Self::Failed;
}

/// Marker types that distinguish the implementations of [`Fail`]. The implementations would otherwise overlap, because
/// one type could be both a string type and an error type.
#[doc(hidden)]
#[allow(
    unreachable_pub,
    reason = "user code infers these types, and privacy is checked there too"
)]
pub mod via {
    #[doc(hidden)]
    pub enum Error {}
    #[doc(hidden)]
    pub enum Boxed {}
    #[doc(hidden)]
    pub enum Text {}
    #[doc(hidden)]
    pub enum Itself {}
    #[doc(hidden)]
    pub struct Inside<Via>(std::marker::PhantomData<Via>);
}

/// The items of a [`Fail`] implementation for a type that `$convert` turns into a [`HandlerError`].
macro_rules! fail_through {
    ($convert:expr) => {
        type Failed = HandlerError;

        fn permanent(self) -> HandlerError {
            $convert(self).permanent()
        }

        fn retry_after(self, wait: Duration) -> HandlerError {
            $convert(self).retry_after(wait)
        }

        fn snooze(self, wait: Duration) -> HandlerError {
            HandlerError {
                outcome: Outcome::Snoozed { wait },
                ..$convert(self)
            }
        }
    };
}

impl Fail<via::Itself> for HandlerError {
    fail_through!(std::convert::identity::<HandlerError>);
}

impl<E: Error + Send + Sync + 'static> Fail<via::Error> for E {
    fail_through!(HandlerError::from);
}

/// Covers `anyhow::Error` and `Box<dyn Error + Send + Sync>`. They need a separate impl, because neither implements
/// [`Error`].
impl<E: AsRef<dyn Error + Send + Sync> + Into<Box<dyn Error + Send + Sync>>> Fail<via::Boxed>
    for E
{
    fail_through!(HandlerError::from);
}

impl<T: AsRef<str>> Fail<via::Text> for T {
    fail_through!(from_text);
}

fn from_text(text: impl AsRef<str>) -> HandlerError {
    HandlerError::because(text.as_ref())
}

impl<T, E, Via> Fail<via::Inside<Via>> for Result<T, E>
where
    E: Fail<Via, Failed = HandlerError>,
{
    type Failed = Result<T, HandlerError>;

    fn permanent(self) -> Self::Failed {
        self.map_err(Fail::permanent)
    }

    fn retry_after(self, wait: Duration) -> Self::Failed {
        self.map_err(|error| error.retry_after(wait))
    }

    fn snooze(self, wait: Duration) -> Self::Failed {
        self.map_err(|error| error.snooze(wait))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("the ledger said no")]
    struct Refused(#[source] std::num::ParseIntError);

    fn refused() -> Refused {
        Refused("x".parse::<i32>().expect_err("x is no number"))
    }

    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn error_propagated_with_question_mark_is_retryable() {
        fn handler() -> Result<(), HandlerError> {
            "x".parse::<i32>()?;
            Ok(())
        }
        let error = handler().expect_err("x is no number");
        assert_eq!(error.outcome(), Outcome::Failed { retry_after: None });
    }

    #[test]
    fn boxed_and_anyhow_errors_convert_to_handler_errors() {
        fn boxed() -> Result<(), Box<dyn Error + Send + Sync>> {
            Err(Box::new(refused()))
        }
        fn anyhow() -> anyhow::Result<()> {
            use anyhow::Context;
            Err(refused()).context("invoice 7")
        }
        let handlers: [fn() -> Result<(), HandlerError>; 2] = [|| Ok(boxed()?), || Ok(anyhow()?)];
        for (handler, told) in handlers.into_iter().zip(["", "invoice 7: "]) {
            let error = handler().expect_err("refused");
            assert_eq!(error.outcome(), Outcome::Failed { retry_after: None });
            assert_eq!(
                error.describe(),
                format!("{told}the ledger said no: invalid digit found in string")
            );
        }
        for result in [boxed().permanent(), anyhow().permanent()] {
            assert_eq!(result.expect_err("refused").outcome(), Outcome::Permanent);
        }
    }

    #[test]
    fn errors_strings_and_results_can_be_marked_permanent_retry_after_or_snoozed() {
        let permanent: [HandlerError; 4] = [
            "text".permanent(),
            String::from("text").permanent(),
            refused().permanent(),
            HandlerError::because("text").permanent(),
        ];
        for error in permanent {
            assert_eq!(error.outcome(), Outcome::Permanent);
        }
        let results: [Result<(), HandlerError>; 3] = [
            Err("text").retry_after(MINUTE),
            Err(refused()).retry_after(MINUTE),
            Err(HandlerError::because("text")).retry_after(MINUTE),
        ];
        for result in results {
            let error = result.expect_err("made from Err");
            assert_eq!(
                error.outcome(),
                Outcome::Failed {
                    retry_after: Some(MINUTE)
                }
            );
        }
        assert_eq!(
            "no parent yet".snooze(MINUTE).outcome(),
            Outcome::Snoozed { wait: MINUTE }
        );
        assert_eq!(
            HandlerError::snooze(MINUTE).outcome(),
            Outcome::Snoozed { wait: MINUTE }
        );
        assert!(Ok::<_, Refused>(1).permanent().is_ok());
    }

    #[test]
    fn error_description_includes_each_cause_once() {
        assert_eq!(
            HandlerError::from(refused()).permanent().describe(),
            "the ledger said no: invalid digit found in string",
        );
    }
}
