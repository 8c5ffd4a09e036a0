//! Runs a program on this machine for each event.
//!
//! Guarantees:
//!
//! - No shell reads anything of an event. The body is on standard input, and the facts are in variables.
//! - The program gets none of the gateway's variables but `PATH` and `HOME`.
//! - An event is done when the program has exited with status 0.
//! - After any other end, nothing is left of its process group, even if the gateway is killed.

#[cfg(feature = "command")]
mod orphans;
#[cfg(feature = "command")]
mod output;
#[cfg(feature = "command")]
mod process;
#[cfg(feature = "command")]
mod run;
#[cfg(feature = "command")]
mod variables;

use std::time::Duration;

use hookgate_config::kinds;

use super::Kind;

pub(super) const KIND: Kind = Kind {
    rules: kinds::command::RULES,
    // It counts only with `idempotent`, for a program that keeps keys itself. This is what HTTP assumes.
    key_ttl: Duration::from_secs(24 * 3600),
    auth_is_header: false,
    routes: &["args"],
    feature: "command",
    #[cfg(feature = "command")]
    open: Some(run::open),
    #[cfg(not(feature = "command"))]
    open: None,
};
