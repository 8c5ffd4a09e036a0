//! Creates a source's hook at GitHub, or adds what it lacks.

use std::collections::BTreeSet;

use hookgate_base::condition::Pattern;
use hookgate_config::events;
use http::Method;
use secrecy::ExposeSecret;
use serde_json::{Map, Value, json};

use super::{GitHub, Hook, IMPLICIT_APP_EVENTS};
use crate::api::client::{ApiError, Response};
use crate::api::{Endpoint, ProviderApi, Registered, Wanted};

/// Further events that neither a repository's nor an organization's hook can subscribe to.
const OTHER_HOOK_EVENTS: &str = "cache_sync deployment_protection_rule deployment_review enterprise merge_group ping \
                              repository_dispatch sponsorship user workflow_dispatch";
/// The events that an organization's hook can subscribe to, and a repository's can't.
const ORGANIZATION_EVENTS: &str = "custom_property membership org_block organization organization_custom_property \
                                organization_custom_property_values personal_access_token_request projects_v2 \
                                projects_v2_item projects_v2_status_update team";

impl GitHub {
    pub(super) async fn create_or_update(
        &self,
        wanted: &Wanted,
        existing: Option<&Endpoint>,
    ) -> Result<Registered, ApiError> {
        let changes = match (&self.owner, existing) {
            (_, Some(hook)) => self.update(hook, wanted).await?,
            (Some(owner), None) => return self.create(owner, wanted).await,
            // An App has exactly one hook.
            (None, None) => self.update(&Endpoint::default(), wanted).await?,
        };
        let mut hooks = self.endpoints().await?.into_iter();
        let endpoint = hooks.find(|hook| existing.is_none_or(|existing| existing.id == hook.id));
        let endpoint =
            endpoint.ok_or_else(|| ApiError::unreadable("GitHub no longer lists the webhook"))?;
        Ok(Registered {
            endpoint,
            secret: None,
            changes,
        })
    }

    /// The names under which this hook subscribes to the events that match `patterns`. An App's can't be set by API.
    fn subscriptions(&self, patterns: &[String]) -> BTreeSet<String> {
        let Some(owner) = &self.owner else {
            return BTreeSet::new();
        };
        let of = |event_type: &str| event_type.split('.').next().unwrap_or_default().to_owned();
        let mut names: BTreeSet<String> = patterns.iter().map(|pattern| of(pattern)).collect();
        if names.contains("*") {
            return BTreeSet::from(["*".to_owned()]);
        }
        let patterns: Vec<Pattern> = patterns
            .iter()
            .filter_map(|pattern| pattern.parse().ok())
            .collect();
        let known = events::known("github");
        names.extend(
            known
                .iter()
                .filter(|name| patterns.iter().any(|it| it.matches(name)))
                .map(|name| of(name)),
        );
        let foreign = [
            IMPLICIT_APP_EVENTS,
            OTHER_HOOK_EVENTS,
            if owner.starts_with("/orgs/") {
                ""
            } else {
                ORGANIZATION_EVENTS
            },
        ];
        names.retain(|name| {
            !name.contains('*')
                && !foreign
                    .iter()
                    .flat_map(|all| all.split(' '))
                    .any(|it| it == name)
        });
        names
    }

    async fn write(
        &self,
        method: Method,
        path: &str,
        body: Value,
        wanted: &Wanted,
    ) -> Result<Response, ApiError> {
        let secret = wanted
            .secret
            .as_ref()
            .map_or("", |secret| secret.expose_secret());
        self.send(
            self.client
                .request(method, path)
                .json(&body)
                .hiding(secret)
                .hiding(&wanted.url),
        )
        .await
    }

    async fn create(&self, owner: &str, wanted: &Wanted) -> Result<Registered, ApiError> {
        let mut events = self.subscriptions(&wanted.events);
        if wanted.events.is_empty() {
            events.insert("*".to_owned());
        } else if events.is_empty() {
            return Err(ApiError::refused(
                "this webhook can't receive any of the events that your handlers subscribe to",
            )
            .advise("those events need the webhook of a GitHub App or an organization"));
        }
        let mut config = json!({ "url": wanted.url, "content_type": "json", "insecure_ssl": "0" });
        if let Some(secret) = &wanted.secret {
            config["secret"] = secret.expose_secret().into();
        }
        let body = json!({ "name": "web", "active": true, "events": events, "config": config });
        let hook = self
            .write(Method::POST, &format!("{owner}/hooks"), body, wanted)
            .await?
            .json()?;
        let changes = vec![format!(
            "created the hook for {}",
            Vec::from_iter(events).join(", ")
        )];
        Ok(Registered {
            endpoint: self.endpoint(hook),
            secret: None,
            changes,
        })
    }

    async fn update(&self, hook: &Endpoint, wanted: &Wanted) -> Result<Vec<String>, ApiError> {
        let path = self.path(hook);
        let mut changes = Vec::new();
        let mut has_secret = hook.details["has_secret"] == true;
        let events: Vec<String> =
            serde_json::from_value(hook.details["events"].clone()).unwrap_or_default();
        let mut added = Vec::from_iter(self.subscriptions(&wanted.events));
        added.retain(|name| !events.iter().any(|taken| taken == name || taken == "*"));
        changes.extend((!added.is_empty()).then(|| format!("added {}", added.join(", "))));
        changes.extend(
            hook.disabled
                .is_some()
                .then(|| "activated the hook".to_owned()),
        );
        if !changes.is_empty() {
            let events = if added == ["*"] {
                added
            } else {
                [events, added].concat()
            };
            let response = self
                .write(
                    Method::PATCH,
                    &path,
                    json!({ "active": true, "events": events }),
                    wanted,
                )
                .await?;
            // GitHub's description says that this may remove the secret.
            has_secret &= response
                .json::<Hook>()?
                .config
                .is_some_and(|config| config.secret.is_some());
        }
        let mut config = Map::new();
        if hook.url != wanted.url {
            config.insert("url".to_owned(), wanted.url.as_str().into());
            changes.push("set the URL".to_owned());
        }
        if let Some(secret) = wanted
            .secret
            .as_ref()
            .filter(|_| wanted.replaces_secret || !has_secret)
        {
            config.insert("secret".to_owned(), secret.expose_secret().into());
            changes.push("set the secret".to_owned());
        }
        if !config.is_empty() {
            self.write(
                Method::PATCH,
                &format!("{path}/config"),
                config.into(),
                wanted,
            )
            .await?;
        }
        Ok(changes)
    }
}
