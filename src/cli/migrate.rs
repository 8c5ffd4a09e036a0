//! `migrate`: updates the database's schema before a rolling deploy starts new gateways.

use serde_json::json;

use crate::config::Mode;
use crate::gateway::Builder;
use crate::terminal::Invocation;
use crate::terminal::exit::{Exit, Failure};

pub(super) async fn run(invocation: &Invocation, builder: Builder) -> Result<Exit, Failure> {
    let config = invocation.config(Mode::Serve)?;
    let builder = builder.settings(config);
    if let Some(warning) = builder.unused_database() {
        crate::terminal::print_stderr(warning);
    }
    builder.migrate().await.map_err(super::serve::refused)?;
    invocation.screen.line("The schema is up to date.");
    invocation.screen.value(&json!({"migrated": true}));
    Ok(Exit::Done)
}
