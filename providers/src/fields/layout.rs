//! Where the fields of a body are written, so that one can be changed without touching the others.
//!
//! This is for hookgate's own crates, and may change in any release.

use std::borrow::Cow;
use std::ops::Range;

pub use super::charset::of_document as charset_of_document;
use super::form::Form;
use super::media;
use crate::scheme::dropbox_sign;
use crate::{Headers, Provider, Scheme};

/// A URL-encoded or multipart form.
pub struct Layout {
    /// Set for a multipart form.
    pub boundary: Option<Vec<u8>>,
    /// The character set that is declared for fields without one of their own.
    pub charset: Option<Vec<u8>>,
    /// The fields in their order.
    pub slots: Vec<Slot>,
}

/// One occurrence of a field.
pub struct Slot {
    /// Where the name is written, or a part's header lines with the line break before them.
    pub head: Range<usize>,
    /// Where the value is written.
    pub written: Range<usize>,
    /// The name, unescaped.
    pub name: Vec<u8>,
    /// The value, unescaped.
    pub value: Vec<u8>,
    /// The character set that is declared for the value.
    pub charset: Option<Vec<u8>>,
    /// Whether the value is a file, or is in a transfer encoding.
    pub is_file: bool,
    /// The name of the file.
    pub filename: Option<Vec<u8>>,
    /// The `Content-Type` of a part.
    pub content_type: Option<Vec<u8>>,
}

impl Layout {
    /// `None` if the body is no form, or a damaged one.
    pub fn of(content_type: &str, body: &[u8]) -> Option<Self> {
        let headers: Headers = [("content-type", content_type)].into_iter().collect();
        let form = Form::from_body(&headers, body)?;
        let charset_of = form.charsets();
        let mut slots = Vec::new();
        let read = form.each(|entry| {
            let header = |name| entry.part?.headers(name).next();
            let own = entry
                .part
                .and_then(|part| part.charset())
                .map(Cow::Borrowed);
            slots.push(Slot {
                head: range(body, entry.head),
                written: range(body, entry.written),
                name: entry.name.to_vec(),
                value: entry.bytes().into_owned(),
                charset: own
                    .or_else(|| charset_of(&String::from_utf8_lossy(&entry.name)))
                    .map(Cow::into_owned),
                is_file: entry.part.is_some_and(|part| !part.is_text()),
                filename: header("content-disposition")
                    .and_then(|it| parameter(it, "filename"))
                    .map(Vec::from),
                content_type: header("content-type").map(Vec::from),
            });
        });
        read.ok()?;
        Some(Self {
            boundary: form.boundary.map(Vec::from),
            charset: charset_of("").map(Cow::into_owned),
            slots,
        })
    }
}

/// Where `piece`, which is a slice of `whole`, is in it.
pub fn range(whole: &[u8], piece: &[u8]) -> Range<usize> {
    let start = piece.as_ptr().addr() - whole.as_ptr().addr();
    start..start + piece.len()
}

/// A parameter of a header's value, such as the `charset` of a `Content-Type`.
pub fn parameter<'v>(value: &'v [u8], name: &str) -> Option<&'v [u8]> {
    media::parameters(value, name).next()
}

/// The field of a form in which this provider sends its JSON.
pub fn document_field(provider: &Provider) -> Option<&'static str> {
    provider
        .form_payload
        .or(matches!(provider.scheme, Scheme::DropboxSign).then_some(dropbox_sign::FIELD))
}
