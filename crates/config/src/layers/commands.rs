//! Special rules for merging the settings of a forward that runs a local `command`.
//!
//! Only the file may say what runs, so that setting an environment variable is not enough to execute a
//! program. Commands also get other defaults than HTTP forwards.

use std::borrow::Cow;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::{LayerOrigin, Layers};
use crate::ConfigError;
use crate::load::DOCUMENT;

/// The options that decide what runs. `transform` chooses arguments.
const FILE_ONLY_OPTIONS: [&str; 4] = ["command", "command_dir", "command_env", "transform"];

/// The defaults for commands, as (option, default value, section). If the user has set the option in that section, the
/// command inherits the user's value instead.
const DEFAULTS: [(&str, &str, Option<&str>); 3] = [
    // Two deploys must not overlap because another handler needed more slots.
    ("concurrency", "1", None),
    ("timeout", "\"10m\"", Some("handler_defaults")),
    // A breaker that a bad commit has opened would delay the commit that mends it.
    ("breaker", "false", Some("forward_defaults")),
];

impl<'t> Layers<'t> {
    /// Refuses a command that does not come from the file, and gives the others their defaults. Call it before forwards
    /// inherit.
    pub(crate) fn prepare_commands(&mut self) -> Result<(), ConfigError> {
        let forwards = self
            .table
            .get("forward")
            .and_then(|list| list.get_ref().as_array());
        let forwards = forwards
            .into_iter()
            .flat_map(|list| list.iter())
            .filter_map(|it| it.get_ref().as_table());
        forwards
            .filter(|forward| forward.contains_key("command"))
            .try_for_each(|forward| self.check_command(forward))?;
        for (option, text, section) in DEFAULTS {
            if section.is_some_and(|section| self.is_written(section, option)) {
                continue;
            }
            let start = self.add_piece(LayerOrigin::Default, text);
            let value =
                DeValue::parse(text).map_err(|error| self.explain(error.message(), start))?;
            let value = super::tables::shift(value, start);
            let Some(DeValue::Array(forwards)) =
                self.table.get_mut("forward").map(Spanned::get_mut)
            else {
                break;
            };
            for forward in forwards.iter_mut() {
                if let DeValue::Table(forward) = forward.get_mut()
                    && forward.contains_key("command")
                {
                    forward
                        .entry(Spanned::new(value.span(), Cow::Borrowed(option)))
                        .or_insert_with(|| value.clone());
                }
            }
        }
        Ok(())
    }

    fn check_command(&self, forward: &DeTable<'t>) -> Result<(), ConfigError> {
        for option in FILE_ONLY_OPTIONS {
            if let Some(at) = forward
                .get(option)
                .and_then(|value| self.outside_of_the_file(value))
            {
                let why = format!(
                    "only the configuration file can say what a local command runs: write `{option}` in the [[forward]] \
                     of a file"
                );
                return Err(self.error_at(at, why));
            }
        }
        let Some(permanent) = forward.get("permanent") else {
            return Ok(());
        };
        let why = "`permanent` lists HTTP statuses: for a command, write `permanent_exits`, such as [2, 65]";
        Err(self.error_at(permanent.span().start, why.to_owned()))
    }

    /// The offset of the first part of a value that a variable has set.
    fn outside_of_the_file(&self, value: &Spanned<DeValue<'t>>) -> Option<usize> {
        let at = value.span().start;
        match (&self.piece(at)?.origin, value.get_ref()) {
            (LayerOrigin::Variable(_), _) => Some(at),
            // `HOOKGATE_TOML` is parsed like a file, but it is an environment variable too.
            (LayerOrigin::File(name), _) if name == DOCUMENT => Some(at),
            (_, DeValue::Table(table)) => table
                .values()
                .find_map(|inner| self.outside_of_the_file(inner)),
            _ => None,
        }
    }

    fn is_written(&self, section: &str, option: &str) -> bool {
        let value = self
            .table
            .get(section)
            .and_then(|section| section.get_ref().as_table()?.get(option));
        let piece = value.and_then(|value| self.piece(value.span().start));
        piece.is_some_and(|piece| !matches!(piece.origin, LayerOrigin::Default))
    }
}
