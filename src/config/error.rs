//! Collects the reasons why a configuration is invalid, and formats them as one error.

use std::fmt;

use super::layers::Location;

/// The error for an invalid configuration. `Display` writes one sentence per line. Each sentence says what to change,
/// and names the file and line or the environment variable if known. The text never holds a secret.
#[derive(Debug)]
pub struct ConfigError {
    reasons: Vec<Reason>,
    source: Option<std::io::Error>,
}

/// A reason why the configuration is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Reason {
    pub(super) at: Option<Location>,
    pub(super) sentence: String,
}

impl ConfigError {
    pub(super) fn at(location: Location, sentence: String) -> Self {
        Self { reasons: vec![Reason { at: Some(location), sentence }], source: None }
    }

    pub(super) fn from_message(sentence: String) -> Self {
        Self { reasons: vec![Reason { at: None, sentence }], source: None }
    }

    pub(super) fn because(source: std::io::Error, sentence: String) -> Self {
        Self { source: Some(source), ..Self::from_message(sentence) }
    }

    /// The reasons, one sentence each. A sentence begins with the file and line or the environment variable, if known.
    pub fn sentences(&self) -> impl Iterator<Item = String> + '_ {
        self.reasons.iter().map(Reason::to_string)
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (n, reason) in self.reasons.iter().enumerate() {
            if n > 0 {
                f.write_str("\n")?;
            }
            write!(f, "{reason}")?;
        }
        Ok(())
    }
}

impl std::error::Error for ConfigError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.source.as_ref().map(|error| error as _)
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.at {
            Some(location) => write!(f, "{location}: {}", self.sentence),
            None => f.write_str(&self.sentence),
        }
    }
}

/// Collects errors, so that a failed start reports all of them at once.
#[derive(Default)]
pub(super) struct Errors(Vec<Reason>);

impl Errors {
    /// Returns the `Ok` value, or records the error message and returns `None`.
    pub(super) fn take<T>(&mut self, result: Result<T, String>) -> Option<T> {
        result.map_err(|sentence| self.push(sentence)).ok()
    }

    pub(super) fn push(&mut self, sentence: String) {
        self.0.push(Reason { at: None, sentence });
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
        ConfigError { reasons: self.0, source: None }
    }
}
