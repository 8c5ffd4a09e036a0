//! Deals with what editors and the clipboard add to text: other encodings, and characters that can't be seen.

use std::io;
use std::path::Path;

/// Characters without width.
pub(super) const INVISIBLE: [char; 9] = [
    '\u{feff}', '\u{200b}', '\u{2060}', '\u{ad}', '\u{200e}', '\u{200f}', '\u{202a}', '\u{202c}',
    '\u{2028}',
];
/// These have no width either, but occur inside emoji and words.
pub(super) const JOINERS: [char; 2] = ['\u{200c}', '\u{200d}'];

pub(super) fn is_invisible(c: char) -> bool {
    c == '\0' || INVISIBLE.contains(&c) || JOINERS.contains(&c)
}

/// Names a character that can't be seen, or that looks like a space and is none.
pub(super) fn hidden(c: char) -> Option<String> {
    let name = match c {
        '\u{a0}' | '\u{202f}' => "a no-break space",
        '\u{feff}' => "a byte order mark",
        _ if is_invisible(c) => "an invisible character",
        _ if c.is_whitespace() && !c.is_ascii() => "an unusual space",
        _ => return None,
    };
    Some(format!("{name} (U+{:04X})", u32::from(c)))
}

/// Reads a file that must be UTF-8. The error says what it is instead.
pub fn read_utf8(path: &Path) -> io::Result<String> {
    let bytes = std::fs::read(path)?;
    let why = match utf16(&bytes) {
        Some(_) => "it is UTF-16, as Windows PowerShell's `>` writes it".to_owned(),
        None => match String::from_utf8(bytes) {
            Ok(text) => return Ok(text),
            Err(error) => {
                let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
                format!(
                    "line {} is not UTF-8 text",
                    valid.split(|byte| *byte == b'\n').count()
                )
            }
        },
    };
    Err(io::Error::new(
        io::ErrorKind::InvalidData,
        format!("{why}; save the file as UTF-8"),
    ))
}

/// Decodes UTF-8 or UTF-16. Whatever is neither becomes NUL, which no variable can hold, so that only the value in
/// which it stands is lost.
pub(super) fn decode(bytes: &[u8]) -> String {
    if let Some(unit) = utf16(bytes) {
        let units = bytes.as_chunks().0.iter().copied().map(unit);
        return char::decode_utf16(units)
            .map(|c| c.unwrap_or('\0'))
            .collect();
    }
    bytes
        .utf8_chunks()
        .flat_map(|chunk| {
            [
                chunk.valid(),
                if chunk.invalid().is_empty() { "" } else { "\0" },
            ]
        })
        .collect()
}

pub fn is_utf16(bytes: &[u8]) -> bool {
    utf16(bytes).is_some()
}

/// If the text begins with UTF-16's byte order mark or with ASCII in UTF-16, returns how to read its units.
fn utf16(bytes: &[u8]) -> Option<fn([u8; 2]) -> u16> {
    match bytes {
        [0xff, 0xfe, ..] | [1..=127, 0, 1..=127, 0, ..] => Some(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=127, 0, 1..=127, ..] => Some(u16::from_be_bytes),
        _ => None,
    }
}
