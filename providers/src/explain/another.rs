//! Checks whether a refused request belongs to another provider.

use super::finding::Finding;
use super::trial::Trial;
use super::{Refused, signature_fields};
use crate::Provider;

/// The maximum number of providers named in a finding.
const MAX_PROVIDERS: usize = 5;
/// Header names that are too common to identify a provider.
pub(super) const COMMON: [&str; 6] = [
    "authorization",
    "signature",
    "x-signature",
    "x-webhook-signature",
    "webhook-signature",
    "x-timestamp",
];

/// Finds other providers that would accept the request if they were configured with this source's secrets.
pub(super) fn signed(trial: &Trial<'_>) -> Option<Finding> {
    let request = &trial.refused.request;
    // Consider only providers that sign the body. A plain token would not identify the sender, because many providers
    // send such a token in the same header.
    let is_proof = |provider: &Provider| provider.covers.body && trial.proves_of(provider, request);
    let names = named(trial.refused, is_proof);
    (!names.is_empty()).then_some(Finding::AnotherProvider { names })
}

/// Finds other providers whose signature headers are all present in the request.
pub(super) fn carried(refused: &Refused<'_>) -> Option<Finding> {
    let request = &refused.request;
    let own = signature_fields::for_provider(refused.provider, request);
    let is_own = |name: &String| own.iter().any(|places| places.headers.contains(name));
    let is_carried = |provider: &Provider| {
        signature_fields::for_provider(provider, request)
            .iter()
            .any(|places| {
                let is_distinctive = |name: &String| {
                    !COMMON.contains(&name.as_str())
                        && !is_own(name)
                        && signature_fields::carries(request, name)
                };
                !places.headers.is_empty()
                    && places.missing(request).next().is_none()
                    && places.headers.iter().any(is_distinctive)
            })
    };
    let names = named(refused, is_carried);
    (!names.is_empty()).then_some(Finding::HeadersOfAnother { names })
}

fn named(refused: &Refused<'_>, is_it: impl Fn(&Provider) -> bool) -> Vec<&'static str> {
    let others = refused
        .others
        .iter()
        .filter(|other| other.name != refused.provider.name);
    others
        .filter(|other| is_it(other))
        .map(|other| other.name)
        .take(MAX_PROVIDERS)
        .collect()
}
