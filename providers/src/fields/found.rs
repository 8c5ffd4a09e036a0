//! The result of reading a field from a request. A field can be ambiguous, for example if it occurs twice with
//! different values. The result then lists the values that another parser might read.

use std::borrow::Cow;
use std::fmt;

use super::charset::Text;
use crate::json;

/// The most readings that a [`Doubt`] lists. [`Reading::Unreadable`] stands for the others.
const MAX_READINGS: usize = 64;

/// What a request has at a field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Found<'a> {
    /// The request does not have the field.
    Absent,
    /// The field has this value.
    Value(Value<'a>),
    /// The field can't be read, or parsers would disagree on it.
    Unclear(Doubt<'a>),
}

/// A field's value.
#[derive(Clone, PartialEq, Eq)]
pub enum Value<'a> {
    /// A JSON value as it is written.
    Json(&'a str),
    /// The decoded value of a form's field, a parameter or a header.
    Text(Cow<'a, str>),
}

/// Why a field is unclear, and what it may be.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Doubt<'a> {
    /// Why the field is unclear.
    pub cause: Cause,
    /// What a parser may find. There is at least one.
    pub readings: Vec<Reading<'a>>,
}

/// One of the things that a parser may find at an unclear field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reading<'a> {
    /// Nothing.
    Absent,
    /// This value.
    Value(Value<'a>),
    /// A value that hookgate does not know.
    Unreadable,
}

/// Why a field is unclear. It is displayed as a clause, without anything from the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Cause {
    /// The field is one of a form and the body is none, or likewise for JSON.
    #[error("the body has another format")]
    OtherFormat,
    /// The body can't be unpacked, or can't be divided into its parts.
    #[error("the body is damaged")]
    Malformed,
    /// The field has several values, perhaps under names that differ in case.
    #[error("the field is repeated with different values")]
    Repeated,
    /// The request has the field only under a name in another case, which some frameworks accept.
    #[error("the request has the name only in another case")]
    OtherCase,
    /// The query has another value under the same name.
    #[error("the query has another value for it")]
    Contradicted,
    /// The value is a file, or no text in UTF-8 or in the declared character set.
    #[error("it is a file, or no text in the declared character set")]
    NoText,
}

/// Leaves out the content, which may be confidential.
impl fmt::Debug for Value<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if matches!(self, Self::Json(_)) {
            "Json(..)"
        } else {
            "Text(..)"
        })
    }
}

impl Value<'_> {
    /// The content of a string, and any other value as it is written. `None` if a string's escapes are not Unicode.
    pub fn text(&self) -> Option<Cow<'_, str>> {
        match self {
            Self::Json(json) => content(json),
            Self::Text(text) => Some(Cow::Borrowed(text)),
        }
    }
}

fn content(json: &str) -> Option<Cow<'_, str>> {
    if json.starts_with('"') {
        json::scalar(json)
    } else {
        Some(Cow::Borrowed(json))
    }
}

impl<'a> From<Text<'a>> for Reading<'a> {
    fn from(Text { text, is_damaged }: Text<'a>) -> Self {
        if is_damaged {
            Self::Unreadable
        } else {
            Self::Value(Value::Text(text))
        }
    }
}

/// The occurrences of a field in a form or in the headers.
#[derive(Default)]
pub(super) struct Occurrences<'a> {
    readings: Vec<Reading<'a>>,
    has_exact: bool,
}

impl<'a> Occurrences<'a> {
    /// `is_exact` says that the name is spelt exactly as wanted.
    pub(super) fn add(&mut self, is_exact: bool, reading: Reading<'a>) {
        self.has_exact |= is_exact;
        let reading = if self.readings.len() < MAX_READINGS {
            reading
        } else {
            Reading::Unreadable
        };
        if !self.readings.contains(&reading) {
            self.readings.push(reading);
        }
    }

    pub(super) fn judge(self) -> Found<'a> {
        let Self {
            mut readings,
            has_exact,
        } = self;
        let cause = match &mut readings[..] {
            [] => return Found::Absent,
            _ if !has_exact => Cause::OtherCase,
            [Reading::Value(value)] => {
                return Found::Value(std::mem::replace(value, Value::Json("")));
            }
            [_] => Cause::NoText,
            _ => Cause::Repeated,
        };
        readings.extend((!has_exact).then_some(Reading::Absent));
        Found::Unclear(Doubt { cause, readings })
    }
}

impl<'a> Found<'a> {
    /// Like [`Value::text`], if there is one value.
    pub fn into_text(self) -> Option<Cow<'a, str>> {
        match self {
            Self::Absent | Self::Unclear(_) => None,
            Self::Value(Value::Json(json)) => content(json),
            Self::Value(Value::Text(text)) => Some(text),
        }
    }

    /// `is_damaged` says that the document has replacement characters for bytes that were no text.
    pub(super) fn json(found: Option<&'a str>, is_damaged: bool) -> Self {
        match found {
            None => Self::Absent,
            Some(json)
                if is_damaged
                    && json.starts_with('"')
                    && json.contains(char::REPLACEMENT_CHARACTER) =>
            {
                Self::Unclear(Doubt {
                    cause: Cause::NoText,
                    readings: vec![Reading::Unreadable],
                })
            }
            Some(json) => Self::Value(Value::Json(json)),
        }
    }

    /// The field may be anything, or absent.
    pub(super) fn unknown(cause: Cause) -> Self {
        Self::Unclear(Doubt {
            cause,
            readings: vec![Reading::Absent, Reading::Unreadable],
        })
    }

    /// A parser of the wanted format finds nothing, though one of the body's own format might.
    pub(super) fn in_other_format() -> Self {
        Self::Unclear(Doubt {
            cause: Cause::OtherFormat,
            readings: vec![Reading::Absent],
        })
    }
}
