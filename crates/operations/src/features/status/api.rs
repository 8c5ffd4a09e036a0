//! The response of `/attention`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::attention::{Finding, Problem};

/// What needs an operator.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Attention {
    /// Whether nothing needs attention. Findings with the severity `info` do not count.
    pub(crate) ok: bool,
    /// The findings, the most severe first.
    pub(crate) findings: Vec<Finding>,
    /// The findings grouped by their cause, the most severe first. Each finding is in exactly one problem.
    #[serde(default)]
    pub(crate) problems: Vec<Problem>,
}
