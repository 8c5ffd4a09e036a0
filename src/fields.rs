//! Reads one field of a request: from its JSON body, its form, its query or its headers. This module does no I/O.
//!
//! Another program will act on the same request, so a field counts only if every usual parser reads it alike. One that
//! the request gives twice with different values is [`Found::Unclear`].

pub(crate) mod url;

use std::borrow::Cow;
use std::fmt;

use hookgate_providers::{Headers, Request, decoded};
use http::{HeaderMap, HeaderName};
use percent_encoding::percent_decode;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

/// Where a value is in a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Field {
    /// A JSON pointer: <https://www.rfc-editor.org/rfc/rfc6901>
    Json(String),
    Form(String),
    Query(String),
    /// A name in lower case.
    Header(String),
}

impl Field {
    /// Reads `json:/POINTER`, `form:NAME`, `query:NAME` or `header:NAME`. An error is a whole sentence.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let is_pointer = |it: &str| it.starts_with('/') && it.split('~').skip(1).all(|it| it.starts_with(['0', '1']));
        let field = match text.split_once(':').filter(|(_, name)| !name.is_empty()) {
            Some(("json", pointer)) if is_pointer(pointer) => Some(Self::Json(pointer.to_owned())),
            Some(("form", name)) => Some(Self::Form(name.to_owned())),
            Some(("query", name)) => Some(Self::Query(name.to_owned())),
            Some(("header", name)) => name.parse().ok().map(|name: HeaderName| Self::Header(name.as_str().to_owned())),
            _ => None,
        };
        field.ok_or_else(|| {
            format!(
                "`{}` is not a field: write json:/POINTER, form:NAME, query:NAME or header:NAME",
                text.escape_debug()
            )
        })
    }
}

impl fmt::Display for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Json(pointer) => write!(f, "json:{pointer}"),
            Self::Form(name) => write!(f, "form:{name}"),
            Self::Query(name) => write!(f, "query:{name}"),
            Self::Header(name) => write!(f, "header:{name}"),
        }
    }
}

/// What a request has at a field. There is no `Debug`, because this is content.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Found<'a> {
    Missing,
    /// The body has another format, or the field has several values.
    Unclear,
    /// A JSON value as it is written.
    Json(&'a str),
    /// The decoded value of a form's field, a parameter or a header.
    Text(Cow<'a, str>),
}

/// A request whose fields can be read.
pub(crate) struct Fields<'a> {
    headers: Cow<'a, Headers>,
    query: &'a str,
    body: Cow<'a, [u8]>,
    is_form: bool,
    /// The JSON, if that is only a part of the body.
    document: Option<&'a [u8]>,
}

impl<'a> Fields<'a> {
    /// `query` is without its `?`. `body` is as it was received, and so may be compressed.
    pub(crate) fn new(headers: &HeaderMap, query: Option<&'a str>, body: &'a [u8]) -> Self {
        let headers: Headers = headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())).collect();
        let plain = match decoded(&Request { method: "POST", url: "", headers: &headers, body }) {
            Cow::Owned(plain) => Some(plain),
            Cow::Borrowed(_) => None,
        };
        let (is_form, body) = (is_form(&headers), plain.map_or(Cow::Borrowed(body), Cow::Owned));
        Self { headers: Cow::Owned(headers), query: query.unwrap_or_default(), body, is_form, document: None }
    }

    /// The fields of a webhook. If it came by GET, its query is its form too.
    pub(crate) fn of(request: &Request<'a>) -> Self {
        let query = request.url.split_once('?').map_or("", |(_, query)| query);
        let is_get = request.method == "GET" && request.body.is_empty();
        let body = if is_get { Cow::Borrowed(query.as_bytes()) } else { decoded(request) };
        let is_form = is_get || is_form(request.headers);
        Self { headers: Cow::Borrowed(request.headers), query, body, is_form, document: None }
    }

    /// The same request, whose JSON is `document`: an event of a batch, or what a provider sends in a form's field.
    pub(crate) fn with_json<'b>(&'b self, document: &'b [u8]) -> Fields<'b> {
        let (headers, body) = (Cow::Borrowed(&*self.headers), Cow::Borrowed(&*self.body));
        Fields { headers, query: self.query, body, is_form: self.is_form, document: Some(document) }
    }

    pub(crate) fn find(&self, field: &Field) -> Found<'_> {
        match field {
            Field::Header(name) => {
                let values = self.headers.iter().filter(|(known, _)| known == name);
                only(values.map(|(_, value)| std::str::from_utf8(value).ok().map(Cow::Borrowed)))
            }
            Field::Query(name) => parameter(self.query.as_bytes(), name),
            Field::Form(_) if !self.is_form && !self.body.is_empty() => Found::Unclear,
            Field::Form(name) => self.unless_contradicted(parameter(&self.body, name), name),
            Field::Json(pointer) => {
                let found = at(self.document.unwrap_or(&self.body), pointer);
                match pointer.strip_prefix('/').filter(|name| !name.contains('/')) {
                    Some(name) => self.unless_contradicted(found, name),
                    None => found,
                }
            }
        }
    }

    /// The field as text that is not empty: a string, or a number or boolean as it is written. An error is a whole
    /// sentence without the value.
    pub(crate) fn text(&self, field: &Field) -> Result<Cow<'_, str>, String> {
        let text = match self.find(field) {
            Found::Missing => return Err(format!("the request has no `{field}`")),
            Found::Unclear => {
                return Err(format!("`{field}` can't be read: the body has another format, or the field is repeated"));
            }
            Found::Json(json) if json.starts_with(['{', '[', 'n']) => None,
            found => found.into_text(),
        };
        text.filter(|text| !text.is_empty()).ok_or_else(|| format!("`{field}` is empty, null, a list or an object"))
    }

    /// Many frameworks merge the query with the body, and differ in which of the two wins:
    /// <https://guides.rubyonrails.org/action_controller_overview.html#parameters>
    fn unless_contradicted<'f>(&self, found: Found<'f>, name: &str) -> Found<'f> {
        let others = [Some(self.query.as_bytes()), self.is_form.then_some(&*self.body)];
        let agrees = |other: &[u8]| match parameter(other, name) {
            Found::Missing => true,
            other => other.into_text().is_some_and(|text| found.clone().into_text().is_some_and(|own| own == text)),
        };
        if others.into_iter().flatten().all(agrees) { found } else { Found::Unclear }
    }
}

impl<'a> Found<'a> {
    /// The content of a string, and any other value as it is written.
    pub(crate) fn into_text(self) -> Option<Cow<'a, str>> {
        match self {
            Self::Missing | Self::Unclear => None,
            Self::Json(json) if json.starts_with('"') => serde_json::from_str::<String>(json).ok().map(Cow::Owned),
            Self::Json(json) => Some(Cow::Borrowed(json)),
            Self::Text(text) => Some(text),
        }
    }
}

fn is_form(headers: &Headers) -> bool {
    let sent = headers.iter().filter(|(name, _)| *name == "content-type");
    sent.filter_map(|(_, value)| value.split(|byte| *byte == b';').next())
        .any(|essence| essence.trim_ascii().eq_ignore_ascii_case(b"application/x-www-form-urlencoded"))
}

/// The value, if all are the same. `None` stands for one that can't be read.
fn only<'a>(mut values: impl Iterator<Item = Option<Cow<'a, str>>>) -> Found<'a> {
    match values.next() {
        None => Found::Missing,
        Some(Some(first)) if values.all(|other| other.as_ref() == Some(&first)) => Found::Text(first),
        Some(_) => Found::Unclear,
    }
}

/// Reads a form or a query: <https://url.spec.whatwg.org/#urlencoded-parsing>. Some frameworks ignore the case of a
/// name, so another spelling makes the parameter unclear.
fn parameter(form: &[u8], name: &str) -> Found<'static> {
    let decode = |written: &[u8]| {
        let spaced: Vec<u8> = written.iter().map(|byte| if *byte == b'+' { b' ' } else { *byte }).collect();
        String::from_utf8(percent_decode(&spaced).collect()).ok()
    };
    only(form.split(|byte| *byte == b'&').filter_map(|pair| {
        let mut halves = pair.splitn(2, |byte| *byte == b'=');
        let known = decode(halves.next()?).filter(|known| known.eq_ignore_ascii_case(name))?;
        Some(decode(halves.next().unwrap_or_default()).filter(|_| known == name).map(Cow::Owned))
    }))
}

fn at<'d>(document: &'d [u8], pointer: &str) -> Found<'d> {
    let document = document.strip_prefix(b"\xef\xbb\xbf").unwrap_or(document);
    if document.is_empty() {
        return Found::Missing;
    }
    let Ok(whole) = serde_json::from_slice::<&RawValue>(document) else { return Found::Unclear };
    pointer.split('/').skip(1).fold(Found::Json(whole.get()), |found, step| match found {
        Found::Json(json) if json.starts_with('{') => {
            let name = step.replace("~1", "/").replace("~0", "~");
            serde_json::Deserializer::from_str(json).deserialize_map(Member(&name)).unwrap_or(Found::Unclear)
        }
        Found::Json(json) if json.starts_with('[') => {
            let elements: Vec<&RawValue> = serde_json::from_str(json).unwrap_or_default();
            let element = step.parse().ok().and_then(|index: usize| elements.get(index).copied());
            element.map_or(Found::Missing, |element| Found::Json(element.get()))
        }
        Found::Json(_) => Found::Missing,
        other => other,
    })
}

/// Finds an object's member. Parsers differ in which of two they take, and Go's ignores the case of names:
/// <https://pkg.go.dev/encoding/json#Unmarshal>
struct Member<'n>(&'n str);

impl<'de> Visitor<'de> for Member<'_> {
    type Value = Found<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Found<'de>, A::Error> {
        let (mut found, folded) = (Found::Missing, self.0.to_uppercase().to_lowercase());
        while let Some((name, value)) = members.next_entry::<String, &'de RawValue>()? {
            if name.to_uppercase().to_lowercase() == folded {
                let value = Found::Json(value.get());
                let is_clear = name == self.0 && (found == Found::Missing || found == value);
                found = if is_clear { value } else { Found::Unclear };
            }
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests;
