//! One thing that an operator should know.

use hookgate_base::states;
use hookgate_config::builtin_source;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

states! {
    /// The severities, the highest first. Only `info` needs no attention.
    enum Severity {
        Critical = "critical",
        Error = "error",
        Warning = "warning",
        Notice = "notice",
        Info = "info",
    }
}

/// Something that an operator should know. No two findings have the same `kind` and `about`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Finding {
    /// The kind of finding, such as `job.dead`. Later releases may add kinds.
    pub(crate) kind: String,
    /// `critical`, `error` or `warning` deserve an alert. A `notice` needs attention, but no alert. `info` needs neither.
    pub(crate) severity: Severity,
    /// The name of the handler, source, breaker or check that the finding is about.
    pub(crate) about: String,
    /// The number of jobs, lanes or requests concerned, or 1.
    pub(crate) count: i64,
    /// What is wrong, in one sentence.
    pub(crate) summary: String,
    /// What to do next.
    pub(crate) advice: String,
    /// More facts. The members depend on `kind`.
    pub(crate) detail: Value,
    /// Whether the finding becomes an event of the source `hookgate`.
    #[serde(skip)]
    pub(crate) is_event: bool,
}

impl Finding {
    /// Creates a finding that needs attention and becomes an alert event. `summary` and `advice` are sentences without
    /// a full stop, and must not contain anything from a payload.
    pub(crate) fn new(kind: &'static str, about: &str, summary: impl Into<String>, advice: impl Into<String>) -> Self {
        let severity = builtin_source::severity(kind).to_owned().into();
        let (kind, about) = (kind.to_owned(), about.to_owned());
        let (summary, advice) = (summary.into(), advice.into());
        Self { kind, severity, about, count: 1, summary, advice, detail: json!({}), is_event: true }
    }

    /// Creates the finding for a check that failed, or that could not be made.
    pub(crate) fn of_check(name: &str, why: &str) -> Self {
        Self::new("check.failing", name, format!("The check of {name} fails: {why}"), "See the gateway's log")
    }

    pub(crate) fn count(self, count: i64) -> Self {
        Self { count, ..self }
    }

    pub(crate) fn detail(self, detail: Value) -> Self {
        Self { detail, ..self }
    }

    /// Marks something that is intended or may pass by itself. It needs attention, but causes no alert.
    pub(crate) fn notice(self) -> Self {
        Self { severity: Severity::Notice, is_event: false, ..self }
    }

    /// Marks something that is listed, but needs no attention.
    pub(crate) fn info(self) -> Self {
        Self { severity: Severity::Info, ..self }
    }

    /// Prevents the alert event unless `condition` holds.
    pub(crate) fn event_if(self, condition: bool) -> Self {
        Self { is_event: self.is_event && condition, ..self }
    }

    pub(crate) fn needs_attention(&self) -> bool {
        self.severity != Severity::Info
    }

    /// The summary and the advice as one text.
    pub(crate) fn text(&self) -> String {
        format!("{}. {}", self.summary, self.advice)
    }

    /// The key for sorting the most severe findings first.
    pub(crate) fn rank(&self) -> Option<usize> {
        Severity::NAMES.iter().position(|severity| *severity == self.severity.as_str())
    }
}
