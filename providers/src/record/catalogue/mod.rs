//! The records of the built-in providers. The rules are model-labelled.

mod business;
mod development;
mod generic;
mod messaging;
mod payments;

use super::rule::{BY_KEY, Records};

/// A provider that is not listed has the default, [`BY_KEY`].
pub(super) fn records(provider: &str) -> Records {
    let lists = [
        business::RECORDS,
        development::RECORDS,
        generic::RECORDS,
        messaging::RECORDS,
        payments::RECORDS,
    ];
    let listed = lists
        .into_iter()
        .flatten()
        .find(|(name, _)| *name == provider);
    listed.map_or(BY_KEY, |(_, records)| *records)
}
