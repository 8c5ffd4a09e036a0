//! Handlers that take many events at once. Each event stays a job of its own, and is first prepared by itself. Then one
//! call handles many of the prepared parts. `deliver/attempt/batch/` decides which.

mod context;
mod function;

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;

use super::{Context, HandlerError};
pub use context::{BatchContext, BatchEvent};
pub use function::BatchFn;
use hookgate_config::{BatchSettings, batch_events, batch_wait};

/// The limits of the batches that a handler gets: see [`Named::run_batch`](super::Named::run_batch). A batch starts
/// when it reaches one of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub struct Batch {
    pub(crate) events: usize,
    pub(crate) bytes: usize,
    pub(crate) wait: Duration,
}

impl Default for Batch {
    fn default() -> Self {
        Self {
            events: 100,
            bytes: 1 << 20,
            wait: Duration::from_millis(100),
        }
    }
}

#[doc(hidden)]
impl From<&BatchSettings> for Batch {
    fn from(settings: &BatchSettings) -> Self {
        Self {
            events: settings.events,
            bytes: settings.bytes.0,
            wait: settings.wait,
        }
    }
}

impl Batch {
    /// The default limits: 100 events, 1 MB and 100 ms.
    pub fn new() -> Self {
        Self::default()
    }

    /// The most events in a batch, up to 1000.
    pub fn events(self, events: usize) -> Self {
        Self { events, ..self }
    }

    /// The most bytes that the bodies of a batch's requests have together. An event that has more is handled alone.
    pub fn bytes(self, bytes: usize) -> Self {
        Self { bytes, ..self }
    }

    /// How long an event waits for others, up to a minute.
    pub fn wait(self, wait: Duration) -> Self {
        Self { wait, ..self }
    }

    /// Names the first limit that can't work, and says why.
    pub(super) fn check(&self) -> Result<(), (&'static str, String)> {
        batch_events(&self.events).map_err(|why| ("the batch's `events`", why.into()))?;
        batch_wait(&self.wait).map_err(|why| ("the batch's `wait`", why.into()))?;
        if self.bytes == 0 {
            Err(("the batch's `bytes`", "must not be zero".to_owned()))
        } else {
            Ok(())
        }
    }
}

/// An event that is ready for a batch. Only the handler that prepared it knows its type.
#[derive(Clone)]
pub struct Part {
    pub value: Arc<dyn Any + Send + Sync>,
    /// What it counts towards the limit of bytes.
    pub bytes: usize,
}

impl Part {
    /// The values of these parts.
    pub fn values<T: Any + Send + Sync>(parts: &[Self]) -> Result<Vec<Arc<T>>, HandlerError> {
        let foreign = |_| HandlerError::because("another handler prepared this event");
        parts
            .iter()
            .map(|part| Arc::clone(&part.value).downcast::<T>().map_err(foreign))
            .collect()
    }
}

/// The code of a handler that takes many events. As with [`super::Run`], the caller adds the timeout and the panic
/// guard.
pub trait RunMany: Send + Sync {
    /// Does all that concerns the context's event alone, and has no effect. `None` if the event needs no more.
    fn prepare<'a>(
        &'a self,
        cx: &'a mut Context,
    ) -> BoxFuture<'a, Result<Option<Part>, HandlerError>>;

    /// Handles all of these parts, or fails. They are of one source, and the context is that of the first.
    fn run_many<'a>(
        &'a self,
        parts: &'a [Part],
        cx: &'a mut Context,
    ) -> BoxFuture<'a, Result<(), HandlerError>>;
}

/// How a handler takes many events.
#[derive(Clone)]
pub struct Batching {
    pub limits: Batch,
    pub runner: Arc<dyn RunMany>,
}

/// What a worker asks of a handler.
pub enum Call<'a> {
    /// To handle the context's event.
    One,
    /// To prepare the context's event, and to leave the part here.
    Prepare(&'a Batching, &'a mut Option<Part>),
    /// To handle these parts. With `is_half`, they are several events of a batch that has just failed.
    Many {
        batching: &'a Batching,
        parts: &'a [Part],
        is_half: bool,
    },
}
