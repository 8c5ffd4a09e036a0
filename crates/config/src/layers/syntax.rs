//! Finds the typo behind an error of the TOML parser. This module does no I/O, and never quotes a value.

use crate::encoding::hidden;
use crate::secret::is_variable;

/// Says what is wrong in the line around the offset `at`, if it is a usual typo. `message` is the parser's.
pub(super) fn likely_cause(text: &str, at: usize, message: &str) -> Option<String> {
    let start = text.get(..at)?.rfind('\n').map_or(0, |end| end + 1);
    let line = text[start..].lines().next().unwrap_or_default();
    let code = without_strings(if start == 0 {
        line.trim_start_matches('\u{feff}')
    } else {
        line
    });
    for (column, c) in (1..).zip(code.chars()) {
        if let Some(name) = hidden(c) {
            return Some(format!(
                "column {column} has {name}, which often comes with copied text: delete it"
            ));
        }
        if "“”„‘’«»".contains(c) {
            return Some(format!(
                "column {column} has the curly quote {c}: write a straight one, \""
            ));
        }
    }
    let code = code.trim();
    let (key, value) = code.split_once('=').map_or((code, None), |(key, value)| {
        (key.trim(), Some(value.trim()))
    });
    let begins = |starts: &[&str]| starts.iter().any(|start| code.starts_with(start));
    let is_switch =
        |value: &str| ["true", "false", "yes", "no", "on", "off"].contains(&&*value.to_lowercase());
    let sentence = match value {
        _ if begins(&["//", ";", "/*"]) => "a comment begins with #",
        _ if begins(&["```"]) => "this line is from Markdown: delete it",
        _ if begins(&["<<<<<<<", "=======", ">>>>>>>"]) => {
            "this line marks a merge conflict: resolve it"
        }
        _ if text.trim_start().starts_with('{') => {
            "this looks like JSON, but the configuration is TOML"
        }
        _ if message == "duplicate key" && value.is_none() => {
            "this section appears twice: merge the two, or give this one another name"
        }
        _ if message == "duplicate key" => {
            return Some(format!(
                "`{key}` is set twice in this section: remove one, or add the missing section header"
            ));
        }
        Some(_) if is_variable(key.trim_start_matches("export ")) => {
            "this line sets an environment variable: move it to a file that you pass with --env-file"
        }
        _ if key.contains(':')
            || message.starts_with("missing assignment") && code.contains(':') =>
        {
            "TOML has = between a key and its value, not a colon"
        }
        _ if message.contains("escape") || message.contains("unicode") => {
            "a backslash begins an escape between double quotes: use single quotes"
        }
        _ if message.starts_with("invalid basic string")
            || message.starts_with("invalid literal string") =>
        {
            "the closing quote is missing"
        }
        _ if code.contains('$') => {
            "hookgate does not replace ${NAME} or $NAME: write the value, or { env = \"NAME\" } for a secret"
        }
        Some("") => "the value is missing after the =",
        Some(value) if is_switch(value) => {
            "write true or false in lower case, or put a word in quotes"
        }
        Some(value) if value.ends_with([',', ';']) && message.starts_with("unexpected key") => {
            "remove the comma or semicolon at the end of the line"
        }
        _ if message.starts_with("string values must be quoted") => {
            "put the value in quotes: only numbers, true and false have none"
        }
        _ => return None,
    };
    Some(sentence.to_owned())
}

/// Drops a line's comment, and replaces each character of a closed string with `_`.
fn without_strings(line: &str) -> String {
    let mut code = String::new();
    let mut rest = line;
    while let Some(at) = rest.find(['"', '\'', '#']) {
        code += &rest[..at];
        rest = &rest[at..];
        if rest.starts_with('#') {
            return code;
        }
        let Some(length) = rest[1..].find(&rest[..1]) else {
            break;
        };
        code.extend(rest[..length + 2].chars().map(|_| '_'));
        rest = &rest[length + 2..];
    }
    code + rest
}
