//! Reads the free text with which a pull worker reports a failure. No text is refused.

use std::fmt;

use hookgate_store::sql::storable;
use serde::de::{Deserialize, Deserializer, Error, Visitor};

/// How many bytes are kept of each end of a long text. A traceback names its cause first in some languages, and last in
/// others. Both ends together fit the limit for an encrypted error text, with room for a prefix.
const BYTES_KEPT_PER_END: usize = 1_350;

/// A JSON string that may hold anything, even half of a surrogate pair.
#[derive(Debug)]
pub(crate) struct ReportedText(String);

impl ReportedText {
    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    /// The text to store, or `None` if it is blank.
    pub(crate) fn into_text(self) -> Option<String> {
        let text = storable(self.0.trim(), usize::MAX);
        if text.len() <= 2 * BYTES_KEPT_PER_END {
            return Some(text).filter(|text| !text.is_empty());
        }
        let head = text.floor_char_boundary(BYTES_KEPT_PER_END);
        let tail = text.ceil_char_boundary(text.len() - BYTES_KEPT_PER_END);
        Some(format!(
            "{}\n[{} bytes left out]\n{}",
            &text[..head],
            tail - head,
            &text[tail..]
        ))
    }
}

impl<'de> Deserialize<'de> for ReportedText {
    /// serde_json does not validate a string that is read as bytes.
    /// <https://docs.rs/serde_json/1/serde_json/struct.Deserializer.html#method.deserialize_bytes>
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        input.deserialize_bytes(Lossy)
    }
}

struct Lossy;

impl Visitor<'_> for Lossy {
    type Value = ReportedText;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<ReportedText, E> {
        Ok(ReportedText(String::from_utf8_lossy(bytes).into_owned()))
    }
}
