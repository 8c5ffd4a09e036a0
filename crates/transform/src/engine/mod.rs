//! Runs scripts in the JavaScript engine QuickJS.
//!
//! Creating an instance of the engine (a *realm*) costs much more than forwarding an event. So each thread reuses one,
//! whose built-in objects are frozen so that no event can affect the next. Scripts are deterministic and have no side
//! effects. So a run that fails because of this reuse is repeated in a new realm, unfrozen if necessary.

mod clock;
mod failure;
mod host;
mod literals;
mod loops;
mod modules;
mod output;
mod program;
mod realm;
mod threads;
mod web;

use std::rc::Rc;

use hookgate_config::{ScriptEnv, ScriptSource};

use super::{Input, Limits, Output, ScriptError, ScriptRun};
use failure::Failure;
use literals::Literals;
use realm::Realm;
pub(super) use threads::Threads;

const UNREADABLE: &str = "[The event has bytes that are no text. Values that differ only in those were equal for the \
                          script, so one that it put in the other's place was not changed.]";

/// A script that is known to have a function.
struct Compiled {
    source: ScriptSource,
    program: String,
    literals: Literals,
    limits: Limits,
}

impl Compiled {
    fn new(source: &ScriptSource, limits: Limits) -> Result<Self, ScriptError> {
        match program::compile(&source.text, limits) {
            Ok(program) => Ok(Self {
                source: source.clone(),
                literals: Literals::find(&program, limits),
                program,
                limits,
            }),
            Err(failure) => Err(failure.explained(source, limits, &ScriptEnv::default())),
        }
    }

    /// Transforms one event, in the thread's `shared` realm if possible. Also tells whether the time ran out.
    fn run(&self, shared: &mut Option<Realm>, input: Input, is_logged: bool) -> (ScriptRun, bool) {
        input.start.mark_started();
        let input = Rc::new(input);
        let mut lines = is_logged.then(Vec::new);
        let result = self.run_with_fallbacks(shared, &input, &mut lines);
        if let Some(lines) = lines.as_mut().filter(|_| input.has_unreadable_value()) {
            lines.push(UNREADABLE.to_owned());
        }

        let is_overdue = matches!(result, Err(Failure::Time { .. }));
        let result =
            result.map_err(|failure| failure.explained(&self.source, self.limits, &input.env));
        ((result, lines.unwrap_or_default()), is_overdue)
    }

    fn run_with_fallbacks(
        &self,
        shared: &mut Option<Realm>,
        input: &Rc<Input>,
        lines: &mut Option<Vec<String>>,
    ) -> Result<Option<Output>, Failure> {
        self.literals.refuse(&self.program, input)?;
        let mut is_frozen = true;
        loop {
            let used = shared.take_if(|_| is_frozen);
            let is_used = used.is_some();
            let realm =
                used.map_or_else(|| Realm::new(&self.program, self.limits, is_frozen), Ok)?;
            let result = realm.run(input, lines);
            if is_frozen
                && realm.is_reusable()
                && !matches!(result, Err(Failure::Time { .. } | Failure::Memory { .. }))
            {
                *shared = Some(realm);
            }

            match result {
                // The garbage of earlier events may have taken the memory.
                Err(Failure::Memory { .. }) if is_used => {}
                Err(failure) if is_frozen && failure.is_about_freezing() => is_frozen = false,
                Err(Failure::Thrown {
                    message,
                    line: None,
                }) => {
                    let realm = Realm::new(&self.program, self.limits, is_frozen)?;
                    let line = realm.line_of_throw(|realm| drop(realm.run(input, &mut None)));
                    return Err(Failure::Thrown { message, line });
                }
                result => return result,
            }
        }
    }
}
