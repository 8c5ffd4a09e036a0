//! Creates a source's endpoint at Stripe, or adds what it lacks.

use std::collections::{BTreeMap, BTreeSet};

use hookgate_base::condition::Pattern;
use hookgate_base::locked;
use hookgate_config::events;
use http::Method;
use serde_json::{Value, json};

use super::endpoints::endpoint;
use super::{DESTINATIONS, Details, ENDPOINTS, OPT_IN, Stripe, is_thin, send};
use crate::api::client::{ApiError, encoded};
use crate::api::{Endpoint, Registered, Wanted};

impl Stripe {
    pub(super) async fn create_or_update(
        &self,
        wanted: &Wanted,
        existing: Option<&Endpoint>,
    ) -> Result<Registered, ApiError> {
        let mut details = existing.map_or_else(|| self.fitting(wanted), Details::from_endpoint);
        let added = self.lacking(&details, wanted);
        details.types.extend(added.iter().cloned());
        // `*` covers every event type except those in `OPT_IN`, which must still be listed by name.
        if details.types.iter().any(|name| name == "*") {
            details
                .types
                .retain(|name| name == "*" || OPT_IN.contains(&name.as_str()));
        }
        // The API neither shows a secret again nor replaces one.
        match existing.filter(|_| !wanted.replaces_secret) {
            Some(endpoint) => self.update(endpoint, &details, &added, &wanted.url).await,
            None => self.create(details, &wanted.url).await,
        }
    }

    pub(super) async fn delete(&self, endpoint: &Endpoint) -> Result<(), ApiError> {
        send(self.request(
            Method::DELETE,
            &path(&Details::from_endpoint(endpoint), &endpoint.id),
            "",
        ))
        .await
        .map(drop)
    }

    /// Chooses the kind of endpoint to create. Thin events, whose types begin with `v1.` or `v2.`, need a v2 event
    /// destination, and have no API version.
    fn fitting(&self, wanted: &Wanted) -> Details {
        let is_thin =
            !wanted.events.is_empty() && wanted.events.iter().all(|pattern| is_thin(pattern));
        let of_accounts = !self.repair.accounts.is_empty();
        let types = Vec::from_iter(wanted.events.is_empty().then(|| "*".to_owned()));
        Details {
            is_thin,
            is_v2: is_thin,
            of_self: is_thin || !of_accounts,
            of_accounts,
            version: wanted.api_version.clone().filter(|_| !is_thin),
            types,
        }
    }

    /// The names to add. Stripe takes no pattern but `*`, and an endpoint gets either thin or snapshot events.
    fn lacking(&self, details: &Details, wanted: &Wanted) -> Vec<String> {
        let current = events::current("stripe");
        let mut names = BTreeSet::new();
        for pattern in wanted
            .events
            .iter()
            .filter_map(|text| text.parse::<Pattern>().ok())
        {
            if is_thin(pattern.as_str()) != details.is_thin {
                if pattern.as_str() != "*" {
                    locked(&self.left_out).insert(pattern.to_string());
                }
            } else if pattern.is_exact() || pattern.as_str() == "*" {
                names.insert(pattern.to_string());
            } else {
                let fits = |name: &&String| {
                    is_thin(name) == details.is_thin && !OPT_IN.contains(&name.as_str())
                };
                names.extend(
                    current
                        .iter()
                        .filter(fits)
                        .filter(|name| pattern.matches(name))
                        .cloned(),
                );
            }
        }
        let takes_all = names.contains("*") || details.types.iter().any(|name| name == "*");
        let is_implied = |name: &str| takes_all && name != "*" && !OPT_IN.contains(&name);
        names
            .into_iter()
            .filter(|name| !details.types.contains(name) && !is_implied(name))
            .collect()
    }

    /// <https://docs.stripe.com/api/webhook_endpoints/create>, <https://docs.stripe.com/api/v2/core/event-destinations/create>
    async fn create(&self, details: Details, url: &str) -> Result<Registered, ApiError> {
        let Details {
            is_thin,
            is_v2,
            of_self,
            of_accounts,
            version,
            types,
        } = details;
        if types.is_empty() {
            let error =
                ApiError::refused("the patterns match no event type that Stripe is known to send");
            return Err(error.advise("name the types with --events"));
        }
        let object = if is_v2 {
            let scopes = of_self
                .then_some("@self")
                .into_iter()
                .chain(of_accounts.then_some("@accounts"));
            let fields = json!({
                "name": "hookgate", "type": "webhook_endpoint", "webhook_endpoint": { "url": url },
                "event_payload": if is_thin { "thin" } else { "snapshot" }, "snapshot_api_version": version,
                "enabled_events": types, "events_from": of_accounts.then(|| scopes.collect::<Vec<_>>()),
                "include": ["webhook_endpoint.signing_secret", "webhook_endpoint.url"],
            });
            self.write(DESTINATIONS, fields, url).await?
        } else {
            let fields = json!({
                "description": "hookgate", "url": url, "enabled_events": types, "api_version": version,
                "connect": (!of_self).then_some(true),
            });
            self.write(ENDPOINTS, fields, url).await?
        };
        let endpoint = endpoint(&object, is_v2)?;
        let Some(secret) = object["secret"]
            .as_str()
            .or(object["webhook_endpoint"]["signing_secret"].as_str())
        else {
            let error = ApiError::unreadable(format!(
                "Stripe created {}, but did not show its secret",
                endpoint.id
            ));
            return Err(error.advise("copy the secret from Stripe's Dashboard"));
        };
        let mode = if object["livemode"] == true {
            "live"
        } else {
            "test"
        };
        let mut changes = vec![format!("created the endpoint in {mode} mode")];
        changes.extend(version.map(|version| format!("pinned it to the API version {version}")));
        Ok(Registered {
            endpoint,
            secret: Some(secret.into()),
            changes,
        })
    }

    async fn update(
        &self,
        old: &Endpoint,
        new: &Details,
        added: &[String],
        url: &str,
    ) -> Result<Registered, ApiError> {
        let path = path(new, &old.id);
        let moves = old.url != url;
        let enables = old.disabled.is_some();
        let mut fields = json!({ "enabled_events": (!added.is_empty()).then_some(&new.types) });
        if new.is_v2 {
            fields["webhook_endpoint"] = json!(moves.then(|| json!({ "url": url })));
        } else {
            (fields["url"], fields["disabled"]) =
                (json!(moves.then_some(url)), json!(enables.then_some(false)));
        }
        if !added.is_empty() || moves || (enables && !new.is_v2) {
            self.write(&path, fields, url).await?;
        }
        if enables && new.is_v2 {
            self.write(&format!("{path}/enable"), json!({}), url)
                .await?;
        }
        let changes = [
            (!added.is_empty()).then(|| format!("added {}", added.join(", "))),
            moves.then(|| "corrected the URL".to_owned()),
            enables.then(|| "enabled it".to_owned()),
        ];
        let url = url.to_owned();
        let events = Some(new.types.clone());
        let endpoint = Endpoint {
            url,
            disabled: None,
            events,
            details: json!(new),
            ..old.clone()
        };
        Ok(Registered {
            endpoint,
            secret: None,
            changes: changes.into_iter().flatten().collect(),
        })
    }

    /// Posts the fields that are not null. Every attempt has the same key, so a lost answer makes no second endpoint:
    /// <https://docs.stripe.com/api/idempotent_requests>.
    async fn write(&self, path: &str, fields: Value, url: &str) -> Result<Value, ApiError> {
        let fields: BTreeMap<_, _> = fields
            .as_object()
            .into_iter()
            .flatten()
            .filter(|(_, it)| !it.is_null())
            .collect();
        let text = |value: &Value| {
            value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned)
        };
        let mut form = Vec::new();
        for (name, value) in &fields {
            match value.as_array() {
                Some(items) => form.extend(
                    items
                        .iter()
                        .enumerate()
                        .map(|(at, it)| (format!("{name}[{at}]"), text(it))),
                ),
                None => form.push(((*name).clone(), text(value))),
            }
        }
        let key = hex::encode(rand::random::<[u8; 16]>());
        let request = self
            .request(Method::POST, path, "")
            .header("idempotency-key", &key)
            .hiding(url)
            .repeatable();
        let request = if path.starts_with("/v2") {
            request.json(&fields)
        } else {
            request.form(&form)
        };
        send(request).await?.json()
    }
}

fn path(details: &Details, id: &str) -> String {
    format!(
        "{}/{}",
        if details.is_v2 {
            DESTINATIONS
        } else {
            ENDPOINTS
        },
        encoded(id)
    )
}
