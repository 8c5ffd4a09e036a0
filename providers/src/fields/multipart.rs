//! Divides a `multipart/form-data` body into its parts without copying it:
//! <https://www.rfc-editor.org/rfc/rfc7578> and <https://www.rfc-editor.org/rfc/rfc2046#section-5.1.1>
//!
//! This is a custom parser because the well-maintained ones are asynchronous, and this crate is not.

use memchr::memmem;

use super::media;

/// Limits the time that the search for boundaries takes. The standard allows 70 bytes.
const MAX_BOUNDARY_LENGTH: usize = 200;

/// The body is incomplete, or parsers would divide it differently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Malformed;

/// One part of a body.
#[derive(Clone, Copy)]
pub(super) struct Part<'a> {
    /// The header lines.
    pub(super) head: &'a [u8],
    /// The field's name. It is empty if the part is no field.
    pub(super) name: &'a [u8],
    pub(super) content: &'a [u8],
}

/// The parts in their order. If the last item is [`Malformed`], those before it can't be trusted.
pub(super) fn parts<'a>(
    boundary: &'a [u8],
    body: &'a [u8],
) -> impl Iterator<Item = Result<Part<'a>, Malformed>> {
    let is_usable = (1..=MAX_BOUNDARY_LENGTH).contains(&boundary.len());
    let first = is_usable.then(|| divide(body, boundary)).flatten();
    let mut next = Some(first.map(|(_preamble, rest)| rest).ok_or(Malformed));
    std::iter::from_fn(move || match next.take()? {
        Err(malformed) => Some(Err(malformed)),
        // Some parsers go on after the closing boundary.
        Ok(rest) if rest.starts_with(b"--") => divide(&rest[2..], boundary).map(|_| Err(Malformed)),
        Ok(rest) => Some(
            divide(rest, boundary)
                .ok_or(Malformed)
                .and_then(|(text, rest)| {
                    let part = Part::parse(text)?;
                    next = Some(Ok(rest));
                    Ok(part)
                }),
        ),
    })
}

/// The text before the next boundary, and what follows that: `--` after the last one, and otherwise a line break.
fn divide<'a>(text: &'a [u8], boundary: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let after = |line: &'a [u8]| {
        let rest = line.strip_prefix(b"--")?.strip_prefix(boundary)?;
        let padded = &rest[rest
            .iter()
            .take_while(|byte| matches!(byte, b' ' | b'\t'))
            .count()..];
        if rest.starts_with(b"--") {
            Some(rest)
        } else {
            padded.starts_with(b"\r\n").then_some(padded)
        }
    };
    let at_start = after(text).map(|rest| (&text[..0], rest));
    at_start.or_else(|| {
        memmem::find_iter(text, b"\r\n--")
            .find_map(|at| Some((&text[..at], after(&text[at + 2..])?)))
    })
}

impl<'a> Part<'a> {
    /// `text` begins with the line break after the boundary.
    fn parse(text: &'a [u8]) -> Result<Self, Malformed> {
        let (head, content) = match memmem::find(text, b"\r\n\r\n") {
            Some(end) => (&text[..end], &text[end + 4..]),
            // A part without content needs no empty line.
            None => (
                text.strip_suffix(b"\r\n").ok_or(Malformed)?,
                &text[text.len()..],
            ),
        };
        let part = Self {
            head,
            name: &[],
            content,
        };
        let Some(disposition) = only(part.headers("content-disposition"))? else {
            return Ok(part);
        };
        // RFC 7578 forbids `name*`, but some parsers prefer it to `name`.
        if media::parameters(disposition, "name*").next().is_some() {
            return Err(Malformed);
        }
        let name = only(media::parameters(disposition, "name"))?
            .filter(|_| media::is(disposition, "form-data"));
        Ok(Self {
            name: name.unwrap_or_default(),
            ..part
        })
    }

    /// The values of a header. A line that begins with white space continues the one before it.
    pub(super) fn headers(self, name: &'static str) -> impl Iterator<Item = &'a [u8]> {
        let head = self.head;
        let ends = memchr::memchr_iter(b'\n', head)
            .filter(move |at| !matches!(head.get(at + 1), Some(b' ' | b'\t')));
        let lines = ends.chain([head.len()]).scan(0, move |start, end| {
            Some(&head[std::mem::replace(start, end)..end])
        });
        lines.filter_map(move |line| {
            let (known, value) = line.split_at(memchr::memchr(b':', line)?);
            known
                .trim_ascii()
                .eq_ignore_ascii_case(name.as_bytes())
                .then(|| value[1..].trim_ascii())
        })
    }

    /// The character set that the part declares.
    pub(super) fn charset(self) -> Option<&'a [u8]> {
        media::parameters(self.headers("content-type").next()?, "charset").next()
    }

    /// Whether the content is the field's text: no file, and in no transfer encoding, which only some parsers undo.
    pub(super) fn is_text(self) -> bool {
        let is_file = |value| {
            ["filename", "filename*"]
                .iter()
                .any(|name| media::parameters(value, name).next().is_some())
        };
        let is_plain = |value| {
            ["7bit", "8bit", "binary"]
                .iter()
                .any(|kind| media::is(value, kind))
        };
        !self.headers("content-disposition").any(is_file)
            && self.headers("content-transfer-encoding").all(is_plain)
    }
}

fn only<T>(mut values: impl Iterator<Item = T>) -> Result<Option<T>, Malformed> {
    let first = values.next();
    if values.next().is_some() {
        Err(Malformed)
    } else {
        Ok(first)
    }
}
