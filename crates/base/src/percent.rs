//! Which bytes are percent-encoded where. Each set names the ASCII bytes that are encoded; all others always are.

use percent_encoding::{
    AsciiSet, CONTROLS, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode,
};

/// All but the unreserved characters: <https://www.rfc-editor.org/rfc/rfc3986#section-2.3>
pub const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');
/// For OAuth. Some servers don't decode a client's secret, so no more is encoded than must be.
pub const IN_CREDENTIAL: &AsciiSet = &RESERVED.remove(b'*');
/// What a header's value can't hold, and the space.
pub const INVISIBLE: &AsciiSet = &CONTROLS.add(b' ');
/// Like [`INVISIBLE`], but the text can be decoded again.
pub const IN_HEADER: &AsciiSet = &INVISIBLE.add(b'%');
/// What a path can't hold: <https://www.rfc-editor.org/rfc/rfc3986#section-3.3>
#[rustfmt::skip]
pub const IN_PATH: &AsciiSet = &IN_HEADER.add(b'"').add(b'#').add(b'<').add(b'>').add(b'?').add(b'[')
    .add(b'\\').add(b']').add(b'^').add(b'`').add(b'{').add(b'|').add(b'}');

pub fn percent_encoded(text: &str, set: &'static AsciiSet) -> String {
    utf8_percent_encode(text, set).to_string()
}

/// Encodes a name or value of OAuth's forms. Unlike the crate `form_urlencoded`, it keeps `~`, which secrets often have.
pub fn form_encoded(text: &str) -> String {
    percent_encoded(text, IN_CREDENTIAL).replace("%20", "+")
}

/// Whether `rest`, which follows a percent sign, makes an escape of it.
pub fn is_escape(rest: &str) -> bool {
    rest.as_bytes()
        .get(..2)
        .is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
}

/// Returns `None` if a percent sign is not followed by two hex digits.
pub fn strictly_decoded(text: &str) -> Option<Vec<u8>> {
    text.split('%')
        .skip(1)
        .all(is_escape)
        .then(|| percent_decode_str(text).collect())
}

#[cfg(test)]
mod tests {
    use percent_encoding::percent_encode_byte;

    use super::*;

    #[test]
    fn each_percent_encoding_set_leaves_only_its_own_characters_unescaped() {
        const SIGNS: &str = "!\"#$&'()*+,-./:;<=>?@[\\]^_`{|}~";
        for (set, kept) in [
            (RESERVED, "-._~"),
            (IN_CREDENTIAL, "-._~*"),
            (IN_PATH, "-._~!$&'()*+,;=:@/"),
            (IN_HEADER, SIGNS),
            (INVISIBLE, &format!("{SIGNS}%")),
        ] {
            for character in '\0'..='\u{7ff}' {
                let text = character.to_string();
                let is_kept = character.is_ascii_alphanumeric() || kept.contains(character);
                let expected = if is_kept {
                    text.clone()
                } else {
                    text.bytes().map(percent_encode_byte).collect()
                };
                assert_eq!(percent_encoded(&text, set), expected, "{kept}");
            }
        }
        assert_eq!(form_encoded("a b+%20~*é"), "a+b%2B%2520~*%C3%A9");
    }
}
