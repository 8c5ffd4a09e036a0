//! Rewrites forms so that a form has the same bytes, however its sender encodes it. HTTP libraries choose a new
//! multipart boundary for each request, and some write a map's fields in a different order each time.
//!
//! Fields are sorted by name. Fields with the same name keep their order, because they are a list.

use form_urlencoded::byte_serialize;
use percent_encoding::percent_decode;

/// The maximum nesting depth of multipart bodies. Deeper parts are taken as they are.
const MAX_DEPTH: usize = 4;
/// Limits the time that the search for boundaries takes. The standard allows 70 bytes.
const MAX_BOUNDARY_LENGTH: usize = 200;

/// Rewrites a body that is a form. Returns `None` if it is of another type, or malformed.
pub(super) fn body(content_type: &[u8], body: &[u8]) -> Option<Vec<u8>> {
    let content_type = Header::parse(content_type);
    if content_type.is(b"application/x-www-form-urlencoded") {
        return Some(fields(body));
    }
    multipart(&content_type, body, MAX_DEPTH)
}

/// Rewrites a query or URL-encoded form (<https://url.spec.whatwg.org/#application/x-www-form-urlencoded>).
pub(super) fn fields(text: &[u8]) -> Vec<u8> {
    let written = text
        .split(|byte| *byte == b'&')
        .filter(|field| !field.is_empty());
    let mut fields: Vec<Vec<Vec<u8>>> = written
        .map(|field| field.splitn(2, |byte| *byte == b'=').map(decoded).collect())
        .collect();
    fields.sort_by(|one, other| list(&one[0]).cmp(list(&other[0])));
    let join = |field: &Vec<Vec<u8>>| {
        field
            .iter()
            .map(|half| encoded(half))
            .collect::<Vec<_>>()
            .join(&b'=')
    };
    fields.iter().map(join).collect::<Vec<_>>().join(&b'&')
}

/// The name by which a field is sorted. The order of `items[][id]` and `items[][size]` says which of them belong to one
/// item, so all fields of such a list keep their order.
fn list(name: &[u8]) -> &[u8] {
    split(name, b"[]").map_or(name, |(list, _)| list)
}

/// `form_urlencoded::parse` would replace bytes that are not UTF-8, and so take different forms for one.
fn decoded(text: &[u8]) -> Vec<u8> {
    let spaced: Vec<u8> = text
        .iter()
        .map(|byte| if *byte == b'+' { b' ' } else { *byte })
        .collect();
    percent_decode(&spaced).collect()
}

fn encoded(bytes: &[u8]) -> Vec<u8> {
    byte_serialize(bytes).collect::<String>().into_bytes()
}

/// Rewrites a multipart body without its boundary (<https://www.rfc-editor.org/rfc/rfc2046#section-5.1.1>). Only the
/// parts of `multipart/form-data` are sorted.
fn multipart(content_type: &Header, body: &[u8], depth: usize) -> Option<Vec<u8>> {
    let kind = content_type.value.to_ascii_lowercase();
    let depth = depth.checked_sub(1)?;
    let boundary = content_type
        .parameter(b"boundary")
        .filter(|_| kind.starts_with(b"multipart/"))?;
    if !(1..=MAX_BOUNDARY_LENGTH).contains(&boundary.len()) {
        return None;
    }
    let delimiter = [b"\r\n--".as_slice(), boundary].concat();
    let mut rest = body
        .strip_prefix(&delimiter[2..])
        .or_else(|| Some(split(body, &delimiter)?.1))?;
    let mut parts = Vec::new();
    while !rest.starts_with(b"--") {
        let (text, after) = split(rest, &delimiter)?;
        parts.push(part(text, depth)?);
        rest = after;
    }
    // Parsers disagree on text after the last boundary, so it must not be left out of the fingerprint.
    if !rest[2..].trim_ascii().is_empty() {
        return None;
    }
    if kind == b"multipart/form-data" {
        parts.sort_by(|one, other| list(&one.0).cmp(list(&other.0)));
    }
    Some(framed(
        [kind]
            .into_iter()
            .chain(parts.into_iter().map(|(_, part)| part)),
    ))
}

/// Returns a part's field name and its rewritten bytes. `text` begins with the rest of the boundary's line.
fn part(text: &[u8], depth: usize) -> Option<(Vec<u8>, Vec<u8>)> {
    let (head, content) = split(text, b"\r\n\r\n")?;
    let mut lines = head.split(|byte| *byte == b'\n');
    if !lines.next()?.trim_ascii().is_empty() {
        return None;
    }
    let mut field = Vec::new();
    let mut content = content.to_vec();
    let mut headers = Vec::new();
    for line in lines {
        let (name, value) = split(line, b":")?;
        let name = name.to_ascii_lowercase();
        let mut header = Header::parse(value);
        if name == b"content-disposition" {
            field = header.parameter(b"name").unwrap_or_default().to_vec();
        } else if name == b"content-type"
            && let Some(nested) = multipart(&header, &content, depth)
        {
            header.parameters.retain(|(name, _)| name != b"boundary");
            content = nested;
        }
        let parameters = header
            .parameters
            .into_iter()
            .flat_map(|(name, value)| [name, value]);
        headers.push((name, framed([header.value].into_iter().chain(parameters))));
    }
    headers.sort_by(|one, other| one.0.cmp(&other.0));
    Some((
        field,
        framed(
            headers
                .into_iter()
                .flat_map(|(name, value)| [name, value])
                .chain([content]),
        ),
    ))
}

/// A header's value, as in `form-data; name="file"`.
struct Header {
    value: Vec<u8>,
    /// Sorted by their names, which are in lower case.
    parameters: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Header {
    fn parse(text: &[u8]) -> Self {
        let mut is_quoted = false;
        let mut pieces = text.split(|byte| {
            is_quoted ^= *byte == b'"';
            *byte == b';' && !is_quoted
        });
        let value = pieces.next().unwrap_or_default().trim_ascii().to_vec();
        let parameter = |piece: &[u8]| {
            let (name, value) = split(piece, b"=").unwrap_or((piece, &[]));
            let value = value.trim_ascii();
            let unquoted = value
                .strip_prefix(b"\"")
                .and_then(|value| value.strip_suffix(b"\""));
            (
                name.trim_ascii().to_ascii_lowercase(),
                unquoted.unwrap_or(value).to_vec(),
            )
        };
        let mut parameters: Vec<_> = pieces.map(parameter).collect();
        parameters.sort_by(|one, other| one.0.cmp(&other.0));
        Self { value, parameters }
    }

    fn is(&self, value: &[u8]) -> bool {
        self.value.eq_ignore_ascii_case(value)
    }

    fn parameter(&self, name: &[u8]) -> Option<&[u8]> {
        self.parameters
            .iter()
            .find(|(known, _)| known == name)
            .map(|(_, value)| value.as_slice())
    }
}

/// Joins pieces with their lengths in front, so that different pieces never give the same bytes.
fn framed(pieces: impl Iterator<Item = Vec<u8>>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for piece in pieces {
        bytes.extend((piece.len() as u64).to_be_bytes());
        bytes.extend(piece);
    }
    bytes
}

/// The bytes before and after the first `separator`, which must not be empty.
fn split<'a>(text: &'a [u8], separator: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let at = text
        .windows(separator.len())
        .position(|window| window[0] == separator[0] && window == separator)?;
    Some((&text[..at], &text[at + separator.len()..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn form_encoding_of_every_byte_matches_stored_fingerprints() {
        for byte in 0..=u8::MAX {
            let expected = match byte {
                b' ' => "+".to_owned(),
                _ if byte.is_ascii_alphanumeric() || b"*-._".contains(&byte) => {
                    char::from(byte).to_string()
                }
                _ => format!("%{byte:02X}"),
            };
            assert_eq!(
                fields(format!("%{byte:02x}").as_bytes()),
                expected.as_bytes()
            );
            assert!(
                b"&=+".contains(&byte) || fields(&[byte]) == expected.as_bytes(),
                "{byte}"
            );
        }
        assert_eq!(fields(b"a=+%%4%zz%+1%4"), b"a=+%25%254%25zz%25+1%254");
    }
}
