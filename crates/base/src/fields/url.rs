//! Puts a request's fields into a configured URL, such as `https://shop.internal/orders/{json:/order/id}`.
//!
//! Promise: a value stays within its segment or parameter, whatever it contains.

use percent_encoding::percent_decode_str;
use reqwest::Url;

use super::{Field, FieldError, Fields};
use crate::percent::{RESERVED, percent_encoded};

/// Checks the fields that a URL names, and returns whether there are any.
pub fn check(url: &Url) -> Result<bool, FieldError> {
    let mut has_field = false;
    replace(url, |name, _| {
        has_field |= field(name)?.is_some();
        Ok(None)
    })?;
    Ok(has_field)
}

/// The URL with a value in place of each `{FIELD}`, and of each `{NAME}` that `own` has, such as `{key}`. Other braces
/// stay.
pub fn fill(url: &Url, fields: &Fields<'_>, own: &[(&str, &str)]) -> Result<String, FieldError> {
    Ok(put(url, &values(url, fields, own)?))
}

/// The names in a URL's braces, each with its encoded value. There is no `Debug`, because values are content.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Values(Vec<(String, String)>);

impl Values {
    /// Adds the value for `{name}`.
    pub fn and(mut self, name: &str, value: &str) -> Self {
        self.0
            .push((name.to_owned(), percent_encoded(value, RESERVED)));
        self
    }
}

/// The URL with these values in it.
pub fn put(url: &Url, Values(values): &Values) -> String {
    let value = |name: &str| {
        values
            .iter()
            .find(|(known, _)| known == name)
            .map(|(_, value)| value.clone())
    };
    replace(url, |name, _| Ok(value(name))).unwrap_or_else(|_| url.to_string())
}

/// The first half of [`fill`].
pub fn values(url: &Url, fields: &Fields<'_>, own: &[(&str, &str)]) -> Result<Values, FieldError> {
    let mut values = Values::default();
    replace(url, |name, is_in_path| {
        let value = match (own.iter().find(|(known, _)| *known == name), field(name)?) {
            (Some((_, value)), _) => (*value).to_owned(),
            (None, Some(field)) => super::text(fields, &field)?.into_owned(),
            (None, None) => return Ok(None),
        };
        // Some servers decode a path before they resolve its dots, and some drop what follows a semicolon.
        let is_dots = |part: &str| matches!(part.split(';').next(), Some("." | ".."));
        if is_in_path && value.split(['/', '\\']).any(is_dots) {
            return Err(FieldError::LeavesPath(name.to_owned()));
        }
        values = std::mem::take(&mut values).and(name, &value);
        Ok(None)
    })?;
    Ok(values)
}

/// The URL as people write it. Parsing has escaped the braces in its path.
pub fn as_written(url: &Url) -> String {
    let is_known = |name: &str| name == "key" || field(name).is_ok_and(|field| field.is_some());
    replace(url, |name, _| {
        Ok(is_known(name).then(|| format!("{{{name}}}")))
    })
    .unwrap_or_else(|_| url.to_string())
}

fn field(name: &str) -> Result<Option<Field>, FieldError> {
    let is_meant = ["json:", "form:", "query:", "header:"]
        .iter()
        .any(|kind| name.starts_with(kind));
    is_meant.then(|| super::parse(name)).transpose()
}

/// Calls `value` with each name in braces in the path and the query, and with whether it is in the path.
fn replace(
    url: &Url,
    mut value: impl FnMut(&str, bool) -> Result<Option<String>, FieldError>,
) -> Result<String, FieldError> {
    let first = |text: &str, braces: [&str; 2]| {
        braces
            .into_iter()
            .filter_map(|brace| Some((text.find(brace)?, brace.len())))
            .min()
    };
    let text = url.as_str();
    let authority = text.find("://").map_or(0, |at| at + 3);
    let (start, mut rest) = text.split_at(
        text[authority..]
            .find('/')
            .map_or(text.len(), |at| authority + at),
    );
    let mut done = start.to_owned();
    while let Some((open, length)) = first(rest, ["{", "%7B"]) {
        done += &rest[..open];
        let (brace, inside) = rest[open..].split_at(length);
        rest = inside;
        let Some((close, length)) = first(inside, ["}", "%7D"]) else {
            done += brace;
            continue;
        };
        match value(
            &percent_decode_str(&inside[..close]).decode_utf8_lossy(),
            !done.contains('?'),
        )? {
            Some(value) => {
                done += &value;
                rest = &inside[close + length..];
            }
            None => done += brace,
        }
    }
    Ok(done + rest)
}
