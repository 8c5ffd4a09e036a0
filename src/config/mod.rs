//! Loads the configuration from three layers: compiled-in defaults, then a file, then the environment.
//!
//! An unknown key is refused in every layer. The error says where the key was written and which key was probably meant.
//! The defaults are in `hookgate.default.toml`, except for a few that depend on other settings. The configuration
//! refers to a secret by its variable or file, and a secret's value is never shown. If two settings contradict each
//! other, the message names both. No other part of hookgate reads the environment.

mod breaker_settings;
pub(crate) mod builtin_source;
mod changes;
mod check;
mod config_error;
mod consequences;
mod database_settings;
mod duration;
pub(crate) mod env_file;
pub(crate) mod events;
mod forward;
mod intake_settings;
mod load;
mod name;
mod operator_settings;
mod phrase;
pub(crate) mod places;
mod policy;
mod print;
mod provider;
mod pull_settings;
mod quarantine_settings;
mod rate;
mod reply_settings;
mod sealing_settings;
mod secret;
mod sections;
mod server_tls;
mod sheet;
mod size;
mod source;
mod trace_settings;
mod unused_database;
mod url_key;

use std::collections::BTreeMap;

use serde::Serialize;

pub use crate::condition::Pattern;
pub use crate::outbound::Network;
pub use breaker_settings::Breaker;
pub(crate) use changes::Changes;
pub(crate) use check::events_of_handler;
pub use check::{Problem, Severity};
pub use config_error::ConfigError;
pub use database_settings::{Database, DatabaseUrl};
pub use duration::{parse as parse_duration, show as show_duration};
pub(crate) use forward::{AllRules, Rules, has_credentials, http_url, is_of_a_hop, is_ours, with_key, written_out};
pub use forward::{Connection, Forward, ForwardTls, Http2, Method, Permanent, Repeats, Signing, StaticHeader};
pub use intake_settings::{Intake, IntakeLog};
pub use load::{DEFAULT_TOML, LoadOptions};
pub use name::Name;
pub(crate) use name::OUTBOX;
pub(crate) use operator_settings::TokenHash;
pub use operator_settings::{Operator, Token, TokenRole};
pub(crate) use phrase::from_other_toml;
pub(crate) use policy::{GIVE_UP_AFTER, LONGEST_WINDOW, UNBOUNDED, bounds, listed};
pub use policy::{HandlerPolicy, OnFailure, Order};
pub use pull_settings::Pull;
pub use quarantine_settings::Quarantine;
pub use rate::Rate;
pub use reply_settings::Reply;
pub use sealing_settings::Secrets;
pub(crate) use secret::fault;
pub use secret::{Reference, Secret};
pub use sections::{
    Log, LogFormat, Outbound, ProcessRole, Recorder, Registry, Retention, RetentionClass, Server, Shares, Worker,
};
pub use server_tls::{PemFile, ServerTls};
pub use size::{parse as parse_size, show as show_size};
pub use source::{OnConflict, ReplayGuard, Source};
pub use trace_settings::Traces;
pub(crate) use unused_database::DatabaseVariables;

/// The fully loaded configuration, with all values parsed and all secrets fetched. Serialising it hides the secrets.
#[derive(Debug, Clone, Serialize)]
pub struct Config {
    /// Listeners and request limits.
    pub server: Server,
    /// Tokens for the operator listener.
    pub operator: Operator,
    /// The Postgres to use.
    pub database: Database,
    /// How received deliveries are batched into database transactions.
    pub recorder: Recorder,
    /// The intake log, for requests that arrive while the database is unreachable.
    pub intake: Intake,
    /// Settings for storing refused requests, so that operators can inspect them.
    pub quarantine: Quarantine,
    /// How workers claim jobs and notice dead workers.
    pub worker: Worker,
    /// When the circuit breaker of a failing destination opens.
    pub breaker: Breaker,
    /// The defaults for options that a handler does not set.
    pub handler_defaults: HandlerPolicy,
    /// Addresses that forwards may connect to.
    pub outbound: Outbound,
    /// How long data is kept.
    pub retention: Retention,
    /// Which configuration takes precedence when several gateways share a database.
    pub registry: Registry,
    /// Log output.
    pub log: Log,
    /// OpenTelemetry traces.
    pub traces: Traces,
    /// The encryption keys for stored secrets, such as those that providers send in handshakes.
    pub secrets: Secrets,
    /// Ingest endpoints by name.
    #[serde(rename = "source")]
    pub sources: BTreeMap<Name, Source>,
    /// The `[[forward]]` handlers, in the order in which they appear in the configuration.
    #[serde(rename = "forward")]
    pub forwards: Vec<Forward>,
    /// The `[[pull]]` handlers, in the order of the configuration. External workers fetch and run their jobs.
    #[serde(rename = "pull", skip_serializing_if = "Vec::is_empty")]
    pub pulls: Vec<Pull>,
}

/// Whether secrets may be written directly in the configuration file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Mode {
    /// Production mode. Secrets must come from an environment variable or a separate file.
    #[default]
    Serve,
    /// On a developer's machine: secrets may be written in the file.
    Dev,
}

impl Config {
    /// Loads defaults, file and environment, and fetches every secret. Contradictions between settings are *not*
    /// refused here, so that `hookgate check` can list them all. See [`Config::refuse_contradictions`].
    pub fn load(options: &LoadOptions) -> Result<Self, ConfigError> {
        load::load(options)
    }

    /// Reads only the operator listener's address. This works even if the configuration's secrets are not set.
    pub(crate) fn operator_address(options: &LoadOptions) -> Result<std::net::SocketAddr, ConfigError> {
        load::operator_address(options)
    }

    /// Like [`Config::load`], but parses `text` instead of a file. `{ file = … }` secrets are still read from disk.
    pub fn from_toml(text: &str, env: &BTreeMap<String, String>, mode: Mode) -> Result<Self, ConfigError> {
        load::from_layers(Some(("hookgate.toml", text)), env, mode, &|path| std::fs::read(path), &BTreeMap::new())
    }

    /// The compiled-in defaults alone, without sources and forwards. `hookgate dev` starts from them.
    pub fn dev_defaults() -> Result<Self, ConfigError> {
        Self::from_toml("", &BTreeMap::new(), Mode::Dev)
    }
}
