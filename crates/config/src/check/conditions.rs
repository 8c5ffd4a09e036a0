//! Compares the conditions of handlers with the sample events of their providers.

use hookgate_providers::{Provider, Request, Sample, document, element};

use super::{Findings, Problem, Severity};
use crate::{Settings, events};
use hookgate_base::condition::{Condition, Filter, Pattern};

pub(super) fn check(config: &Settings, found: &mut Findings) {
    let forwards = config.forwards.iter().map(|it| ("forward", &it.name, &it.from, &it.when));
    let pulls = config.pulls.iter().map(|it| ("pull", &it.name, &it.from, &it.when));
    for (kind, name, from, when) in forwards.chain(pulls) {
        found.0.extend(suspicions(config, &format!("`{kind}.{name}.when`"), from, when));
    }
}

/// A warning for each test that the samples show to be wrong, and a note for each that only looks so.
pub fn suspicions(config: &Settings, setting: &str, from: &Pattern, when: &[Condition]) -> Vec<Problem> {
    let Ok(filter) = Filter::of("when", when) else { return Vec::new() };
    let mut providers = events::providers_of(config, from);
    providers.sort_unstable_by_key(|provider| provider.name);
    providers.dedup_by_key(|provider| provider.name);
    // The samples say nothing about a sender whose users write the body. Those do not sign it.
    let is_known = providers.iter().all(|provider| provider.covers.body && !provider.samples.is_empty());
    let of_each = providers.iter().flat_map(|provider| provider.samples.iter().map(|sample| json(provider, sample)));
    let samples: Vec<Vec<u8>> = of_each.filter(|_| is_known).collect();
    let problem = |(is_certain, why)| Problem {
        severity: if is_certain { Severity::Warning } else { Severity::Note },
        sentence: format!("{setting} has {why}"),
    };
    filter.suspicions(&samples).into_iter().map(problem).collect()
}

/// The JSON of a sample's first event.
fn json(provider: &Provider, sample: &Sample) -> Vec<u8> {
    let (headers, body) = sample.render("1", 0);
    let request = Request { method: "POST", url: "", headers: &headers, body: &body };
    let pointer = provider.claimed_events(&request).into_iter().next().and_then(|event| event.pointer);
    element(&document(provider, &request), &pointer.unwrap_or_default()).unwrap_or_default().into()
}
