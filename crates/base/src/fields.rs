//! Names a request's fields in the configuration, and takes them as text. [`hookgate_providers::fields`] reads them.
//! This module does no I/O.

pub mod url;

use std::borrow::Cow;

pub(crate) use hookgate_providers::fields::{Cause, Field, Fields, Found, Value};
use http::{HeaderMap, HeaderName};

/// Why a field can't be named or used. The text is a whole sentence without the field's value.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum FieldError {
    #[error("`{}` is not a field: write json:/POINTER, form:NAME, query:NAME or header:NAME", .0.escape_debug())]
    Misspelled(String),
    #[error("the request has no `{0}`")]
    Absent(Field),
    #[error("`{0}` can't be read: {1}")]
    Unclear(Field, Cause),
    #[error("`{0}` is empty, null, a list or an object")]
    NotText(Field),
    #[error("`{0}` has `.` or `..` as a segment, which would lead to another path")]
    LeavesPath(String),
}

/// Reads `json:/POINTER`, `form:NAME`, `query:NAME` or `header:NAME`.
pub fn parse(text: &str) -> Result<Field, FieldError> {
    let is_pointer = |it: &str| {
        it.starts_with('/') && it.split('~').skip(1).all(|it| it.starts_with(['0', '1']))
    };
    let field = match text.split_once(':').filter(|(_, name)| !name.is_empty()) {
        Some(("json", pointer)) if is_pointer(pointer) => Some(Field::Json(pointer.to_owned())),
        Some(("form", name)) => Some(Field::Form(name.to_owned())),
        Some(("query", name)) => Some(Field::Query(name.to_owned())),
        Some(("header", name)) => name
            .parse()
            .ok()
            .map(|name: HeaderName| Field::Header(name.as_str().to_owned())),
        _ => None,
    };
    field.ok_or_else(|| FieldError::Misspelled(text.to_owned()))
}

/// The fields of a request. `query` is without its `?`. `body` is as it was received, and so may be compressed.
pub fn from_request<'a>(headers: &HeaderMap, query: Option<&'a str>, body: &'a [u8]) -> Fields<'a> {
    let headers = headers
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_bytes()))
        .collect();
    Fields::new(Cow::Owned(headers), query, body)
}

/// The field as text that is not empty: a string, or a number or boolean as it is written. Another program acts on the
/// same request, so doubt is an error.
pub fn text<'f>(fields: &'f Fields<'_>, field: &Field) -> Result<Cow<'f, str>, FieldError> {
    let text = match fields.find(field) {
        Found::Absent => return Err(FieldError::Absent(field.clone())),
        Found::Unclear(doubt) => return Err(FieldError::Unclear(field.clone(), doubt.cause)),
        Found::Value(Value::Json(json)) if json.starts_with(['{', '[', 'n']) => None,
        found => found.into_text(),
    };
    text.filter(|text| !text.is_empty())
        .ok_or_else(|| FieldError::NotText(field.clone()))
}

#[cfg(test)]
mod tests;
