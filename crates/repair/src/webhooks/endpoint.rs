//! Matches a provider's endpoints against a source's URL and handlers, and says what is wrong. This module does no I/O.

use hookgate_base::condition::Pattern;
use hookgate_config::events::{pattern_problem, widened};
use hookgate_config::{ServerSettings, SourceSettings};
use reqwest::Url;

use crate::api::Endpoint;
use crate::state::{EndpointProblem, ProblemKind};
use crate::webhooks::history::{History, Owner};

/// Where a source's webhooks must be sent. It has no `Debug`, because it holds the source's `url_key`.
pub struct SourceUrl {
    base: Option<String>,
    path: String,
    /// The paths with an endpoint's former keys that still work.
    former_paths: Vec<String>,
    has_subpaths: bool,
}

impl SourceUrl {
    pub fn new(source: &SourceSettings, server: &ServerSettings) -> Self {
        let base = source.public_url.as_ref().or(server.public_url.as_ref());
        let base = base.map(|base| base.trim_end_matches('/').to_owned());
        Self {
            base,
            path: source.ingest_path(),
            former_paths: Vec::new(),
            has_subpaths: source.subpaths,
        }
    }

    /// Lets these keys of the source `name` match too.
    pub(crate) fn with_former_keys<'a>(
        self,
        name: &str,
        keys: impl Iterator<Item = &'a str>,
    ) -> Self {
        Self {
            former_paths: keys.map(|key| format!("/in/{name}/{key}")).collect(),
            ..self
        }
    }

    /// The URL with its `url_key`, if a `public_url` is set.
    pub fn whole(&self) -> Option<String> {
        self.base
            .as_ref()
            .map(|base| format!("{base}{}", self.path))
    }

    /// A URL that [`Self::matches`], for an endpoint whose own can't be read.
    pub(crate) fn assumed(&self) -> String {
        self.whole()
            .unwrap_or_else(|| format!("https://unknown.invalid{}", self.path))
    }

    /// Whether a webhook to `url` reaches the source. Credentials and a query make no difference. Without a
    /// `public_url`, only the path can be judged.
    pub fn matches(&self, url: &str) -> bool {
        [&self.path]
            .into_iter()
            .chain(&self.former_paths)
            .any(|path| self.matches_at(path, url))
    }

    /// Whether `url` names the source, whatever its key.
    pub(crate) fn lacks_only_key(&self, url: &str) -> bool {
        name_in(url) == name_in(&self.assumed())
            && self
                .base
                .as_ref()
                .is_none_or(|base| origin(base) == origin(url))
    }

    fn matches_at(&self, path: &str, url: &str) -> bool {
        let whole = self.base.as_ref().map(|base| format!("{base}{path}"));
        if let Some(masked) = masked(url) {
            return whole.is_none_or(|own| masked.matches(&own));
        }
        let Ok(url) = Url::parse(url.trim()) else {
            return false;
        };
        let is_end = |rest: &str| {
            rest.is_empty() || rest == "/" || (self.has_subpaths && rest.starts_with('/'))
        };
        match whole.and_then(|own| Url::parse(&own).ok()) {
            Some(own) => {
                own.origin() == url.origin()
                    && url.path().strip_prefix(own.path()).is_some_and(is_end)
            }
            None => url
                .path()
                .split_once(path)
                .is_some_and(|(_, rest)| is_end(rest)),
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

/// The name of the source that a URL would lead to at a gateway.
pub(crate) fn name_in(url: &str) -> Option<String> {
    Url::parse(url.trim())
        .ok()?
        .path()
        .split_once("/in/")?
        .1
        .split('/')
        .next()
        .map(str::to_owned)
}

pub(crate) fn origin(url: &str) -> Option<String> {
    Url::parse(url)
        .ok()
        .map(|url| url.origin().ascii_serialization())
}

/// The pattern of a source's URL that has parts like `{key}`, which is how GitLab hides secrets:
/// <https://docs.gitlab.com/user/project/integrations/webhooks/#mask-sensitive-portions-of-webhook-urls>.
fn masked(url: &str) -> Option<Pattern> {
    let url = url
        .split('?')
        .next()
        .filter(|url| url.contains('{') && url.contains("/in/"))?;
    let plain: Vec<&str> = url
        .split('{')
        .map(|part| part.split_once('}').map_or(part, |(_, rest)| rest))
        .collect();
    plain.join("*").parse().ok()
}

/// Parses patterns as a handler's are read, so that `issues` also stands for `issues.opened`.
pub(crate) fn patterns(texts: &[String], source: &SourceSettings) -> Vec<Pattern> {
    widened(texts, &[&source.provider])
        .iter()
        .filter_map(|text| text.parse().ok())
        .collect()
}

/// Those of the handlers' patterns that match none of the types which the endpoints take. A handler of several sources
/// may name other providers' types, and these are left out.
pub fn lacking(handled: &[String], taken: &[String], source: &SourceSettings) -> Vec<String> {
    let taken = patterns(taken, source);
    let is_taken = |text: &String| {
        let own = patterns(std::slice::from_ref(text), source);
        own.iter()
            .any(|own| taken.iter().any(|taken| own.overlaps(taken)))
    };
    let is_taken_in_other_form = |text: &String| {
        other_form(source, text).is_some_and(|other| handled.contains(&other) && is_taken(&other))
    };
    let is_lacking = |text: &&String| {
        pattern_problem(source, text).is_none() && !is_taken(text) && !is_taken_in_other_form(text)
    };
    let lacking: Vec<String> = handled.iter().filter(is_lacking).cloned().collect();
    let is_implied = |text: &&String| {
        text.strip_suffix(".*")
            .is_some_and(|head| lacking.iter().any(|it| it == head))
    };
    lacking
        .iter()
        .filter(|text| !is_implied(text))
        .cloned()
        .collect()
}

/// Stripe can send a change as a snapshot event, or as a thin event whose type begins with `v1.`. A state table takes
/// both, and needs only one. No endpoint can have both.
fn other_form(source: &SourceSettings, pattern: &str) -> Option<String> {
    if source.provider.name != "stripe" {
        return None;
    }
    Some(match pattern.strip_prefix("v1.") {
        Some(snapshot) => snapshot.to_owned(),
        None => format!("v1.{pattern}"),
    })
}

/// Says why no webhook is the source's.
pub(crate) fn absence(
    named: Option<&str>,
    url: &SourceUrl,
    history: &History,
    source: &SourceSettings,
) -> EndpointProblem {
    let left = || {
        history
            .hooks
            .iter()
            .filter(|hook| hook.left_at().is_some())
            .max_by_key(|hook| hook.left_at())
    };
    let known = named.map_or_else(left, |id| history.hook(id));
    let heir = known.and_then(|hook| match &hook.state()?.owner {
        Owner::Source(name) => Some(format!("the source {name}")),
        Owner::Renamed => Some("another name of the source".to_owned()),
        Owner::Stranger => Some(format!(
            "{}, and not to this source",
            url.other(&hook.state()?.origin)
        )),
        _ => None,
    });
    if let Some((hook, heir)) = known.zip(heir) {
        let advice =
            "correct its URL at the provider or `public_url`, or turn off this source's reconciliation"
                .to_owned();
        let text = format!("the endpoint {} points to {heir}", hook.id);
        return EndpointProblem {
            kind: ProblemKind::Elsewhere,
            text,
            advice,
        };
    }
    let create = "create it there, or check which account the credentials of `repair` belong to";
    let (text, advice) = match (named, known, &url.base) {
        (Some(id), ..) => (
            format!("the provider has no endpoint {id}"),
            "correct `repair.endpoint`",
        ),
        (None, Some(known), _) => (
            format!("the provider no longer has the endpoint {}", known.id),
            create,
        ),
        (None, None, Some(base)) => {
            let key = if source.url_key.is_some() { "/***" } else { "" };
            let advice = "create it there or give this URL to an existing one, or correct `public_url` or the \
                          credentials of `repair`; to compare an endpoint with another URL, set `repair.endpoint` to its id";
            (
                format!(
                    "the provider has no endpoint with the URL {base}/in/{}{key}",
                    source.name
                ),
                advice,
            )
        }
        (None, None, None) => (
            "the source's URL is not known, and no single endpoint has its path".to_owned(),
            "set `server.public_url`, or `repair.endpoint`",
        ),
    };
    EndpointProblem {
        kind: ProblemKind::Gone,
        text,
        advice: advice.to_owned(),
    }
}

/// What is wrong with a source's endpoints. `handled` are the patterns of its handlers.
pub(crate) fn problems(
    own: &[Endpoint],
    url: &SourceUrl,
    handled: &[String],
    source: &SourceSettings,
) -> Vec<EndpointProblem> {
    let mut found = Vec::new();
    let mut add = |kind, text, advice: &str| {
        found.push(EndpointProblem {
            kind,
            text,
            advice: advice.to_owned(),
        })
    };
    let or_delete = if own.len() > 1 {
        ", or delete it if it is not needed"
    } else {
        ""
    };
    for Endpoint {
        id,
        url: theirs,
        disabled,
        ..
    } in own
    {
        if let Some(why) = disabled {
            let text = format!(
                "the provider sends nothing to the endpoint {id}, which is disabled ({why})"
            );
            add(
                ProblemKind::Disabled,
                text,
                &format!("enable it at the provider{or_delete}"),
            );
        }
        if !url.matches(theirs) {
            let text = format!(
                "the endpoint {id} points to {}, and not to this source",
                url.other(theirs)
            );
            add(
                ProblemKind::Elsewhere,
                text,
                &format!("correct `public_url`, or its URL at the provider{or_delete}"),
            );
        }
    }
    let taken: Option<Vec<Vec<String>>> =
        own.iter().map(|endpoint| endpoint.events.clone()).collect();
    let lacks = taken
        .map(|taken| lacking(handled, &taken.concat(), source))
        .unwrap_or_default();
    if !lacks.is_empty() {
        let text = format!(
            "handlers wait for events that the endpoint does not subscribe to: {}",
            lacks.join(", ")
        );
        add(
            ProblemKind::LacksEvents,
            text,
            "add them to the endpoint at the provider",
        );
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use hookgate_config::{Mode, Settings};

    fn source(provider: &str, options: &str) -> (SourceSettings, SourceUrl) {
        let text = format!(
            "[source.s]\nprovider = '{provider}'\nsecrets = ['whsec_0123456789abcdef']\n{options}"
        );
        let settings = Settings::from_toml(&text, &Default::default(), Mode::Dev).unwrap();
        (
            settings.sources["s"].clone(),
            SourceUrl::new(&settings.sources["s"], &settings.server),
        )
    }

    fn texts(texts: &[&str]) -> Vec<String> {
        texts.iter().map(ToString::to_string).collect()
    }

    const PUBLIC: &str = "public_url = 'https://a.test/x/'";
    const HERE: &str = "https://a.test/x/in/s";

    #[test]
    fn equivalent_urls_match_the_source_url() {
        let (_, url) = source("stripe", PUBLIC);
        for own in [
            HERE,
            "https://{host}/x/in/s",
            "https://u:p@A.test:443/x/in/s/?a=b",
        ] {
            assert!(url.matches(own), "{own}");
        }
        for other in [
            "http://a.test/x/in/s",
            "https://a.test/x/in/s2",
            "https://a.test/x/in/s/t",
            "https://a.test/in/s",
        ] {
            assert!(!url.matches(other), "{other}");
        }
    }

    #[test]
    fn missing_subscriptions_include_only_the_providers_own_event_types() {
        let (source, _) = source("github", PUBLIC);
        let handled = texts(&[
            "*",
            "issues.opened",
            "pull_request",
            "pull_request.*",
            "push",
            "invoice.paid",
        ]);
        assert_eq!(
            lacking(&handled, &texts(&["issues", "push"]), &source),
            ["pull_request"]
        );
        assert_eq!(lacking(&handled, &texts(&["*"]), &source), [""; 0]);
    }
}
