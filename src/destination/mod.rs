//! Forwards: the built-in handler that sends each event's original bytes to another program.
//!
//! A forward's `to` selects a [`Kind`] from [`KINDS`] by its scheme. The kind's module validates its settings,
//! and opens a [`Destination`], which sends one [`Message`] and reports what became of it. All else is the same for
//! every kind, and is in `forward.rs`: headers and signatures, pauses, safe retries and the breaker.
//!
//! Guarantees, which `tests/it/destinations/` checks for every kind:
//!
//! - The body and the end-to-end headers arrive unchanged. If tracing is enabled, hookgate replaces the trace headers.
//! - An attempt sends the event at most once. Every retry is a new attempt of the job, with the same key.
//! - An event is done only when the destination has confirmed it.

mod dialer;
pub(crate) mod forward;
mod headers;
mod http;
mod indexes;
mod masking;
mod nats;
mod pace;
mod retry_safety;
mod sign;
#[cfg(test)]
mod testing;

use std::sync::Arc;
use std::time::Duration;

use ::http::HeaderMap;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::answers::Answer;
use crate::config::{AllRules, ForwardSettings, Rules};
use crate::handler::Delivery;
pub(crate) use dialer::Dialer;

/// Every kind of destination.
const KINDS: &[&Kind] = &[&http::KIND, &nats::KIND];

/// A kind of destination, such as HTTP.
struct Kind {
    /// Its schemes and checks, by which `config` validates a forward.
    rules: Rules,
    /// The default of `key_ttl`: how long such destinations usually recognise a repeated key.
    key_ttl: Duration,
    /// Whether `auth` is a header of each message. Otherwise the destination logs in with it.
    auth_is_header: bool,
    open: Open,
}

/// Prepares a forward's destination. `hookgate check` calls this too, so it neither connects nor starts a task.
type Open = fn(&Arc<ForwardSettings>, &Arc<Dialer>) -> Result<Box<dyn Destination>, BoxError>;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Where one forward sends its events. It runs on the gateway's threads, so it must not block them. Its futures are
/// dropped at the deadline.
trait Destination: Send + Sync {
    /// Sends the message at most once, and waits for the destination's confirmation.
    fn send<'a>(&'a self, message: Message<'a>) -> BoxFuture<'a, Result<Accepted, Failure>>;

    /// Asks what the message with this key has created. `None` if the destination knows no such message. Only kinds
    /// that take the setting `lookup` are asked.
    fn look_up<'a>(&'a self, _key: &'a str, _deadline: Instant) -> BoxFuture<'a, Result<Option<Accepted>, Failure>> {
        Box::pin(async { Err(Failure::Unsendable("this kind of destination has no `lookup`".to_owned())) })
    }
}

/// An event, ready to be sent. This type has no `Debug`, because it contains the payload.
struct Message<'a> {
    delivery: &'a Delivery,
    /// The downstream key, which is the same in every attempt.
    key: &'a str,
    /// The sender's headers, the configured ones and hookgate's own, with the signature.
    headers: HeaderMap,
    body: Bytes,
    /// Whether somebody waits for the destination's answer: see [`Accepted::answer`].
    wants_answer: bool,
    deadline: Instant,
}

/// The destination has the message.
struct Accepted {
    /// The status for the attempt's record. Every kind uses the codes of HTTP.
    status: u16,
    /// What the destination said, if that is wanted and can be read.
    answer: Option<Answer>,
}

/// Why a message was not accepted. The texts are shown to operators, so they hold no secret.
#[derive(Debug, PartialEq, Eq)]
enum Failure {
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

#[derive(Debug, PartialEq, Eq)]
struct Refusal {
    /// A code of HTTP. 5xx counts against the breaker.
    status: u16,
    why: String,
    retry: Retry,
    /// Whether the answer proves that the message had no effect. Otherwise the status decides: after a 5xx, for example,
    /// it may have had one.
    proves_no_effect: bool,
}

/// When a refused message is sent again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Retry {
    /// By the forward's schedule, but not before the time that the destination asked for.
    Later(Option<Duration>),
    /// The destination limits its rate, so the whole forward pauses, and the job counts no failure.
    AfterPause(Option<Duration>),
    Never,
}

impl AllRules for Rules {
    const DEFAULT: &'static Rules = &http::KIND.rules;

    fn all() -> impl Iterator<Item = &'static Rules> {
        KINDS.iter().map(|kind| &kind.rules)
    }
}

/// The URL schemes of all kinds.
pub(crate) fn schemes() -> Vec<&'static str> {
    Rules::all().flat_map(|rules| rules.schemes).copied().collect()
}

/// The time until `deadline`.
fn left(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}
