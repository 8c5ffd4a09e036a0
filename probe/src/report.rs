//! The result of a scenario, for people, programs and CI.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// A check of a scenario.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Check {
    /// A request makes one record. This check runs first, because the others depend on its result.
    #[serde(skip_deserializing)]
    Once,
    /// Repeating the request creates no second record.
    Repeat,
    /// Reusing the key with a different body is refused.
    OtherBody,
    /// Two identical requests at once make one record.
    Race,
    /// A request that is sent again after its answer was lost makes one record.
    LostAnswer,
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
    /// The check.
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
    /// The request that was checked, such as `POST http://127.0.0.1:4000/orders`, or the client's program.
    pub subject: String,
    /// The results.
    pub findings: Vec<Finding>,
}

impl Report {
    /// Whether no check failed.
    pub fn passed(&self) -> bool {
        self.findings.iter().all(|finding| finding.outcome == Outcome::Passed)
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
