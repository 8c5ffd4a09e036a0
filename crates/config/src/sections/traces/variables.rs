//! Reads single `OTEL_*` variables by the types of the specification:
//! <https://opentelemetry.io/docs/specs/otel/configuration/sdk-environment-variables/>.
//!
//! An empty variable is not set. A value that can't be used is ignored with a warning, and never stops a gateway: the
//! variable may be meant for another program too.

use std::collections::BTreeMap;
use std::time::Duration;

use percent_encoding::percent_decode_str;

use crate::env_file;

/// The largest number that the specification asks for. As milliseconds, it stands for "no limit".
const MAX_NUMBER: u64 = i32::MAX as u64;

pub(super) struct Variables<'a> {
    env: &'a BTreeMap<String, String>,
    /// The variables that took effect, with values that may be printed.
    pub(super) used: BTreeMap<String, String>,
    pub(super) warnings: Vec<String>,
}

impl<'a> Variables<'a> {
    pub(super) fn new(env: &'a BTreeMap<String, String>) -> Self {
        let warnings = env_file::errors(env, "OTEL_")
            .into_iter()
            .map(|error| format!("{error}; the line is ignored"));
        Self {
            env,
            used: BTreeMap::new(),
            warnings: warnings.collect(),
        }
    }

    pub(super) fn get(&self, name: &str) -> Option<&'a str> {
        self.env
            .get(name)
            .map(|text| text.trim())
            .filter(|text| !text.is_empty())
    }

    /// The name of the exporter's variable for `option`: that for traces if it is set, else that for all signals.
    pub(super) fn of_exporter(&self, option: &str) -> String {
        let specific = format!("OTEL_EXPORTER_OTLP_TRACES_{option}");
        if self.get(&specific).is_some() {
            specific
        } else {
            format!("OTEL_EXPORTER_OTLP_{option}")
        }
    }

    /// Parses a variable that holds no secret. If that fails, the warning ends with `advice`, and omits the value.
    pub(super) fn parsed<T>(
        &mut self,
        name: &str,
        advice: &str,
        parse: impl Fn(&'a str) -> Option<T>,
    ) -> Option<T> {
        let text = self.get(name)?;
        let value = parse(text);
        match value {
            Some(_) => drop(self.used.insert(name.to_owned(), text.to_owned())),
            None => self.warnings.push(format!("{name} is ignored: {advice}")),
        }
        value
    }

    pub(super) fn word<T: Copy>(&mut self, name: &str, words: &[(&str, T)]) -> Option<T> {
        let known: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
        self.parsed(
            name,
            &format!("set it to one of {}", known.join(", ")),
            |text| {
                words
                    .iter()
                    .find(|(word, _)| word.eq_ignore_ascii_case(text))
                    .map(|(_, value)| *value)
            },
        )
    }

    pub(super) fn count(&mut self, name: &str) -> Option<usize> {
        self.parsed(name, "set it to a whole number above 0", |text| {
            number(text).filter(|count| *count > 0)?.try_into().ok()
        })
    }

    pub(super) fn duration(&mut self, name: &str) -> Option<Duration> {
        self.parsed(
            name,
            "set it to a whole number of milliseconds, such as 5000",
            number,
        )
        .map(Duration::from_millis)
    }

    /// Like [`Self::duration`], but 0 means no limit.
    pub(super) fn timeout(&mut self, name: &str) -> Option<Duration> {
        self.duration(name).map(|limit| {
            if limit.is_zero() {
                Duration::from_millis(MAX_NUMBER)
            } else {
                limit
            }
        })
    }
}

fn number(text: &str) -> Option<u64> {
    text.parse::<u64>()
        .ok()
        .map(|number| number.min(MAX_NUMBER))
}

/// The percent-decoded entries of `key=value,key=value`. An entry of another form is `None`.
pub(super) fn pairs(text: &str) -> impl Iterator<Item = Option<(String, String)>> {
    let decoded = |text: &str| {
        Some(
            percent_decode_str(text.trim())
                .decode_utf8()
                .ok()?
                .into_owned(),
        )
    };
    text.split(',')
        .filter(|entry| !entry.trim().is_empty())
        .map(move |entry| {
            let (key, value) = entry
                .split_once('=')
                .filter(|(key, _)| !key.trim().is_empty())?;
            decoded(key).zip(decoded(value))
        })
}
