//! The errors of this crate: [`Invalid`] for one value, and [`ConfigError`] for a whole configuration.

use std::error::Error;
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
        Self {
            sentences: vec![sentence],
            source: None,
        }
    }

    /// The error for a file that can't be read. `file` is the beginning of the sentence.
    pub(super) fn unreadable(file: &str, error: io::Error) -> Self {
        Self {
            sentences: vec![format!("{file} cannot be read: {error}")],
            source: Some(error),
        }
    }

    /// The reasons, one sentence each. A sentence begins with the file and line or the environment variable, if known.
    pub fn sentences(&self) -> impl Iterator<Item = String> + '_ {
        self.sentences.iter().cloned()
    }
}

/// Why one value can't be used. The function that returns it says whether the text is a whole sentence. The text is
/// complete without the source, and never holds a secret.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct Invalid {
    text: String,
    source: Option<Box<dyn Error + Send + Sync>>,
}

impl Invalid {
    pub(crate) fn caused(
        text: impl Into<String>,
        source: impl Error + Send + Sync + 'static,
    ) -> Self {
        Self {
            text: text.into(),
            source: Some(Box::new(source)),
        }
    }
}

impl From<String> for Invalid {
    fn from(text: String) -> Self {
        Self { text, source: None }
    }
}

impl From<&str> for Invalid {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

/// For code that only passes the text on to a person.
impl From<Invalid> for String {
    fn from(invalid: Invalid) -> Self {
        invalid.text
    }
}

/// Collects errors, so that a failed start reports all of them at once.
#[derive(Default)]
pub(super) struct Errors(pub(super) Vec<String>);

impl Errors {
    /// Returns the `Ok` value, or records the error message and returns `None`.
    pub(super) fn take<T>(&mut self, result: Result<T, impl ToString>) -> Option<T> {
        result
            .map_err(|sentence| self.push(sentence.to_string()))
            .ok()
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
        if self.0.is_empty() {
            Ok(value)
        } else {
            Err(self.into_error())
        }
    }

    pub(super) fn into_error(self) -> ConfigError {
        ConfigError {
            sentences: self.0,
            source: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use hookgate_base::with_causes;

    use super::*;
    use crate::ScriptSource;

    #[test]
    fn unreadable_file_error_keeps_its_io_cause_without_repeating_it() {
        let folder = tempfile::tempdir().unwrap();
        let error = ScriptSource::written("gone.js", folder.path()).unwrap_err();
        let cause = error
            .source()
            .and_then(|cause| cause.downcast_ref::<io::Error>());
        assert_eq!(cause.map(io::Error::kind), Some(io::ErrorKind::NotFound));
        assert_eq!(with_causes(&error), error.to_string());
    }
}
