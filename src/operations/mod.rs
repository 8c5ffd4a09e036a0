//! What operators see and do, one folder a feature. In a folder, `mod.rs` has the actions, `sql.rs` the queries,
//! `routes.rs` the routes and `cli.rs` the command. Statements that lock jobs or lanes are in `store/`.
//!
//! Promise: every change commits together with its audit record. Commands for many jobs work in batches of limited
//! size. If jobs are left, the result says so, and the command can be repeated.

pub(crate) mod approval;
pub(crate) mod audit;
mod batch;
pub(crate) mod breakers;
pub(crate) mod bulk_replay;
pub(crate) mod configuration;
pub(crate) mod deliveries;
pub(crate) mod erasure;
pub(crate) mod failures;
mod filter;
pub(crate) mod handlers;
pub(crate) mod jobs;
pub(crate) mod lanes;
pub(crate) mod legal_hold;
mod numbered;
pub(crate) mod pauses;
pub(crate) mod pull;
pub(crate) mod quarantine;
pub(crate) mod reload;
pub(crate) mod replay;
pub(crate) mod runs;
pub(crate) mod sources;
pub(crate) mod status;
pub(crate) mod traffic;

use clap::ArgMatches;
use futures_util::future::LocalBoxFuture;
use sqlx::PgConnection;

use crate::api::error::ApiError;
use crate::api::routes::Routes;
use crate::store::registry;
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::{Invocation, Run};

/// Every feature, in the order of `hookgate --help` and of the API's index page.
pub(crate) const FEATURES: &[Feature] = &[
    status::FEATURE,
    traffic::FEATURE,
    failures::FEATURE,
    deliveries::FEATURE,
    jobs::FEATURE,
    approval::FEATURE,
    replay::FEATURE,
    bulk_replay::FEATURE,
    erasure::FEATURE,
    legal_hold::FEATURE,
    runs::FEATURE,
    quarantine::FEATURE,
    handlers::FEATURE,
    lanes::FEATURE,
    pauses::FEATURE,
    breakers::FEATURE,
    sources::FEATURE,
    audit::FEATURE,
    pull::FEATURE,
    reload::FEATURE,
    configuration::FEATURE,
];

/// What a feature adds to the operator API and to the command line.
pub(crate) struct Feature {
    /// Adds the feature's routes under `/api/v1`.
    pub(crate) routes: fn(Routes) -> Routes,
    pub(crate) commands: &'static [Command],
}

/// A subcommand of `hookgate`.
pub(crate) struct Command {
    pub(crate) define: fn() -> clap::Command,
    pub(crate) run: for<'a> fn(&'a Invocation, &'a ArgMatches) -> LocalBoxFuture<'a, Result<Exit, Failure>>,
}

impl Command {
    const fn of<C: Run + 'static>() -> Self {
        Self {
            define: C::command,
            run: |invocation, arguments| {
                Box::pin(async move {
                    let command = C::from_arg_matches(arguments).map_err(|error| Failure::usage(error.to_string()))?;
                    command.run(invocation).await
                })
            },
        }
    }
}

/// The maximum number of jobs per transaction.
const BATCH: i64 = 500;

/// The maximum number of transactions per call, so that a call returns within seconds. If jobs remain, the caller
/// repeats the call.
const BATCHES: usize = 40;

/// Why an operator's command failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ActionError {
    #[error("there is no handler {0:?}")]
    UnknownHandler(String),
    #[error("there is no source {0:?}")]
    UnknownSource(String),
    #[error("handler {handler:?} is not subscribed to source {source_name:?}")]
    NotSubscribed { handler: String, source_name: String },
    #[error("handler {0:?} can't be both the old and the new handler of the jobs")]
    Itself(String),
    #[error("{steps} steps may still have to be undone by handler {handler:?}")]
    Undoes { handler: String, steps: i64 },
    #[error("handler {to:?} is not subscribed to {}", .sources.join(", "))]
    NotTaken { to: String, sources: Vec<String> },
    #[error("the database did not answer")]
    Database(#[from] sqlx::Error),
}

impl From<ActionError> for ApiError {
    fn from(error: ActionError) -> Self {
        match error {
            ActionError::UnknownHandler(_) => {
                Self::NotFound("there is no handler of this name; GET /api/v1/handlers lists them")
            }
            ActionError::UnknownSource(_) => {
                Self::NotFound("there is no source of this name; GET /api/v1/sources lists them")
            }
            ActionError::NotSubscribed { .. } => {
                Self::NotFound("this handler is not subscribed to this source; GET /api/v1/handlers lists its sources")
            }
            ActionError::Itself(name) => Self::Invalid(format!(
                "the jobs already belong to handler '{}': name another handler in \"to\", or replay the deliveries",
                name.escape_debug()
            )),
            ActionError::Undoes { handler, steps } => Self::Conflict(format!(
                "handler '{}' may still have to undo {steps} steps of jobs, and their effects would remain: wait until these jobs are \
                 done, or send \"force\": true (`--yes`)",
                handler.escape_debug()
            )),
            ActionError::NotTaken { to, sources } => Self::Invalid(format!(
                "handler '{}' is not subscribed to {}, where jobs wait to be handed over: let its `from` cover them first, \
                 or name a handler that does",
                to.escape_debug(),
                sources.join(", ")
            )),
            ActionError::Database(error) => error.into(),
        }
    }
}

/// Returns an error if the handler or the source is unknown, or if the handler was never subscribed to the source.
async fn must_exist(conn: &mut PgConnection, handler: Option<&str>, source: Option<&str>) -> Result<(), ActionError> {
    let (is_handler, is_source) =
        registry::known(&mut *conn, handler.unwrap_or_default(), source.unwrap_or_default()).await?;
    match (handler, source) {
        (Some(handler), _) if !is_handler => Err(ActionError::UnknownHandler(handler.to_owned())),
        (_, Some(source)) if !is_source => Err(ActionError::UnknownSource(source.to_owned())),
        (Some(handler), Some(source)) if registry::places(conn, Some(handler), Some(source)).await?.is_empty() => {
            Err(ActionError::NotSubscribed { handler: handler.to_owned(), source_name: source.to_owned() })
        }
        _ => Ok(()),
    }
}
