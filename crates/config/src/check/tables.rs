//! Passes on what has no effect in the URL of a forward to a table.

use super::Findings;
use crate::Settings;

pub(super) fn check(config: &Settings, found: &mut Findings) {
    for forward in config.forwards.iter().filter(|forward| forward.table.is_some()) {
        for remark in forward.database().map(|database| database.remarks).unwrap_or_default() {
            found.warning(format!("`forward.{}.to` {remark}", forward.name));
        }
    }
}
