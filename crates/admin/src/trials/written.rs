//! Converts a trial's condition and script from and to TOML, so that an operator can copy them between the dashboard
//! and the configuration file.

use hookgate_base::condition::{Condition, When};
use serde::{Deserialize, Serialize};

/// Reads the value of `when`, with or without `when =` before it.
pub(super) fn read_when(text: &str) -> Result<Vec<Condition>, String> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Line {
        #[serde(default)]
        when: When,
    }
    let text = text.trim();
    let line = if text.starts_with(['[', '{']) {
        format!("when = {text}")
    } else {
        text.to_owned()
    };
    toml::from_str(&line).map(|Line { when }| when.0).map_err(|error| {
        let before = error.span().and_then(|span| line.get(..span.start)).unwrap_or_default();
        let (number, why) = (before.matches('\n').count() + 1, error.message());
        format!("when, line {number}: {why}. A condition looks like {{ json = \"/type\", equals = \"paid\" }}")
    })
}

/// The value of `when`, with a line for each condition. Empty if there is none.
pub(super) fn when(conditions: &[Condition]) -> Result<String, String> {
    let mut lines = String::new();
    for condition in conditions {
        let mut line = String::new();
        condition
            .serialize(toml::ser::ValueSerializer::new(&mut line))
            .map_err(|error| error.to_string())?;
        lines += &format!("  {line},\n");
    }
    Ok(if lines.is_empty() {
        lines
    } else {
        format!("[\n{lines}]")
    })
}

/// The lines for a handler's table.
pub(super) fn settings(
    conditions: &[Condition],
    has_hidden: bool,
    script: &str,
) -> Result<String, String> {
    let lines = [
        has_hidden.then(|| {
            "# Keep the conditions of `when` that compare a credential. They are not shown."
                .to_owned()
        }),
        Some(when(conditions)?)
            .filter(|when| !when.is_empty())
            .map(|when| format!("when = {when}")),
        (!script.trim().is_empty()).then(|| format!("transform = {}", toml::Value::from(script))),
    ];
    Ok(lines.into_iter().flatten().collect::<Vec<_>>().join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_settings_parse_back_to_the_same_filter_and_script() {
        let tried = read_when("{ not = { json = '/a', in = [1, 2.5, true, 'x\"'] } }").unwrap();
        assert_eq!(
            read_when(&settings(&tried, true, "").unwrap()).unwrap(),
            tried
        );
        let script = "e => ({\n  body: `''' \"\"\" \\d`\n})";
        let file: toml::Table = settings(&tried, false, script).unwrap().parse().unwrap();
        assert_eq!(file["transform"].as_str(), Some(script));
    }

    #[test]
    fn filter_error_includes_the_line_number() {
        let error = read_when("[\n{ json = '/a', equal = 1 }]").unwrap_err();
        assert!(
            error.starts_with("when, line 2: unknown field `equal`"),
            "{error}"
        );
    }
}
