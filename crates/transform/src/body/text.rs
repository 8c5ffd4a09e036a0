//! Decodes a received body for a script, and encodes the edited text in the same character set again.
//!
//! A script sees U+FFFD in place of bytes that are invalid in that character set. `Text` remembers the position and
//! bytes of each such *gap*, and restores them in the parts that the script left unchanged. If that is not possible,
//! encoding fails, so that the event is never corrupted silently.

use std::borrow::Cow;
use std::cell::LazyCell;
use std::collections::{HashMap, HashSet};
use std::fmt::Write;

use encoding_rs::{DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};
use hookgate_providers::fields::layout::charset_of_document;

use super::EncodeError;

const REPLACEMENT: &str = "\u{fffd}";

/// How a format writes a character that its character set lacks.
#[derive(Clone, Copy)]
pub(crate) enum Escape {
    None,
    Json,
    Xml,
}

pub(crate) struct Text<'b> {
    /// Without a byte order mark.
    pub(crate) text: Cow<'b, str>,
    encoding: &'static Encoding,
    /// The highest character that the label allows. `encoding` can have more, because ASCII and Latin-1 are read as
    /// windows-1252: <https://encoding.spec.whatwg.org/#names-and-labels>
    highest: char,
    has_bom: bool,
    gaps: Vec<Gap>,
}

/// Invalid bytes that a replacement character stands for.
struct Gap {
    /// The position of the replacement character in the decoded text.
    offset: usize,
    /// Only the first `length` bytes count.
    bytes: [u8; 4],
    length: u8,
}

pub(super) fn damaged() -> EncodeError {
    EncodeError(
        "the event has bytes that are no text in its character set, and the result would have U+FFFD for them: leave \
         that value in its place and return the event, read it with new TextDecoder('latin1').decode(event.bytes), or \
         give them up with replaceAll('\\uFFFD', '?')"
            .to_owned(),
    )
}

/// The encoding in an XML declaration: <https://www.w3.org/TR/xml/#NT-EncodingDecl>
pub(super) fn declared_in_xml(bytes: &[u8]) -> Option<&[u8]> {
    let declaration = bytes
        .trim_ascii_start()
        .strip_prefix(b"<?xml")?
        .split(|byte| *byte == b'>')
        .next()?;
    let rest = &declaration[memchr::memmem::find(declaration, b"encoding")?..];
    rest.split(|byte| matches!(byte, b'"' | b'\'')).nth(1)
}

pub(super) fn encoding_for(label: Option<&[u8]>) -> Option<&'static Encoding> {
    label.and_then(Encoding::for_label_no_replacement)
}

fn is_between_words(c: char) -> bool {
    !c.is_alphabetic() && c != char::REPLACEMENT_CHARACTER
}

fn is_utf16(encoding: &'static Encoding) -> bool {
    encoding == UTF_16LE || encoding == UTF_16BE
}

/// Returns the highest character that may be written in the character set `label`. An unknown one allows only ASCII.
fn highest(label: Option<&[u8]>) -> char {
    let has = |part: &str| {
        label.is_some_and(|it| {
            String::from_utf8_lossy(it)
                .to_ascii_lowercase()
                .contains(part)
        })
    };
    match encoding_for(label) {
        None if label.is_some() && !has("utf8") && !has("utf-8") => '\x7f',
        Some(encoding) if encoding == WINDOWS_1252 && has("ascii") => '\x7f',
        Some(encoding) if encoding == WINDOWS_1252 && !has("1252") => '\u{ff}',
        _ => char::MAX,
    }
}

impl<'b> Text<'b> {
    /// The start of a new text in the character set `label`.
    pub(super) fn empty(label: Option<&[u8]>) -> Self {
        Self {
            has_bom: label.is_some_and(|it| it.eq_ignore_ascii_case(b"utf-16")),
            ..Self::labelled(b"", label)
        }
    }

    /// A byte order mark counts first, then `label`, then an XML declaration:
    /// <https://www.rfc-editor.org/rfc/rfc7303#section-3.2>
    pub(crate) fn from_document(bytes: &'b [u8], label: Option<&[u8]>) -> Self {
        if let Some((encoding, length)) = Encoding::for_bom(bytes) {
            return Self {
                has_bom: true,
                ..Self::decoded(&bytes[length..], encoding)
            };
        }
        Self::from_value(bytes, label.or_else(|| declared_in_xml(bytes)))
    }

    /// Reads bytes whose label may be only the default of the sender's library.
    pub(super) fn from_value(bytes: &'b [u8], label: Option<&[u8]>) -> Self {
        let is_labelled_utf16 = encoding_for(label).is_some_and(is_utf16);
        let begins_document = || bytes.iter().take(2).any(|byte| b"{[< \r\n".contains(byte));
        match charset_of_document(bytes, label) {
            Some(found) if is_utf16(found) && (is_labelled_utf16 || begins_document()) => {
                Self::decoded(bytes, found)
            }
            None if is_labelled_utf16 || !bytes.is_ascii() => Self::decoded(bytes, UTF_8),
            _ => Self::labelled(bytes, label),
        }
    }

    pub(super) fn labelled(bytes: &'b [u8], label: Option<&[u8]>) -> Self {
        Self {
            highest: highest(label),
            ..Self::decoded(bytes, encoding_for(label).unwrap_or(UTF_8))
        }
    }

    fn decoded(bytes: &'b [u8], encoding: &'static Encoding) -> Self {
        let mut gaps = Vec::new();
        let text = encoding
            .decode_without_bom_handling_and_without_replacement(bytes)
            .unwrap_or_else(|| {
                let mut decoder = encoding.new_decoder_without_bom_handling();
                let (mut text, mut piece, mut at) = (String::new(), String::with_capacity(1024), 0);
                loop {
                    piece.clear();
                    let (result, read) = decoder.decode_to_string_without_replacement(
                        &bytes[at..],
                        &mut piece,
                        true,
                    );
                    text.push_str(&piece);
                    at += read;
                    match result {
                        DecoderResult::InputEmpty => break text.into(),
                        DecoderResult::OutputFull => {}
                        // The decoder has read `length` invalid bytes, and `after` more bytes that follow them.
                        DecoderResult::Malformed(length, after) => {
                            let start = at.saturating_sub(usize::from(length + after));
                            let lost = std::array::from_fn(|n| {
                                bytes.get(start + n).copied().unwrap_or_default()
                            });
                            gaps.push(Gap {
                                offset: text.len(),
                                bytes: lost,
                                length,
                            });
                            text.push_str(REPLACEMENT);
                        }
                    }
                }
            });
        Self {
            text,
            encoding,
            highest: char::MAX,
            has_bom: false,
            gaps,
        }
    }

    pub(super) fn into_owned(self) -> Text<'static> {
        let Self {
            text,
            encoding,
            highest,
            has_bom,
            gaps,
        } = self;
        Text {
            text: text.into_owned().into(),
            encoding,
            highest,
            has_bom,
            gaps,
        }
    }

    pub(super) fn is_damaged(&self) -> bool {
        !self.gaps.is_empty()
    }

    pub(super) fn is_utf8(&self) -> bool {
        self.encoding == UTF_8
    }

    /// Splits `new` into the prefix that it shares with this text, the changed middle, and the shared suffix. The prefix
    /// and suffix are slices of this text, so that their gaps can be restored.
    pub(super) fn diff<'t>(&'t self, new: &'t str) -> [&'t str; 3] {
        fn shared(pairs: impl Iterator<Item = (char, char)>) -> usize {
            pairs
                .take_while(|(old, new)| old == new)
                .map(|(same, _)| same.len_utf8())
                .sum()
        }
        let (start, old) = self
            .text
            .split_at(shared(self.text.chars().zip(new.chars())));
        let rest = &new[start.len()..];
        let end = shared(old.chars().rev().zip(rest.chars().rev()));

        // A word that is shared only in part may be another, which begins or ends with other undecodable bytes.
        let cuts = |shared: Option<&str>, next: [Option<char>; 2]| {
            shared.is_some_and(|word| word.contains(REPLACEMENT))
                && next.into_iter().flatten().any(|c| !is_between_words(c))
        };
        let middle = &rest[..rest.len() - end];
        let [before_old, before_new] =
            [&self.text[..self.text.len() - end], middle].map(|text| text.chars().next_back());
        let (removed, suffix) = old.split_at(old.len() - end);

        let prefix_cuts_word = cuts(
            start.rsplit(is_between_words).next(),
            [old.chars().next(), middle.chars().next()],
        );
        let suffix_cuts_word = cuts(
            suffix.split(is_between_words).next(),
            [before_old, before_new],
        );
        if prefix_cuts_word
            || suffix_cuts_word
            || (removed.contains(REPLACEMENT) && self.has_lookalikes())
        {
            return ["", new, ""];
        }
        [start, middle, suffix]
    }

    /// Whether two words differ only in undecodable bytes, so that nothing tells which of them a script has kept.
    fn has_lookalikes(&self) -> bool {
        let mut seen = HashMap::new();
        let words = self.text.split(is_between_words);
        words.filter(|word| word.contains(REPLACEMENT)).any(|word| {
            let lost: Vec<_> = self.gaps_in(word).into_iter().flatten().collect();
            seen.insert(word, lost.clone())
                .is_some_and(|other| other != lost)
        })
    }

    /// The undecodable bytes with their places in `piece`. `None` if that is no slice of this text.
    pub(super) fn gaps_in(&self, piece: &str) -> Option<impl Iterator<Item = (usize, &[u8])>> {
        let start = piece
            .as_ptr()
            .addr()
            .checked_sub(self.text.as_ptr().addr())
            .filter(|at| *at < self.text.len())?;
        let [from, to] = [start, start + piece.len()]
            .map(|end| self.gaps.partition_point(|gap| gap.offset < end));
        Some(
            self.gaps[from..to]
                .iter()
                .map(move |gap| (gap.offset - start, &gap.bytes[..usize::from(gap.length)])),
        )
    }

    /// Writes `pieces` as this text was written. Those that are slices of it get their undecodable bytes back. The
    /// others must pass `check`.
    pub(crate) fn rewritten(
        &self,
        pieces: &[&str],
        escape: Escape,
        check: Check<'_>,
    ) -> Result<Vec<u8>, EncodeError> {
        let mut text = String::from(if self.has_bom { "\u{feff}" } else { "" });
        let mut gaps = Vec::new();
        for piece in pieces {
            if let Some(within) = self.gaps_in(piece) {
                gaps.extend(within.map(|(at, lost)| (text.len() + at, lost)));
            } else if self.is_damaged() && piece.contains(REPLACEMENT) {
                return Err(damaged());
            } else {
                check(piece)?;
            }
            text.push_str(piece);
        }
        self.encoded(&text, &gaps, escape)
    }

    /// Encodes `text`, and escapes the characters that the character set lacks. Each gap has the offset of a U+FFFD in
    /// `text`, and the original bytes to write in its place.
    fn encoded(
        &self,
        text: &str,
        gaps: &[(usize, &[u8])],
        escape: Escape,
    ) -> Result<Vec<u8>, EncodeError> {
        // UTF-8 and UTF-16 can represent every character. `output_encoding` returns UTF-8 for both.
        let has_all = self.encoding.output_encoding() == UTF_8 && self.highest == char::MAX;
        let received = LazyCell::new(|| {
            self.text
                .chars()
                .filter(|c| *c > self.highest)
                .collect::<HashSet<_>>()
        });
        let mut known = HashMap::new();
        let mut has = |c: char| {
            c.is_ascii()
                || *known.entry(c).or_insert_with(|| {
                    (c <= self.highest || received.contains(&c)) && self.round_trips(c)
                })
        };

        let (mut bytes, mut start, mut is_in_cdata) = (Vec::with_capacity(text.len()), 0, false);
        for (end, lost) in gaps.iter().copied().chain([(text.len(), &[][..])]) {
            let mut run = Cow::Borrowed(&text[start..end]);
            if !has_all {
                run = escaped(&run, escape, &mut has, &mut is_in_cdata)?.into();
            }

            match self.encoding {
                wide if wide == UTF_16LE => {
                    bytes.extend(run.encode_utf16().flat_map(u16::to_le_bytes))
                }
                wide if wide == UTF_16BE => {
                    bytes.extend(run.encode_utf16().flat_map(u16::to_be_bytes))
                }
                other => bytes.extend_from_slice(&other.encode(&run).0),
            }
            bytes.extend_from_slice(lost);
            start = end + REPLACEMENT.len();
        }
        Ok(bytes)
    }

    /// Whether a character is read as it was written. Shift_JIS, for one, would make a backslash of `¥`.
    fn round_trips(&self, c: char) -> bool {
        let text = c.to_string();
        self.encoding
            .decode_without_bom_handling(&self.encoding.encode(&text).0)
            .0
            == text
    }
}

/// Validates text that a script has produced.
pub(crate) type Check<'c> = &'c dyn Fn(&str) -> Result<(), EncodeError>;

/// Escapes each character for which `has` returns false. XML does not expand character references in a CDATA section,
/// so the section is closed before the reference and reopened after it.
fn escaped(
    text: &str,
    escape: Escape,
    mut has: impl FnMut(char) -> bool,
    is_in_cdata: &mut bool,
) -> Result<String, EncodeError> {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match escape {
            _ if has(c) => out.push(c),
            Escape::Json => c
                .encode_utf16(&mut [0; 2])
                .iter()
                .for_each(|unit| _ = write!(out, "\\u{unit:04x}")),
            Escape::Xml if *is_in_cdata => _ = write!(out, "]]>&#{};<![CDATA[", u32::from(c)),
            Escape::Xml => _ = write!(out, "&#{};", u32::from(c)),
            Escape::None => {
                return Err(EncodeError(format!(
                    "the body's character set can't hold U+{:04X}: replace that character, or return a `content-type` \
                     with `charset=utf-8` in `headers`",
                    u32::from(c)
                )));
            }
        }
        *is_in_cdata = if *is_in_cdata {
            !out.ends_with("]]>")
        } else {
            out.ends_with("<![CDATA[")
        };
    }
    Ok(out)
}
