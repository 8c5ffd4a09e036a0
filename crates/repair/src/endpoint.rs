//! Decides which of a provider's endpoints are a source's, what is wrong with them, and which events were meant for
//! them. This module does no I/O.

use std::collections::HashSet;

use chrono::{DateTime, TimeDelta, Utc};
use hookgate_base::condition::Pattern;
use hookgate_config::events::{doubt, widened};
use hookgate_config::{Server, Source};
use reqwest::Url;
use serde::{Deserialize, Serialize};

use super::api::Endpoint;
use super::state::{EndpointProblem, ProblemKind};
use super::window::is_from;

/// No provider lists events for longer.
const REMEMBERED: TimeDelta = TimeDelta::days(100);

/// Where a source's webhooks must be sent. It has no `Debug`, because it holds the source's `url_key`.
pub struct SourceUrl {
    base: Option<String>,
    path: String,
    /// The paths with an endpoint's former keys that still work.
    former_paths: Vec<String>,
    has_subpaths: bool,
}

impl SourceUrl {
    pub fn of(source: &Source, server: &Server) -> Self {
        let base = source.public_url.as_ref().or(server.public_url.as_ref());
        let base = base.map(|base| base.trim_end_matches('/').to_owned());
        Self { base, path: source.ingest_path(), former_paths: Vec::new(), has_subpaths: source.subpaths }
    }

    /// Lets these keys of the source `name` match too.
    pub(super) fn with_former_keys<'a>(self, name: &str, keys: impl Iterator<Item = &'a str>) -> Self {
        Self { former_paths: keys.map(|key| format!("/in/{name}/{key}")).collect(), ..self }
    }

    /// The URL with its `url_key`, if a `public_url` is set.
    pub fn whole(&self) -> Option<String> {
        self.base.as_ref().map(|base| format!("{base}{}", self.path))
    }

    /// A URL that [`Self::matches`], for an endpoint whose own can't be read.
    pub(super) fn assumed(&self) -> String {
        self.whole().unwrap_or_else(|| format!("https://unknown.invalid{}", self.path))
    }

    /// Whether a webhook to `url` reaches the source. Credentials and a query make no difference. Without a
    /// `public_url`, only the path can be judged.
    pub fn matches(&self, url: &str) -> bool {
        [&self.path].into_iter().chain(&self.former_paths).any(|path| self.matches_at(path, url))
    }

    fn matches_at(&self, path: &str, url: &str) -> bool {
        let whole = self.base.as_ref().map(|base| format!("{base}{path}"));
        if let Some(masked) = masked(url) {
            return whole.is_none_or(|own| masked.matches(&own));
        }
        let Ok(url) = Url::parse(url.trim()) else { return false };
        let is_end = |rest: &str| rest.is_empty() || rest == "/" || (self.has_subpaths && rest.starts_with('/'));
        match whole.and_then(|own| Url::parse(&own).ok()) {
            Some(own) => own.origin() == url.origin() && url.path().strip_prefix(own.path()).is_some_and(is_end),
            None => url.path().split_once(path).is_some_and(|(_, rest)| is_end(rest)),
        }
    }

    /// Says where another URL leads, without its path, which may hold a key.
    fn other(&self, url: &str) -> String {
        match (origin(url), self.base.as_deref().map(origin)) {
            (Some(other), Some(own)) if own.as_ref() != Some(&other) => other,
            (Some(other), _) => format!("another path of {other}"),
            (None, _) => "another URL".to_owned(),
        }
    }
}

fn origin(url: &str) -> Option<String> {
    Url::parse(url).ok().map(|url| url.origin().ascii_serialization())
}

/// The pattern of a source's URL that has parts like `{key}`, which is how GitLab hides secrets:
/// <https://docs.gitlab.com/user/project/integrations/webhooks/#mask-sensitive-portions-of-webhook-urls>.
fn masked(url: &str) -> Option<Pattern> {
    let url = url.split('?').next().filter(|url| url.contains('{') && url.contains("/in/"))?;
    let plain: Vec<&str> = url.split('{').map(|part| part.split_once('}').map_or(part, |(_, rest)| rest)).collect();
    plain.join("*").parse().ok()
}

/// Parses patterns as a handler's are read, so that `issues` also stands for `issues.opened`.
pub(super) fn patterns(texts: &[String], source: &Source) -> Vec<Pattern> {
    widened(texts, &[&source.provider]).iter().filter_map(|text| text.parse().ok()).collect()
}

/// Those of the handlers' patterns that match none of the types which the endpoints take. A handler of several sources
/// may name other providers' types, and these are left out.
pub fn lacking(handled: &[String], taken: &[String], source: &Source) -> Vec<String> {
    let taken = patterns(taken, source);
    let is_lacking = |text: &&String| {
        let own = patterns(std::slice::from_ref(*text), source);
        doubt(source, text).is_none() && !own.iter().any(|own| taken.iter().any(|taken| own.overlaps(taken)))
    };
    let lacking: Vec<String> = handled.iter().filter(is_lacking).cloned().collect();
    let is_implied = |text: &&String| text.strip_suffix(".*").is_some_and(|head| lacking.iter().any(|it| it == head));
    lacking.iter().filter(|text| !is_implied(text)).cloned().collect()
}

/// What is stored of an endpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Remembered {
    pub(super) id: String,
    pub(super) seen_at: DateTime<Utc>,
    pub(super) is_disabled: bool,
    /// Since when it also answers for the events of an endpoint that is gone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    heir_since: Option<DateTime<Utc>>,
    types: Vec<Taken>,
}

/// The time in which an endpoint took the types of one pattern.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Taken {
    pattern: Pattern,
    since: Option<DateTime<Utc>>,
    until: Option<DateTime<Utc>>,
}

impl Remembered {
    /// Providers do not say when an endpoint's types changed. A change is dated to the last time at which the endpoint
    /// was seen without it, so that no event of a new type is lost.
    pub(super) fn of(endpoint: &Endpoint, before: Option<&Self>, source: &Source, now: DateTime<Utc>) -> Self {
        let present = patterns(endpoint.events.as_deref().unwrap_or(&["*".to_owned()]), source);
        let changed_at = before.map(|before| before.seen_at);
        let mut types = before.map(|before| before.types.clone()).unwrap_or_default();
        types.retain(|taken| taken.until.is_none_or(|until| now - until < REMEMBERED));
        for taken in types.iter_mut().filter(|taken| taken.until.is_none() && !present.contains(&taken.pattern)) {
            taken.until = changed_at;
        }
        for pattern in present {
            if !types.iter().any(|taken| taken.pattern == pattern && taken.until.is_none()) {
                types.push(Taken { pattern, since: changed_at, until: None });
            }
        }
        let is_disabled = endpoint.disabled.is_some();
        let heir_since = before.and_then(|before| before.heir_since);
        Self { id: endpoint.id.clone(), seen_at: now, is_disabled, heir_since, types }
    }

    /// Lets an endpoint reach back to where the comparison of one that is gone was `left_at`, by dating its creation back.
    /// That needs a list which has all of the account's events.
    pub(super) fn inherit(&mut self, endpoint: &mut Endpoint, left_at: Option<DateTime<Utc>>) {
        let Some(created) = endpoint.created_at.filter(|_| !endpoint.has_own_list) else { return };
        self.heir_since = self.heir_since.into_iter().chain(left_at).min().filter(|since| *since < created);
        endpoint.created_at = self.heir_since.or(Some(created));
    }

    /// Whether the endpoint took this type at that time.
    pub(super) fn took(&self, event_type: Option<&str>, at: DateTime<Utc>) -> bool {
        self.types.iter().any(|taken| {
            taken.since.is_none_or(|since| is_from(at, since))
                && taken.until.is_none_or(|until| at <= until)
                && taken.pattern.matches(event_type.unwrap_or_default())
        })
    }
}

/// The source's endpoints among all that the provider has: the one that is `named`, or else those with the source's URL.
/// One that had the URL stays the source's, unless a new one has taken its place.
pub(super) fn choose(all: Vec<Endpoint>, named: Option<&str>, url: &SourceUrl, known: &[Remembered]) -> Vec<Endpoint> {
    if let Some(id) = named {
        return all.into_iter().filter(|endpoint| endpoint.id == id).collect();
    }
    // Without a `public_url`, nothing tells this deployment from another that has the same path.
    let matching = all.iter().filter(|endpoint| url.matches(&endpoint.url));
    let origins: HashSet<_> = matching.map(|endpoint| origin(&endpoint.url)).collect();
    let has_url = |endpoint: &Endpoint| url.matches(&endpoint.url) && (url.base.is_some() || origins.len() == 1);
    let is_known = |endpoint: &Endpoint| known.iter().any(|known| known.id == endpoint.id);
    let is_replaced = all.iter().any(|endpoint| has_url(endpoint) && !is_known(endpoint));
    all.into_iter().filter(|endpoint| has_url(endpoint) || (is_known(endpoint) && !is_replaced)).collect()
}

/// Takes out the endpoints that lead to another of these sources, as during a rename, and says so. That source gets their
/// events, so repairing them here would run them twice.
pub(super) fn cede(own: &mut Vec<Endpoint>, url: &SourceUrl, all: &[(String, SourceUrl)]) -> Option<EndpointProblem> {
    let mut ceded = None;
    own.retain(|Endpoint { id, url: theirs, .. }| {
        let heir = if url.matches(theirs) { None } else { all.iter().find(|(_, other)| other.matches(theirs)) };
        if let Some((name, _)) = heir {
            let text = format!("the endpoint {id} points to the source {name}");
            let advice = "remove this source's `repair`, or correct the URL at the provider".to_owned();
            ceded = Some(EndpointProblem { kind: ProblemKind::Elsewhere, text, advice });
        }
        heir.is_none()
    });
    ceded
}

/// Says why [`choose`] found nothing.
pub(super) fn absence(named: Option<&str>, url: &SourceUrl, known: &[Remembered], source: &Source) -> EndpointProblem {
    let create = "create it there, or check which account the credentials of `repair` belong to";
    let (text, advice) = match (named, known.first(), &url.base) {
        (Some(id), ..) => (format!("the provider has no endpoint {id}"), "correct `repair.endpoint`"),
        (None, Some(known), _) => (format!("the provider no longer has the endpoint {}", known.id), create),
        (None, None, Some(base)) => {
            let key = if source.url_key.is_some() { "/***" } else { "" };
            let advice = "create it there, or correct `public_url` or the credentials of `repair`; to get the events \
                          of an endpoint with another URL, set `repair.endpoint` to its id";
            (format!("the provider has no endpoint with the URL {base}/in/{}{key}", source.name), advice)
        }
        (None, None, None) => (
            "the source's URL is not known, and no single endpoint has its path".to_owned(),
            "set `server.public_url`, or `repair.endpoint`",
        ),
    };
    EndpointProblem { kind: ProblemKind::Gone, text, advice: advice.to_owned() }
}

/// What is wrong with a source's endpoints. `handled` are the patterns of its handlers.
pub(super) fn problems(own: &[Endpoint], url: &SourceUrl, handled: &[String], source: &Source) -> Vec<EndpointProblem> {
    let mut found = Vec::new();
    let mut add = |kind, text, advice: &str| found.push(EndpointProblem { kind, text, advice: advice.to_owned() });
    let or_delete = if own.len() > 1 { ", or delete it if it is not needed" } else { "" };
    for Endpoint { id, url: theirs, disabled, .. } in own {
        if let Some(why) = disabled {
            let text = format!("the provider sends nothing to the endpoint {id}, which is disabled ({why})");
            add(ProblemKind::Disabled, text, &format!("enable it at the provider{or_delete}"));
        }
        if !url.matches(theirs) {
            let text = format!("the endpoint {id} points to {}, and not to this source", url.other(theirs));
            add(ProblemKind::Elsewhere, text, &format!("correct `public_url`, or its URL at the provider{or_delete}"));
        }
    }
    let taken: Option<Vec<Vec<String>>> = own.iter().map(|endpoint| endpoint.events.clone()).collect();
    let lacks = taken.map(|taken| lacking(handled, &taken.concat(), source)).unwrap_or_default();
    if !lacks.is_empty() {
        let text = format!("handlers wait for events that the endpoint does not subscribe to: {}", lacks.join(", "));
        add(ProblemKind::LacksEvents, text, "add them to the endpoint at the provider");
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use hookgate_config::{Mode, Settings};

    fn source(provider: &str, options: &str) -> (Source, SourceUrl) {
        let text = format!("[source.s]\nprovider = '{provider}'\nsecrets = ['whsec_0123456789abcdef']\n{options}");
        let settings = Settings::from_toml(&text, &Default::default(), Mode::Dev).unwrap();
        (Source::clone(&settings.sources["s"]), SourceUrl::of(&settings.sources["s"], &settings.server))
    }

    fn texts(texts: &[&str]) -> Vec<String> {
        texts.iter().map(ToString::to_string).collect()
    }

    fn endpoint(id: &str, url: &str, events: &[&str]) -> Endpoint {
        Endpoint { id: id.into(), url: url.into(), events: Some(texts(events)), ..Endpoint::default() }
    }

    fn at(seconds: i64) -> DateTime<Utc> {
        DateTime::from_timestamp(seconds, 0).unwrap()
    }

    const PUBLIC: &str = "public_url = 'https://a.test/x/'";
    const HERE: &str = "https://a.test/x/in/s";

    #[test]
    fn a_url_is_the_sources_however_it_is_spelt() {
        let (_, url) = source("stripe", PUBLIC);
        for own in [HERE, "https://{host}/x/in/s", "https://u:p@A.test:443/x/in/s/?a=b"] {
            assert!(url.matches(own), "{own}");
        }
        for other in
            ["http://a.test/x/in/s", "https://a.test/x/in/s2", "https://a.test/x/in/s/t", "https://a.test/in/s"]
        {
            assert!(!url.matches(other), "{other}");
        }
    }

    #[test]
    fn an_endpoint_that_moved_stays_the_sources_until_another_has_the_url() {
        let (source, url) = source("stripe", PUBLIC);
        let known = [Remembered::of(&endpoint("old", HERE, &[]), None, &source, at(0))];
        let (moved, new) = (endpoint("old", "https://b.test/key", &["*"]), endpoint("new", HERE, &["*"]));
        let ids = |all: &[&Endpoint], named, known| -> Vec<String> {
            let all = all.iter().copied().cloned().collect();
            choose(all, named, &url, known).into_iter().map(|endpoint| endpoint.id).collect()
        };
        assert_eq!(ids(&[&moved], None, &known), ["old"]);
        assert_eq!(ids(&[&moved], None, &[]), [""; 0]);
        assert_eq!(ids(&[&moved, &new], None, &known), ["new"]);
        assert_eq!(ids(&[&moved, &new], Some("old"), &[]), ["old"]);
        let found = problems(&[moved], &url, &[], &source);
        assert_eq!(found[0].text, "the endpoint old points to https://b.test, and not to this source");
    }

    #[test]
    fn a_type_counts_only_while_the_endpoint_took_it() {
        let (source, _) = source("stripe", PUBLIC);
        let first = Remembered::of(&endpoint("e", HERE, &["charge.*"]), None, &source, at(100));
        let second = Remembered::of(&endpoint("e", HERE, &["invoice.paid"]), Some(&first), &source, at(200));
        let third = Remembered::of(&endpoint("e", HERE, &["invoice.paid"]), Some(&second), &source, at(300));
        let took = |event_type| [50, 150, 250].map(|seconds| third.took(Some(event_type), at(seconds)));
        assert_eq!(took("charge.failed"), [true, false, false]);
        assert_eq!(took("invoice.paid"), [false, true, true]);
        assert_eq!(took("payout.paid"), [false; 3]);
    }

    #[test]
    fn only_the_providers_own_types_can_be_lacking() {
        let (source, _) = source("github", PUBLIC);
        let handled = texts(&["*", "issues.opened", "pull_request", "pull_request.*", "push", "invoice.paid"]);
        assert_eq!(lacking(&handled, &texts(&["issues", "push"]), &source), ["pull_request"]);
        assert_eq!(lacking(&handled, &texts(&["*"]), &source), [""; 0]);
    }
}
