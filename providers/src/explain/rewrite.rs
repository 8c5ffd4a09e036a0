//! Writes JSON in the styles of common serializers.

use std::fmt;

use crate::json::document::{Document, Keys, Token, unescaped};
use crate::json::without_bom;

/// How a JSON document is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Style {
    layout: Layout,
    keys: Keys,
    strings: Strings,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Layout {
    Compact,
    /// A space after commas and colons, as in Python's `json.dumps`.
    Spaced,
    Indented(&'static str),
}

/// The characters that are escaped in strings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Strings {
    AsWritten,
    /// Only those that must be escaped.
    Plain,
    /// All characters beyond ASCII, as in Python.
    Ascii,
    /// Slashes, as in PHP with `JSON_UNESCAPED_UNICODE`.
    Slashes,
    /// Slashes and everything beyond ASCII, as in PHP.
    SlashesAndAscii,
    /// `<`, `>` and `&`, as in Go.
    Html,
}

const LAYOUTS: [Layout; 5] = [
    Layout::Compact,
    Layout::Spaced,
    Layout::Indented("  "),
    Layout::Indented("    "),
    Layout::Indented("\t"),
];
const STRINGS: [Strings; 6] = [
    Strings::AsWritten,
    Strings::Plain,
    Strings::Ascii,
    Strings::Slashes,
    Strings::SlashesAndAscii,
    Strings::Html,
];

/// Serializes the JSON body again in each style, and passes each output to `is_it`. Returns the first style for which
/// `is_it` returns true.
pub(super) fn styles(body: &[u8], is_it: impl Fn(&[u8]) -> bool) -> Option<Style> {
    let text = std::str::from_utf8(without_bom(body)).ok()?;
    for keys in [Keys::AsWritten, Keys::Sorted] {
        let document = Document::read(text, keys, &[])?;
        for strings in STRINGS {
            for layout in LAYOUTS {
                let style = Style {
                    layout,
                    keys,
                    strings,
                };
                // Limit the output size. Each nesting level adds lines and indents them further, so a deeply nested
                // body could produce a huge output. Ordinary documents stay below the limit.
                let Some(mut written) = style.write(&document, body.len() * 4 + 4096) else {
                    continue;
                };
                if written != body && is_it(&written) {
                    return Some(style);
                }
                written.push(b'\n');
                if is_it(&written) {
                    return Some(style);
                }
            }
        }
    }
    None
}

/// The document without white space. Its strings stay as written.
pub(crate) fn compact(document: &Document<'_>) -> Option<Vec<u8>> {
    let style = Style {
        layout: Layout::Compact,
        keys: Keys::AsWritten,
        strings: Strings::AsWritten,
    };
    style.write(document, usize::MAX)
}

impl Style {
    fn write(self, document: &Document<'_>, longest: usize) -> Option<Vec<u8>> {
        let (comma, colon) = match self.layout {
            Layout::Compact => (",", ":"),
            Layout::Spaced => (", ", ": "),
            Layout::Indented(_) => (",", ": "),
        };
        let mut written = Vec::new();
        let mut depth = 0;
        // `after_value` means that the last token ended a value, so the next item needs a comma before it. `after_key`
        // means that the last token was a key, so its value follows without a comma.
        let (mut after_value, mut after_key) = (false, false);
        document.walk(&mut |token| {
            let closes = matches!(token, Token::Close(_));
            if closes {
                depth -= 1;
            }
            if !closes && after_value {
                written.extend_from_slice(comma.as_bytes());
            }
            let breaks = if closes {
                after_value
            } else {
                depth > 0 && !after_key
            };
            if let (Layout::Indented(indent), true) = (self.layout, breaks) {
                written.push(b'\n');
                (0..depth).for_each(|_| written.extend_from_slice(indent.as_bytes()));
            }
            match token {
                Token::Open(bracket) => {
                    written.push(bracket);
                    depth += 1;
                }
                Token::Close(bracket) => written.push(bracket),
                Token::Plain(text) => written.extend_from_slice(text.as_bytes()),
                Token::Text(text) => self.string(text, &mut written),
                Token::Key(text) => {
                    self.string(text, &mut written);
                    written.extend_from_slice(colon.as_bytes());
                }
            }
            after_key = matches!(token, Token::Key(_));
            after_value = !after_key && !matches!(token, Token::Open(_));
            written.len() <= longest
        });
        (written.len() <= longest).then_some(written)
    }

    fn string(self, quoted: &str, written: &mut Vec<u8>) {
        let text = unescaped(quoted);
        let text = std::str::from_utf8(&text)
            .ok()
            .filter(|_| self.strings != Strings::AsWritten);
        let Some(Ok(plain)) = text.map(serde_json::to_string) else {
            return written.extend_from_slice(quoted.as_bytes());
        };
        let (slashes, ascii, html) = match self.strings {
            Strings::AsWritten | Strings::Plain => (false, false, false),
            Strings::Ascii => (false, true, false),
            Strings::Slashes => (true, false, false),
            Strings::SlashesAndAscii => (true, true, false),
            Strings::Html => (false, false, true),
        };
        for letter in plain.chars() {
            match letter {
                '/' if slashes => written.extend_from_slice(b"\\/"),
                '<' | '>' | '&' | '\u{2028}' | '\u{2029}' if html => escape(letter, written),
                letter if ascii && !letter.is_ascii() => escape(letter, written),
                letter => written.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
    }
}

fn escape(letter: char, written: &mut Vec<u8>) {
    for unit in letter.encode_utf16(&mut [0; 2]) {
        written.extend_from_slice(format!("\\u{unit:04x}").as_bytes());
    }
}

impl fmt::Display for Style {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.layout {
            Layout::Compact => "compact JSON",
            Layout::Spaced => "JSON with a space behind commas and colons",
            Layout::Indented("\t") => "JSON indented by tabs",
            Layout::Indented("  ") => "JSON indented by 2 spaces",
            Layout::Indented(_) => "JSON indented by 4 spaces",
        })?;
        if self.keys == Keys::Sorted {
            f.write_str(", keys sorted")?;
        }
        f.write_str(match self.strings {
            Strings::AsWritten => "",
            Strings::Plain => ", nothing escaped that need not be",
            Strings::Ascii => ", everything beyond ASCII escaped",
            Strings::Slashes => ", slashes escaped",
            Strings::SlashesAndAscii => ", slashes and everything beyond ASCII escaped",
            Strings::Html => ", <, > and & escaped",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn original_json_formatting_is_recovered_for_each_style() {
        let written = [
            r#"{"b":[1,{"ü/<":"é😀"}],"a":{},"c":[]}"#,
            r#"{"b": [1, {"ü/<": "é😀"}], "a": {}, "c": []}"#,
            "{\n  \"b\": [\n    1,\n    {\n      \"ü/<\": \"é😀\"\n    }\n  ],\n  \"a\": {},\n  \"c\": []\n}",
            r#"{"a":{},"b":[1,{"ü/<":"é😀"}],"c":[]}"#,
            r#"{"b":[1,{"\u00fc\/<":"\u00e9\ud83d\ude00"}],"a":{},"c":[]}"#,
            r#"{"b": [1, {"\u00fc/<": "\u00e9\ud83d\ude00"}], "a": {}, "c": []}"#,
            r#"{"b":[1,{"ü/\u003c":"é😀"}],"a":{},"c":[]}"#,
        ];
        for original in written {
            for arrived in [written[0], written[1], written[2], written[4]] {
                if original != arrived {
                    assert!(
                        styles(arrived.as_bytes(), |text| text == original.as_bytes()).is_some(),
                        "{original}"
                    );
                }
            }
        }
    }

    #[test]
    fn reformatting_deeply_nested_json_has_bounded_output() {
        let deep = format!("{}{}", "[".repeat(50_000), "]".repeat(50_000));
        assert_eq!(
            styles(deep.as_bytes(), |text| text.len() > deep.len() * 4 + 5_000),
            None
        );
    }
}
