//! Reads settings that are written as a string, a number, or either.

use std::fmt;

use serde::de::{Deserializer, Error, Unexpected, Visitor};

/// A serde visitor for one setting. It passes a string to the function `text`, and a number to the function `number`.
/// The errors of these functions tell the user how to fix the value.
pub(crate) struct SettingVisitor<T> {
    /// Describes the accepted values. If a value has the wrong type, the error message shows this text after
    /// "expected".
    pub(crate) expected: &'static str,
    pub(crate) text: fn(&str) -> Result<T, String>,
    /// Parses a numeric value. It is `None` if the setting does not accept numbers.
    pub(crate) number: Option<fn(f64) -> Result<T, String>>,
}

impl<T> SettingVisitor<T> {
    pub(crate) fn read<'de, D: Deserializer<'de>>(self, input: D) -> Result<T, D::Error> {
        input.deserialize_any(self)
    }

    fn read_number<E: Error>(self, number: f64, found: Unexpected<'_>) -> Result<T, E> {
        let read = self.number.ok_or_else(|| E::invalid_type(found, &self))?;
        read(number).map_err(E::custom)
    }
}

impl<T> Visitor<'_> for SettingVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.expected)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<T, E> {
        (self.text)(text).map_err(E::custom)
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<T, E> {
        self.read_number(number, Unexpected::Float(number))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<T, E> {
        self.read_number(number as f64, Unexpected::Signed(number))
    }
}
