//! What the comparison needs from a provider's API. Each file in `providers/` implements it.

pub mod client;
pub(crate) mod open;
pub(crate) mod relist;
pub(crate) mod timestamp;
pub(crate) mod unlisted;

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use chrono::{DateTime, Utc};
use hookgate_config::{Rate, RepairSettings};

use crate::api::client::{ApiError, Client, Response};

pub type ApiResult<T> = Result<T, ApiError>;

/// A provider whose events can be repaired.
#[derive(Debug)]
pub struct Kind {
    pub rules: hookgate_config::RepairRules,
    /// Makes no request.
    pub open: fn(&RepairSettings, Client) -> Box<dyn ProviderApi>,
}

/// What a provider's API can do, and how much of it.
#[derive(Debug, Clone, Copy)]
pub struct Abilities {
    /// How long the provider lists an event.
    pub(crate) keeps: Duration,
    /// How often it may be asked to send an event again. `None` if it can't.
    pub(crate) resends: Option<Rate>,
    /// Whether `fetch` gives what the webhook had.
    pub(crate) fetches: bool,
    /// How often it may be asked anything else.
    pub reads: Rate,
}

#[async_trait]
pub trait ProviderApi: Send + Sync {
    fn abilities(&self) -> Abilities;

    /// Sends an authenticated GET request to a URL of the API, for `api.object_url`.
    async fn get_url(&self, url: &str) -> ApiResult<Response>;

    /// Every webhook endpoint that the credentials can see, from all pages.
    async fn endpoints(&self) -> ApiResult<Vec<Endpoint>>;

    /// The source's endpoint as the options describe it, but for its URL. It stands in if the credentials may list only
    /// events.
    fn described(&self, _: &RepairSettings) -> Option<Endpoint> {
        None
    }

    /// The lists that together hold an endpoint's events, such as one for each connected account. Each has a cursor.
    async fn lists(&self, _: &Endpoint) -> ApiResult<Vec<String>> {
        Ok(vec![String::new()])
    }

    /// One page of a list. The pages may come in any order of time, repeat an event, and reach beyond the window.
    async fn page(&self, listing: Listing<'_>) -> ApiResult<Page>;

    /// The times in the window in which the provider neither sent nor listed events. It may read the list again, so ask
    /// only if events were missing or the endpoint is disabled.
    async fn pauses(&self, _: Listing<'_>) -> ApiResult<Vec<Pause>> {
        Ok(Vec::new())
    }

    /// Whether a list begins with its oldest event. This orders events that have the same time.
    fn lists_oldest_first(&self) -> bool {
        false
    }

    /// Whether each endpoint's list holds only what was sent to it. Otherwise all share the account's events.
    fn has_own_lists(&self) -> bool {
        false
    }

    /// Whether the provider tries a failed delivery again by itself.
    fn retries(&self) -> bool {
        true
    }

    /// Whether the account can turn the list off, so that an empty one proves nothing.
    fn may_list_nothing(&self) -> bool {
        false
    }

    /// Adds to the traces of a page's events what the list itself does not say. It may take a request for each.
    async fn trace(&self, _: Listing<'_>, _: Vec<&mut Listed>) -> ApiResult<()> {
        Ok(())
    }

    /// A second, longer limit on resends, beyond which events are fetched.
    fn resend_budget(&self) -> Option<Rate> {
        None
    }

    /// Asks the provider to send the webhook again.
    async fn resend(&self, _: &Endpoint, _: &Listed) -> ApiResult<EventResult<()>> {
        Ok(EventResult::Never(
            "the provider can't send an event again".into(),
        ))
    }

    /// Gets an event whose `webhook` was not listed, or not kept.
    async fn fetch(&self, _: &Endpoint, _: &Listed) -> ApiResult<EventResult<Webhook>> {
        Ok(EventResult::Never(
            "the provider's API does not give the event as it was sent".into(),
        ))
    }

    /// Creates an endpoint, or brings `existing` in line. `None` if hookgate can't do that at this provider.
    async fn register(
        &self,
        _: &Wanted,
        _existing: Option<&Endpoint>,
    ) -> Option<ApiResult<Registered>> {
        None
    }

    /// Deletes an endpoint. Does nothing if hookgate never needs to at this provider.
    async fn remove(&self, _: &Endpoint) -> ApiResult<()> {
        Ok(())
    }

    /// The account's default API version, if an earlier response has shown it. Makes no request.
    fn default_api_version(&self) -> Option<String> {
        None
    }

    /// The event patterns that `register` has left out on purpose. Each has a remark. Makes no request.
    fn left_out_events(&self) -> Vec<String> {
        Vec::new()
    }

    /// What the calls so far have noticed that operators must know. Makes no request.
    fn remarks(&self) -> Vec<Remark> {
        Vec::new()
    }
}

/// Something that did not stop the work, but that needs a decision.
#[derive(Debug, Clone)]
pub struct Remark {
    pub text: String,
    pub advice: String,
}

/// A webhook endpoint, as the provider has it.
#[derive(Debug, Clone, Default)]
pub struct Endpoint {
    pub id: String,
    /// Secret, because it may hold the source's `url_key` or a password.
    pub url: String,
    /// Why the provider sends nothing to it, in the provider's words.
    pub disabled: Option<String>,
    /// The event types that it subscribes to, as patterns over hookgate's types (`issues`, `issues.*`, `*`). `None` if
    /// the provider does not say.
    pub events: Option<Vec<String>>,
    pub created_at: Option<DateTime<Utc>>,
    /// When it was last edited, if the provider says.
    pub(crate) changed_at: Option<DateTime<Utc>>,
    /// Endpoints with the same scope choose from the same events.
    pub(crate) scope: u8,
    /// Whether only the options tell of it.
    pub(crate) is_described: bool,
    /// Up to this time it may have taken other types, so a list of that time must not leave them out.
    pub(crate) other_types_until: Option<DateTime<Utc>>,
    /// What else the provider's file needs to know of it, such as its API version.
    pub details: serde_json::Value,
}

#[derive(Debug, Clone, Copy)]
pub struct Listing<'a> {
    pub endpoint: &'a Endpoint,
    pub list: &'a str,
    /// Both ends are included.
    pub since: DateTime<Utc>,
    pub until: DateTime<Utc>,
    /// The `next` of the page before.
    pub page: Option<&'a str>,
}

pub struct Page {
    pub events: Vec<Listed>,
    /// Set while the window has more pages. It is stored, so it holds no credentials.
    pub next: Option<String>,
}

/// A time whose events can't be known.
#[derive(Debug, Clone)]
pub struct Pause {
    pub since: DateTime<Utc>,
    pub until: DateTime<Utc>,
    pub why: String,
}

/// An event in a provider's list. All but `webhook` and `trace` may be stored.
#[derive(Clone)]
pub struct Listed {
    /// The event's `dedup_key`, as verification would find it in the webhook.
    pub key: String,
    /// Its type, as verification would find it.
    pub event_type: Option<String>,
    /// When it happened, or was first sent.
    pub at: DateTime<Utc>,
    /// What `resend` and `fetch` need to find it, as text: ids can be too long for a double.
    pub(crate) handle: String,
    pub(crate) webhook: Option<Webhook>,
    pub(crate) trace: Trace,
}

/// The provider's record of an event's delivery. It has no `Debug`, because the URL may hold a key.
#[derive(Clone, Default)]
pub(crate) struct Trace {
    pub(crate) outcome: Outcome,
    /// Whether the list hints that a delivery is still tried. That proves nothing, but can save asking.
    pub(crate) is_pending: bool,
    /// Where it was sent.
    pub(crate) url: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Outcome {
    #[default]
    Unknown,
    /// It was for this endpoint, and has not been delivered.
    Failed,
    /// The same, for any of the account's endpoints.
    FailedSomewhere,
    /// It was delivered, or was for no endpoint.
    NoFailure,
}

impl Trace {
    /// The trace of an event that was for this endpoint.
    pub(crate) fn from_delivered(is_delivered: Option<bool>) -> Self {
        let outcome = is_delivered.map(|is_delivered| {
            if is_delivered {
                Outcome::NoFailure
            } else {
                Outcome::Failed
            }
        });
        Self {
            outcome: outcome.unwrap_or_default(),
            ..Self::default()
        }
    }
}

impl Listed {
    /// An event that is listed whole, and that the provider finds by its id.
    pub(crate) fn whole(
        id: String,
        event_type: Option<String>,
        at: DateTime<Utc>,
        webhook: Webhook,
    ) -> Self {
        Self {
            key: id.clone(),
            event_type,
            at,
            handle: id,
            webhook: Some(webhook),
            trace: Trace::default(),
        }
    }
}

/// An event as its webhook would have been, but for the signature. It has no `Debug`, because it holds a payload.
#[derive(Clone)]
pub struct Webhook {
    pub headers: Vec<(String, String)>,
    pub body: Bytes,
}

impl Webhook {
    pub(crate) fn json(body: impl Into<Bytes>) -> Self {
        Self {
            headers: vec![("content-type".to_owned(), "application/json".to_owned())],
            body: body.into(),
        }
    }
}

/// What came of asking for one event. A fault that concerns all events is an [`ApiError`].
pub enum EventResult<T> {
    Done(T),
    /// Not yet, for this reason. For example, the provider is still trying to deliver it.
    Later(String),
    Never(String),
}

/// The endpoint that a source needs.
pub struct Wanted {
    pub url: String,
    /// The patterns of the event types that handlers take.
    pub events: Vec<String>,
    /// For providers that let the caller choose the secret.
    pub secret: Option<secrecy::SecretString>,
    /// Whether an existing endpoint gets `secret` although it has one.
    pub replaces_secret: bool,
    /// The API version to pin a new endpoint to.
    pub api_version: Option<String>,
}

pub struct Registered {
    pub endpoint: Endpoint,
    /// The secret, if the provider has just made one. It may never show it again.
    pub secret: Option<secrecy::SecretString>,
    /// What was changed at the provider, as phrases. Empty if nothing was.
    pub changes: Vec<String>,
}
