//! What the comparison needs from a provider's API. Each file in `providers/` implements it.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use chrono::{DateTime, Utc};
use futures_util::future::BoxFuture;

use super::client::{ApiError, Client};
use hookgate_config::{Rate, RepairSettings};

pub type Answer<'a, T> = BoxFuture<'a, Result<T, ApiError>>;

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

pub trait ProviderApi: Send + Sync {
    fn abilities(&self) -> Abilities;

    /// Every webhook endpoint that the credentials can see, from all pages.
    fn endpoints(&self) -> Answer<'_, Vec<Endpoint>>;

    /// The source's endpoint as the options describe it, but for its URL. It stands in if the credentials may list only
    /// events.
    fn described(&self) -> Option<Endpoint> {
        None
    }

    /// The lists that together hold an endpoint's events, such as one for each connected account. Each has a cursor.
    fn lists<'a>(&'a self, _: &'a Endpoint) -> Answer<'a, Vec<String>> {
        Box::pin(async { Ok(vec![String::new()]) })
    }

    /// One page of a list. The pages may come in any order of time, repeat an event, and reach beyond the window.
    fn page<'a>(&'a self, listing: Listing<'a>) -> Answer<'a, Page>;

    /// The times in the window in which the provider neither sent nor listed events. It may read the list again, so ask
    /// only if events were missing or the endpoint is disabled.
    fn pauses<'a>(&'a self, _: Listing<'a>) -> Answer<'a, Vec<Pause>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// What the provider's clock may show now, by the `Date` of its last answer. Makes no request.
    fn clock(&self) -> Option<Range<DateTime<Utc>>> {
        None
    }

    /// Whether a list begins with its oldest event. This orders events that have the same time.
    fn lists_oldest_first(&self) -> bool {
        false
    }

    /// How long a resend would have to wait for its turn.
    fn resend_wait(&self) -> Duration {
        Duration::ZERO
    }

    /// Asks the provider to send the webhook again.
    fn resend<'a>(&'a self, _: &'a Endpoint, _: &'a Listed) -> Answer<'a, Asked<()>> {
        Box::pin(async { Ok(Asked::Never("the provider can't send an event again".into())) })
    }

    /// Gets an event whose `webhook` was not listed, or not kept.
    fn fetch<'a>(&'a self, _: &'a Endpoint, _: &'a Listed) -> Answer<'a, Asked<Webhook>> {
        Box::pin(async { Ok(Asked::Never("the provider's API does not give the event as it was sent".into())) })
    }

    /// Creates an endpoint, or brings `existing` in line. `None` if hookgate can't do that at this provider.
    fn register<'a>(&'a self, _: &'a Wanted, _existing: Option<&'a Endpoint>) -> Option<Answer<'a, Registered>> {
        None
    }

    /// Deletes an endpoint. `None` if hookgate never needs to at this provider.
    fn remove<'a>(&'a self, _: &'a Endpoint) -> Option<Answer<'a, ()>> {
        None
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
    /// Whether its lists hold only what was sent to it. Otherwise the comparison leaves out the other types.
    pub(crate) has_own_list: bool,
    pub created_at: Option<DateTime<Utc>>,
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

/// An event in a provider's list. All but `webhook` may be stored.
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
}

/// An event as its webhook would have been, but for the signature. It has no `Debug`, because it holds a payload.
#[derive(Clone)]
pub struct Webhook {
    pub headers: Vec<(String, String)>,
    pub body: Bytes,
}

/// What came of asking for one event. A fault that concerns all events is an [`ApiError`].
pub enum Asked<T> {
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
}

pub struct Registered {
    pub endpoint: Endpoint,
    /// The secret, if the provider has just made one. It may never show it again.
    pub secret: Option<secrecy::SecretString>,
    /// What was changed at the provider, as phrases. Empty if nothing was.
    pub changes: Vec<String>,
}
