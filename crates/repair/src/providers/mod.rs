//! The providers whose events can be repaired, one file each.

mod chargebee;
mod github;
mod gitlab;
mod paddle;
mod paypal;
mod square;
pub(crate) mod stripe;
mod workos;

use super::api::Kind;

pub const KINDS: &[&Kind] = &[
    &chargebee::KIND,
    &github::KIND,
    &gitlab::KIND,
    &paddle::KIND,
    &paypal::KIND,
    &square::KIND,
    &stripe::KIND,
    &workos::KIND,
];
