//! When the answer "not found" proves that an earlier call had no effect.
//!
//! A system may go on with a request after its caller has given up. So the answer of a forward's `lookup` or a step's
//! `verify` counts only if it was asked for long enough after the last call whose outcome is unknown.

use std::time::Duration;

use serde_json::Value;

const SOONEST: Duration = Duration::from_secs(1);

/// The time for which "not found" still proves nothing, or `None` if it can be trusted. `ago` is the number of seconds
/// between the end of the call and the moment *before* the question was asked.
pub fn left(wait: Duration, ago: f64) -> Option<Duration> {
    wait.checked_sub(seconds(ago)).filter(|left| !left.is_zero())
}

/// Like [`left`], but returns when to ask again. The pauses double, so that a call that was only a little late is found
/// soon.
pub fn pause(wait: Duration, ago: f64) -> Option<Duration> {
    left(wait, ago).map(|left| left.min(seconds(ago).max(SOONEST)))
}

fn seconds(ago: f64) -> Duration {
    Duration::try_from_secs_f64(ago).unwrap_or_default()
}

/// Whether the response body from the `lookup` URL is blank or looks like an empty search result, such as `[]`.
pub fn is_empty(body: &[u8]) -> bool {
    body.trim_ascii().is_empty() || serde_json::from_slice(body).is_ok_and(|value| has_nothing(&value))
}

fn has_nothing(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(found) => !found,
        Value::Number(count) => count.as_u64() == Some(0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(members) => {
            let mut lists = members.values().filter_map(Value::as_array).peekable();
            let has_object = members.contains_key("id") || members.get("data").is_some_and(|data| !has_nothing(data));
            let is_empty_page = !has_object && lists.peek().is_some() && lists.all(Vec::is_empty);
            is_empty_page || members.values().all(has_nothing)
        }
    }
}
