//! Tells the configuration which providers have repair, and how their options are checked.

use super::providers::KINDS;
use crate::config::{AllRepairRules, RepairRules};

impl AllRepairRules for RepairRules {
    fn all() -> impl Iterator<Item = Self> {
        KINDS.iter().map(|kind| Self { provider: kind.provider, options: kind.options, check: kind.check })
    }
}
