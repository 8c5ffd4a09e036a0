//! The report of a scenario run, with the result of each check.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The kinds of idempotency check that a scenario can run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Check {
    /// Checks that a single request creates exactly one record. It runs first, because the other checks depend on its
    /// result.
    #[serde(skip_deserializing)]
    Once,
    /// Repeating the request creates no second record.
    Repeat,
    /// Reusing the key with a different body is refused.
    OtherBody,
    /// Checks that two identical concurrent requests create only one record.
    Race,
    /// Checks that retrying a request after a lost response creates only one record in total.
    LostAnswer,
    /// A handler's attempt that a newer event has overtaken does not overwrite that event's state.
    LateAttempt,
    /// The retry of a forced replay does not repeat its work.
    ForcedReplay,
    /// An older event that comes after a newer one does not overwrite its state.
    Swapped,
    /// A handler that is killed at any outside call neither loses nor repeats an effect.
    Kill,
}

impl Check {
    /// The check's name in scenarios and reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Once => "once",
            Self::Repeat => "repeat",
            Self::OtherBody => "other_body",
            Self::Race => "race",
            Self::LostAnswer => "lost_answer",
            Self::LateAttempt => "late_attempt",
            Self::ForcedReplay => "forced_replay",
            Self::Swapped => "swapped",
            Self::Kill => "kill",
        }
    }
}

/// How a check ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The service behaved as expected.
    Passed,
    /// The service did not behave as expected.
    Failed,
    /// The check was not made, because an earlier one failed.
    Skipped,
}

/// The result of a check.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Finding {
    /// The check that this result belongs to.
    pub check: Check,
    /// The check's outcome.
    pub outcome: Outcome,
    /// A sentence that describes the result, without a final full stop.
    pub detail: String,
    /// The time that the check took.
    pub took: Duration,
}

/// The results of all checks, in the order in which they were made.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Report {
    /// The subject of the checks: a request, such as `POST http://127.0.0.1:4000/orders`, or a client program.
    pub subject: String,
    /// The results.
    pub findings: Vec<Finding>,
}

impl Report {
    /// Returns whether every check passed.
    pub fn passed(&self) -> bool {
        self.findings
            .iter()
            .all(|finding| finding.outcome == Outcome::Passed)
    }

    /// Returns the report as JSON.
    pub fn to_json(&self) -> Value {
        let checks = self.findings.iter().map(|finding| {
            json!({
                "check": finding.check,
                "outcome": finding.outcome,
                "detail": finding.detail,
                "ms": finding.took.as_secs_f64() * 1000.0,
            })
        });
        json!({"subject": self.subject, "passed": self.passed(), "checks": checks.collect::<Vec<_>>()})
    }
}
