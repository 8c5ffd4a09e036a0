//! Lets a plain `async fn` that takes a slice of events be a handler.

use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::BoxFuture;

use super::context::{ContextGuard, Prepared};
use super::{Batch, BatchContext, BatchEvent, Batching, Part, RunMany};
use crate::handler::{Context, FromDelivery, Handler, HandlerError, HandlerKind, Named, Run};
use crate::internal::*;

/// An async function that takes a slice of events and `&mut BatchContext`. Like [`HandlerFn`](crate::handler::HandlerFn), this
/// trait is implemented for every such function.
pub trait BatchFn<'a, E: 'static>: Send + Sync + 'static {
    /// The future that the function returns.
    type Future: Future<Output = Result<(), HandlerError>> + Send + 'a;

    /// Calls the function.
    fn call(&self, events: &'a [BatchEvent<E>], cx: &'a mut BatchContext) -> Self::Future;
}

impl<'a, E: 'static, F, Returned> BatchFn<'a, E> for F
where
    F: Fn(&'a [BatchEvent<E>], &'a mut BatchContext) -> Returned + Send + Sync + 'static,
    Returned: Future<Output = Result<(), HandlerError>> + Send + 'a,
{
    type Future = Returned;

    fn call(&self, events: &'a [BatchEvent<E>], cx: &'a mut BatchContext) -> Returned {
        self(events, cx)
    }
}

impl Named {
    /// Completes the handler with a function that takes many events at once. Its writes commit together with the
    /// completion of all their jobs.
    ///
    /// ```
    /// # use hookgate_deliver::handler as hookgate;
    /// use hookgate::{Batch, BatchContext, BatchEvent, HandlerError, on};
    ///
    /// #[derive(serde::Deserialize)]
    /// struct Open {
    ///     email: String,
    /// }
    ///
    /// async fn count(events: &[BatchEvent<Open>], cx: &mut BatchContext) -> Result<(), HandlerError> {
    ///     let emails: Vec<&str> = events.iter().map(|event| event.payload().email.as_str()).collect();
    ///     sqlx::query("insert into opens select unnest($1::text[])").bind(emails).execute(cx.tx().await?).await?;
    ///     Ok(())
    /// }
    ///
    /// let handler = on("sendgrid", &["open"]).name("opens").run_batch(Batch::new().events(500), count);
    /// ```
    ///
    /// A batch is never empty, and its events are of one source. Events with one ordering key stand in their
    /// order. [`Named::concurrency`] and [`Named::timeout`] apply to batches, and all else to events.
    ///
    /// If the function fails or panics, its writes are rolled back, and it is called with each half of the events, until
    /// the one that fails is alone. So it may get an event more than once in an attempt, with the same idempotency key.
    /// After a timeout or `retry_after`, the events are retried in smaller batches, so [`Named::attempts`] must be above 1.
    /// An event that can't be decoded or waits for approval joins no batch.
    pub fn run_batch<F, E, Via>(self, limits: Batch, function: F) -> Handler
    where
        F: for<'a> BatchFn<'a, E>,
        E: FromDelivery<Via> + Send + Sync + 'static,
        Via: 'static,
    {
        let runner = Arc::new(Function::<F, E, Via> {
            call: function,
            takes: PhantomData,
        });
        let batching = Batching {
            limits,
            runner: runner.clone(),
        };
        Handler {
            batching: Some(batching),
            ..self.complete(HandlerKind::Rust, runner)
        }
    }

    /// Like [`Named::run_batch`], for a closure that captures values and returns its future in a box.
    pub fn run_batch_boxed<F, E, Via>(self, limits: Batch, closure: F) -> Handler
    where
        F: for<'a> Fn(
            &'a [BatchEvent<E>],
            &'a mut BatchContext,
        ) -> BoxFuture<'a, Result<(), HandlerError>>,
        F: Send + Sync + 'static,
        E: FromDelivery<Via> + Send + Sync + 'static,
        Via: 'static,
    {
        self.run_batch::<F, E, Via>(limits, closure)
    }
}

/// A function together with the type of its payloads.
struct Function<F, E, Via> {
    call: F,
    takes: PhantomData<fn() -> (E, Via)>,
}

impl<F, E, Via> RunMany for Function<F, E, Via>
where
    F: for<'a> BatchFn<'a, E>,
    E: FromDelivery<Via> + Send + Sync + 'static,
    Via: 'static,
{
    fn prepare<'a>(
        &'a self,
        cx: &'a mut Context,
    ) -> BoxFuture<'a, Result<Option<Part>, HandlerError>> {
        Box::pin(async move {
            let value = Arc::new(Prepared::new(E::from_delivery(cx.delivery())?, cx));
            Ok(Some(Part {
                value,
                bytes: hookgate_base::unpack::size(
                    &cx.delivery().facts.headers,
                    &cx.delivery().facts.body,
                ),
            }))
        })
    }

    fn run_many<'a>(
        &'a self,
        parts: &'a [Part],
        cx: &'a mut Context,
    ) -> BoxFuture<'a, Result<(), HandlerError>> {
        Box::pin(async move {
            let events: Vec<BatchEvent<E>> = Part::values::<Prepared<E>>(parts)?
                .into_iter()
                .map(BatchEvent)
                .collect();
            let mut loan = ContextGuard::new(cx);
            let running: BoxFuture<'_, Result<(), HandlerError>> =
                Box::pin(self.call.call(&events, &mut loan.batch));
            let ended = running.await;
            drop(loan);
            if events
                .iter()
                .any(|event| event.0.reaches_out.load(Ordering::Relaxed))
            {
                // Taking the key is how a context learns that another system may have been called.
                cx.idempotency_key();
            }
            ended
        })
    }
}

/// `hookgate::testing` runs a batch of one event.
impl<F, E, Via> Run for Function<F, E, Via>
where
    F: for<'a> BatchFn<'a, E>,
    E: FromDelivery<Via> + Send + Sync + 'static,
    Via: 'static,
{
    fn run<'a>(&'a self, cx: &'a mut Context) -> BoxFuture<'a, Result<(), HandlerError>> {
        Box::pin(async move {
            let parts = Vec::from_iter(self.prepare(cx).await?);
            self.run_many(&parts, cx).await
        })
    }
}
