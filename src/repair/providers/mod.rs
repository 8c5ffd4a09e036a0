//! The providers whose events can be repaired, one file each.

mod chargebee;
mod square;
mod workos;

use super::api::Kind;

pub(crate) const KINDS: &[&Kind] = &[&chargebee::KIND, &square::KIND, &workos::KIND];
