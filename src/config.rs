//! Loads the configuration from three layers: compiled-in defaults, then a file, then the environment.
//!
//! An unknown key is refused in every layer. The error says where the key was written and which key was probably meant.
//! The configuration refers to a secret by its variable or file, and a secret's value is never shown. If two settings
//! contradict each other, the message names both. No other part of hookgate reads the environment.
//!
//! A gateway runs on [`Settings`], which has every option and private fields. [`Config`] is a view with public fields,
//! for programs that read or change values in code. It gets no new fields, so it refuses a file that sets a newer option.

mod settings;

#[doc(hidden)]
pub use hookgate_config::reference;
pub use hookgate_config::{
    Breaker, Config, ConfigError, Connection, DEFAULT_TOML, Database, DatabaseUrl, Forward,
    ForwardTls, HandlerPolicy, Http2, Intake, IntakeLog, LoadOptions, Log, LogFormat, Method, Mode,
    Name, Network, OnConflict, OnFailure, Operator, Order, Outbound, Pattern, PemFile, Permanent,
    Problem, ProcessRole, Pull, Quarantine, Rate, Recorder, Reference, Registry, Repeats,
    ReplayGuard, Reply, Retention, RetentionClass, Secret, Secrets, Server, ServerTls, Severity,
    Shares, Signing, Source, StaticHeader, Token, TokenRole, Traces, Worker, parse_duration,
    parse_size, show_duration, show_size,
};
pub use settings::Settings;
