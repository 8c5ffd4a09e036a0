//! The handler of a `[[forward]]`: runs one attempt, for every kind of destination.
//!
//! An attempt checks that the event may be sent, composes the message (`compose/`), and sends it through a `Destination`.
//! `forward/failure.rs` turns a failure into the error that decides whether the job is retried.
//!
//! Forwards share the gateway's threads. A runtime for each would take a thread and four file descriptors, so 250
//! forwards would exhaust the usual limit of 1,024.

mod batching;
mod failure;
mod script;
mod setup;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use hookgate_base::locked;
use hookgate_config::{self as config, ForwardSettings};
use hookgate_deliver::handler::{Context, HandlerError, Run};
use hookgate_deliver::internal::*;
use hookgate_net::Failure;
use hookgate_store::breaker::EndpointKey;
use hookgate_store::sql::config::scripts::{ScriptRow, Transformed};
use hookgate_transform::{Output, recorded};
use tokio::time::{Instant, timeout};

pub use super::compose::OwnSchemes;
use super::compose::{AttemptInfo, ComposeError, Composer, Outgoing};
use super::pace::Paces;
use super::{Accepted, Destination, Message, retry_safety};
use failure::unsent;
use script::SCRIPT_GRACE;
pub use setup::configured;

/// How long a job is postponed if this process can't send it right now, for example because its script is busy.
const BUSY_DELAY: Duration = Duration::from_secs(1);

/// A forward's settings and its state at run time.
pub(super) struct Forwarder {
    pub(super) settings: Arc<ForwardSettings>,
    pub(super) destination: Box<dyn Destination>,
    /// How long the destination recognises a repeated key, if the forward relies on that.
    pub(super) key_ttl: Option<Duration>,
    pub(super) composer: Composer,
    /// The script's stored form, to which the records of attempts refer.
    script: Option<Arc<ScriptRow>>,
    /// The pauses after 429 responses.
    paces: Mutex<Paces>,
}

impl Forwarder {
    async fn attempt(&self, cx: &mut Context) -> Result<(), HandlerError> {
        let deadline = self.own_deadline(cx);
        match self.prepare_message(cx, deadline).await? {
            Some(outgoing) => self.send(cx, outgoing, deadline).await,
            None => Ok(()),
        }
    }

    /// Makes the event's message. Returns `None` if the destination has the event already.
    async fn prepare_message(
        &self,
        cx: &mut Context,
        deadline: Option<Instant>,
    ) -> Result<Option<Outgoing>, HandlerError> {
        if was_sent_directly(cx, self.settings.name.as_str()) {
            return Ok(None);
        }
        cx.notes_mut().transformed = self
            .script
            .clone()
            .map(|script| Transformed { script, sent: None });

        // These checks do nothing in the first attempt of a webhook, unless the destination has answered 429.
        let checks = async {
            self.hold_if_uncertain(cx).await?;
            self.defer_if_paused(cx)?;
            self.was_done(cx).await
        };
        let was_done = self.with_deadline(deadline, checks).await??;
        if was_done {
            return Ok(None);
        }

        match self.compose(cx).await {
            Ok(Some(outgoing)) => Ok(Some(outgoing)),
            Ok(None) => Err(unsent(None, cx).await),
            Err(error) => Err(unsent(Some(error), cx).await),
        }
    }

    /// Sends the message, and records the result in the context.
    async fn send(
        &self,
        cx: &mut Context,
        outgoing: Outgoing,
        deadline: Option<Instant>,
    ) -> Result<(), HandlerError> {
        if cx.notes().may_have_lost_claim() {
            cx.notes_mut().sent = Some(false);
            let why =
                "not sent: this process was frozen or cut off, so another may have the job by now";
            return Err(HandlerError::deferred(BUSY_DELAY, why.to_owned()));
        }

        let sending = self.destination.send(self.message(cx, outgoing));
        let sent = if self.holds_repeats(cx) {
            // Time out before the worker does, so that the job is held for approval and not retried.
            timeout(self.time_limit(cx) + self.overtime(), sending)
                .await
                .unwrap_or_else(|_| Err(Failure::TimedOut("no answer came in time".to_owned())))
        } else {
            self.with_deadline(deadline, sending).await?
        };

        match sent {
            Ok(accepted) => {
                self.record_success(accepted, cx);
                Ok(())
            }
            Err(failure) if self.must_hold(&failure, cx) => {
                let error = self.record_failure(failure, cx);
                Err(retry_safety::held_unanswered(&error, cx))
            }
            Err(failure) => Err(self.record_failure(failure, cx)),
        }
    }

    fn record_success(&self, accepted: Accepted, cx: &mut Context) {
        if let Some(pace) = locked(&self.paces).known(customer(cx)) {
            pace.accepted();
        }
        // A response that is relayed to the sender may look like an error on purpose, as for an invalid form.
        let is_relayed = accepted.answer.is_some() && self.is_sender_waiting(cx);

        let notes = cx.notes_mut();
        notes.status = Some(accepted.status);
        notes.answer = accepted.answer;
        notes.is_doubted = accepted.is_doubted && !is_relayed;
        notes.unhandled = accepted.unhandled;
    }

    /// Whether this attempt's response is for the sender. By the time of a retry or a replay, it has been acknowledged.
    fn is_sender_waiting(&self, cx: &Context) -> bool {
        self.settings.respond && cx.attempt() == 1 && !cx.delivery().is_replay()
    }

    /// Postpones the job during the pause that follows a 429. Normally the circuit breaker keeps jobs from starting
    /// then. This check covers forwards without a breaker, and jobs that were about to start when the pause began.
    fn defer_if_paused(&self, cx: &Context) -> Result<(), HandlerError> {
        let now = std::time::Instant::now();
        let Some(left) = locked(&self.paces)
            .known(customer(cx))
            .and_then(|pace| pace.left(now))
        else {
            return Ok(());
        };
        let why =
            "not sent: the destination answered 429 to another event, and this forward pauses"
                .to_owned();
        Err(HandlerError::deferred(left, why))
    }

    /// Makes and signs the message, after running the script if there is one. Returns `None` if that skips the event.
    async fn compose(&self, cx: &mut Context) -> Result<Option<Outgoing>, ComposeError> {
        let mut output = Output::default();
        let mut digest = None;
        if self.script.is_some() {
            let Some(returned) = self.run_script(cx).await? else {
                return Ok(None);
            };
            output = returned;
            digest = Some(recorded::digest(&output, &self.settings.transform_env));
        }

        let traceparent = cx.traceparent();
        let attempt = AttemptInfo {
            key: cx.idempotency_key(),
            attempt: cx.attempt(),
            traceparent: traceparent.as_deref(),
        };
        let outgoing = self.composer.compose(cx.delivery(), output, attempt)?;
        if let Some(transformed) = &mut cx.notes_mut().transformed {
            transformed.sent = digest;
        }
        Ok(Some(outgoing))
    }

    fn message<'a>(&self, cx: &'a Context, outgoing: Outgoing) -> Message<'a> {
        let delivery = cx.delivery();
        let key = cx.idempotency_key();
        Message {
            delivery,
            key,
            id: Message::id_of(key, cx.job().run),
            attempt: cx.attempt(),
            headers: outgoing.headers,
            body: outgoing.body,
            route: outgoing.route,
            // The caller of a command fetches the answer as the command's result.
            wants_answer: self.settings.respond || delivery.facts().provider.takes_commands(),
            printed: &cx.notes().printed,
            interruption: cx.notes().interruption.as_deref(),
            deadline: Instant::now() + self.time_limit(cx),
        }
    }
}

/// The customer endpoint or tenant that the event belongs to. Each has its own pause after a 429.
fn customer(cx: &Context) -> Option<EndpointKey> {
    let delivery = cx.delivery();
    delivery.facts().envelope.customer(delivery.source())
}

/// Whether the event is one of hookgate's own alerts that this forward has already sent. That happens while the database
/// is down, and the alert is stored later. A replay sends it again.
fn was_sent_directly(cx: &Context, forward: &str) -> bool {
    let delivery = cx.delivery();
    if delivery.source() != config::builtin_source::SOURCE || delivery.is_replay() {
        return false;
    }
    let alert: serde_json::Value = serde_json::from_slice(delivery.body()).unwrap_or_default();
    alert[config::builtin_source::SENT_TO]
        .as_array()
        .is_some_and(|names| names.iter().any(|name| name == forward))
}

impl Run for Forwarder {
    fn run<'a>(&'a self, cx: &'a mut Context) -> BoxFuture<'a, Result<(), HandlerError>> {
        Box::pin(self.attempt(cx))
    }

    fn overtime(&self) -> Duration {
        self.destination.overtime()
    }

    fn reads_body(&self) -> bool {
        self.composer.is_per_event() || self.settings.hold_when.is_some()
    }

    fn only_stores_events(&self) -> bool {
        !self.settings.is_http() && self.settings.to.scheme() != "command"
    }

    fn time_for_script(&self) -> Duration {
        // One grace period is for the script. The other leaves the attempt time to say why it sent nothing.
        if self.script.is_some() {
            2 * SCRIPT_GRACE
        } else {
            Duration::ZERO
        }
    }
}
