//! The provider's side of registering: which endpoints are the source's, and the requests that change them.

use hookgate_base::outbound::{Resolver, is_public};
use hookgate_client::Failure;
use hookgate_client::format::text;
use hookgate_config::{OneSource, Reference, Severity, Source, has_credentials};
use hookgate_repair::PacedApi;
use hookgate_repair::api::client::{ApiError, ErrorKind};
use hookgate_repair::api::{Endpoint, Registered, Wanted};
use hookgate_repair::webhooks::endpoint::{SourceUrl, lacking};
use reqwest::Url;

pub(super) struct Remote<'a> {
    loaded: &'a OneSource,
    api: PacedApi,
    url: SourceUrl,
    /// With the `url_key`.
    whole: Url,
}

impl<'a> Remote<'a> {
    /// Makes no request. Fails if the provider could not deliver to the source.
    pub(super) fn open(
        loaded: &'a OneSource,
        tunnels: &str,
        notes: &mut Vec<String>,
    ) -> Result<Self, Failure> {
        let OneSource {
            source, settings, ..
        } = loaded;
        let name = &source.name;
        let title = source.provider.title;
        if !source.enabled {
            return Err(Failure::no(format!(
                "[source.{name}] is disabled, so {title} would get 404"
            ))
            .advise("remove its `enabled = false`"));
        }
        // Other problems may come from the sections that were not loaded.
        let is_own = |sentence: &str| {
            [".repair", "`"]
                .iter()
                .any(|end| sentence.contains(&format!("`source.{name}{end}")))
        };
        let mut problems = settings.contradictions().into_iter();
        if let Some(problem) =
            problems.find(|it| it.severity == Severity::Error && is_own(&it.sentence))
        {
            return Err(Failure::no(problem.sentence));
        }
        let url = SourceUrl::new(source, &settings.server);
        let Some(whole) = url.whole().and_then(|whole| Url::parse(&whole).ok()) else {
            return Err(Failure::usage(format!(
                "{title} needs the gateway's public URL, which is not configured"
            ))
            .advise(format!(
                "add --public-url URL, or set `server.public_url`. {tunnels}"
            )));
        };
        let api_url = source
            .repair
            .as_ref()
            .and_then(|repair| repair.api_url.as_deref());
        let reach = reach(title, &whole, api_url);
        notes.extend(reach.map_err(|why| {
            Failure::no(why).advise(format!("give the gateway's public URL. {tunnels}"))
        })?);
        let api = hookgate_repair::open(
            source,
            settings,
            Resolver::for_operator_urls(&settings.outbound.allow, None),
        )
        .map_err(|why| Failure::no(format!("`source.{name}.repair`: {why}")))?;
        Ok(Self {
            loaded,
            api,
            url,
            whole,
        })
    }

    /// The source's endpoints. The first is the one to bring in line.
    pub(super) async fn own_endpoints(
        &self,
        notes: &mut Vec<String>,
    ) -> Result<Vec<Endpoint>, Failure> {
        let OneSource {
            source, settings, ..
        } = self.loaded;
        let listed = self.api.provider.endpoints().await;
        let mut all =
            listed.map_err(|error| self.failure("the endpoints can't be listed", &error))?;
        let repair = source.repair.as_ref();
        if let Some(id) = repair.and_then(|repair| repair.endpoint.as_deref()) {
            all.retain(|endpoint| endpoint.id == id);
            return Some(all).filter(|named| !named.is_empty()).ok_or_else(|| {
                Failure::no(format!("{} has no endpoint {id}", source.provider.title))
                    .advise("correct `repair.endpoint`, or remove it to have a new one created")
            });
        }
        let mut own: Vec<Endpoint> = all
            .extract_if(.., |endpoint| self.url.matches(&endpoint.url))
            .collect();
        if own.is_empty() {
            // The `url_key` may have been added, changed or removed.
            let any_key = SourceUrl::new(
                &Source {
                    url_key: None,
                    subpaths: true,
                    ..Source::clone(source)
                },
                &settings.server,
            );
            own.extend(all.extract_if(.., |endpoint| any_key.matches(&endpoint.url)));
        }
        own.sort_by_key(|endpoint| endpoint.disabled.is_some());
        let has_one_hook = repair.is_some_and(|it| {
            it.app_id.is_some() && it.repository.is_none() && it.organization.is_none()
        });
        for Endpoint { id, url, .. } in all.iter().filter(|_| own.is_empty()) {
            let Ok(url) = Url::parse(url) else { continue };
            let id = text(id);
            let origin = url.origin().ascii_serialization();
            if has_one_hook {
                return Err(Failure::no(format!(
                    "the App has only one hook, and that is in use for {origin}"
                ))
                .advise(format!("to move it here, set `repair.endpoint = {id}`")));
            }
            if format!("{}/", url.path()).contains(&format!("/in/{}/", source.name)) {
                notes.push(format!("the endpoint {id} has this source's path at {origin}: delete it if that host is no longer in use"));
            }
        }
        Ok(own)
    }

    /// What the first of `own`, or a new endpoint, should be like. The caller adds a secret of its choice.
    pub(super) fn wanted(
        &self,
        own: &[Endpoint],
        events: &[String],
        replaces_secret: bool,
        notes: &mut Vec<String>,
    ) -> Result<Wanted, Failure> {
        let events = match own {
            [] if events.is_empty() => {
                notes.push(
                    "no handler names its events yet, so the endpoint subscribes to all events"
                        .to_owned(),
                );
                vec!["*".to_owned()]
            }
            [] | [_] => events.to_vec(),
            several if replaces_secret => {
                let ids: Vec<String> = several.iter().map(|endpoint| text(&endpoint.id)).collect();
                return Err(Failure::no(format!(
                    "several endpoints have the source's URL: {}",
                    ids.join(", ")
                ))
                .advise("delete those that are not needed, or name one in `repair.endpoint`"));
            }
            // No event should be sent twice.
            [first, others @ ..] => self.lacking(events, first, others),
        };
        // Credentials or a query that somebody gave the endpoint are kept, unless the configuration has its own.
        let kept = own
            .first()
            .filter(|endpoint| self.url.matches(&endpoint.url) && !has_credentials(&self.whole));
        let url = kept.map_or_else(|| self.whole.to_string(), |endpoint| endpoint.url.clone());
        Ok(Wanted {
            url,
            events,
            secret: None,
            api_version: None,
            replaces_secret: replaces_secret && !own.is_empty(),
        })
    }

    /// The account's default API version. It is known after [`Self::own_endpoints`].
    pub(super) fn default_api_version(&self) -> Option<String> {
        self.api.provider.default_api_version()
    }

    pub(super) async fn register(
        &self,
        wanted: &Wanted,
        existing: Option<&Endpoint>,
    ) -> Result<Registered, Failure> {
        let Some(answer) = self.api.provider.register(wanted, existing).await else {
            return Err(Failure::no(format!(
                "hookgate can't create endpoints at {}",
                self.loaded.source.provider.title
            )));
        };
        let what = if existing.is_some() {
            "the endpoint can't be changed"
        } else {
            "the endpoint can't be created"
        };
        answer.map_err(|error| self.failure(what, &error))
    }

    /// After a failed request: whether an endpoint may have got a new secret all the same, as when only the answer was
    /// lost. `before` are the source's endpoints before the request.
    pub(super) async fn may_have_secret(&self, wanted: &Wanted, before: &[Endpoint]) -> bool {
        if wanted.replaces_secret && wanted.secret.is_some() {
            return true;
        }
        let is_new = |now: &Endpoint| {
            self.url.matches(&now.url) && before.iter().all(|before| before.id != now.id)
        };
        self.api
            .provider
            .endpoints()
            .await
            .map_or(true, |all| all.iter().any(is_new))
    }

    /// Deletes an endpoint whose place `new` has taken.
    pub(super) async fn remove(&self, old: &Endpoint, new: &Endpoint) -> Result<(), Failure> {
        match self.api.provider.remove(old).await {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                let what = format!(
                    "the endpoint {} and its secret are ready, but {} can't be deleted",
                    new.id, old.id
                );
                Err(self
                    .failure(&what, &error)
                    .advise("delete it at the provider, and reload the gateway"))
            }
            _ => Ok(()),
        }
    }

    /// Notes on what could not be done, such as events that the endpoint still lacks.
    pub(super) fn shortfalls(
        &self,
        events: &[String],
        endpoint: &Endpoint,
        others: &[Endpoint],
    ) -> Vec<String> {
        let remarks = self.api.provider.remarks().into_iter();
        let mut notes: Vec<String> = remarks
            .map(|it| self.masked(&format!("{}: {}", it.text, it.advice)))
            .collect();
        let mut lacking = self.lacking(events, endpoint, others);
        lacking.retain(|pattern| {
            !notes
                .iter()
                .any(|note| note.contains(&format!("\"{pattern}\"")))
        });
        if !lacking.is_empty() {
            let title = self.loaded.source.provider.title;
            notes.push(format!(
                "the endpoint does not get {}, which {title}'s API can't add to it",
                lacking.join(", ")
            ));
        }
        notes
    }

    fn lacking(&self, events: &[String], first: &Endpoint, others: &[Endpoint]) -> Vec<String> {
        let working = others
            .iter()
            .filter(|endpoint| endpoint.disabled.is_none())
            .chain([first]);
        let taken: Vec<String> = working
            .filter_map(|endpoint| endpoint.events.clone())
            .flatten()
            .collect();
        lacking(events, &taken, &self.loaded.source)
    }

    /// The URL without what is secret in it.
    pub(super) fn shown_url(&self) -> String {
        self.masked(&format!(
            "{}{}",
            self.whole.origin().ascii_serialization(),
            self.whole.path()
        ))
    }

    /// Makes the provider's words fit for a terminal. They may repeat the URL.
    pub(super) fn masked(&self, words: &str) -> String {
        let key = self.loaded.source.url_key.as_ref();
        text(&key.map_or_else(
            || words.to_owned(),
            |key| words.replace(key.expose(), "{url_key}"),
        ))
    }

    fn failure(&self, what: &str, error: &ApiError) -> Failure {
        let failure = Failure::no(self.masked(&format!("{what}: {error}")));
        // The error names `repair.token`, which may not be in the file yet.
        match self
            .loaded
            .source
            .repair
            .as_ref()
            .and_then(|repair| Some(repair.token.as_ref()?.reference()))
        {
            Some(Reference::Env(variable)) if error.kind() == ErrorKind::Credentials => {
                failure.advise(format!("the token was read from {variable}"))
            }
            _ => failure,
        }
    }
}

/// Fails if the provider certainly can't deliver to `url`, and returns a note if there is a doubt. The URL is not tried,
/// because the gateway need not run yet.
fn reach(title: &str, url: &Url, api_url: Option<&Url>) -> Result<Option<String>, String> {
    let host = url.host_str().unwrap_or_default();
    if is_public(host) {
        return Ok((url.scheme() == "http")
            .then(|| "the URL begins with http://, so webhooks travel unencrypted".into()));
    }
    match api_url.and_then(Url::host_str) {
        None | Some("api.github.com" | "api.stripe.com") => Err(format!(
            "{title} can't reach {host}, which is not on the internet"
        )),
        Some(_) => Ok(Some(format!(
            "{host} is not on the internet, so {title} reaches it only from the same network"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_server_of_ones_own_can_reach_a_private_address() {
        let own: Url = "https://git.example.com/api/v3".parse().unwrap();
        for private in [
            "http://localhost:8080",
            "https://10.0.0.7",
            "https://[::1]",
            "https://gateway",
            "https://a.local",
        ] {
            let url = private.parse().unwrap();
            assert!(reach("GitHub", &url, None).is_err(), "{private}");
            assert!(
                reach("GitHub", &url, Some(&own)).unwrap().is_some(),
                "{private}"
            );
        }
        assert_eq!(
            reach(
                "GitHub",
                &"https://hooks.example.com".parse().unwrap(),
                None
            ),
            Ok(None)
        );
    }
}
