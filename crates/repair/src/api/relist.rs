//! Fetches events from a list that holds them whole, where the API can't get one by its id or allows few requests.
//!
//! The minute that begins with the event is listed again. Events are recovered oldest first, so the next ones are
//! usually on the pages that were just read, and cost no request.

use std::collections::HashMap;
use std::sync::Mutex;

use chrono::{DateTime, TimeDelta, Utc};
use hookgate_base::locked;

use crate::api::client::ApiError;
use crate::api::{Endpoint, EventResult, Listed, Listing, ProviderApi, Webhook};

const WINDOW: TimeDelta = TimeDelta::minutes(1);
/// Beyond this many bytes of payloads, earlier pages are dropped.
const MAX_CACHED_BYTES: usize = 32_000_000;

/// For a provider with one list.
#[derive(Default)]
pub(crate) struct Relisting(Mutex<Option<CachedWindow>>);

/// A window that is partly or wholly read.
struct CachedWindow {
    endpoint: String,
    since: DateTime<Utc>,
    until: DateTime<Utc>,
    next: Option<String>,
    webhooks: HashMap<String, Webhook>,
}

impl Relisting {
    pub(crate) async fn fetch(
        &self,
        api: &dyn ProviderApi,
        endpoint: &Endpoint,
        event: &Listed,
    ) -> Result<EventResult<Webhook>, ApiError> {
        let earlier = locked(&self.0)
            .take()
            .filter(|reading| reading.endpoint == endpoint.id);
        if let Some(mut reading) = earlier {
            // If reading on fails, the provider's cursor may have expired. Any other fault comes again below.
            if let Ok(Some(webhook)) = reading.find(api, endpoint, event).await {
                *locked(&self.0) = Some(reading);
                return Ok(EventResult::Done(webhook));
            }
        }
        let mut reading = CachedWindow {
            endpoint: endpoint.id.clone(),
            since: event.at,
            until: (event.at + WINDOW).min(Utc::now()).max(event.at),
            next: None,
            webhooks: HashMap::new(),
        };
        reading.read_page(api, endpoint).await?;
        let found = reading.find(api, endpoint, event).await?;
        *locked(&self.0) = Some(reading);
        Ok(found.map_or_else(
            || EventResult::Later("the provider no longer lists the event".into()),
            EventResult::Done,
        ))
    }

    /// Drops the payloads that nobody asked for.
    pub(crate) fn forget(&self) {
        *locked(&self.0) = None;
    }
}

impl CachedWindow {
    async fn find(
        &mut self,
        api: &dyn ProviderApi,
        endpoint: &Endpoint,
        event: &Listed,
    ) -> Result<Option<Webhook>, ApiError> {
        let is_within = (self.since..=self.until).contains(&event.at);
        while is_within && self.next.is_some() && !self.webhooks.contains_key(&event.key) {
            self.read_page(api, endpoint).await?;
        }
        Ok(self.webhooks.remove(&event.key))
    }

    async fn read_page(
        &mut self,
        api: &dyn ProviderApi,
        endpoint: &Endpoint,
    ) -> Result<(), ApiError> {
        let listing = Listing {
            endpoint,
            list: "",
            since: self.since,
            until: self.until,
            page: self.next.as_deref(),
        };
        let page = api.page(listing).await?;
        if page.next.is_some() && page.next == self.next {
            return Err(ApiError::unreadable(
                "the provider's list leads to the same page again",
            ));
        }
        if self
            .webhooks
            .values()
            .map(|webhook| webhook.body.len())
            .sum::<usize>()
            > MAX_CACHED_BYTES
        {
            self.webhooks.clear();
        }
        self.webhooks.extend(
            page.events
                .into_iter()
                .filter_map(|event| Some((event.key, event.webhook?))),
        );
        self.next = page.next;
        Ok(())
    }
}
