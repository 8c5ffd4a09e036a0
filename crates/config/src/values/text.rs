//! Reads the values that are written as text with a unit: durations, sizes and rates.

use serde::de::{Error, Visitor};

/// Accepts only a string, and parses it. `expected` completes serde's error for any other type.
pub(crate) struct TextVisitor<T> {
    pub(crate) expected: &'static str,
    pub(crate) parse: fn(&str) -> Result<T, String>,
}

impl<T> Visitor<'_> for TextVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.expected)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<T, E> {
        (self.parse)(text).map_err(E::custom)
    }
}
