//! Writes a call's arguments as a route's path, query or form. This module does no I/O.
//!
//! Promise: a value stays within its segment or field, so a model can't reach another path of the API.

use hookgate_base::percent::{RESERVED, percent_encoded};
use serde_json::{Map, Value};

use super::arguments::Arguments;

/// Returns the path with an argument in place of each `{NAME}`, and the other arguments.
pub(super) fn path(
    pattern: &str,
    arguments: &Arguments,
) -> Result<(String, Map<String, Value>), String> {
    let mut rest = arguments.members().clone();
    let mut segments = Vec::new();
    for segment in pattern.split('/') {
        let Some(name) = segment
            .strip_prefix('{')
            .and_then(|name| name.strip_suffix('}'))
        else {
            segments.push(segment.to_owned());
            continue;
        };
        // Some servers remove the escapes before they split a path, and some drop what follows a semicolon.
        let stays = |text: &String| {
            !text.contains(['/', '\\', ';']) && !matches!(text.as_str(), "." | "..")
        };
        let text = arguments.text(name).filter(stays);
        let text = text.ok_or_else(|| {
            format!("`{name}` must not be empty or only dots, nor have / \\ or ; in it")
        })?;
        segments.push(percent_encoded(&text, RESERVED));
        rest.retain(|member, _| member != name);
    }
    Ok((segments.join("/"), rest))
}

/// Writes nested values as `a[b]` and `a[0]`, as Stripe, Rails and PHP read them, and leaves out null.
/// <https://docs.stripe.com/api/metadata>
pub(super) fn form(members: &Map<String, Value>) -> String {
    let mut pairs = Vec::new();
    members
        .iter()
        .for_each(|(name, value)| add(name, value, &mut pairs));
    pairs.join("&")
}

fn add(name: &str, value: &Value, pairs: &mut Vec<String>) {
    let text = match value {
        Value::Null => return,
        Value::Object(members) => {
            return members
                .iter()
                .for_each(|(key, it)| add(&format!("{name}[{key}]"), it, pairs));
        }
        Value::Array(items) => {
            return items
                .iter()
                .enumerate()
                .for_each(|(n, it)| add(&format!("{name}[{n}]"), it, pairs));
        }
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    pairs.push(format!(
        "{}={}",
        percent_encoded(name, RESERVED),
        percent_encoded(&text, RESERVED)
    ));
}

#[cfg(test)]
mod tests {
    use percent_encoding::percent_decode_str;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use serde_json::json;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(36), ..ProptestConfig::default() })]

        #[test]
        fn argument_cannot_escape_its_path_segment_or_query_parameter(text in "[a./?#&=%; ä\\\\]{0,4}") {
            let given = serde_json::from_value(json!({"id": text, "more": {"a": [text]}})).unwrap();
            let arguments = Arguments::validate(given, &Default::default()).unwrap();
            let Ok((path, rest)) = path("/orders/{id}/refunds", &arguments) else { return Ok(()) };
            let url = reqwest::Url::parse(&format!("http://api.test{path}?{}", form(&rest))).unwrap();
            let decoded = percent_decode_str(url.path()).decode_utf8().unwrap();
            prop_assert_eq!(decoded.split('/').collect::<Vec<_>>(), ["", "orders", text.as_str(), "refunds"]);
            prop_assert_eq!(url.query_pairs().into_owned().collect::<Vec<_>>(), [("more[a][0]".to_owned(), text)]);
        }
    }
}
