//! Square lists an application's events whole for 28 days, and can't send one again:
//! <https://developer.squareup.com/docs/events-api/overview>.
//!
//! - Only the application's personal access token is accepted, and no seller's OAuth token.
//! - Events are listed only if they happened after `PUT /v2/events/enable`, and nothing tells whether that was called:
//!   <https://developer.squareup.com/reference/square/events-api/enable-events>.
//! - A listed event has the application's API version, which may differ from the subscription's.

use std::sync::Mutex;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use chrono::TimeDelta;
use hookgate_base::locked;
use hookgate_config::{Rate, RepairSettings, Secret};
use http::Method;
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;
use tokio::time::Instant;

use crate::api::client::{ApiError, Client, ErrorKind, Request, Response};
use crate::api::relist::Relisting;
use crate::api::timestamp::Timestamp;
use crate::api::{
    Abilities, ApiResult, Endpoint, EventResult, Kind, Listed, Listing, Page, ProviderApi, Remark,
    Webhook,
};

pub(super) const KIND: Kind = Kind {
    rules: hookgate_config::repair::providers::SQUARE,
    open,
};

const VERSION: &str = "2026-09-16";
const SANDBOX: &str = "connect.squareupsandbox.com";
/// A little less than 28 days, so that a search never begins too early by the time it arrives.
const EVENT_RETENTION: Duration = Duration::from_secs(28 * 86_400 - 600);
/// How soon an empty list is again taken as a sign that events were disabled.
const ENABLE_EVERY: Duration = Duration::from_secs(3600);

fn open(settings: &RepairSettings, client: Client) -> Box<dyn ProviderApi> {
    let is_sandbox = settings
        .api_url
        .as_ref()
        .is_some_and(|url| url.host_str() == Some(SANDBOX));
    Box::new(Square {
        client,
        token: settings.token.clone(),
        environment: if is_sandbox { "Sandbox" } else { "Production" },
        enabled_at: Mutex::default(),
        not_enabled: Mutex::default(),
        relisting: Relisting::default(),
    })
}

struct Square {
    client: Client,
    token: Option<Secret>,
    environment: &'static str,
    enabled_at: Mutex<Option<Instant>>,
    /// Why events could not be enabled, until a search finds one.
    not_enabled: Mutex<Option<String>>,
    relisting: Relisting,
}

/// Square leaves out a list that is empty.
#[derive(Deserialize)]
struct Subscriptions {
    subscriptions: Option<Vec<Subscription>>,
    cursor: Option<String>,
}

#[derive(Deserialize)]
struct Subscription {
    id: String,
    enabled: Option<bool>,
    event_types: Option<Vec<String>>,
    notification_url: Option<String>,
    created_at: Option<Timestamp>,
    updated_at: Option<Timestamp>,
}

#[derive(Deserialize)]
struct Found<T> {
    events: Option<Vec<T>>,
    metadata: Option<Vec<Metadata>>,
    cursor: Option<String>,
}

#[derive(Deserialize)]
struct Event {
    event_id: String,
    r#type: Option<String>,
    created_at: Timestamp,
}

#[derive(Deserialize)]
struct Metadata {
    event_id: Option<String>,
    api_version: Option<String>,
}

#[derive(Deserialize)]
struct Errors {
    errors: Option<Vec<serde::de::IgnoredAny>>,
}

fn is_refusal(error: &ApiError) -> bool {
    matches!(
        error.kind(),
        ErrorKind::Refused | ErrorKind::Forbidden | ErrorKind::NotFound
    )
}

impl Square {
    async fn send(&self, request: Request<'_>) -> Result<Response, ApiError> {
        let token = self.token.as_ref().map_or("", Secret::expose);
        let sent = request
            .bearer(token)
            .header("square-version", VERSION)
            .send()
            .await;
        let response = sent.map_err(|error| match error.kind() {
            ErrorKind::Credentials | ErrorKind::Forbidden => error.advise(format!(
                "`repair.token` must be the application's current personal access token, not an OAuth token, and one \
                 of the sandbox needs `api_url = \"https://{SANDBOX}\"`"
            )),
            _ => error,
        })?;
        // A response with errors has no list, and so would pass for an empty one.
        if response
            .json::<Errors>()
            .is_ok_and(|body| body.errors.is_some_and(|errors| !errors.is_empty()))
        {
            let why = "Square answered with errors instead of a result: see the application's API logs at Square";
            return Err(ApiError::new(ErrorKind::Unavailable, why));
        }
        Ok(response)
    }

    /// <https://developer.squareup.com/reference/square/events-api/search-events>
    async fn search(&self, listing: Listing<'_>) -> Result<Page, ApiError> {
        // Square does not say whether the ends are included.
        let second = TimeDelta::seconds(1);
        let range = json!({ "start_at": Timestamp(listing.since - second), "end_at": Timestamp(listing.until + second) });
        let mut body = json!({
            "limit": 100,
            "query": { "filter": { "created_at": range }, "sort": { "field": "DEFAULT", "order": "DESC" } },
        });
        if let Some(cursor) = listing.page {
            body["cursor"] = cursor.into();
        }
        let response = self
            .send(self.client.post("/v2/events").json(&body).repeatable())
            .await?;
        let (found, whole): (Found<Event>, Found<&RawValue>) = (response.json()?, response.json()?);
        let metadata = found.metadata.unwrap_or_default();
        let events = found
            .events
            .into_iter()
            .flatten()
            .zip(whole.events.into_iter().flatten())
            .map(|(event, body)| {
                let about = metadata
                    .iter()
                    .find(|about| about.event_id.as_ref() == Some(&event.event_id));
                let headers = [
                    ("content-type", Some("application/json")),
                    ("square-environment", Some(self.environment)),
                    ("square-subscription-id", Some(listing.endpoint.id.as_str())),
                    (
                        "square-version",
                        about.and_then(|about| about.api_version.as_deref()),
                    ),
                ];
                let headers = headers
                    .into_iter()
                    .filter_map(|(name, value)| Some((name.to_owned(), value?.to_owned())));
                let webhook = Webhook {
                    headers: headers.collect(),
                    body: Bytes::from(body.get().to_owned()),
                };
                Listed::whole(event.event_id, event.r#type, event.created_at.0, webhook)
            });
        Ok(Page {
            events: events.collect(),
            next: found.cursor.filter(|cursor| !cursor.is_empty()),
        })
    }

    /// Whether a search that ended like this may have found events disabled.
    fn may_be_disabled(&self, first: &Result<Page, ApiError>) -> bool {
        let found_nothing = match first {
            Ok(page) => page.events.is_empty() && page.next.is_none(),
            Err(error) => is_refusal(error),
        };
        found_nothing && locked(&self.enabled_at).is_none_or(|at| at.elapsed() > ENABLE_EVERY)
    }
}

#[async_trait]
impl ProviderApi for Square {
    fn abilities(&self) -> Abilities {
        // Square publishes no limit. It answers 429, and the application's own requests count too.
        Abilities {
            keeps: EVENT_RETENTION,
            resends: None,
            fetches: true,
            reads: Rate {
                jobs: 10,
                per: Duration::from_secs(1),
            },
        }
    }

    async fn get_url(&self, url: &str) -> ApiResult<Response> {
        self.send(self.client.get(url)).await
    }

    /// <https://developer.squareup.com/reference/square/webhook-subscriptions-api/list-webhook-subscriptions>
    async fn endpoints(&self) -> ApiResult<Vec<Endpoint>> {
        self.relisting.forget();
        let mut endpoints = Vec::new();
        let mut cursor = None::<String>;
        loop {
            let request = self
                .client
                .get("/v2/webhooks/subscriptions")
                .query("include_disabled", true);
            let page: Subscriptions = self
                .send(request.cursor("cursor", cursor.as_deref()))
                .await?
                .json()?;
            endpoints.extend(
                page.subscriptions
                    .into_iter()
                    .flatten()
                    .map(|subscription| Endpoint {
                        id: subscription.id,
                        url: subscription.notification_url.unwrap_or_default(),
                        disabled: (subscription.enabled == Some(false))
                            .then(|| "disabled".to_owned()),
                        events: Some(subscription.event_types.unwrap_or_default()),
                        created_at: subscription.created_at.map(|at| at.0),
                        changed_at: subscription.updated_at.map(|at| at.0),
                        ..Endpoint::default()
                    }),
            );
            cursor = page
                .cursor
                .filter(|next| !next.is_empty() && Some(next) != cursor.as_ref());
            if cursor.is_none() {
                return Ok(endpoints);
            }
        }
    }

    fn may_list_nothing(&self) -> bool {
        true
    }

    async fn page(&self, listing: Listing<'_>) -> ApiResult<Page> {
        let found = self.search(listing).await;
        if found.as_ref().is_ok_and(|page| !page.events.is_empty()) {
            *locked(&self.not_enabled) = None;
        }
        if listing.page.is_some() || !self.may_be_disabled(&found) {
            return found;
        }
        // They may be enabled already, so a refusal does not stop the comparison.
        let refusal = match self
            .send(self.client.request(Method::PUT, "/v2/events/enable"))
            .await
        {
            Err(error) if !is_refusal(&error) => return Err(error),
            answer => answer.err().map(|error| error.advise("").to_string()),
        };
        *locked(&self.not_enabled) = refusal;
        *locked(&self.enabled_at) = Some(Instant::now());
        match found {
            Ok(empty) => Ok(empty),
            Err(_) => self.search(listing).await,
        }
    }

    async fn fetch(&self, endpoint: &Endpoint, event: &Listed) -> ApiResult<EventResult<Webhook>> {
        self.relisting.fetch(self, endpoint, event).await
    }

    fn remarks(&self) -> Vec<Remark> {
        let remark = |why: &String| {
            Remark {
            text: format!("Square lists no events, and they could not be enabled: {why}"),
            advice: "if they are not enabled already, none can be recovered: call `PUT /v2/events/enable`".to_owned(),
        }
        };
        locked(&self.not_enabled).iter().map(remark).collect()
    }
}
