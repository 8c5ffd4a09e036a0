//! Provides the API for writing handlers. A handler is an async function, or a forward or pull handler in the
//! configuration.
//!
//! Every kind becomes a [`Handler`], which holds the event patterns, the policy and the code to run. The workers in
//! `deliver/` use only this type.
//!
//! A running handler gets a [`Context`], through which it can open a transaction. The handler's writes in that
//! transaction commit together with the job's completion, or not at all.

pub(crate) mod approval;
mod batch;
mod compensation;
pub(crate) mod context;
pub(crate) mod definition;
pub(crate) mod delivery;
mod dependency;
pub(crate) mod error;
pub(crate) mod from_delivery;
mod function;
mod journal;
mod message_ids;
pub(crate) mod options;
mod publish;
pub mod pull;
mod rehearsal;
mod state;
mod step;
pub(crate) mod validation;

pub(crate) use batch::Call;
pub use batch::{Batch, BatchContext, BatchEvent, BatchFn};
pub use batch::{Batching, Part, RunMany};
pub use compensation::{Compensation, compensation};
pub use context::Context;
pub use context::{ContextParts, Interruption, Printed, downstream_key};
pub(crate) use definition::Approval;
pub use definition::Handler;
pub use definition::HandlerKind;
pub use delivery::Delivery;
pub use delivery::sample;
pub use dependency::{Dependency, DependencyCall};
pub use error::{Fail, HandlerError};
pub use from_delivery::{FromDelivery, Raw};
pub use function::HandlerFn;
pub use hookgate_config::{Fetch, OnFailure, Order};
pub use journal::Journal;
pub use options::{Named, On, on};
pub use publish::Draft;
pub use publish::Publish;
pub use pull::Pulled;
pub use rehearsal::{Records, Rehearsal};
pub use state::SharedState;
pub use step::CHOICES;
pub use step::Step;
pub(crate) use step::{Finding, check_call};
pub use validation::DefinitionError;
pub use validation::refuse_two_answers;

use futures_util::future::BoxFuture;

/// The common interface for running any kind of handler.
pub trait Run: Send + Sync {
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

    /// Whether the handler only puts events into a queue or a table, where a late one carries out nothing.
    fn only_stores_events(&self) -> bool {
        false
    }

    /// How much longer still the future may wait for a script's verdict. Such a handler keeps its deadline itself in all
    /// else.
    fn time_for_script(&self) -> std::time::Duration {
        std::time::Duration::ZERO
    }
}
