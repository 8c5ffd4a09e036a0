//! Errors from loading a scenario file or a mock's configuration file.

use serde::de::DeserializeOwned;

/// The error for an invalid scenario or mock file. It occurs before any request is sent.
#[derive(Debug, thiserror::Error)]
pub enum Refused {
    /// The file is not valid TOML, or has an invalid key or value.
    #[error("line {line}: {message}")]
    Text {
        /// The line number, starting at 1.
        line: usize,
        /// The parser's message, without the text of the line.
        message: String,
    },
    /// The settings are invalid or conflict with each other. Each message says what to change.
    #[error("{}", .0.join("\n"))]
    Settings(Vec<String>),
}

/// Parses TOML. Errors give the line number but don't quote the line, because it may contain a secret.
pub(crate) fn parse<T: DeserializeOwned>(text: &str) -> Result<T, Refused> {
    toml::from_str(text).map_err(|error| {
        let before = error.span().map_or(0, |span| span.start.min(text.len()));
        let line = 1 + text.as_bytes()[..before]
            .iter()
            .filter(|byte| **byte == b'\n')
            .count();
        Refused::Text {
            line,
            message: error.message().trim_end().to_owned(),
        }
    })
}
