//! Rewrites the errors of the TOML parser and of serde, so that the person who wrote the setting can understand them.

use super::encoding::hidden;
use super::reference;
use crate::declare::OptionSpec;

const ADDRESS: &str = "IP:PORT in quotes, such as \"127.0.0.1:8080\"";
const REFERENCE: &str = concat!(
    env!("CARGO_PKG_REPOSITORY"),
    "/blob/main/docs/reference/configuration.md"
);
/// A longer list of keys would bury the error.
const MAX_LISTED_KEYS: usize = 25;

/// Translates serde's name for an expected type, such as "a sequence", into a phrase for users.
fn plain(wanted: &str) -> &str {
    match wanted {
        "a sequence" => "a list in [ ] or a section in [[ ]]",
        "a map" => "a table of settings",
        "socket address" => ADDRESS,
        "u8" | "u16" | "u32" | "u64" | "usize" | "i32" | "i64" => "a whole number",
        "f64" => "a number",
        other => other,
    }
}

/// Rewrites a TOML error to say what is wrong and what is expected. A value of the wrong type is not quoted, because it
/// may be a misplaced secret.
pub(super) fn from_toml(message: &str) -> String {
    rephrase(message, sections_with_key)
}

/// Like [`from_toml`], but for TOML files other than the configuration. The error for an unknown key does not suggest a
/// configuration section.
pub fn from_other_toml(message: &str) -> String {
    rephrase(message, |_| Vec::new())
}

/// Rewrites a parser's message. `homes` names the sections that an unknown key belongs to.
fn rephrase(message: &str, homes: fn(&str) -> Vec<String>) -> String {
    let message = message.trim_end();
    if let Some(rest) = message.strip_prefix("unknown field ") {
        return unknown("key", rest, homes);
    }
    if let Some(rest) = message.strip_prefix("unknown variant ") {
        return unknown("value", rest, |_| Vec::new());
    }
    if let Some(field) = message.strip_prefix("missing field ") {
        return format!("the key {field} is missing here");
    }
    if message.starts_with("data did not match any variant") {
        return "expected a string or a list of strings".to_owned();
    }
    if message == "wanted string or table" {
        return "expected a string in quotes".to_owned();
    }
    if message == "invalid socket address syntax" {
        return format!("expected {ADDRESS}");
    }
    for prefix in ["invalid type: ", "invalid value: "] {
        if let Some(rest) = message.strip_prefix(prefix) {
            let kind: String = rest
                .chars()
                .take_while(|c| c.is_ascii_alphabetic() || *c == ' ')
                .collect();
            let wanted = rest
                .rsplit_once(", expected ")
                .map_or("something else", |(_, wanted)| wanted);
            let kind = match kind.trim() {
                "map" => "table",
                "sequence" => "list",
                "floating point" => "decimal number",
                other => other,
            };
            return format!("expected {}, but found {}", plain(wanted), article(kind));
        }
    }
    message.to_owned()
}

fn article(kind: &str) -> String {
    match kind.chars().next() {
        Some('a' | 'e' | 'i' | 'o' | 'u') => format!("an {kind}"),
        _ => format!("a {kind}"),
    }
}

/// Rewrites serde's error for an unknown key or value. `rest` is the end of that error, in the form "`found`, expected
/// one of `a`, `b`".
fn unknown(what: &str, rest: &str, homes: fn(&str) -> Vec<String>) -> String {
    let mut quoted = rest.split('`').skip(1).step_by(2);
    let found = quoted.next().unwrap_or_default();
    let known: Vec<&str> = quoted.collect();
    let homes = homes(found);
    let meant = synonym(found, &known)
        .filter(|_| what == "key")
        .or_else(|| variant_of(found, &known));
    if let Some((last, others)) = homes.split_last() {
        let others = if others.is_empty() {
            String::new()
        } else {
            format!("{} or ", others.join(", "))
        };
        return match meant {
            Some(meant) => {
                format!(
                    "unknown {what} `{found}`; did you mean `{meant}`? `{found}` belongs to {others}{last}"
                )
            }
            None => format!("unknown {what} `{found}` here; it belongs to {others}{last}"),
        };
    }
    if let Some(name) = found.chars().find_map(hidden) {
        return format!("unknown {what} `{found}`: it has {name}; delete that");
    }
    match meant.or_else(|| nearest(found, &known)) {
        Some(near) => format!("unknown {what} `{found}`; did you mean `{near}`?"),
        None if known.is_empty() => format!("unknown {what} `{found}`"),
        None if known.len() > MAX_LISTED_KEYS => {
            format!(
                "unknown {what} `{found}`; {}all options are in {REFERENCE}",
                related(found, &known)
            )
        }
        None => format!("unknown {what} `{found}`; known here: {}", known.join(", ")),
    }
}

/// Names the first few keys that have a word of `found` in them, as a part of a sentence.
fn related(found: &str, known: &[&str]) -> String {
    let found = found.to_lowercase();
    let shares_a_word = |key: &&str| {
        key.split('_')
            .any(|word| word.len() > 3 && found.contains(word))
    };
    let keys: Vec<&str> = known
        .iter()
        .copied()
        .filter(shares_a_word)
        .take(4)
        .collect();
    if keys.is_empty() {
        String::new()
    } else {
        format!("similar: {}; ", keys.join(", "))
    }
}

/// Returns the word in `known` that differs from `found` only in case, separators, a plural or the order of letters.
fn variant_of<'k>(found: &str, known: &[&'k str]) -> Option<&'k str> {
    let letters = |word: &str| {
        let word = word
            .to_lowercase()
            .replace(['_', '-', ' '], "")
            .replace("ies", "y");
        let mut letters: Vec<char> = word.strip_suffix('s').unwrap_or(&word).chars().collect();
        letters.sort_unstable();
        letters
    };
    known
        .iter()
        .copied()
        .find(|word| letters(word) == letters(found))
}

/// Returns the key in `known` that other programs call `found`.
fn synonym<'k>(found: &str, known: &[&'k str]) -> Option<&'k str> {
    let ours: &[&str] = match found {
        "url" | "uri" | "target" | "destination" | "endpoint" => {
            &["to", "otlp", "url", "public_url"]
        }
        "brokers" | "bootstrap_servers" | "servers" | "queue_url" => &["to"],
        "queue" => &["routing_key"],
        "source" | "sources" => &["from"],
        "retries" | "max_retries" | "max_attempts" => &["attempts"],
        "port" | "host" | "bind" | "listen" | "address" => &["ingest"],
        "type" | "kind" => &["provider"],
        "event_type" | "event_types" | "types" | "topics" => &["events"],
        "signing_secret" | "webhook_secret" => &["secrets", "secret"],
        "var" | "variable" | "environment" => &["env"],
        "filter" | "filters" | "condition" | "conditions" | "if" | "where" => &["when"],
        "ordered" | "ordering" | "fifo" => &["order"],
        "script" | "transformation" => &["transform"],
        "rate_limit" | "throttle" => &["rate"],
        "path" => &["file"],
        _ => &[],
    };
    ours.iter()
        .find_map(|ours| known.iter().copied().find(|key| key == ours))
}

/// Returns the headers of the sections that have an option `key`.
fn sections_with_key(key: &str) -> Vec<String> {
    let has_key = |option: &OptionSpec| option.name == key && (option.options)().is_empty();
    let tables = reference::tables()
        .into_iter()
        .filter(|(_, table)| (table.options)().iter().any(has_key));
    tables.map(|(header, _)| header).collect()
}

/// Returns the word in `known` that is most similar to `found`, if they differ by only a few letters.
pub(super) fn nearest<'k>(found: &str, known: &[&'k str]) -> Option<&'k str> {
    let reach = (found.chars().count() / 3).clamp(1, 3);
    known
        .iter()
        .map(|word| (strsim::levenshtein(found, word), *word))
        .filter(|(distance, _)| *distance <= reach)
        .min()
        .map(|(_, word)| word)
}

/// Whether `found` is one of `known`, or differs from it by only a few letters.
pub fn is_near(found: &str, known: &[&str]) -> bool {
    nearest(found, known).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_rephrased_without_the_value() {
        let table = [
            (
                "unknown field `hearbeat`, expected one of `poll`, `heartbeat`",
                "unknown key `hearbeat`; did you mean `heartbeat`?",
            ),
            (
                "unknown field `colour`, expected `poll` or `heartbeat`",
                "unknown key `colour`; known here: poll, heartbeat",
            ),
            (
                "unknown field `order`, expected one of `events`, `sign`",
                "unknown key `order` here; it belongs to [handler_defaults], [[forward]] or [[pull]]",
            ),
            (
                "unknown variant `lanes`, expected `none` or `lane`",
                "unknown value `lanes`; did you mean `lane`?",
            ),
            ("missing field `to`", "the key `to` is missing here"),
            (
                "invalid type: string \"whsec_, expected x\", expected a sequence",
                "expected a list in [ ] or a section in [[ ]], but found a string",
            ),
            (
                "invalid type: map, expected a sequence",
                "expected a list in [ ] or a section in [[ ]], but found a table",
            ),
            (
                "invalid socket address syntax",
                "expected IP:PORT in quotes, such as \"127.0.0.1:8080\"",
            ),
            (
                "invalid type: integer `3`, expected a table of settings",
                "expected a table of settings, but found an integer",
            ),
            ("`3 x` is not a duration", "`3 x` is not a duration"),
        ];
        for (message, sentence) in table {
            assert_eq!(from_toml(message), sentence);
        }
    }
}
