//! Objects that lie within a provider's default ordering key: the key names either the object or its parent.
//!
//! These rules apply only to events that have an ordering key, so they never change that key. The second list of
//! a rule's `life` must name deletions only. No event counts as containing its whole object.
//!
//! The rules are model-labelled, and have not been checked against live accounts. Each entry names its source. Of a
//! documentation page, only an excerpt may have been read. "The sample" is the provider's sample in this crate, and is
//! named where no other source shows a field.
//!
//! An event has no object if it carries something that a later event does not repeat, such as a reply, a click, a
//! partial refund or a list of changes. `tests/it/unknown_objects.rs` says why the remaining providers have no rules.

mod business;
mod content;
mod development;
mod messaging;
mod payments;
mod support;

use crate::object::rule::Rule;

type Table = &'static [(&'static str, &'static [Rule])];

const TABLES: &[Table] = &[
    business::RULES,
    content::RULES,
    development::RULES,
    messaging::RULES,
    payments::RULES,
    support::RULES,
];

pub(super) fn rules(provider: &str) -> Option<&'static [Rule]> {
    let mut entries = TABLES.iter().copied().flatten();
    entries
        .find(|(name, _)| *name == provider)
        .map(|(_, rules)| *rules)
}

#[cfg(test)]
mod tests {
    use super::super::others;
    use super::TABLES;

    #[test]
    fn each_keyed_rule_is_for_a_distinct_provider_with_an_ordering_key() {
        let mut names: Vec<&str> = others::RULES.iter().map(|(name, _)| *name).collect();

        for (name, _) in TABLES.iter().copied().flatten() {
            let provider = crate::find(name).expect(name);
            assert!(!provider.ordering_key.is_empty(), "{name}");
            assert!(!names.contains(name), "{name}");
            names.push(name);
        }
    }
}
