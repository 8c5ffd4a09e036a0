//! The providers whose events can be repaired, one file each.

use super::api::Kind;

pub(crate) const KINDS: &[&Kind] = &[];
