//! Adds to a source in the text of a configuration, and keeps every byte that is there. This module does no I/O.
//!
//! TOML has several ways to write a table. Each edit is therefore tried in the places where it could go, and is used
//! only if the result parses to exactly what was meant. Otherwise the functions return `None`.

use toml::de::DeTable;
use toml::{Table, Value};

/// Adds `option = value` to the source.
pub(in crate::cli::init) fn with_option(
    text: &str,
    source: &str,
    option: &str,
    value: &str,
) -> Option<String> {
    let mut meant: Table = text.parse().ok()?;
    source_in(&mut meant, source)?.insert(option.to_owned(), value.parse().ok()?);
    let written = written(text, source)?;
    let line = format!("{option} = {value}");
    insert_after(text, &written, &["secrets", "provider"], &line, &meant)
}

/// Adds `version` to the source's `api`, which is created if it is missing.
pub(super) fn with_api_version(text: &str, source: &str, version: &str) -> Option<String> {
    let line = format!("version = {}", quoted(version));
    let mut meant: Table = text.parse().ok()?;
    let Some(api) = source_in(&mut meant, source)?.get_mut("api") else {
        return with_option(text, source, "api", &format!("{{ {line} }}"));
    };
    api.as_table_mut()?
        .insert("version".to_owned(), version.into());

    let written = written(text, source)?;
    let api = written.get("api")?.get_ref().as_table()?;
    insert_after(
        text,
        api,
        &["token", "test_token", "url", "rate"],
        &line,
        &meant,
    )
}

/// Inserts `line` after one of the `neighbours` in `table`, so that the text parses to `meant`.
fn insert_after(
    text: &str,
    table: &DeTable<'_>,
    neighbours: &[&str],
    line: &str,
    meant: &Table,
) -> Option<String> {
    let newline = if text.contains("\r\n") { "\r\n" } else { "\n" };
    let neighbours = neighbours
        .iter()
        .filter_map(|name| table.get_key_value(*name));
    let mut candidates = neighbours.flat_map(|(key, neighbour)| {
        let start = key.span().start;
        let end = neighbour.span().end;
        // The indentation, and the `source.NAME.` of a dotted key.
        let prefix = text[..start]
            .rsplit(['\n', '\u{feff}'])
            .next()
            .unwrap_or_default();
        let line_end = text[end..]
            .find(['\r', '\n'])
            .map_or(text.len(), |length| end + length);
        [
            inserted(text, line_end, &format!("{newline}{prefix}{line}")),
            inserted(text, end, &format!(", {line}")),
        ]
    });
    candidates.find(|candidate| means(candidate, meant))
}

/// Puts `secret` first in the source's `secrets`.
pub(super) fn with_secret(text: &str, source: &str, secret: &str) -> Option<String> {
    let mut meant: Table = text.parse().ok()?;
    let secrets = source_in(&mut meant, source)?
        .get_mut("secrets")?
        .as_array_mut()?;
    let addition = if secrets.is_empty() {
        secret.to_owned()
    } else {
        format!("{secret}, ")
    };
    secrets.insert(0, secret.parse().ok()?);
    let bracket = written(text, source)?.get("secrets")?.span().start;
    let candidate = text[bracket..]
        .starts_with('[')
        .then(|| inserted(text, bracket + 1, &addition))?;
    means(&candidate, &meant).then_some(candidate)
}

/// Writes text as a TOML string.
pub(super) fn quoted(text: &str) -> String {
    Value::from(text).to_string()
}

fn source_in<'t>(file: &'t mut Table, source: &str) -> Option<&'t mut Table> {
    file.get_mut("source")?.get_mut(source)?.as_table_mut()
}

/// The source's options, each with its place in the text.
fn written<'t>(text: &'t str, source: &str) -> Option<DeTable<'t>> {
    let file = DeTable::parse(text).ok()?.into_inner();
    file.get("source")?
        .get_ref()
        .as_table()?
        .get(source)?
        .get_ref()
        .as_table()
        .cloned()
}

fn inserted(text: &str, at: usize, addition: &str) -> String {
    [&text[..at], addition, &text[at..]].concat()
}

fn means(text: &str, meant: &Table) -> bool {
    text.parse::<Table>().is_ok_and(|parsed| parsed == *meant)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_option_is_added_however_the_source_is_written() {
        for (before, after) in [
            (
                "[source.s]\nsecrets = [\n] # a\n[log]",
                "[source.s]\nsecrets = [\n] # a\nx = 1\n[log]",
            ),
            (
                "\u{feff}[source.s]\r\n  secrets = []\r\n",
                "\u{feff}[source.s]\r\n  secrets = []\r\n  x = 1\r\n",
            ),
            (
                "\u{feff}source.s.secrets = []",
                "\u{feff}source.s.secrets = []\nsource.s.x = 1",
            ),
            (
                "[source]\ns = { secrets = [] }\n",
                "[source]\ns = { secrets = [], x = 1 }\n",
            ),
            (
                "[source.s]\nprovider = 'p'\n[[source.s.secrets]]\nenv = 'E'",
                "[source.s]\nprovider = 'p'\nx = 1\n[[source.s.secrets]]\nenv = 'E'",
            ),
        ] {
            assert_eq!(with_option(before, "s", "x", "1").as_deref(), Some(after));
        }
    }

    #[test]
    fn the_api_version_is_added_however_api_is_written() {
        for (before, after) in [
            ("", "api = { version = \"v\" }\n"),
            (
                "api = { token = { env = 'K' } }",
                "api = { token = { env = 'K' }, version = \"v\" }",
            ),
            ("api.token = 'k'", "api.token = 'k'\napi.version = \"v\""),
            (
                "[source.s.api]\ntoken = 'k'",
                "[source.s.api]\ntoken = 'k'\nversion = \"v\"",
            ),
        ] {
            let file = |api: &str| format!("[source.s]\nsecrets = []\n{api}");
            assert_eq!(with_api_version(&file(before), "s", "v"), Some(file(after)));
        }
    }

    #[test]
    fn new_secret_is_prepended_and_an_array_of_tables_is_not_edited() {
        let added = |text: &str| with_secret(text, "s", "{ env = 'B' }");
        assert_eq!(
            added("[source.s]\nsecrets = []").unwrap(),
            "[source.s]\nsecrets = [{ env = 'B' }]"
        );
        assert_eq!(
            added("[source.s]\nsecrets = ['a']").unwrap(),
            "[source.s]\nsecrets = [{ env = 'B' }, 'a']"
        );
        assert_eq!(added("[[source.s.secrets]]\nenv = 'A'"), None);
    }
}
