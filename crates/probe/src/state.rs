//! Reads a service's state before and after each check. The state is a record count or the newest record's id.

use std::fmt;

use serde::Deserialize;
use serde_json::Value;

use crate::Trouble;
use crate::placeholders::is_placeholder;
use crate::template::Template;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct StateSettings {
    get: Option<String>,
    command: Option<Vec<String>>,
    #[serde(default)]
    pointer: String,
    #[serde(default)]
    kind: Kind,
}

/// Selects how a `[[state]]` value shows that a record was created.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Kind {
    /// The value is a number or the length of a list. Each new request should increase it by one.
    #[default]
    Count,
    /// The value is the id of the newest record. Each new request should change it. For a handler, it is any value.
    #[serde(alias = "value")]
    Id,
}

/// A `[[state]]` entry of a scenario: a value, such as a record count, that the probe reads to see whether a request
/// took effect.
#[derive(Debug, Clone)]
pub(crate) struct State {
    pub(crate) place: StateSource,
    pointer: String,
    kind: Kind,
}

/// Selects how the probe reads a value of the service's state.
#[derive(Debug, Clone)]
pub(crate) enum StateSource {
    /// Sends a GET request to this path on the service.
    Get(Template),
    /// Runs this command (a program and its arguments) and reads its output.
    Command(Vec<Template>),
}

impl State {
    pub(crate) fn new(settings: StateSettings) -> Result<Self, String> {
        let place = match (settings.get, settings.command) {
            (Some(path), None) if path.starts_with('/') => {
                StateSource::Get(Template::new(&path, is_placeholder))
            }
            (Some(path), None) => {
                return Err(format!(
                    "`state.get` is `{path}`: write a path that begins with /"
                ));
            }
            (None, Some(command)) if !command.is_empty() => StateSource::Command(
                command
                    .iter()
                    .map(|word| Template::new(word, is_placeholder))
                    .collect(),
            ),
            _ => return Err("each [[state]] needs either `get` or `command`".to_owned()),
        };
        if !settings.pointer.is_empty() && !settings.pointer.starts_with('/') {
            return Err(format!(
                "`state.pointer` is `{}`: a JSON pointer begins with /",
                settings.pointer
            ));
        }
        Ok(Self {
            place,
            pointer: settings.pointer,
            kind: settings.kind,
        })
    }

    /// Finds the value in a body or in a command's output. Text that is not JSON is treated as one string, which can
    /// serve as an id.
    pub(crate) fn find(&self, text: &[u8]) -> Result<StateValue, Trouble> {
        let document = serde_json::from_slice(text)
            .unwrap_or_else(|_| Value::from(String::from_utf8_lossy(text).trim().to_owned()));
        let value = match (self.kind, document.pointer(&self.pointer)) {
            (_, Some(value)) => value,
            // A missing id is not an error, because the list of records may still be empty.
            (Kind::Id, None) => return Ok(StateValue::Missing),
            (Kind::Count, None) => {
                return Err(Trouble::new(format!(
                    "has nothing at the JSON pointer `{}`",
                    self.pointer
                )));
            }
        };
        match (self.kind, value) {
            (Kind::Count, Value::Array(list)) => Ok(StateValue::Count(i64::try_from(list.len()).unwrap_or(i64::MAX))),
            (Kind::Count, value) => value.as_i64().map(StateValue::Count).ok_or_else(|| {
                let place = if self.pointer.is_empty() { "" } else { " at its pointer" };
                Trouble::new(format!(
                    "has neither an integer nor a list{place}: correct `pointer`, or write `kind = \"id\"` if it identifies the newest record"
                ))
            }),
            (Kind::Id, Value::Null) => Ok(StateValue::Missing),
            (Kind::Id, Value::String(id)) => Ok(StateValue::Id(id.clone())),
            (Kind::Id, value) => Ok(StateValue::Id(value.to_string())),
        }
    }

    /// Returns the label for this value in messages: `place`, followed by `#` and the JSON pointer if there is one.
    pub(crate) fn label(&self, place: &str) -> String {
        if self.pointer.is_empty() {
            place.to_owned()
        } else {
            format!("{place}#{}", self.pointer)
        }
    }
}

/// The result of reading the state once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum StateValue {
    /// There is no record yet.
    Missing,
    Count(i64),
    Id(String),
}

impl StateValue {
    fn count(&self) -> i64 {
        if let Self::Count(count) = self {
            *count
        } else {
            0
        }
    }
}

impl fmt::Display for StateValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing => f.write_str("nothing"),
            Self::Count(count) => write!(f, "{count}"),
            Self::Id(id) => write!(f, "{id}"),
        }
    }
}

/// Two readings of the same state value, taken before and after a check.
#[derive(Debug)]
pub(crate) struct Change {
    pub(crate) label: String,
    pub(crate) before: StateValue,
    pub(crate) after: StateValue,
}

impl Change {
    /// Returns the number of records created between the two readings. If the readings are ids, the result is at most
    /// 1, because a changed id does not show how many records are new.
    pub(crate) fn made(&self) -> i64 {
        match (&self.before, &self.after) {
            (StateValue::Id(_), _) | (_, StateValue::Id(_)) => i64::from(self.before != self.after),
            (before, after) => after.count().saturating_sub(before.count()),
        }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            label,
            before,
            after,
        } = self;
        if before == after {
            write!(f, "{label} stayed at {after}")
        } else {
            write!(f, "{label} went from {before} to {after}")
        }
    }
}
