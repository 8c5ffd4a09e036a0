//! A fingerprint is a hash of an event's content. Two events with the same id are duplicates if their fingerprints are
//! equal, and a conflict otherwise.
//!
//! Some providers change a counter in the JSON body with each retry. For these providers, the hash ignores that
//! counter, white space and key order. Numbers are compared as written: `1.0` differs from `1`, and no digit is lost.
//! If a key is repeated, its last value is used.

use crate::json;
use crate::json::document::{Document, Keys, Token, unescaped};
use crate::sha256::Sha256;

/// Returns the SHA-256 of `text`, leaving out the `volatile` JSON members, which change between retries. The raw bytes
/// are hashed if `volatile` is empty, or if the text is not JSON or exceeds four gigabytes.
///
/// Memory use is at most a few times the size of the text, even if it is deeply nested.
pub(crate) fn compute(text: &[u8], volatile: &[&str]) -> [u8; 32] {
    if volatile.is_empty() {
        return Sha256::digest(text);
    }
    let document = std::str::from_utf8(json::without_bom(text)).ok();
    match document.and_then(|text| Document::read(text, Keys::Sorted, volatile)) {
        Some(document) => hash(&document),
        None => Sha256::digest(text),
    }
}

/// Hashes the document's tokens. Each token is prefixed with its kind and length, so that different documents never
/// give the hash function the same bytes.
fn hash(document: &Document<'_>) -> [u8; 32] {
    let mut hasher = Sha256::new();
    let mut absorb = |kind: u8, text: &[u8]| {
        let mut prefix = [kind; 9];
        prefix[1..].copy_from_slice(&(text.len() as u64).to_be_bytes());
        hasher.update(&prefix);
        hasher.update(text);
    };
    document.walk(&mut |token| {
        match token {
            Token::Open(bracket) | Token::Close(bracket) => absorb(bracket, b""),
            Token::Key(text) | Token::Text(text) => absorb(b's', &unescaped(text)),
            Token::Plain(text) => absorb(b'n', text.as_bytes()),
        }
        true
    });
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::compute;

    const ATTEMPT: &[&str] = &["/attempt"];

    fn same(one: &str, other: &str) -> bool {
        compute(one.as_bytes(), ATTEMPT) == compute(other.as_bytes(), ATTEMPT)
    }

    #[test]
    fn fingerprints_never_change_because_they_are_stored() {
        let body = br#"{"b":[1,"x"],"attempt":2,"a":null}"#;
        assert_eq!(
            hex::encode(compute(body, &[])),
            "e8f60c132fc34cb6ce18be3a180f6ede6d2228bbb14842d32f1131c5fcb3740e"
        );
        assert_eq!(
            hex::encode(compute(body, ATTEMPT)),
            "67a2382cfd7bafa43f906cb6b1fced64ae0fb03602383d3de3836e4a1f92eaae"
        );
        let long = compute(&[b'x'; 10_000], &[]);
        assert_eq!(
            hex::encode(long),
            "e4ee97ec252749d2096447e849628d0d7734f51700416eefbb33574bf0b3ee75"
        );
    }

    #[test]
    fn retries_that_differ_only_in_a_volatile_counter_have_the_same_fingerprint() {
        let first = r#"{"id":"1","attempt":1,"data":{"a":[1,2]}}"#;
        let retry = r#"{"attempt": 2, "data":{"a":[1,2]}, "id":"1"}"#;
        assert!(same(first, retry));
        assert_ne!(
            compute(first.as_bytes(), &[]),
            compute(retry.as_bytes(), &[])
        );
    }

    #[test]
    fn volatile_fields_are_ignored_at_any_depth_and_with_any_value() {
        let deep = &["/a/0/b~1c", "/x"][..];
        let one = br#"{"a":[{"b/c":{"n":[1,{}]},"k":1}],"x":null}"#;
        let other = br#"{"a":[{"b\/c":"gone","k":1}]}"#;
        assert_eq!(compute(one, deep), compute(other, deep));
        assert_ne!(compute(one, deep), compute(br#"{"a":[{"k":2}]}"#, deep));
    }

    #[test]
    fn different_bodies_have_different_fingerprints() {
        let bodies = [
            r#"{"a":1}"#,
            r#"{"a":"1"}"#,
            r#"{"a":[1]}"#,
            r#"{"a":[[1]]}"#,
            r#"{"b":1}"#,
            "[]",
            "[{}]",
            "[[],[]]",
            "[[[]]]",
            r#"["a","b"]"#,
            r#"["ab"]"#,
            r#"{"a":{"b":1}}"#,
            r#"{"a":{},"b":1}"#,
            "true",
            "false",
            "null",
            "\"null\"",
            "1",
            "1.0",
            r#"[{"a":1},2]"#,
            r#"[{"a":1,"b":2}]"#,
            r#"[{"a":1},{"b":2}]"#,
            "[1,2]",
            "[12]",
        ];
        for (index, one) in bodies.iter().enumerate() {
            for other in &bodies[index + 1..] {
                assert!(!same(one, other), "{one} {other}");
            }
        }
    }

    #[test]
    fn different_notations_of_a_number_have_different_fingerprints() {
        let numbers = [
            "1",
            "1.0",
            "1e0",
            "10e-1",
            "1e400",
            "1e401",
            "12345678901234567890123",
            "12345678901234567890124",
            "-0",
            "0",
        ];
        for (index, one) in numbers.iter().enumerate() {
            for other in &numbers[index + 1..] {
                assert!(
                    !same(&format!("{{\"n\":{one}}}"), &format!("{{\"n\":{other}}}")),
                    "{one} {other}"
                );
            }
        }
    }

    #[test]
    fn fingerprint_ignores_whitespace_escapes_and_key_order() {
        assert!(same(
            r#"{"b":[1,{"y":"A","x":2}],"a":null}"#,
            "{ \"a\" : null,\n\"b\":[ 1 ,{\"x\":2,\"y\":\"\\u0041\"} ]\t}"
        ));
    }

    #[test]
    fn fingerprint_uses_the_last_value_of_a_duplicate_key() {
        assert!(same(r#"{"a":1,"\u0061":2}"#, r#"{"a":2}"#));
        assert!(same(r#"{"attempt":1,"a":1,"attempt":2}"#, r#"{"a":1}"#));
        assert!(!same(r#"{"a":1,"a":2}"#, r#"{"a":1}"#));
    }

    #[test]
    fn non_json_body_is_fingerprinted_byte_for_byte() {
        for text in ["", "{", "{\"attempt\":1", "[1,]", "a=1", "{\"a\":1} x"] {
            assert_eq!(
                compute(text.as_bytes(), ATTEMPT),
                compute(text.as_bytes(), &[]),
                "{text}"
            );
        }
        assert_ne!(compute(b"\"\xff\"", ATTEMPT), compute(b"\"\xfe\"", ATTEMPT));
    }

    #[test]
    fn volatile_fields_are_ignored_even_in_deeply_nested_json() {
        let nested =
            |open: &str, close: &str| format!("{}1{}", open.repeat(100_000), close.repeat(100_000));
        for deep in [
            nested("[", "]"),
            nested("{\"a\":", "}"),
            nested("[{\"z\":0,\"a\":", "}]"),
        ] {
            let of = |attempt: u8, deep: &str| {
                compute(
                    format!("{{\"attempt\":{attempt},\"x\":{deep}}}").as_bytes(),
                    ATTEMPT,
                )
            };
            assert_eq!(of(1, &deep), of(2, &deep));
            assert_ne!(of(1, &deep), of(1, &deep.replace('1', "2")));
        }
    }
}
