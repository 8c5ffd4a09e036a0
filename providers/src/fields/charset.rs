//! Turns bytes into text. Character sets have the names and tables of <https://encoding.spec.whatwg.org/>.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};

/// Decoded bytes.
pub(crate) struct Text<'a> {
    pub(crate) text: Cow<'a, str>,
    /// Whether some bytes were no text, and have become replacement characters.
    pub(crate) is_damaged: bool,
}

/// Decodes bytes in the character set `label`, or else as UTF-8.
pub(crate) fn decode<'a>(bytes: Cow<'a, [u8]>, label: Option<&[u8]>) -> Text<'a> {
    let encoding = named(label);
    let (text, _, is_damaged) = match &bytes {
        Cow::Borrowed(bytes) if encoding == UTF_8 => {
            let text = String::from_utf8_lossy(bytes);
            return Text {
                is_damaged: matches!(text, Cow::Owned(_)),
                text,
            };
        }
        bytes if encoding == UTF_8 => {
            let (text, is_damaged) = encoding.decode_without_bom_handling(bytes);
            (text, encoding, is_damaged)
        }
        bytes => encoding.decode(bytes),
    };
    Text {
        text: Cow::Owned(text.into_owned()),
        is_damaged,
    }
}

/// The character set `label`, or else UTF-8.
fn named(label: Option<&[u8]>) -> &'static Encoding {
    label
        .and_then(Encoding::for_label_no_replacement)
        .unwrap_or(UTF_8)
}

/// The character set of a document. `None` if it is valid UTF-8, whatever `label` says: many senders declare their
/// library's default, and text in another character set is hardly ever valid UTF-8.
pub fn of_document(bytes: &[u8], label: Option<&[u8]>) -> Option<&'static Encoding> {
    // JSON begins with an ASCII character, so a zero byte there shows UTF-16 and its byte order.
    match bytes {
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => Some(UTF_16BE),
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => Some(UTF_16LE),
        _ if Encoding::utf8_valid_up_to(bytes) == bytes.len() => None,
        _ => Some(named(label)),
    }
}

/// Converts a JSON document to UTF-8. `None` if it is that already.
pub(crate) fn document(bytes: &[u8], label: Option<&[u8]>) -> Option<Text<'static>> {
    let Text { text, is_damaged } = decode(
        bytes.into(),
        Some(of_document(bytes, label)?.name().as_bytes()),
    );
    Some(Text {
        text: Cow::Owned(text.into_owned()),
        is_damaged,
    })
}

/// The bytes of a text, without a copy.
pub(crate) fn into_bytes(text: Cow<'_, str>) -> Cow<'_, [u8]> {
    match text {
        Cow::Borrowed(text) => Cow::Borrowed(text.as_bytes()),
        Cow::Owned(text) => Cow::Owned(text.into_bytes()),
    }
}
