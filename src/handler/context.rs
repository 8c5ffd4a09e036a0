//! The context of a running handler: its transaction, its idempotency key and the attempt's metadata.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, StatusCode};
use serde::Serialize;
use sqlx::postgres::{PgConnection, PgPool, Postgres};
use tokio::time::Instant;
use uuid::Uuid;

use super::journal::Journal;
use super::message_ids::MessageIds;
use super::{Delivery, Dependency, HandlerError, Kind, State, step};
use crate::answers::{Answer, LARGEST};
use crate::breaker::Breakers;
use crate::database::{begin_with, single};
use crate::job::Outcome;
use crate::store::derived_keys as keys;
use crate::store::{JobKey, Token, attempts, handler_tx, holds, once};
use crate::telemetry::outage;
use crate::telemetry::traces::SpanContext;

/// The fraction of an attempt's remaining time that may be spent waiting for a database connection. If the wait times
/// out, the job is postponed without counting a failure.
const TX_SHARE: f64 = 0.8;
/// How long a job is postponed if no database connection became available.
const TX_WAIT: Duration = Duration::from_secs(1);

/// Gives a handler access to the current attempt.
///
/// `Context` has no lifetime parameter, so that a plain `async fn` that takes `&mut Context` can be a handler.
pub struct Context {
    parts: ContextParts,
    downstream_key: Uuid,
    idempotency_key: String,
    transaction: Option<sqlx::Transaction<'static, Postgres>>,
    /// Whether the handler has called [`Context::tx`]. This differs from `transaction.is_some()` in handler tests,
    /// which open the transaction before the handler runs.
    writes: bool,
    /// The step names used so far in this attempt, to detect duplicates.
    steps: Mutex<BTreeSet<String>>,
    /// Whether this run has reached a step that has a compensation.
    undoable: AtomicBool,
    published: MessageIds,
    /// Whether the handler has taken its idempotency key or a dependency, which serve only to call other systems.
    reaches_out: AtomicBool,
    /// Whether a forward that failed may have sent the event.
    sent: Option<bool>,
    status: Option<u16>,
    answer: Option<Answer>,
    /// The attempt's span, if deliveries are traced.
    span: Option<SpanContext>,
}

/// The values from which a worker builds an attempt's `Context`.
pub(crate) struct ContextParts {
    /// The pool for the handler's transaction. If `None`, [`Context::tx`] returns an error.
    pub(crate) pool: Option<PgPool>,
    pub(crate) token: Token,
    pub(crate) job: JobKey,
    pub(crate) delivery: Arc<Delivery>,
    /// The attempt's number, from 1.
    pub(crate) attempt: u32,
    /// When the attempt times out.
    pub(crate) deadline: Instant,
    pub(crate) handler: Arc<str>,
    /// An input to the idempotency key, currently always 0. Other values are reserved for runs in which an operator
    /// wants external effects to be repeated.
    pub(crate) intent: u32,
    pub(crate) state: Arc<State>,
    /// The circuit breakers for `cx.dependency`. If `None`, no call to a dependency is ever blocked.
    pub(crate) breakers: Option<Arc<Breakers>>,
    /// Whether the handler produces the HTTP response for the webhook's sender.
    pub(crate) responds: bool,
    /// Where the handler's durable steps are recorded.
    pub(crate) journal: Journal,
}

impl Context {
    pub(crate) fn new(parts: ContextParts) -> Self {
        let downstream_key = downstream_key(&parts.delivery, &parts.handler, parts.intent);
        Self {
            parts,
            downstream_key,
            idempotency_key: downstream_key.to_string(),
            transaction: None,
            writes: false,
            steps: Mutex::default(),
            undoable: AtomicBool::default(),
            published: MessageIds::default(),
            reaches_out: AtomicBool::default(),
            sent: None,
            status: None,
            answer: None,
            span: None,
        }
    }

    /// A context with a transaction that the caller has opened.
    pub(crate) fn within(parts: ContextParts, transaction: sqlx::Transaction<'static, Postgres>) -> Self {
        Self { transaction: Some(transaction), ..Self::new(parts) }
    }

    /// The transaction in which this job completes, opened on first use.
    ///
    /// Your writes commit together with the job's completion, or not at all. If the handler fails, panics, times out or
    /// loses its claim, the transaction is rolled back. Do not commit the transaction yourself: a `COMMIT` in SQL marks
    /// the job dead as `transaction_escaped`. A nested `begin` creates a savepoint.
    ///
    /// The transaction does not lock the job or its lane, so a slow handler does not delay incoming webhooks. Call
    /// external systems before this method, so that the transaction is not open during those calls.
    pub async fn tx(&mut self) -> Result<&mut PgConnection, HandlerError> {
        if !std::mem::replace(&mut self.writes, true)
            && let Journal::Rehearsed(rehearsal) = &self.parts.journal
        {
            rehearsal.reach("before the transaction".to_owned()).await;
        }
        let transaction = match self.transaction.take() {
            Some(open) => open,
            None => self.open().await?,
        };
        Ok(self.transaction.insert(transaction))
    }

    async fn open(&self) -> Result<sqlx::Transaction<'static, Postgres>, HandlerError> {
        let parts = &self.parts;
        let Some(pool) = &parts.pool else {
            return Err(HandlerError::because("this handler runs without a database").permanent());
        };
        let mark = handler_tx::mark(parts.token, self.left());
        self.patiently(begin_with(pool, &mark)).await
    }

    /// Runs `work`, which needs a pooled connection. If `work` times out, usually because no connection is free,
    /// returns an error that postpones the job.
    pub(super) async fn patiently<T>(&self, work: impl Future<Output = sqlx::Result<T>>) -> Result<T, HandlerError> {
        let Ok(done) = tokio::time::timeout(self.left().mul_f64(TX_SHARE), work).await else {
            outage::failed("transaction", &sqlx::Error::PoolTimedOut);
            let why = "no connection for `cx.tx()` or `cx.step()` became available in time: raise \
                 `database.worker_connections`";
            return Err(HandlerError::deferred(TX_WAIT, why.to_owned()));
        };
        outage::noted("transaction", &done);
        Ok(done?)
    }

    /// Marks a business key, such as an order id, as processed. Returns true the first time, and false if any delivery
    /// or run has already processed the key. `scope` is a namespace for keys, shared by all handlers that use the same
    /// scope.
    ///
    /// ```no_run
    /// # use hookgate::{Context, HandlerError};
    /// # async fn ship(order_id: &str, cx: &mut Context) -> Result<(), HandlerError> {
    /// if !cx.once("shipment", order_id).await? {
    ///     return Ok(());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The key commits together with the handler's writes, or not at all. Even a forced replay sees the key as
    /// processed. If another run has marked the same key, this method waits for that run's transaction to finish. Like
    /// [`Context::tx`], this method opens the transaction, so call external systems first.
    pub async fn once(&mut self, scope: &str, business_key: &str) -> Result<bool, HandlerError> {
        let key = keys::derived("hookgate once 1", &[scope.as_bytes(), business_key.as_bytes()]);
        let delivery = self.parts.delivery.id;
        if let Journal::Rehearsed(rehearsal) = &self.parts.journal {
            let rehearsal = Arc::clone(rehearsal);
            self.tx().await?;
            return Ok(rehearsal.once(key).await);
        }
        Ok(once::claim(self.tx().await?, key, delivery).await?)
    }

    /// Registers a step. Fails if its name is invalid or already used in this run, or if `cx.tx()` was called before.
    pub(super) fn enter(&self, name: &str) -> Result<(), HandlerError> {
        step::check_name(name)?;
        let refused = |why: String| Err(HandlerError::because(why).permanent());
        if self.writes {
            return refused(format!(
                "step `{name}` comes after `cx.tx()`: call other systems before you write, because a transaction can't undo a call"
            ));
        }
        if !self.steps.lock().unwrap_or_else(PoisonError::into_inner).insert(name.to_owned()) {
            return refused(format!(
                "two steps of one run are named `{name}`: give each its own name, such as `{name}-1` and `{name}-2`"
            ));
        }
        Ok(())
    }

    pub(super) fn message_ids(&mut self) -> &mut MessageIds {
        &mut self.published
    }

    /// Whether the handler has published any messages in this attempt.
    pub(crate) fn has_published(&self) -> bool {
        !self.published.is_empty()
    }

    pub(super) fn set_undoable(&self) {
        self.undoable.store(true, Ordering::Relaxed);
    }

    /// Whether the run has reached a step that may have to be undone if the job is marked dead or rejected.
    pub(crate) fn has_undoable(&self) -> bool {
        self.undoable.load(Ordering::Relaxed)
    }

    pub(super) fn job(&self) -> JobKey {
        self.parts.job
    }

    pub(super) fn journal(&self) -> &Journal {
        &self.parts.journal
    }

    pub(super) fn intent(&self) -> u32 {
        self.parts.intent
    }

    /// The idempotency key as a UUID, the form in which it is stored.
    pub(super) fn downstream_key(&self) -> Uuid {
        self.downstream_key
    }

    /// The 36-character idempotency key to send to external systems, so that they do the work only once. The key stays
    /// the same across retries, crashes and replays. Each combination of handler and event has its own key. An event
    /// that is sent again after a backup was restored gets the same key, if it has an id.
    pub fn idempotency_key(&self) -> &str {
        self.reaches_out.store(true, Ordering::Relaxed);
        &self.idempotency_key
    }

    /// The attempt number, starting at 1. It increases each time the job starts, including after a crash. Use the
    /// number for logging, not for decisions.
    pub fn attempt(&self) -> u32 {
        self.parts.attempt
    }

    /// The `traceparent` header value to send to external systems, so that their spans join the delivery's trace.
    /// `None` if tracing is disabled.
    pub fn traceparent(&self) -> Option<String> {
        self.span.map(|span| span.to_string())
    }

    pub(crate) fn set_span(&mut self, span: SpanContext) {
        self.span = Some(span);
    }

    /// The handler's name.
    pub(crate) fn handler(&self) -> &str {
        &self.parts.handler
    }

    /// Returns the event's stored request and metadata.
    pub fn delivery(&self) -> &Delivery {
        &self.parts.delivery
    }

    /// Returns the value of type `T` that was passed to `Builder::state`, or a permanent error if there is none.
    pub fn state<T: Send + Sync + 'static>(&self) -> Result<&T, HandlerError> {
        self.parts.state.get()
    }

    /// Returns a [`Dependency`], which guards calls to an external system with a circuit breaker. You choose the name,
    /// and all gateways share one breaker per name. If the name is a URL, only its scheme, host and port are used.
    pub fn dependency(&self, name: impl Into<String>) -> Dependency {
        self.reaches_out.store(true, Ordering::Relaxed);
        Dependency::new(name.into(), self.parts.breakers.clone(), self.parts.token, self.left())
    }

    /// Sets the HTTP response for the sender, replacing any response set earlier. If this attempt succeeds, the
    /// response is stored together with the job's completion. A sender that is still waiting receives the response, and
    /// so does a sender that later resends the event.
    ///
    /// Returns a permanent error in these cases:
    ///
    /// - The handler was not declared with [`Named::respond`](super::Named::respond).
    /// - The status is not 200 to 299 or 400 to 499.
    /// - The content type is not valid.
    /// - The body has more than 256 kB.
    ///
    /// If the status is 400 or above, most providers send the event again. They then get the same response.
    pub fn respond(&mut self, status: u16, content_type: &str, body: impl Into<Bytes>) -> Result<(), HandlerError> {
        if !self.parts.responds {
            return Err(HandlerError::because(
                "cx.respond in a handler that does not respond: add .respond() to the handler's definition",
            )
            .permanent());
        }
        self.answer =
            Some(answer(status, content_type, body.into()).map_err(|why| HandlerError::because(why).permanent())?);
        Ok(())
    }

    /// Sets the JSON result of a command (a request to a source with the provider `api`). The result is stored together
    /// with the job's completion. This method and [`Context::respond`] set the same value, so the last call wins.
    ///
    /// Returns a permanent error if the value can't be written as JSON, or has more than 256 kB.
    pub fn result(&mut self, value: &impl Serialize) -> Result<(), HandlerError> {
        self.answer = Some(result(value)?);
        Ok(())
    }

    /// Summarizes this job's earlier attempts. If the job was approved, only the attempts since the last approval
    /// count.
    pub(crate) async fn earlier(&self) -> Result<attempts::Earlier, HandlerError> {
        let Some(pool) = &self.parts.pool else { return Ok(attempts::Earlier::default()) };
        self.patiently(async { attempts::earlier(&mut *single(pool).await?, self.parts.job).await }).await
    }

    /// Whether a person has allowed this job to run. That says nothing about a call whose outcome is unknown.
    pub(super) async fn is_approved(&self) -> Result<bool, HandlerError> {
        let Some(pool) = &self.parts.pool else { return Ok(false) };
        self.patiently(async { holds::is_approved(&mut *single(pool).await?, self.parts.job).await }).await
    }

    pub(crate) fn set_sent(&mut self, sent: bool) {
        self.sent = Some(sent);
    }

    /// Whether this attempt may have called another system, if its outcome and status don't show that. With a permanent
    /// error, a Rust handler declares that it did nothing outside its steps.
    pub(crate) fn called(&self, kind: Kind, outcome: &Outcome) -> Option<bool> {
        if kind != Kind::Rust {
            return self.sent;
        }
        let has_steps = !self.steps.lock().unwrap_or_else(PoisonError::into_inner).is_empty();
        (has_steps || (self.reaches_out.load(Ordering::Relaxed) && *outcome != Outcome::Permanent)).then_some(true)
    }

    /// Stores the destination's response, so that it can be passed on to the webhook's sender.
    pub(crate) fn relay(&mut self, answer: Answer) {
        self.answer = Some(answer);
    }

    /// Takes the response that the handler set for the sender, if any.
    pub(crate) fn take_answer(&mut self) -> Option<Answer> {
        self.answer.take()
    }

    /// The time left until the attempt times out.
    pub(crate) fn left(&self) -> Duration {
        self.parts.deadline.saturating_duration_since(Instant::now())
    }

    /// The HTTP status the destination answered with, for the attempt's record.
    pub(crate) fn status(&self) -> Option<u16> {
        self.status
    }

    pub(crate) fn set_status(&mut self, status: u16) {
        self.status = Some(status);
    }

    /// Returns the handler's transaction, if it is open, so that the job's result can be stored in it. If the context
    /// is dropped without this call, the transaction is rolled back.
    pub(crate) fn into_transaction(self) -> Option<sqlx::Transaction<'static, Postgres>> {
        self.transaction
    }
}

impl fmt::Debug for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context")
            .field("handler", &self.parts.handler)
            .field("delivery", &self.parts.delivery)
            .field("job", &self.parts.job)
            .field("attempt", &self.parts.attempt)
            .finish_non_exhaustive()
    }
}

/// Serializes a command's result as a JSON response for the caller.
pub(super) fn result(value: &impl Serialize) -> Result<Answer, HandlerError> {
    let body = serde_json::to_vec(value).map_err(|error| HandlerError::from(error).permanent())?;
    let answer = answer(200, "application/json", body.into());
    answer.map_err(|why| HandlerError::because(why.replace("respond", "result")).permanent())
}

fn answer(status: u16, content_type: &str, body: Bytes) -> Result<Answer, String> {
    let status = StatusCode::from_u16(status)
        .ok()
        .filter(|status| status.is_success() || status.is_client_error())
        .ok_or_else(|| format!("cx.respond with status {status}: the status must be 200 to 299 or 400 to 499"))?;
    if body.len() > LARGEST {
        return Err(format!("cx.respond with {} bytes: the body may have at most {} kB", body.len(), LARGEST / 1024));
    }
    let content_type = HeaderValue::from_str(content_type)
        .ok()
        .filter(|text| text.as_bytes().contains(&b'/'))
        .ok_or_else(|| "cx.respond with an invalid content type: write one such as application/json".to_owned())?;
    Ok(Answer { status, headers: [(CONTENT_TYPE, content_type)].into_iter().collect(), body })
}

/// Derives the idempotency key. The run and attempt numbers are left out, so retries and replays get the same key.
pub(super) fn downstream_key(delivery: &Delivery, handler: &str, intent: u32) -> Uuid {
    match delivery.origin {
        Some(origin) => keys::of_work(origin, handler, intent),
        None => keys::of_job(delivery.id, delivery.event, handler, intent),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handler::delivery::sample;
    use uuid::Uuid;

    #[test]
    fn the_downstream_key_hangs_on_the_work_and_on_nothing_else() {
        let key = downstream_key(&sample(), "credit", 0);
        let replayed = Delivery { replay: true, sequence: Some(9), ..sample() };
        assert_eq!(key, downstream_key(&replayed, "credit", 0), "a replay is the same work");
        let others = [
            downstream_key(&sample(), "credit2", 0),
            downstream_key(&sample(), "credit", 1),
            downstream_key(&Delivery { event: 1, ..sample() }, "credit", 0),
            downstream_key(&Delivery { id: Uuid::from_u128(7), ..sample() }, "credit", 0),
        ];
        assert!(others.iter().all(|other| *other != key), "{key} {others:?}");
    }

    #[test]
    fn the_downstream_key_never_changes_between_releases() {
        assert_eq!(downstream_key(&sample(), "credit", 0).to_string(), "ff691bb1-9d39-863e-9103-9a7d14692a77");
    }
}
