//! Computes a request's fingerprint, a hash that distinguishes a retry from a different request with the same key. Only
//! the hash is stored, never the payload.
//!
//! A JSON body is hashed as a value: white space and the order of keys are ignored. Numbers are hashed as written:
//! `1.0` differs from `1`, and no digit is lost. Any other body is hashed as bytes.

use std::collections::BTreeMap;

use axum::http::HeaderName;
use axum::http::request::Parts;
use serde_json::value::RawValue;
use sha2::{Digest, Sha256};

use crate::key::half;

/// The maximum JSON nesting depth. Deeper documents are hashed as raw bytes, so that parsing can't overflow the stack.
const DEEPEST: usize = 128;

/// Selects the headers and body fields that go into a request's fingerprint. The method, path and query are always
/// included.
#[derive(Debug, Clone, Default)]
pub struct Covers {
    pub(crate) headers: Vec<HeaderName>,
    /// JSON pointers to the parts of the body that are hashed. If the list is empty, the whole body is hashed.
    pub(crate) pointers: Vec<String>,
}

impl Covers {
    /// The fingerprint of a request.
    pub fn of(&self, parts: &Parts, body: &[u8]) -> [u8; 16] {
        let mut hasher = Sha256::new();
        absorb(&mut hasher, parts.method.as_str().as_bytes());
        absorb(&mut hasher, parts.uri.path_and_query().map_or("", |path| path.as_str()).as_bytes());
        for name in &self.headers {
            absorb(&mut hasher, name.as_str().as_bytes());
            let values: Vec<_> = parts.headers.get_all(name).iter().collect();
            hasher.update((values.len() as u64).to_be_bytes());
            values.iter().for_each(|value| absorb(&mut hasher, value.as_bytes()));
        }
        hasher.update(self.body(body).unwrap_or_else(|| Sha256::digest(body).into()));
        half(hasher)
    }

    /// Hashes the selected parts of a JSON body. Returns `None` if the body can't be hashed as JSON.
    fn body(&self, body: &[u8]) -> Option<[u8; 32]> {
        let document: &RawValue = serde_json::from_slice(body).ok()?;
        if self.pointers.is_empty() {
            return value(document.get());
        }
        let mut hasher = Sha256::new();
        for pointer in &self.pointers {
            match find(document, pointer) {
                Some(found) => hasher.update(value(found.get())?),
                None => hasher.update([0]),
            }
        }
        Some(hasher.finalize().into())
    }
}

/// Feeds `text` to the hasher with a length prefix, so that `ab`, `c` and `a`, `bc` hash differently.
fn absorb(hasher: &mut Sha256, text: &[u8]) {
    hasher.update((text.len() as u64).to_be_bytes());
    hasher.update(text);
}

/// The member that a JSON pointer names (RFC 6901).
fn find<'a>(document: &'a RawValue, pointer: &str) -> Option<&'a RawValue> {
    let mut at = document;
    for step in pointer.split('/').skip(1) {
        let step = step.replace("~1", "/").replace("~0", "~");
        at = if at.get().starts_with('{') {
            serde_json::from_str::<BTreeMap<String, &RawValue>>(at.get()).ok()?.remove(&step)?
        } else {
            serde_json::from_str::<Vec<&RawValue>>(at.get()).ok()?.get(step.parse::<usize>().ok()?).copied()?
        };
    }
    Some(at)
}

/// Hashes valid JSON, ignoring whitespace and the order of object keys.
fn value(text: &str) -> Option<[u8; 32]> {
    Reader { text, at: 0 }.value(DEEPEST)
}

/// A parser for JSON that is known to be valid. `serde_json::Value` is not used, because it does not preserve numbers
/// exactly as written.
struct Reader<'a> {
    text: &'a str,
    at: usize,
}

impl Reader<'_> {
    /// Hashes the next value. Returns `None` if it is nested too deeply or contains an unpaired surrogate.
    fn value(&mut self, depth: usize) -> Option<[u8; 32]> {
        let depth = depth.checked_sub(1)?;
        let mut hasher = Sha256::new();
        match self.peek()? {
            b'{' => {
                self.at += 1;
                // Members are sorted by name. Members with the same name keep their order.
                let mut members = Vec::new();
                while self.peek()? != b'}' {
                    let name = self.string()?;
                    self.skip(b':');
                    members.push((name, self.value(depth)?));
                    self.skip(b',');
                }
                self.at += 1;
                members.sort_by(|one, other| one.0.cmp(&other.0));
                hasher.update(b"{");
                for (name, value) in members {
                    absorb(&mut hasher, name.as_bytes());
                    hasher.update(value);
                }
            }
            b'[' => {
                self.at += 1;
                hasher.update(b"[");
                while self.peek()? != b']' {
                    hasher.update(self.value(depth)?);
                    self.skip(b',');
                }
                self.at += 1;
            }
            b'"' => {
                hasher.update(b"\"");
                hasher.update(self.string()?);
            }
            // A number, true, false or null.
            _ => {
                let rest = &self.text[self.at..];
                let end = rest.find(|c: char| c.is_ascii_whitespace() || ",]}".contains(c)).unwrap_or(rest.len());
                hasher.update(b"n");
                hasher.update(&rest[..end]);
                self.at += end;
            }
        }
        Some(hasher.finalize().into())
    }

    /// The next byte that is not white space.
    fn peek(&mut self) -> Option<u8> {
        let rest = &self.text.as_bytes()[self.at..];
        self.at += rest.iter().take_while(|byte| byte.is_ascii_whitespace()).count();
        self.text.as_bytes().get(self.at).copied()
    }

    fn skip(&mut self, separator: u8) {
        if self.peek() == Some(separator) {
            self.at += 1;
        }
    }

    fn string(&mut self) -> Option<String> {
        self.peek()?;
        let start = self.at;
        let bytes = self.text.as_bytes();
        self.at += 1;
        while *bytes.get(self.at)? != b'"' {
            self.at += if bytes[self.at] == b'\\' { 2 } else { 1 };
        }
        self.at += 1;
        serde_json::from_str(&self.text[start..self.at]).ok()
    }
}

#[cfg(test)]
mod tests {
    use axum::http::{HeaderName, Request};

    use super::Covers;

    fn of(covers: &Covers, path: &str, body: &str) -> [u8; 16] {
        let (parts, ()) = Request::post(path).header("x-currency", path).body(()).unwrap().into_parts();
        covers.of(&parts, body.as_bytes())
    }

    fn same(one: &str, other: &str) -> bool {
        of(&Covers::default(), "/", one) == of(&Covers::default(), "/", other)
    }

    #[test]
    fn white_space_escapes_and_the_order_of_keys_do_not_count() {
        assert!(same(
            r#"{"a":1,"b":[true,{"x":"é","y":null}]}"#,
            "{ \"b\" : [ true , {\"y\":null,\"x\":\"\\u00e9\"} ],\n\"a\":1 }\n"
        ));
        assert!(same(r#"{"a\"}":"[\\"}"#, r#" {"a\u0022}" : "[\\" } "#));
        assert!(same("[]", "[ ]"));
    }

    #[test]
    fn anything_else_that_differs_makes_another_request() {
        let bodies = [
            "",
            "{}",
            "[]",
            "[[]]",
            "1",
            "1.0",
            "1e0",
            "\"1\"",
            "true",
            "null",
            "\"null\"",
            r#"{"a":1}"#,
            r#"{"a":"1"}"#,
            r#"{"a":[1]}"#,
            r#"{"b":1}"#,
            r#"{"a":1,"b":2}"#,
            r#"{"a":2,"b":1}"#,
            "[1,2]",
            "[2,1]",
            "[12]",
            r#"["a","b"]"#,
            r#"["ab"]"#,
            r#"{"a":1,"a":2}"#,
            r#"{"a":2,"a":1}"#,
            "a=1",
            "a=1 ",
            "12345678901234567890",
            "12345678901234567891",
        ];
        for (at, one) in bodies.iter().enumerate() {
            for other in &bodies[at + 1..] {
                assert!(!same(one, other), "{one} and {other}");
            }
        }
    }

    #[test]
    fn very_deep_documents_are_hashed_as_bytes() {
        let deep = |inner: &str| format!("{}{inner}{}", "[".repeat(100_000), "]".repeat(100_000));
        assert!(same(&deep("1"), &deep("1")));
        assert!(!same(&deep("1"), &deep("2")));
    }

    #[test]
    fn only_chosen_pointers_and_headers_count() {
        let covers = Covers { headers: Vec::new(), pointers: vec!["/order/id".into(), "/lines/1/a~1b".into()] };
        let first = r#"{"order":{"id":1.0,"seen":1},"lines":[{},{"a/b":2}]}"#;
        assert_eq!(of(&covers, "/", first), of(&covers, "/", r#"{"lines":[3,{"a/b":2}],"order":{"id":1.0},"sent":9}"#));
        assert_ne!(of(&covers, "/", first), of(&covers, "/", r#"{"order":{"id":1},"lines":[{},{"a/b":2}]}"#));
        assert_ne!(of(&covers, "/", first), of(&covers, "/", r#"{"order":{"id":1.0}}"#));

        let plain = Covers::default();
        assert_ne!(of(&plain, "/1", "{}"), of(&plain, "/2", "{}"));
        let header = Covers { headers: vec![HeaderName::from_static("x-currency")], pointers: Vec::new() };
        assert_ne!(of(&header, "/1", "{}"), of(&plain, "/1", "{}"));
    }
}
