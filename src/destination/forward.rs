//! The handler of a `[[forward]]`: one attempt from top to bottom, for every kind of destination.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chrono::Utc;
use futures_util::future::BoxFuture;
use hookgate_providers::Provider;
use http::HeaderMap;
use tokio::time::Instant;

use super::pace::Pace;
use super::sign::Signer;
use super::{BoxError, Destination, Dialer, Failure, Kind, Message, Refusal, Retry, Route, headers, retry_safety};
use crate::breaker::names;
use crate::config::{self, ForwardSettings, Pattern};
use crate::handler::{Context, Handler, HandlerError, HandlerKind, Named, Run, on};
use crate::lock::locked;

/// The providers of the sources that describe their own signature, by the source's name. A stored delivery names only
/// a provider of the catalogue.
#[derive(Debug, Clone, Default)]
pub(crate) struct OwnSchemes(Arc<HashMap<String, Provider>>);

impl OwnSchemes {
    pub(crate) fn of(config: &config::Settings) -> Self {
        let own = config.sources.iter().filter(|(_, source)| hookgate_providers::find(source.provider.name).is_none());
        Self(Arc::new(own.map(|(name, source)| (name.to_string(), source.provider)).collect()))
    }
}

/// Makes the handler for a `[[forward]]` of the configuration. Opens no connection yet.
pub(crate) fn configured(
    forward: &ForwardSettings,
    dialer: &Arc<Dialer>,
    schemes: &OwnSchemes,
) -> Result<Handler, BoxError> {
    let patterns: Vec<&str> = forward.events.iter().map(Pattern::as_str).collect();
    let named = on(forward.from.as_str(), &patterns).name(forward.name.as_str()).policy(&forward.policy);
    let named = forward.when.iter().cloned().fold(named, Named::when);
    let named = if forward.respond { named.respond() } else { named };
    let named = if forward.repeats.hold { named.hold_but_commands(forward.repeats.hold_for) } else { named };
    let breaker = breaker(forward).map(Arc::from);
    let forwarder = Forwarder { schemes: schemes.clone(), ..Forwarder::new(forward, dialer)? };
    Ok(Handler { breaker, ..named.complete(HandlerKind::Forward, Arc::new(forwarder)) })
}

/// The name of a forward's circuit breaker, if it has one.
pub(crate) fn breaker(forward: &ForwardSettings) -> Option<String> {
    forward.breaker.then(|| names::of_forward(forward.name.as_str(), &forward.shown_to()))
}

/// A forward at work.
pub(super) struct Forwarder {
    pub(super) settings: Arc<ForwardSettings>,
    pub(super) destination: Box<dyn Destination>,
    /// How long the destination recognises a repeated key, if the forward relies on that.
    pub(super) key_ttl: Option<Duration>,
    signer: Signer,
    /// The headers that the settings add to every message.
    headers: HeaderMap,
    schemes: OwnSchemes,
    pace: Mutex<Pace>,
}

impl Forwarder {
    pub(super) fn new(forward: &ForwardSettings, dialer: &Arc<Dialer>) -> Result<Self, BoxError> {
        let kind = Kind::of(forward)?;
        if config::has_credentials(&forward.to) {
            return Err("`to` must not hold a user name or password: send them as a header".into());
        }
        let settings = Arc::new(forward.clone());
        Ok(Self {
            signer: Signer::of(&settings)?,
            destination: kind.open(&settings, dialer)?,
            key_ttl: forward.repeats.remembers(kind.key_ttl),
            headers: headers::configured(forward, kind.auth_is_header),
            schemes: OwnSchemes::default(),
            pace: Mutex::default(),
            settings,
        })
    }

    async fn attempt(&self, cx: &mut Context) -> Result<(), HandlerError> {
        self.wait_for_approval(cx).await?;
        self.wait_for_pause()?;
        if self.was_done(cx).await? {
            return Ok(());
        }
        let sending = self.destination.send(self.message(cx)?);
        let sent = if self.holds_repeats(cx) {
            let late = |_| Err(Failure::TimedOut("no answer came in time".to_owned()));
            tokio::time::timeout(self.time_limit(cx), sending).await.unwrap_or_else(late)
        } else {
            sending.await
        };
        match sent {
            Ok(accepted) => {
                locked(&self.pace).accepted();
                cx.status = Some(accepted.status);
                cx.answer = accepted.answer;
                Ok(())
            }
            Err(failure) => {
                let is_held = self.holds_repeats(cx) && retry_safety::is_unclear(&failure);
                let error = self.record(failure, cx);
                Err(if is_held { retry_safety::held_unanswered(&error, cx) } else { error })
            }
        }
    }

    /// Postpones the job during the pause that follows a 429. Normally the circuit breaker keeps jobs from starting
    /// then. This check covers forwards without a breaker, and jobs that were about to start when the pause began.
    fn wait_for_pause(&self) -> Result<(), HandlerError> {
        let Some(left) = locked(&self.pace).left(std::time::Instant::now()) else { return Ok(()) };
        let why = "not sent: the destination answered 429 to another event, and this forward pauses".to_owned();
        Err(HandlerError::deferred(left, why))
    }

    fn message<'a>(&self, cx: &'a Context) -> Result<Message<'a>, HandlerError> {
        let delivery = cx.delivery();
        let key = cx.idempotency_key();
        let traceparent = cx.traceparent();
        let facts = headers::Facts {
            id: key,
            attempt: cx.attempt(),
            timestamp: Utc::now().timestamp(),
            signer: &self.signer,
            traceparent: traceparent.as_deref(),
            configured: &self.headers,
            forward: &self.settings,
            provider: self.schemes.0.get(&delivery.source).unwrap_or(delivery.provider),
        };
        let headers = headers::outgoing(delivery, facts).map_err(|error| {
            HandlerError::permanently(format!("it cannot be signed as its provider would: {error}"))
        })?;
        // The caller of a command fetches the answer as the command's result.
        let wants_answer = self.settings.respond || delivery.provider.takes_commands();
        let deadline = Instant::now() + self.time_limit(cx);
        let (id, route) = (Message::id_of(key, cx.job().run), Route::default());
        Ok(Message {
            delivery,
            key,
            id,
            headers,
            body: delivery.body.clone(),
            route,
            wants_answer,
            printed: &cx.printed,
            deadline,
        })
    }

    /// Notes for the attempt's record what is known of a failure. Returns the error that decides the job's next state.
    pub(super) fn record(&self, failure: Failure, cx: &mut Context) -> HandlerError {
        match failure {
            Failure::Unsendable(why) => HandlerError::permanently(why),
            Failure::Unreachable(why) => {
                cx.sent = Some(false);
                HandlerError::because(why)
            }
            Failure::Unanswered(why) => {
                cx.sent = Some(true);
                HandlerError::because(why)
            }
            Failure::TimedOut(why) => HandlerError::because(why),
            Failure::Refused(Refusal { status, why, retry, proves_no_effect }) => {
                cx.status = Some(status);
                if proves_no_effect {
                    cx.sent = Some(false);
                }
                match retry {
                    Retry::Later(None) => HandlerError::because(why),
                    Retry::Later(Some(wait)) => HandlerError::because(why).retry_after(wait),
                    Retry::AfterPause(asked) => self.pause(&why, asked),
                    Retry::Never => HandlerError::permanently(why),
                }
            }
        }
    }

    /// Pauses all requests of this forward after a 429 response. The returned error postpones the job without counting
    /// a failure.
    fn pause(&self, why: &str, asked: Option<Duration>) -> HandlerError {
        let pause = locked(&self.pace).limited(asked, self.settings.policy.backoff_cap, std::time::Instant::now());
        let wait = config::show_duration(pause.wait);
        if pause.is_news {
            tracing::warn!(
                handler = self.settings.name.as_str(),
                wait,
                "forward.limited: the destination answers 429, so the forward pauses; this uses up no retries"
            );
        }
        HandlerError::deferred(pause.wait, format!("{why} (no failure: this forward pauses for {wait})"))
    }
}

impl Run for Forwarder {
    fn run<'a>(&'a self, cx: &'a mut Context) -> BoxFuture<'a, Result<(), HandlerError>> {
        Box::pin(self.attempt(cx))
    }
}
