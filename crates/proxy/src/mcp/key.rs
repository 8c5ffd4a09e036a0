//! Derives the idempotency key of a tool call. This module does no I/O.
//!
//! A client that lost a response sends the call again under a new request id, and a model that is asked for a key makes
//! up a new one. So the key follows only from what the call is about, or from what the agent's program says.
//! <https://modelcontextprotocol.io/specification/2026-07-28/changelog>
//!
//! Keys are stored, so their derivation must never change. They are hashes, because arguments may be personal data.

use std::collections::BTreeSet;

use http::{HeaderMap, HeaderValue};
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};

use super::arguments::Arguments;
use super::{STEP, TASK};

/// The task and step that the agent's program named.
#[derive(Debug, Default)]
pub(super) struct TaskStep {
    pub(super) task: Option<String>,
    pub(super) step: Option<String>,
}

impl TaskStep {
    /// A call's `_meta` wins over the headers, which a client sets once for all its calls.
    pub(super) fn from_call(
        meta: &Map<String, Value>,
        headers: &HeaderMap,
    ) -> Result<Self, String> {
        let named = |header: &str| {
            let member = header.replace('-', "/");
            let name = match meta.get(&member) {
                Some(Value::String(text)) => text.clone(),
                Some(Value::Number(number)) => number.to_string(),
                None | Some(Value::Null) => match headers.get(header) {
                    // Some clients send Latin-1. A lossy reading would give different steps one key.
                    Some(value) => {
                        String::from_utf8(value.as_bytes().to_vec()).unwrap_or_else(|_| {
                            value.as_bytes().iter().copied().map(char::from).collect()
                        })
                    }
                    None => String::new(),
                },
                Some(_) => return Err(format!("`{member}` in the call's _meta must be a string")),
            };
            HeaderValue::from_bytes(name.as_bytes()).map_err(|_| {
                format!("`{member}` in the call's _meta must not have control characters")
            })?;
            Ok(Some(name).filter(|name| !name.is_empty()))
        };
        Ok(Self {
            task: named(TASK)?,
            step: named(STEP)?,
        })
    }

    /// The same key as the wrappers in `examples/agents` derive.
    pub(super) fn key(&self) -> Option<String> {
        Some(hashed(&json!([self.task.as_ref()?, self.step.as_ref()?])))
    }
}

/// The key of the arguments `names`, in whatever order the configuration lists them.
pub(super) fn from_arguments(names: &[String], arguments: &Arguments) -> Result<String, String> {
    let values = names
        .iter()
        .collect::<BTreeSet<_>>()
        .into_iter()
        .map(|name| {
            arguments.text(name).ok_or_else(|| {
                format!("`{name}` must not be empty, because it tells one call from another")
            })
        });
    Ok(hashed(
        &json!({ "key": values.collect::<Result<Vec<_>, _>>()? }),
    ))
}

pub(super) fn hashed(value: &Value) -> String {
    hex::encode(Sha256::digest(value.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(names: &[&str], text: &str) -> Result<String, String> {
        let arguments =
            Arguments::validate(serde_json::from_str(text).unwrap(), &Default::default()).unwrap();
        from_arguments(
            &names.iter().map(ToString::to_string).collect::<Vec<_>>(),
            &arguments,
        )
    }

    #[test]
    fn idempotency_key_depends_only_on_the_normalized_key_arguments() {
        let seven = key(&["a", "b"], r#"{"a": 7, "b": "x"}"#).unwrap();
        assert_eq!(
            seven,
            hex::encode(Sha256::digest(r#"{"key":["7","x"]}"#)),
            "stored keys would be lost"
        );
        for same in [r#"{"b": "x", "a": "7"}"#, r#"{"a": 7.0, "b": "x", "c": 1}"#] {
            assert_eq!(key(&["b", "a"], same).unwrap(), seven, "{same}");
        }
        for other in [
            r#"{"a": "x", "b": 7}"#,
            r#"{"a": "07", "b": "x"}"#,
            r#"{"a": 7.5, "b": "x"}"#,
        ] {
            assert_ne!(key(&["a", "b"], other).unwrap(), seven, "{other}");
        }
        assert!(key(&["a"], r#"{"a": ""}"#).is_err() && key(&["a"], r#"{"a": null}"#).is_err());
    }
}
