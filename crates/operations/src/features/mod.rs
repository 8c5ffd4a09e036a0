//! What operators see and do, one folder a feature. In a folder, `mod.rs` has the actions, `sql.rs` the queries,
//! `routes.rs` the routes and `cli.rs` the command. Statements that lock jobs or lanes are in `store/`.
//!
//! Promise: every change commits together with its audit record. Commands for many jobs work in batches of limited
//! size. If jobs are left, the result says so, and the command can be repeated.

pub mod approval;
pub mod archive;
pub(crate) mod audit;
pub(crate) mod breakers;
mod bulk;
pub mod bulk_replay;
pub(crate) mod configuration;
pub mod deliveries;
pub mod endpoints;
pub mod erasure;
pub(crate) mod failures;
mod filter;
pub mod handlers;
mod incidents;
mod intake;
pub(crate) mod jobs;
pub mod lanes;
pub(crate) mod legal_hold;
mod numbered;
pub mod pauses;
pub(crate) mod pull;
pub mod quarantine;
pub(crate) mod reload;
mod repair;
pub mod replay;
pub(crate) mod runs;
mod search;
pub mod sources;
pub mod status;
mod tenants;
mod test_events;
pub(crate) mod traffic;
pub(crate) mod trials;

use clap::{ArgMatches, CommandFactory, FromArgMatches};
use futures_util::future::LocalBoxFuture;
use hookgate_config::declared_name;
use hookgate_store::sql::config::registry;
use sqlx::PgConnection;

pub use self::filter::cli::Arriving;
use crate::api::{ApiError, Routes};
use crate::terminal::{Api, Client, Context, Exit, Failure, Invocation, Run, print_stderr};

/// Every feature, in the order of `hookgate help --all` and of the API's index page.
pub const FEATURES: &[Feature] = &[
    status::FEATURE,
    incidents::FEATURE,
    intake::FEATURE,
    traffic::FEATURE,
    failures::FEATURE,
    search::FEATURE,
    deliveries::FEATURE,
    jobs::FEATURE,
    approval::FEATURE,
    replay::FEATURE,
    bulk_replay::FEATURE,
    repair::FEATURE,
    erasure::FEATURE,
    legal_hold::FEATURE,
    archive::FEATURE,
    runs::FEATURE,
    quarantine::FEATURE,
    handlers::FEATURE,
    trials::FEATURE,
    lanes::FEATURE,
    pauses::FEATURE,
    breakers::FEATURE,
    sources::FEATURE,
    test_events::FEATURE,
    endpoints::FEATURE,
    tenants::FEATURE,
    audit::FEATURE,
    pull::FEATURE,
    reload::FEATURE,
    configuration::FEATURE,
];

/// What a feature adds to the operator API and to the command line.
pub struct Feature {
    /// Adds the feature's routes under `/api/v1`.
    pub routes: fn(Routes) -> Routes,
    pub commands: &'static [Command],
}

/// A subcommand of `hookgate`.
pub struct Command {
    pub define: fn() -> clap::Command,
    pub run:
        for<'a> fn(&'a Invocation, &'a ArgMatches) -> LocalBoxFuture<'a, Result<Exit, Failure>>,
}

impl Command {
    const fn of<C: Run + 'static>() -> Self {
        Self {
            define: || with_api(C::command()),
            run: |invocation, arguments| Box::pin(run::<C>(invocation, arguments)),
        }
    }
}

/// Adds the options of [`Api`] to the command if it can run by itself, and likewise to its subcommands.
fn with_api(command: clap::Command) -> clap::Command {
    let command = command.mut_subcommands(with_api);
    if command.is_subcommand_required_set() {
        command
    } else {
        command.args(Api::command().get_arguments())
    }
}

async fn run<C: Run>(invocation: &Invocation, arguments: &ArgMatches) -> Result<Exit, Failure> {
    let usage = |error: clap::Error| Failure::usage(error.to_string());
    let command = C::from_arg_matches(arguments).map_err(usage)?;
    let mut innermost = arguments;
    while let Some((_, inner)) = innermost.subcommand() {
        innermost = inner;
    }
    let client = &Client::connect(
        invocation,
        &Api::from_arg_matches(innermost).map_err(usage)?,
    )?;
    let given = |option: &str| innermost.try_get_raw(option).ok()??.next()?.to_str();
    let notes = filter::names::notes(
        client,
        C::command().get_name(),
        given,
        invocation.screen.json,
    )
    .await;
    let exit = command
        .run(Context {
            invocation,
            screen: invocation.screen,
            client,
        })
        .await?;
    notes.into_iter().for_each(print_stderr);
    Ok(exit)
}

/// The maximum number of jobs per transaction.
const BATCH: i64 = 500;

/// The maximum number of transactions per call, so that a call returns within seconds. If jobs remain, the caller
/// repeats the call.
const BATCHES: usize = 40;

/// Returns an error if the handler or the source is unknown, or if the handler was never subscribed to the source.
async fn must_exist(
    conn: &mut PgConnection,
    handler: Option<&str>,
    source: Option<&str>,
) -> Result<(), ApiError> {
    let (is_handler, is_source) = registry::known(
        &mut *conn,
        handler.unwrap_or_default(),
        source.unwrap_or_default(),
    )
    .await?;
    let missing = match (handler, source) {
        (Some(_), _) if !is_handler => {
            "there is no handler of this name; GET /api/v1/handlers lists them"
        }
        (_, Some(_)) if !is_source => {
            "there is no source of this name; GET /api/v1/sources lists them"
        }
        (Some(_), Some(source))
            if registry::subscription_ids(conn, handler, Some(declared_name(source)))
                .await?
                .is_empty() =>
        {
            "this handler is not subscribed to this source; GET /api/v1/handlers lists its sources"
        }
        _ => return Ok(()),
    };
    Err(ApiError::NotFound(missing))
}
