//! WorkOS lists an environment's events whole, and can't send one again: <https://workos.com/docs/reference/events>.
//!
//! - The ids are those of the webhooks, and one request may span 30 days:
//!   <https://workos.com/docs/events/data-syncing/events-api>.
//! - A request must name the event types, and may have a start or a cursor but not both.
//! - The API key decides between staging and production.

use std::time::Duration;

use async_trait::async_trait;
use chrono::TimeDelta;
use hookgate_config::{Rate, RepairSettings, Secret};
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::api::client::{Client, Request, Response};
use crate::api::relist::Relisting;
use crate::api::timestamp::Timestamp;
use crate::api::unlisted;
use crate::api::{
    Abilities, ApiResult, Endpoint, EventResult, Kind, Listed, Listing, Page, ProviderApi, Webhook,
};

pub(super) const KIND: Kind = Kind {
    rules: hookgate_config::repair::providers::WORKOS,
    open,
};

/// A little less than 30 days, so that a request never begins too early by the time it arrives.
const EVENT_RETENTION: Duration = Duration::from_secs(30 * 86_400 - 600);

fn open(settings: &RepairSettings, client: Client) -> Box<dyn ProviderApi> {
    Box::new(Workos {
        client,
        key: settings.token.clone(),
        relisting: Relisting::default(),
    })
}

struct Workos {
    client: Client,
    key: Option<Secret>,
    relisting: Relisting,
}

#[derive(Deserialize)]
struct List<T> {
    data: Vec<T>,
    list_metadata: Cursors,
}

#[derive(Deserialize)]
struct Cursors {
    after: Option<String>,
}

impl<T> List<T> {
    /// A cursor is also a place to poll from, so an empty page ends the list whatever its cursor.
    fn next(&self) -> Option<String> {
        self.list_metadata
            .after
            .clone()
            .filter(|after| !after.is_empty() && !self.data.is_empty())
    }
}

#[derive(Deserialize)]
struct WebhookEndpoint {
    id: String,
    endpoint_url: String,
    status: Option<String>,
    events: Vec<String>,
    created_at: Option<Timestamp>,
    updated_at: Option<Timestamp>,
}

#[derive(Deserialize)]
struct Event {
    id: String,
    event: String,
    created_at: Timestamp,
}

impl Workos {
    fn list(&self, path: &str, after: Option<&str>) -> Request<'_> {
        let key = self.key.as_ref().map_or("", Secret::expose);
        self.client
            .get(path)
            .bearer(key)
            .query("limit", 100)
            .query("order", "asc")
            .cursor("after", after)
    }
}

#[async_trait]
impl ProviderApi for Workos {
    fn lists_oldest_first(&self) -> bool {
        true
    }

    fn abilities(&self) -> Abilities {
        // A fifth of what an IP address may send: <https://workos.com/docs/reference/rate-limits>.
        Abilities {
            keeps: EVENT_RETENTION,
            resends: None,
            fetches: true,
            reads: Rate {
                jobs: 20,
                per: Duration::from_secs(1),
            },
        }
    }

    async fn get_url(&self, url: &str) -> ApiResult<Response> {
        let key = self.key.as_ref().map_or("", Secret::expose);
        self.client.get(url).bearer(key).send().await
    }

    /// `WebhookEndpointsController_list` in <https://github.com/workos/openapi-spec>
    async fn endpoints(&self) -> ApiResult<Vec<Endpoint>> {
        self.relisting.forget();
        let mut endpoints = Vec::new();
        let mut after = None::<String>;
        loop {
            let response = self
                .list("/webhook_endpoints", after.as_deref())
                .send()
                .await;
            let response = response.map_err(|error| {
                unlisted::or_set(error, "`repair.endpoint` and `repair.events`")
            })?;
            let page: List<WebhookEndpoint> = response.json()?;
            after = page.next().filter(|next| Some(next) != after.as_ref());
            endpoints.extend(page.data.into_iter().map(|endpoint| Endpoint {
                id: endpoint.id,
                url: endpoint.endpoint_url,
                disabled: endpoint.status.filter(|status| status != "enabled"),
                events: Some(endpoint.events),
                created_at: endpoint.created_at.map(|at| at.0),
                changed_at: endpoint.updated_at.map(|at| at.0),
                ..Endpoint::default()
            }));
            if after.is_none() {
                return Ok(endpoints);
            }
        }
    }

    fn described(&self, repair: &RepairSettings) -> Option<Endpoint> {
        unlisted::described(repair, false)
    }

    async fn page(&self, listing: Listing<'_>) -> ApiResult<Page> {
        let Some(types) = listing
            .endpoint
            .events
            .as_ref()
            .filter(|types| !types.is_empty())
        else {
            return Ok(Page {
                events: Vec::new(),
                next: None,
            });
        };
        let mut request = self
            .list("/events", listing.page)
            .query("events", types.join(","));
        if listing.page.is_none() {
            // The range excludes its ends.
            let second = TimeDelta::seconds(1);
            request = request
                .query("range_start", Timestamp(listing.since - second))
                .query("range_end", Timestamp(listing.until + second));
        }
        let response = request.send().await?;
        let (list, whole): (List<Event>, List<&RawValue>) = (response.json()?, response.json()?);
        // A cursor knows no range, and would lead on to the newest event.
        let next = list.next().filter(|_| {
            list.data
                .iter()
                .any(|event| event.created_at.0 <= listing.until)
        });
        let events = list.data.into_iter().zip(whole.data).map(|(event, body)| {
            Listed::whole(
                event.id,
                Some(event.event),
                event.created_at.0,
                Webhook::json(body.get().to_owned()),
            )
        });
        Ok(Page {
            events: events.collect(),
            next,
        })
    }

    async fn fetch(&self, endpoint: &Endpoint, event: &Listed) -> ApiResult<EventResult<Webhook>> {
        // The endpoint may have given up the type since the event was listed.
        let mut types = endpoint.events.clone().unwrap_or_default();
        let given_up = event.event_type.clone().filter(|own| !types.contains(own));
        types.extend(given_up);
        let endpoint = Endpoint {
            id: endpoint.id.clone(),
            events: Some(types),
            ..Endpoint::default()
        };
        self.relisting.fetch(self, &endpoint, event).await
    }
}
