//! Merges the defaults, the file and the environment into one TOML table, and remembers where each value was written.
//!
//! The TOML parser gives each value a span, but a span can't name a file or a variable. So the layers are treated as
//! pieces of one long text, and each span is moved to its place in that text:
//!
//! ```text
//! offset  0          4                        905
//! piece   a default  the text of the file ... the value of HOOKGATE__LOG__LEVEL
//! ```
//!
//! An error that is found after merging, such as an unknown key, has an offset. The piece at that offset gives the file
//! and line, or the environment variable.

mod commands;
mod inheritance;
mod paths;
mod syntax;
mod tables;
mod typos;
mod written;

use std::borrow::Cow;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::error::ConfigError;
use super::parse_errors;
use crate::declare::Entry;
pub(super) use paths::adds_entry;
pub(super) use written::Written;

/// The settings of all layers that were added so far. A later layer overrides an earlier one.
#[derive(Default)]
pub(super) struct Layers<'t> {
    /// In the order of their offsets.
    pieces: Vec<Piece<'t>>,
    table: DeTable<'t>,
}

/// The text of one file, variable or default.
struct Piece<'t> {
    origin: LayerOrigin,
    /// The offset at which `text` begins.
    start: usize,
    text: &'t str,
}

enum LayerOrigin {
    Default,
    File(String),
    Variable(String),
}

impl<'t> Layers<'t> {
    /// Merges the settings of a file over the existing ones. Tables merge; every other value replaces the old one.
    pub(super) fn add_file(&mut self, file: &str, text: &'t str) -> Result<(), ConfigError> {
        let start = self.add_piece(LayerOrigin::File(file.to_owned()), text);
        let parsed = match DeTable::parse(text) {
            Ok(parsed) => parsed.into_inner(),
            Err(error) => return Err(self.syntax_error(&error, text, start)),
        };

        for (key, value) in tables::shift_table(parsed, start) {
            tables::merge(&mut self.table, key, value);
        }
        Ok(())
    }

    /// Sets one value from an environment variable. If `text` is not a valid TOML value, it is used as a string.
    pub(super) fn add_variable(
        &mut self,
        variable: &str,
        path: &[&str],
        text: &'t str,
    ) -> Result<(), ConfigError> {
        self.add_value(LayerOrigin::Variable(variable.to_owned()), path, text)
    }

    /// Sets an option's default.
    pub(super) fn add_default(&mut self, path: &[&str], text: &'t str) -> Result<(), ConfigError> {
        self.add_value(LayerOrigin::Default, path, text)
    }

    /// Sets a string that was computed from an environment variable, such as an address from `PORT`.
    pub(super) fn add_derived(
        &mut self,
        variable: &str,
        path: &[&str],
        value: String,
    ) -> Result<(), ConfigError> {
        let start = self.add_piece(LayerOrigin::Variable(variable.to_owned()), "");
        let span = start..start;
        let value = Spanned::new(span.clone(), DeValue::String(Cow::Owned(value)));

        paths::set(&mut self.table, path, value, &span)
            .map_err(|sentence| self.error_at(start, sentence))
    }

    /// The value that an option of a section has so far.
    pub(super) fn value(&self, section: &str, option: &str) -> Option<&DeValue<'t>> {
        let section = self.table.get(section)?.get_ref().as_table()?;
        section.get(option).map(Spanned::get_ref)
    }

    /// The merged settings.
    pub(super) fn root(&self) -> Entry<'t> {
        Entry {
            key: String::new(),
            value: Spanned::new(0..0, DeValue::Table(self.table.clone())),
        }
    }

    /// Turns the parser's message about the key or value at the offset `at` into an error that says what to change.
    pub(super) fn explain(&self, message: &str, at: usize) -> ConfigError {
        let sentence = parse_errors::from_toml(message);
        let sentence = self.with_suggested_fix(sentence, message, at);
        self.error_at(at, sentence)
    }

    fn add_value(
        &mut self,
        origin: LayerOrigin,
        path: &[&str],
        text: &'t str,
    ) -> Result<(), ConfigError> {
        let start = self.add_piece(origin, text);
        let span = start..start + text.len();
        let value = match DeValue::parse(text) {
            Ok(value) => tables::shift(value, start),
            Err(_) => Spanned::new(span.clone(), DeValue::String(Cow::Borrowed(text))),
        };

        paths::add_missing_entry(&mut self.table, path, &span);
        paths::set(&mut self.table, path, value, &span)
            .map_err(|sentence| self.error_at(start, sentence))
    }

    /// Appends a piece, and returns the offset at which it begins.
    fn add_piece(&mut self, origin: LayerOrigin, text: &'t str) -> usize {
        // Leave a gap of one byte between pieces. An error can point just past the end of a piece, and without the gap
        // that position would belong to the next piece.
        let start = match self.pieces.last() {
            Some(last) => last.start + last.text.len() + 1,
            None => 0,
        };
        self.pieces.push(Piece {
            origin,
            start,
            text,
        });
        start
    }

    /// The piece that contains the offset `at`.
    fn piece(&self, at: usize) -> Option<&Piece<'t>> {
        self.pieces.iter().rfind(|piece| piece.start <= at)
    }

    /// The error for a file that is not valid TOML. Its `text` begins at the offset `start`.
    fn syntax_error(&self, error: &toml::de::Error, text: &str, start: usize) -> ConfigError {
        let message = error.message();
        let Some(span) = error.span() else {
            return ConfigError::from_message(parse_errors::from_toml(message));
        };

        let sentence = syntax::likely_cause(text, span.start, message)
            .unwrap_or_else(|| parse_errors::from_toml(message));
        self.error_at(start + span.start, sentence)
    }

    /// An error that begins with the file and line, or the variable, at the offset `at`.
    fn error_at(&self, at: usize, sentence: String) -> ConfigError {
        let Some(piece) = self.piece(at) else {
            return ConfigError::from_message(sentence);
        };

        let message = match &piece.origin {
            LayerOrigin::Default => sentence,
            LayerOrigin::Variable(name) => format!("environment variable {name}: {sentence}"),
            LayerOrigin::File(file) => format!("{file}:{}: {sentence}", piece.line_number(at)),
        };
        ConfigError::from_message(message)
    }
}

impl Piece<'_> {
    /// The number of the line at the offset `at`, counted from 1.
    fn line_number(&self, at: usize) -> usize {
        let bytes_before = self.text.bytes().take(at - self.start);
        1 + bytes_before.filter(|byte| *byte == b'\n').count()
    }
}
