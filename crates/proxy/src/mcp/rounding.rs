//! Detects JSON numbers in tool calls and results that lose precision when they are parsed as floats. For example,
//! `0.100000000000000000001` becomes `0.1`. This module does no I/O.
//!
//! A rounded argument is still passed on. It can't be rejected or kept exact, because a repeat of an earlier call must
//! get the same key and fingerprint as that call. In a result, such a number is returned as a string.

use std::collections::BTreeMap;

use serde_json::value::RawValue;
use serde_json::{Number, Value};

/// Finds the first number in this JSON-RPC message's arguments that parsing changes, and returns its rounded value.
pub(super) fn first_rounded(message: &[u8]) -> Option<Number> {
    let params = members(serde_json::from_slice(message).ok()?)?.remove("params")?;
    within(members(params)?.remove("arguments")?)
}

/// Reads a result. A number that would get other digits becomes a string, so that no id is changed.
pub(super) fn exact(json: &str) -> Value {
    let text = || Value::from(json);
    let Ok(read) = serde_json::from_str::<Value>(json) else {
        return text();
    };
    match &read {
        _ if serde_json::from_str(json).ok().and_then(within).is_none() => read,
        Value::Object(_) => serde_json::from_str(json)
            .ok()
            .and_then(members)
            .map_or_else(text, |members| {
                Value::Object(
                    members
                        .into_iter()
                        .map(|(name, member)| (name, exact(member.get())))
                        .collect(),
                )
            }),
        Value::Array(_) => serde_json::from_str::<Vec<&RawValue>>(json).map_or_else(
            |_| text(),
            |items| items.into_iter().map(|item| exact(item.get())).collect(),
        ),
        _ => text(),
    }
}

fn members(object: &RawValue) -> Option<BTreeMap<String, &RawValue>> {
    serde_json::from_str(object.get()).ok()
}

/// Searches `value` recursively for a number that parsing changes, and returns its rounded value.
fn within(value: &RawValue) -> Option<Number> {
    let text = value.get();
    match text.as_bytes().first()? {
        b'{' => members(value)?.into_values().find_map(within),
        b'[' => serde_json::from_str::<Vec<&RawValue>>(text)
            .ok()?
            .into_iter()
            .find_map(within),
        _ => serde_json::from_str(text)
            .ok()
            .filter(|read: &Number| digits(&read.to_string()) != digits(text)),
    }
}

/// The significant digits, which do not depend on how the number is written.
fn digits(number: &str) -> String {
    let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
    mantissa
        .replace(['-', '.'], "")
        .trim_matches('0')
        .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oversized_integer_in_a_result_becomes_a_string_to_keep_its_digits() {
        let read = exact(r#"{"ids": [7, 123456789012345678901], "sum": 1.5}"#);
        assert_eq!(
            read,
            serde_json::json!({"ids": [7, "123456789012345678901"], "sum": 1.5})
        );
    }

    #[test]
    fn only_numbers_that_lose_digits_are_reported_as_rounded() {
        let found = |value: &str| {
            let message = format!(
                r#"{{"id": 0.12345678901234567890, "params": {{"arguments": {{"a": {value}}}}}}}"#
            );
            first_rounded(message.as_bytes()).map(|number| number.to_string())
        };
        for same in [
            "7.0",
            "-0.0",
            "1e2",
            "0.00000012",
            "0.30000000000000004",
            "18446744073709551615",
            "\"0.1\"",
            "[]",
        ] {
            assert_eq!(found(same), None, "{same}");
        }
        assert_eq!(found("90.42225290942383").unwrap(), "90.42225290942385");
        assert_eq!(
            found(r#"[1, {"b": 0.100000000000000000001}]"#).unwrap(),
            "0.1"
        );
        assert_eq!(found("1e-400").unwrap(), "0.0");
    }
}
