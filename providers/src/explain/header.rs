//! Diagnoses refusals that are caused by missing, repeated or renamed headers.

use super::finding::Finding;
use super::signature_fields::Places;
use super::trial::Trial;
use super::{Refused, signature_fields};
use crate::{ALL, Headers, Reject, Request};

/// The longest header name that findings may show.
const MAX_NAME_LENGTH: usize = 64;
/// The maximum number of header names in one finding.
const MAX_NAMES: usize = 12;

/// Tries undoing common changes to the headers, and reports the first change that explains the refusal.
pub(super) fn changed(trial: &Trial<'_>) -> Option<Finding> {
    family(trial)
        .or_else(|| renamed(trial))
        .or_else(|| repeated(trial))
}

/// Detects signature headers that have the wrong prefix, such as `svix-` instead of `webhook-`.
fn family(trial: &Trial<'_>) -> Option<Finding> {
    let wanted = trial.refused.provider.families.last()?;
    let mut families: Vec<&'static str> = ALL
        .iter()
        .flat_map(|provider| provider.families)
        .copied()
        .collect();
    families.sort_unstable();
    families.dedup();
    families
        .into_iter()
        .filter(|family| !trial.refused.provider.families.contains(family))
        .find_map(|carried| {
            let rename = |name: &str| {
                name.strip_prefix(carried)
                    .map(|rest| format!("{wanted}{rest}"))
            };
            let headers: Headers = trial
                .refused
                .request
                .headers
                .iter()
                .map(|(name, value)| (rename(name).unwrap_or_else(|| name.to_owned()), value))
                .collect();
            trial
                .proves_headers(&headers)
                .then_some(Finding::Family { carried, wanted })
        })
}

/// Detects a header that a proxy or a framework has renamed.
fn renamed(trial: &Trial<'_>) -> Option<Finding> {
    let request = trial.refused.request;
    signature_fields::for_provider(trial.refused.provider, &request)
        .into_iter()
        .find_map(|places| {
            let rename = |name: &str| {
                let is_it = |wanted: &&String| name != **wanted && is_likely(name, wanted);
                places.missing(&request).find(is_it).cloned()
            };
            let headers: Headers = request
                .headers
                .iter()
                .map(|(name, value)| (rename(name).unwrap_or_else(|| name.to_owned()), value))
                .collect();
            let (from, to) = request
                .headers
                .iter()
                .find_map(|(name, _)| Some((name.to_owned(), rename(name)?)))?;
            (is_printable(&from) && trial.proves_headers(&headers))
                .then_some(Finding::Renamed { from, to })
        })
}

/// Whether `name` is probably a renamed form of the header name `wanted`. For example, a proxy or framework may turn
/// `x-hub-signature` into `x_hub_signature`, `http-x-hub-signature` or `x-original-hub-signature`.
fn is_likely(name: &str, wanted: &str) -> bool {
    let plain = |name: &str| name.replace('_', "-");
    let core = |name: &str| {
        name.trim_start_matches("http-")
            .trim_start_matches("x-")
            .to_owned()
    };
    let (name, wanted) = (plain(name), plain(wanted));
    let (name, wanted) = (core(&name), core(&wanted));
    name == wanted
        || name
            .strip_suffix(wanted.as_str())
            .is_some_and(|before| before.ends_with('-'))
}

/// Checks whether the request verifies when only one value of a repeated header is kept.
fn repeated(trial: &Trial<'_>) -> Option<Finding> {
    let request = trial.refused.request;
    let name = several(trial.refused)?;
    let lines = || {
        request
            .headers
            .iter()
            .enumerate()
            .filter(|(_, (header, _))| *header == name)
    };
    let right = lines().any(|(kept, _)| {
        let headers: Headers = request
            .headers
            .iter()
            .enumerate()
            .filter(|(index, (header, _))| *header != name || *index == kept)
            .map(|(_, line)| line)
            .collect();
        trial.proves_headers(&headers)
    });
    right.then_some(Finding::Repeated {
        name: Some(name),
        one_is_right: true,
    })
}

fn several(refused: &Refused<'_>) -> Option<String> {
    let request = &refused.request;
    let places = signature_fields::for_provider(refused.provider, request);
    let mut names = places.iter().flat_map(|places| &places.headers);
    names
        .find(|name| {
            request
                .headers
                .iter()
                .filter(|(header, _)| header == name)
                .count()
                > 1
        })
        .cloned()
}

/// Reports missing, repeated or malformed headers, based on the error `reject`. The request is not verified again.
pub(super) fn facts(refused: &Refused<'_>, reject: Reject) -> Option<Finding> {
    let request = &refused.request;
    match reject {
        Reject::HeaderRepeated => Some(Finding::Repeated {
            name: several(refused),
            one_is_right: false,
        }),
        Reject::SignatureMissing
        | Reject::SignedHeaderMissing
        | Reject::TimestampMissing
        | Reject::IdMissing => {
            let ways = signature_fields::for_provider(refused.provider, request);
            let names = |places: &Places| -> Vec<String> {
                places
                    .missing(request)
                    .chain(&places.elsewhere)
                    .cloned()
                    .collect()
            };
            let lacks = |places: &Places| places.missing(request).count() + places.elsewhere.len();
            let fewest = ways.iter().map(lacks).min();
            let ways = ways.iter().filter(|places| Some(lacks(places)) == fewest);
            Some(Finding::Missing {
                wanted: ways.map(names).collect(),
                carried: carried(request),
            })
        }
        Reject::SignatureMalformed
        | Reject::TimestampMalformed
        | Reject::IdMalformed
        | Reject::TooManySignatures => {
            let places = signature_fields::for_provider(refused.provider, request)
                .into_iter()
                .next()
                .unwrap_or_default();
            Some(Finding::Malformed {
                reject,
                headers: places.headers,
            })
        }
        _ => None,
    }
}

/// Headers whose names suggest that they authenticate the request.
fn carried(request: &Request<'_>) -> Vec<String> {
    const WORDS: [&str; 8] = [
        "signature",
        "hmac",
        "token",
        "secret",
        "authorization",
        "timestamp",
        "webhook",
        "digest",
    ];
    let names = request.headers.iter().map(|(name, _)| name);
    let mut names: Vec<_> = names
        .filter(|name| WORDS.iter().any(|word| name.contains(word)) && is_printable(name))
        .map(str::to_owned)
        .collect();
    names.dedup();
    names.truncate(MAX_NAMES);
    names
}

fn is_printable(name: &str) -> bool {
    name.len() <= MAX_NAME_LENGTH
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'))
}
