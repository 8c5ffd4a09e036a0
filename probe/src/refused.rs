//! Why a scenario or a mock's file can't be used.

use serde::de::DeserializeOwned;

/// A file was refused, and nothing was sent.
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
    /// Settings that can't work, or that don't fit together. Each sentence says what to change.
    #[error("{}", .0.join("\n"))]
    Settings(Vec<String>),
}

/// Reads TOML. The parser's own error would quote the line, which may hold a secret.
pub(crate) fn parse<T: DeserializeOwned>(text: &str) -> Result<T, Refused> {
    toml::from_str(text).map_err(|error| {
        let before = error.span().map_or(0, |span| span.start.min(text.len()));
        let line = 1 + text.as_bytes()[..before].iter().filter(|byte| **byte == b'\n').count();
        Refused::Text { line, message: error.message().trim_end().to_owned() }
    })
}
