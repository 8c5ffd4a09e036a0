//! Chargebee lists a site's events whole, and its API can't send one again:
//! <https://apidocs.chargebee.com/docs/api/events>.
//!
//! - An endpoint says which version of the API its webhooks have, and whether they hold cards. Without
//!   `enabled_events`, it takes every type: <https://apidocs.chargebee.com/docs/api/webhook_endpoints>.
//! - A request to Chargebee can ask that its events cause no webhook. They are listed all the same, as `skipped`.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use hookgate_config::{Rate, RepairSettings, Secret};
use serde::Deserialize;
use serde_json::json;
use serde_json::value::{RawValue, to_raw_value};

use crate::api::client::{ApiError, Client, ErrorKind, Request, Response};
use crate::api::relist::Relisting;
use crate::api::unlisted;
use crate::api::{
    Abilities, ApiResult, Endpoint, EventResult, Kind, Listed, Listing, Page, ProviderApi, Trace,
    Webhook,
};

pub(super) const KIND: Kind = Kind {
    rules: hookgate_config::repair::providers::CHARGEBEE,
    open,
};

/// The time for which Chargebee's own pages show an event. None is published for the API.
const EVENT_RETENTION: Duration = Duration::from_secs(90 * 86_400);
/// Half of the smallest plan's limit, which the site's other clients share:
/// <https://support.chargebee.com/support/solutions/articles/250853>.
const READS: Rate = Rate {
    jobs: 75,
    per: Duration::from_secs(60),
};
/// How long a limit lasts, if the response does not say.
const LIMIT_LASTS: Duration = Duration::from_secs(60);

fn open(settings: &RepairSettings, client: Client) -> Box<dyn ProviderApi> {
    // Chargebee's documentation gives the address with a version, but each endpoint has its own.
    let written = settings
        .api_url
        .as_ref()
        .map_or("", |url| url.as_str().trim_end_matches('/'));
    let root = ["/api/v1", "/api/v2", "/api"]
        .iter()
        .find_map(|end| written.strip_suffix(end))
        .unwrap_or_default();
    Box::new(Chargebee {
        client,
        key: settings.token.clone(),
        root: root.to_owned(),
        relisting: Relisting::default(),
    })
}

struct Chargebee {
    client: Client,
    key: Option<Secret>,
    /// What comes before `/api`, or nothing if that is the client's address.
    root: String,
    relisting: Relisting,
}

#[derive(Deserialize)]
struct List<T> {
    list: Vec<T>,
    next_offset: Option<String>,
}

#[derive(Deserialize)]
struct EndpointEntry {
    webhook_endpoint: WebhookEndpoint,
}

#[derive(Deserialize)]
struct WebhookEndpoint {
    id: String,
    url: String,
    disabled: Option<bool>,
    api_version: Option<String>,
    send_card_resource: Option<bool>,
    enabled_events: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct ListItem<T> {
    event: T,
}

#[derive(Deserialize)]
struct Event {
    id: String,
    #[serde(with = "chrono::serde::ts_seconds")]
    occurred_at: DateTime<Utc>,
    event_type: Option<String>,
    webhook_status: Option<String>,
    webhooks: Option<Vec<Call>>,
}

#[derive(Deserialize)]
struct Call {
    id: String,
    webhook_status: Option<String>,
}

impl Event {
    fn trace(&self, endpoint: &Endpoint) -> Trace {
        let call = self
            .webhooks
            .iter()
            .flatten()
            .find(|call| call.id == endpoint.id);
        Trace::from_delivered(match call.and_then(|call| call.webhook_status.as_deref()) {
            Some("succeeded") => Some(true),
            Some("scheduled" | "re_scheduled" | "failed" | "rate_limited") => Some(false),
            _ => None,
        })
    }

    /// Whether Chargebee never meant to send it there. Whether a call succeeded makes no difference.
    fn was_withheld_from(&self, endpoint: &Endpoint) -> bool {
        match self
            .webhooks
            .iter()
            .flatten()
            .find(|call| call.id == endpoint.id)
        {
            Some(call) => {
                matches!(
                    call.webhook_status.as_deref(),
                    Some("skipped" | "not_applicable" | "not_configured")
                )
            }
            None => self.webhook_status.as_deref() == Some("skipped"),
        }
    }
}

/// Returns `None` if the event has no card.
fn without_card(event: &RawValue) -> Option<String> {
    let mut fields: BTreeMap<String, &RawValue> = serde_json::from_str(event.get()).ok()?;
    let mut content: BTreeMap<String, &RawValue> =
        serde_json::from_str(fields.remove("content")?.get()).ok()?;
    content.remove("card")?;
    let content = to_raw_value(&content).ok()?;
    fields.insert("content".to_owned(), &content);
    serde_json::to_string(&fields).ok()
}

impl Chargebee {
    fn list(&self, path: &str, offset: Option<&str>) -> Request<'_> {
        let key = self.key.as_ref().map_or("", Secret::expose);
        self.client
            .get(format!("{}/api/{path}", self.root))
            .basic(key, "")
            .query("limit", 100)
            .cursor("offset", offset)
    }
}

/// <https://apidocs.chargebee.com/docs/api/error-handling>
async fn send(request: Request<'_>) -> Result<Response, ApiError> {
    request.send().await.map_err(|error| match error.kind() {
        ErrorKind::Credentials => {
            error.advise("`repair.token` must be a current key of this site, live or test")
        }
        ErrorKind::Forbidden => {
            error.advise("`repair.token` must be allowed to read events and webhook endpoints")
        }
        ErrorKind::NotFound => error.advise("check `repair.site`"),
        ErrorKind::Limited if error.retry_after().is_none() => error.limited_for(LIMIT_LASTS),
        _ => error,
    })
}

#[async_trait]
impl ProviderApi for Chargebee {
    fn abilities(&self) -> Abilities {
        Abilities {
            keeps: EVENT_RETENTION,
            resends: None,
            fetches: true,
            reads: READS,
        }
    }

    async fn get_url(&self, url: &str) -> ApiResult<Response> {
        let key = self.key.as_ref().map_or("", Secret::expose);
        self.client.get(url).basic(key, "").send().await
    }

    async fn endpoints(&self) -> ApiResult<Vec<Endpoint>> {
        self.relisting.forget();
        let mut endpoints = Vec::new();
        let mut offset = None::<String>;
        loop {
            let response = send(self.list("v2/webhook_endpoints", offset.as_deref())).await;
            let response = response.map_err(|error| {
                unlisted::or_set(error, "`repair.endpoint` and `repair.events`")
            })?;
            let page: List<EndpointEntry> = response.json()?;
            endpoints.extend(page.list.into_iter().map(|EndpointEntry { webhook_endpoint: endpoint }| {
                let types = endpoint.enabled_events.filter(|types| !types.is_empty());
                Endpoint {
                    id: endpoint.id,
                    url: endpoint.url,
                    disabled: (endpoint.disabled == Some(true)).then(|| "disabled".to_owned()),
                    events: Some(types.unwrap_or_else(|| vec!["*".to_owned()])),
                    details: json!({ "version": endpoint.api_version, "cards": endpoint.send_card_resource }),
                    ..Endpoint::default()
                }
            }));
            offset = page
                .next_offset
                .filter(|next| !next.is_empty() && Some(next) != offset.as_ref());
            if offset.is_none() {
                return Ok(endpoints);
            }
        }
    }

    fn described(&self, repair: &RepairSettings) -> Option<Endpoint> {
        unlisted::described(repair, false)
    }

    async fn page(&self, listing: Listing<'_>) -> ApiResult<Page> {
        let endpoint = listing.endpoint;
        let details = &listing.endpoint.details;
        let start = listing.since.timestamp() - 1;
        let end = listing.until.timestamp() + 1;
        let request = if details["version"] == "v1" {
            // <https://apidocs.chargebee.com/docs/api/v1/events>
            self.list("v1/events", listing.page)
                .query("start_time", start)
                .query("end_time", end)
        } else {
            let request = self
                .list("v2/events", listing.page)
                .query("sort_by[desc]", "occurred_at");
            request.query("occurred_at[between]", format!("[{start},{end}]"))
        };
        let response = send(request).await?;
        let (page, whole): (List<ListItem<Event>>, List<ListItem<&RawValue>>) =
            (response.json()?, response.json()?);
        let entries = page
            .list
            .into_iter()
            .zip(whole.list)
            .map(|(entry, whole)| (entry.event, whole.event));
        let events = entries
            .filter(|(event, _)| !event.was_withheld_from(endpoint))
            .map(|(event, body)| {
                let reduced = if details["cards"] == false {
                    without_card(body)
                } else {
                    None
                };
                let webhook = Webhook::json(reduced.unwrap_or_else(|| body.get().to_owned()));
                Listed {
                    trace: event.trace(endpoint),
                    ..Listed::whole(event.id, event.event_type, event.occurred_at, webhook)
                }
            });
        Ok(Page {
            events: events.collect(),
            next: page.next_offset.filter(|offset| !offset.is_empty()),
        })
    }

    async fn fetch(&self, endpoint: &Endpoint, event: &Listed) -> ApiResult<EventResult<Webhook>> {
        self.relisting.fetch(self, endpoint, event).await
    }
}
