//! Provides the API for writing handlers. A handler is an async function, or a forward or pull handler in the
//! configuration.
//!
//! Every kind becomes a [`Handler`], which holds the event patterns, the policy and the code to run. The workers in
//! `deliver/` use only this type.
//!
//! A running handler gets a [`Context`], through which it can open a transaction. The handler's writes in that
//! transaction commit together with the job's completion, or not at all.

mod approval;
mod batch;
mod compensation;
mod context;
mod definition;
mod delivery;
mod dependency;
pub(crate) mod envelope;
mod error;
mod from_delivery;
mod function;
mod journal;
pub(crate) mod lookup_wait;
mod message_ids;
mod options;
mod publish;
pub(crate) mod pull;
mod rehearsal;
mod state;
mod step;
mod validation;

pub use crate::config::{OnFailure, Order};
pub use batch::{Batch, BatchContext, BatchEvent, BatchFn};
pub(crate) use batch::{Batching, Call, Part, RunMany};
pub use compensation::{Compensation, compensation};
pub use context::Context;
pub(crate) use context::{ContextParts, Interruption, Printed, downstream_key};
pub use definition::Handler;
pub(crate) use definition::{Approval, HandlerKind};
pub use delivery::Delivery;
#[cfg(test)]
pub(crate) use delivery::sample;
pub use dependency::{Dependency, DependencyCall};
pub use error::{Fail, HandlerError};
pub use from_delivery::{FromDelivery, Raw};
pub use function::HandlerFn;
pub(crate) use journal::Journal;
pub use options::{Named, On, on};
pub(crate) use publish::Draft;
pub use publish::Publish;
pub(crate) use pull::Pulled;
pub(crate) use rehearsal::{Records, Rehearsal};
pub(crate) use state::SharedState;
pub use step::Step;
pub(crate) use step::{CHOICES, Finding, check_call};
pub use validation::DefinitionError;
pub(crate) use validation::refuse_two_answers;

use futures_util::future::BoxFuture;

/// The common interface for running any kind of handler.
pub(crate) trait Run: Send + Sync {
    /// Runs the handler once. The caller adds the timeout and the panic guard, and cancels by dropping the future.
    fn run<'a>(&'a self, cx: &'a mut Context) -> BoxFuture<'a, Result<(), HandlerError>>;

    /// How long after its deadline the future is dropped, if the handler keeps the deadline itself and then has to stop
    /// what it started. Such a handler must also heed its context's [`Interruption`], and has as long for that.
    fn overtime(&self) -> std::time::Duration {
        std::time::Duration::ZERO
    }

    /// Whether the handler reads the body, and so needs memory for unpacking a compressed one.
    fn reads_body(&self) -> bool {
        true
    }

    /// How much longer still the future may wait for a script's verdict. Such a handler keeps its deadline itself in all
    /// else.
    fn time_for_script(&self) -> std::time::Duration {
        std::time::Duration::ZERO
    }
}
