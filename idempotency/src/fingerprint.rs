//! Computes a request's fingerprint, a hash that distinguishes a retry from a different request with the same key. Only
//! the hash is stored, never the payload.
//!
//! A JSON body is hashed as a value: white space and the order of keys are ignored. Numbers are hashed as written:
//! `1.0` differs from `1`, and no digit is lost. A form or query is hashed as its fields (`form.rs`). Any other body is
//! hashed as bytes.

mod form;

use std::collections::BTreeMap;

use axum::http::HeaderName;
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use serde_json::value::RawValue;
use sha2::{Digest, Sha256};

use crate::key::half;

/// The maximum JSON nesting depth. Deeper documents are hashed as raw bytes, so that parsing can't overflow the stack.
const MAX_DEPTH: usize = 128;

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
        self.of_form(parts, body)
            .unwrap_or_else(|| self.as_sent(parts, body))
    }

    /// The fingerprint of a request that its sender can write in several ways, because its body is a form or its query
    /// has several fields. `None` for any other request.
    pub fn of_form(&self, parts: &Parts, body: &[u8]) -> Option<[u8; 16]> {
        // Tools such as curl label JSON as a form unless they are told otherwise.
        let is_json = || serde_json::from_slice::<&RawValue>(body).is_ok();
        let form = parts
            .headers
            .get(CONTENT_TYPE)
            .and_then(|kind| form::body(kind.as_bytes(), body));
        let form = form.filter(|_| !is_json());
        let query = parts
            .uri
            .query()
            .filter(|query| query.contains('&'))
            .map(|query| form::fields(query.as_bytes()));
        let target = query.map(|query| [parts.uri.path().as_bytes(), b"?", &query].concat());
        (form.is_some() || target.is_some())
            .then(|| self.hash(parts, target.as_deref(), form.as_deref().unwrap_or(body)))
    }

    /// The fingerprint of a request whose form and query are taken as bytes. Earlier releases know only this one.
    pub fn as_sent(&self, parts: &Parts, body: &[u8]) -> [u8; 16] {
        self.hash(parts, None, body)
    }

    /// `target` replaces the request's path and query.
    fn hash(&self, parts: &Parts, target: Option<&[u8]>, body: &[u8]) -> [u8; 16] {
        let mut hasher = Sha256::new();
        absorb(&mut hasher, parts.method.as_str().as_bytes());
        absorb(
            &mut hasher,
            target.unwrap_or(
                parts
                    .uri
                    .path_and_query()
                    .map_or("", |path| path.as_str())
                    .as_bytes(),
            ),
        );
        for name in &self.headers {
            absorb(&mut hasher, name.as_str().as_bytes());
            let values: Vec<_> = parts.headers.get_all(name).iter().collect();
            hasher.update((values.len() as u64).to_be_bytes());
            values
                .iter()
                .for_each(|value| absorb(&mut hasher, value.as_bytes()));
        }
        hasher.update(
            self.body(body)
                .unwrap_or_else(|| Sha256::digest(body).into()),
        );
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
            serde_json::from_str::<BTreeMap<String, &RawValue>>(at.get())
                .ok()?
                .remove(&step)?
        } else {
            serde_json::from_str::<Vec<&RawValue>>(at.get())
                .ok()?
                .get(step.parse::<usize>().ok()?)
                .copied()?
        };
    }
    Some(at)
}

/// Hashes valid JSON, ignoring whitespace and the order of object keys.
fn value(text: &str) -> Option<[u8; 32]> {
    Reader { text, at: 0 }.value(MAX_DEPTH)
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
                let end = rest
                    .find(|c: char| c.is_ascii_whitespace() || ",]}".contains(c))
                    .unwrap_or(rest.len());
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
        self.at += rest
            .iter()
            .take_while(|byte| byte.is_ascii_whitespace())
            .count();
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
        let (parts, ()) = Request::post(path)
            .header("x-currency", path)
            .body(())
            .unwrap()
            .into_parts();
        covers.of(&parts, body.as_bytes())
    }

    fn same(one: &str, other: &str) -> bool {
        of(&Covers::default(), "/", one) == of(&Covers::default(), "/", other)
    }

    #[test]
    fn fingerprint_ignores_whitespace_escapes_and_key_order() {
        assert!(same(
            r#"{"a":1,"b":[true,{"x":"é","y":null}]}"#,
            "{ \"b\" : [ true , {\"y\":null,\"x\":\"\\u00e9\"} ],\n\"a\":1 }\n"
        ));
        assert!(same(r#"{"a\"}":"[\\"}"#, r#" {"a\u0022}" : "[\\" } "#));
        assert!(same("[]", "[ ]"));
    }

    #[test]
    fn different_bodies_have_different_fingerprints() {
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
    fn forms_are_the_same_only_if_their_fields_are() {
        let fields = |body: &str| {
            (
                "application/x-www-form-urlencoded; charset=UTF-8".to_owned(),
                body.to_owned(),
            )
        };
        let parts = |kind: &str, boundary: &str, parts: &[(&str, &str)]| {
            let part = |(head, content): &(&str, &str)| {
                format!("--{boundary}\r\n{head}\r\n\r\n{content}\r\n")
            };
            let body = format!(
                "{}--{boundary}--",
                parts.iter().map(part).collect::<String>()
            );
            (format!("Multipart/{kind}; Boundary=\"{boundary}\""), body)
        };
        let nested = |boundary: &str| {
            let (kind, body) = parts("mixed", boundary, &[("x: y", "1")]);
            parts(
                "form-data",
                "outer",
                &[(&format!("content-type: {kind}"), &body)],
            )
        };
        let (a, b) = (
            "Content-Disposition: form-data; name=\"a\"",
            "Content-Disposition: form-data; name=\"b\"",
        );
        let file = |name: &str| {
            parts(
                "form-data",
                "x",
                &[(&format!("{a}; filename=\"{name}\""), "1")],
            )
        };
        let groups = [
            vec![fields("a=x+y&b=%2f"), fields("b=/&%61=x%20y&")],
            vec![fields("a=x%2By&b=/")],
            vec![fields("a=1&a=2")],
            vec![fields("a=2&a=1")],
            vec![fields("a=1%26a%3D2")],
            vec![fields("i[][a]=1&i[][b]=2&i[][a]=3")],
            vec![fields("i[][a]=1&i[][a]=3&i[][b]=2")],
            vec![fields(r#"{"a":1,"b":2}"#), fields(r#"{"b":2, "a":1}"#)],
            vec![
                parts("form-data", "x", &[(a, "1"), (b, "2")]),
                parts(
                    "form-data",
                    "y;z",
                    &[(b, "2"), ("content-disposition:form-data;name=a", "1")],
                ),
            ],
            vec![parts("form-data", "x", &[(a, "2"), (b, "1")])],
            vec![parts("form-data", "x", &[(a, "1"), (a, "2")])],
            vec![parts("form-data", "x", &[(a, "2"), (a, "1")])],
            vec![
                parts("mixed", "x", &[(a, "1"), (b, "2")]),
                parts("mixed", "y", &[(a, "1"), (b, "2")]),
            ],
            vec![parts("mixed", "x", &[(b, "2"), (a, "1")])],
            vec![parts("form-data", "x", &[(a, "1\r\n--x--and 2")])],
            vec![parts("form-data", "x", &[(a, "1\r\n--x--and 3")])],
            vec![file("a;b")],
            vec![file("a;c")],
            vec![nested("x"), nested("y")],
        ];
        let of = |(kind, body): &(String, String)| {
            let (parts, ()) = Request::post("/")
                .header("content-type", kind)
                .body(())
                .unwrap()
                .into_parts();
            Covers::default().of(&parts, body.as_bytes())
        };
        let all = || {
            groups
                .iter()
                .enumerate()
                .flat_map(|(n, group)| group.iter().map(move |form| (n, form)))
        };
        for (n, one) in all() {
            for (m, other) in all() {
                assert_eq!(of(one) == of(other), n == m, "{one:?} and {other:?}");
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
    fn fingerprint_covers_the_path_and_only_the_selected_pointers_and_headers() {
        let covers = Covers {
            headers: Vec::new(),
            pointers: vec!["/order/id".into(), "/lines/1/a~1b".into()],
        };
        let first = r#"{"order":{"id":1.0,"seen":1},"lines":[{},{"a/b":2}]}"#;
        assert_eq!(
            of(&covers, "/", first),
            of(
                &covers,
                "/",
                r#"{"lines":[3,{"a/b":2}],"order":{"id":1.0},"sent":9}"#
            )
        );
        assert_ne!(
            of(&covers, "/", first),
            of(&covers, "/", r#"{"order":{"id":1},"lines":[{},{"a/b":2}]}"#)
        );
        assert_ne!(
            of(&covers, "/", first),
            of(&covers, "/", r#"{"order":{"id":1.0}}"#)
        );

        let plain = Covers::default();
        assert_ne!(of(&plain, "/1", "{}"), of(&plain, "/2", "{}"));
        let header = Covers {
            headers: vec![HeaderName::from_static("x-currency")],
            pointers: Vec::new(),
        };
        assert_ne!(of(&header, "/1", "{}"), of(&plain, "/1", "{}"));
    }
}
