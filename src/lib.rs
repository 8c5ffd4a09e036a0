//! Hookgate is a gateway between webhook providers and your code. It verifies, deduplicates, stores and acknowledges
//! webhooks, then runs your handlers in order and with retries. Stored webhooks can be replayed. See the README to get
//! started.
//!
//! The crate is not on crates.io. Depend on the repository:
//!
//! ```toml
//! [dependencies]
//! hookgate = { git = "https://github.com/hookgate/hookgate" }
//! ```
//!
//! A gateway of your own, with handlers in Rust:
//!
//! ```no_run
//! use hookgate::{Context, Gateway, HandlerError, on};
//!
//! #[derive(serde::Deserialize)]
//! struct Invoice {
//!     customer: String,
//! }
//!
//! async fn paid(invoice: Invoice, cx: &mut Context) -> Result<(), HandlerError> {
//!     sqlx::query("insert into paid (customer) values ($1)").bind(&invoice.customer).execute(cx.tx().await?).await?;
//!     Ok(())
//! }
//!
//! fn main() -> std::process::ExitCode {
//!     Gateway::builder().handler(on("stripe", &["invoice.paid"]).name("paid").run(paid)).run_cli()
//! }
//! ```

// Unit tests include the integration tests' database helpers. Those helpers import from `hookgate::`, so that name must
// also work inside this crate.
#[cfg(test)]
extern crate self as hookgate;

#[doc(hidden)]
pub mod admin;
mod answers;
mod api;
mod archive;
mod attention;
mod aws;
mod batcher;
mod breaker;
mod bucket;
mod cli;
mod condition;
pub mod config;
mod database;
mod deliver;
mod destination;
mod endpoint;
mod error;
mod explain;
mod fields;
mod gateway;
mod git_ignore;
mod handler;
mod headers;
mod hops;
mod in_force;
mod job;
mod lock;
mod lookout;
mod maintenance;
#[cfg(feature = "mcp")]
mod mcp;
mod operations;
mod outbound;
mod outbox;
mod ownership;
mod plural;
mod proxy;
mod proxy_keys;
mod receive;
mod registry;
mod repair;
mod retry_after;
mod scram;
mod sealing;
mod serve;
mod sqlstate;
mod startup;
mod states;
mod store;
pub mod telemetry;
mod terminal;
pub mod testing;
mod transform;
mod unpack;
mod wake;

#[cfg(fuzzing)]
#[doc(hidden)]
pub use receive::fuzzed::receive_any;
#[cfg(all(fuzzing, feature = "transform"))]
#[doc(hidden)]
pub use transform::fuzzed::transform_any;

/// The database crate behind [`Context::tx`], re-exported so that your program can use the same version.
pub use sqlx;

#[doc(inline)]
pub use hookgate_embedded as embedded;

pub use condition::{About, Condition, Scalar};
pub use error::Error;
pub use gateway::{Builder, Endpoint, EndpointError, EndpointFilter, EndpointSpec, Endpoints, Gateway, Running};
pub use handler::{
    Batch, BatchContext, BatchEvent, BatchFn, Compensation, Context, DefinitionError, Delivery, Dependency,
    DependencyCall, Fail, FromDelivery, Handler, HandlerError, HandlerFn, Named, On, OnFailure, Order, Publish, Raw,
    Step, compensation, on,
};
