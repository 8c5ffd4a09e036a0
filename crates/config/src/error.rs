//! Collects the reasons why a configuration is invalid, and formats them as one error.

use std::io;

/// The error for an invalid configuration. `Display` writes one sentence per line. Each sentence says what to change,
/// and names the file and line or the environment variable if known. The text never holds a secret.
#[derive(Debug, thiserror::Error)]
#[error("{}", .sentences.join("\n"))]
pub struct ConfigError {
    sentences: Vec<String>,
    source: Option<io::Error>,
}

impl ConfigError {
    pub(super) fn from_message(sentence: String) -> Self {
        Self { sentences: vec![sentence], source: None }
    }

    /// The error for a file that can't be read. `file` is the beginning of the sentence.
    pub(super) fn unreadable(file: &str, error: io::Error) -> Self {
        Self { sentences: vec![format!("{file} cannot be read: {error}")], source: Some(error) }
    }

    /// The reasons, one sentence each. A sentence begins with the file and line or the environment variable, if known.
    pub fn sentences(&self) -> impl Iterator<Item = String> + '_ {
        self.sentences.iter().cloned()
    }
}

/// Collects errors, so that a failed start reports all of them at once.
#[derive(Default)]
pub(super) struct Errors(pub(super) Vec<String>);

impl Errors {
    /// Returns the `Ok` value, or records the error message and returns `None`.
    pub(super) fn take<T>(&mut self, result: Result<T, String>) -> Option<T> {
        result.map_err(|sentence| self.push(sentence)).ok()
    }

    pub(super) fn push(&mut self, sentence: String) {
        self.0.push(sentence);
    }

    /// Whether any configuration errors have been recorded.
    pub(super) fn any(&self) -> bool {
        !self.0.is_empty()
    }

    /// Returns `Ok(value)` if no errors were recorded. Otherwise returns all recorded errors.
    pub(super) fn none_or<T>(self, value: T) -> Result<T, ConfigError> {
        if self.0.is_empty() { Ok(value) } else { Err(self.into_error()) }
    }

    pub(super) fn into_error(self) -> ConfigError {
        ConfigError { sentences: self.0, source: None }
    }
}
