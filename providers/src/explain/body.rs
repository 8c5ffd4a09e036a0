//! Detects changes to the body in transit that broke its signature.

use std::fmt;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use super::finding::Finding;
use super::rewrite::{self, Style};
use super::trial::Trial;
use super::unpack;
use crate::fields::form;

/// How the received body differs from the signed one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum BodyChange {
    /// A line break was added at the end.
    NewlineAdded,
    /// A line break was removed from the end.
    NewlineRemoved,
    /// Whitespace was added before or after the body.
    WhiteSpaceAdded,
    /// Line breaks were changed.
    LineBreaks,
    /// A byte order mark was removed or added.
    ByteOrderMark,
    /// The JSON was parsed and reserialized in transit. `Style` is the formatting of the original, signed body.
    Rewritten(Style),
    /// The form was decoded in transit, but the signature covers the encoded form.
    FormDecoded,
    /// The form was re-encoded in transit: it has the same fields, but different escaping.
    FormRewritten,
    /// The JSON document was extracted from its form field.
    TakenOutOfForm,
    /// The body was percent-encoded on the way.
    PercentEncoded,
    /// The body arrived compressed, but the signature covers the uncompressed body.
    Compressed,
    /// The body was converted from one character encoding to another.
    Charset,
    /// The body was encoded in base64.
    Base64,
    /// The body was wrapped in a JSON string.
    JsonString,
}

/// Tries undoing common changes to the body, and reports the first change that explains the signature mismatch.
pub(super) fn changed(trial: &Trial<'_>) -> Option<Finding> {
    let body = trial.refused.request.body;
    let plain = plain(body)
        .into_iter()
        .chain(encoded(trial))
        .find(|(_, body)| trial.proves_body(body));
    let change = plain.map(|(change, _)| change).or_else(|| {
        let style = rewrite::styles(body, |body| trial.proves_body(body))?;
        Some(BodyChange::Rewritten(style))
    });
    let change = change.or_else(|| {
        unpack::unpacked(&trial.refused.request)
            .filter(|body| trial.proves_body(body))
            .map(|_| BodyChange::Compressed)
    });
    change.map(Finding::Body)
}

/// Returns candidates for the original body, each undoing one change to whitespace, the byte order mark or the
/// encoding.
fn plain(body: &[u8]) -> Vec<(BodyChange, Vec<u8>)> {
    const MARK: &[u8] = b"\xef\xbb\xbf";
    let joined = |end: &[u8]| [body, end].concat();
    let mut signed = vec![
        (BodyChange::NewlineRemoved, joined(b"\n")),
        (BodyChange::NewlineRemoved, joined(b"\r\n")),
        (
            BodyChange::NewlineAdded,
            body.strip_suffix(b"\n").unwrap_or(body).to_vec(),
        ),
        (
            BodyChange::NewlineAdded,
            body.strip_suffix(b"\r\n").unwrap_or(body).to_vec(),
        ),
        (BodyChange::WhiteSpaceAdded, body.trim_ascii().to_vec()),
        (BodyChange::ByteOrderMark, [MARK, body].concat()),
        (
            BodyChange::ByteOrderMark,
            body.strip_prefix(MARK).unwrap_or(body).to_vec(),
        ),
    ];
    if let Ok(text) = std::str::from_utf8(body) {
        let unix = text.replace("\r\n", "\n");
        signed.push((
            BodyChange::LineBreaks,
            unix.replace('\n', "\r\n").into_bytes(),
        ));
        signed.push((BodyChange::LineBreaks, unix.into_bytes()));
        // Undo a conversion from Latin-1 to UTF-8.
        if let Some(bytes) = text
            .chars()
            .map(|letter| u8::try_from(letter).ok())
            .collect()
        {
            signed.push((BodyChange::Charset, bytes));
        }
        if let Ok(inner) = serde_json::from_str::<String>(text) {
            signed.push((BodyChange::JsonString, inner.into_bytes()));
        }
        if let Ok(bytes) = BASE64_STANDARD.decode(text.trim()) {
            signed.push((BodyChange::Base64, bytes));
        }
    }
    signed.push((
        BodyChange::Charset,
        body.iter()
            .map(|byte| char::from(*byte))
            .collect::<String>()
            .into_bytes(),
    ));
    signed.retain(|(_, changed)| changed != body);
    signed
}

/// Returns candidates for the original body, each undoing one change to its form encoding or percent-encoding.
fn encoded(trial: &Trial<'_>) -> Vec<(BodyChange, Vec<u8>)> {
    let body = trial.refused.request.body;
    let encode = |text: &[u8]| form_urlencoded::byte_serialize(text).collect::<String>();
    let mut signed = Vec::new();
    if let Some(field) = trial.refused.provider.form_payload {
        signed.push((
            BodyChange::TakenOutOfForm,
            format!("{field}={}", encode(body)).into_bytes(),
        ));
    }
    let percents = body.contains(&b'%');
    if percents {
        let decoded = form_urlencoded::parse(&[b"=", body].concat())
            .next()
            .map(|(_, text)| text.into_owned());
        signed.extend(decoded.map(|text| (BodyChange::PercentEncoded, text.into_bytes())));
    }
    if is_form(trial) {
        let again: String = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(form_urlencoded::parse(body))
            .finish();
        let change = if percents {
            BodyChange::FormRewritten
        } else {
            BodyChange::FormDecoded
        };
        for text in [again.replace('+', "%20"), again] {
            signed.push((change, text.into_bytes()));
        }
        // Also try encoding everything after the first `=` as one value. If the original form had a single field whose
        // value contained `&`, the decoded body looks like several fields.
        if let Some(equals) = body.iter().position(|byte| *byte == b'=') {
            let name = String::from_utf8_lossy(&body[..equals]).into_owned();
            let value = encode(&body[equals + 1..]);
            signed.push((
                BodyChange::FormDecoded,
                format!("{name}={}", value.replace('+', "%20")).into_bytes(),
            ));
            signed.push((
                BodyChange::FormDecoded,
                format!("{name}={value}").into_bytes(),
            ));
        }
    }
    signed.retain(|(_, changed)| changed != body);
    signed
}

/// Whether the body is a form, by its content type or its appearance.
fn is_form(trial: &Trial<'_>) -> bool {
    let request = trial.refused.request;
    let says_so = form::is_form(request.headers);
    says_so
        || (request.body.contains(&b'=')
            && !matches!(request.body.first(), Some(b'{' | b'[' | b'<' | b'"')))
}

impl fmt::Display for BodyChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            Self::NewlineAdded => "a line break was added at its end: pass it on without",
            Self::NewlineRemoved => "the line break at its end was removed: pass it on untrimmed",
            Self::WhiteSpaceAdded => "white space was added around it: pass it on as received",
            Self::LineBreaks => "its line breaks were converted: pass it on as binary data",
            Self::ByteOrderMark => {
                "a byte order mark was added or removed: pass it on as binary data"
            }
            Self::Rewritten(style) => {
                return write!(
                    f,
                    "the JSON was parsed and written again (the sender writes {style}): pass on the raw bytes, before any \
                     JSON middleware"
                );
            }
            Self::FormDecoded => {
                "the form was decoded: pass on the raw bytes, before any form middleware"
            }
            Self::FormRewritten => {
                "the form was parsed and written again: pass on the raw bytes, before any form middleware"
            }
            Self::TakenOutOfForm => {
                "the JSON was taken out of its form field: pass on the whole form as received"
            }
            Self::PercentEncoded => "it was percent-encoded: pass it on as received",
            Self::Compressed => {
                "it is compressed and the sender signed it as it was before: set `signed = \"decoded\"` for the source"
            }
            Self::Charset => {
                "it was converted to another character encoding: pass it on as binary data"
            }
            Self::Base64 => {
                "it was encoded in base64: decode it before it gets here (API gateways do this to binary bodies)"
            }
            Self::JsonString => "it was wrapped in a JSON string: pass it on as received",
        };
        f.write_str(text)
    }
}
