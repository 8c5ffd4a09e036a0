//! The objects of the built-in providers.

mod github;
mod shopify;
mod stripe;

use super::rule::Rule;

/// The rules of a provider, of which the first that applies is used.
pub(super) fn rules(provider: &str) -> &'static [Rule] {
    match provider {
        "github" => github::RULES,
        "shopify" => shopify::RULES,
        "stripe" => stripe::RULES,
        _ => &[],
    }
}
