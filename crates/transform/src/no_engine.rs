//! Takes the engine's place in a build without it, and refuses every script.

use hookgate_config::ScriptSource;

use super::{Input, Limits, ScriptError, ScriptRun};

pub(super) enum Threads {}

impl Threads {
    pub(super) fn compile(source: &ScriptSource, _: Limits) -> Result<Self, ScriptError> {
        let text = format!(
            "{}: this hookgate runs no scripts: build it with the cargo feature `transform`",
            source.name
        );
        Err(ScriptError {
            text,
            is_transient: false,
        })
    }

    pub(super) async fn run(&self, _: Input, _: bool) -> ScriptRun {
        match *self {}
    }
}
