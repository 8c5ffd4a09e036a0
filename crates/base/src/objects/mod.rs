//! The interface for reading objects from a provider's API. `hookgate-repair` implements it, and the engine, the state
//! table and backfill use it.

pub mod event_types;
pub mod stripe;

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use chrono::{DateTime, Utc};
pub use futures_util::future::BoxFuture;
use hookgate_providers::{Object, element};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::value::RawValue;
use uuid::Uuid;

/// Reads objects for all sources. `source` is the name of a source or an endpoint. A reader stays valid across reloads.
pub trait ObjectReader: fmt::Debug + Send + Sync {
    /// Reads the current state of one object, with all items of its nested lists.
    fn get<'a>(
        &'a self,
        source: &'a str,
        object: &'a ObjectRef,
        priority: Priority,
    ) -> BoxFuture<'a, Result<Fetched, FetchError>>;

    /// Reads one page of the Stripe objects of type `kind`, with [`Priority::Background`].
    fn list<'a>(
        &'a self,
        source: &'a str,
        kind: &'a str,
        scope: &'a Scope,
        cursor: Option<&'a str>,
    ) -> BoxFuture<'a, Result<ObjectPage, FetchError>>;

    /// The values of [`Scope::livemode`] for which a Stripe source has an API key.
    fn livemodes<'a>(&'a self, source: &'a str) -> BoxFuture<'a, Result<Vec<bool>, FetchError>>;

    /// Returns `None` if the source is not in this process's configuration.
    fn fetch_by(&self, source: &str) -> Option<FetchBy>;

    /// Whether the source's `api.expand` adds fields to objects of this type. Events lack those fields.
    fn expands(&self, source: &str, kind: &str) -> bool;
}

/// What identifies the object that is fetched for a source's event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FetchBy {
    /// The provider's definition of objects. An event without an object is not fetched.
    Object,
    /// The source's ordering key, which is the URL's `{id}`. Every event is fetched.
    OrderingKey,
    /// Only the JSON pointers in the URL. Every event is fetched.
    EventFields,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    /// A job is waiting for the response.
    Live,
    /// These requests use at most half of the source's rate limit.
    Background,
}

/// Selects the account, the API key and the API version of a request to Stripe.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Scope {
    /// A connected account, or `None` for the key's own account.
    pub account: Option<String>,
    /// `None` selects the source's main key.
    pub livemode: Option<bool>,
    /// The API version to request, unless the source sets `api.version`.
    pub api_version: Option<String>,
}

/// Identifies an object to read. It has no `Debug`, because it holds a payload.
#[derive(Clone, Default)]
pub struct ObjectRef {
    pub kind: String,
    pub id: String,
    pub scope: Scope,
    /// The JSON of the event that refers to the object, or empty if there is no event. Some URLs need its fields.
    pub event: Bytes,
    /// Whether the event says that the object was deleted. A 404 then confirms the deletion.
    pub is_deletion: bool,
    /// Whether the event is used as received if the API denies access to the object or does not know it.
    pub can_use_event: bool,
    /// After a failed read, the webhooks around this event are searched for the object's deletion, or for the
    /// disconnection of its account.
    pub stored_event: Option<Box<StoredEvent>>,
}

/// An event in the table `deliveries`.
#[derive(Clone)]
pub struct StoredEvent {
    pub delivery: Uuid,
    pub received_at: DateTime<Utc>,
    /// The source's ordering key, also if the handler has its own.
    pub ordering_key: Option<String>,
    pub object: Object,
}

impl ObjectRef {
    /// The object to read for an event, or `None` if the event has no object that can be read.
    pub fn of_event(provider: &str, object: Option<&Object>, event: Bytes) -> Option<Self> {
        if provider == stripe::PROVIDER {
            return stripe::object_of_event(event);
        }

        let object = object?;
        Some(Self {
            kind: object.kind.clone(),
            id: object.id.clone(),
            event,
            ..Self::default()
        })
    }
}

/// The provider read the state at some moment between these two times, by its own clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadInterval {
    pub earliest: DateTime<Utc>,
    pub latest: DateTime<Utc>,
}

/// The current state of an object.
#[derive(Clone)]
pub struct Fetched {
    /// The whole object, or `None` if the provider has confirmed that it was deleted.
    pub data: Option<Box<RawValue>>,
    pub read: ReadInterval,
}

impl fmt::Debug for Fetched {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Fetched")
            .field("deleted", &self.data.is_none())
            .field("read", &self.read)
            .finish()
    }
}

pub struct ObjectPage {
    pub objects: Vec<ListedObject>,
    /// The cursor of the next page, or `None` on the last page. Even an empty page can have a next one.
    pub next: Option<String>,
    pub read: ReadInterval,
}

pub struct ListedObject {
    pub id: String,
    /// The [`Object::account`] that this object's events have.
    pub account: Option<String>,
    pub data: Box<RawValue>,
    /// The cursor that continues the list after this object.
    pub cursor: String,
}

/// A failed read. The message names the cause and the fix, and contains no credentials.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{message}")]
pub struct FetchError {
    pub kind: FetchErrorKind,
    pub message: String,
    /// The message without the provider's own words, if it quotes them. They can contain personal data.
    pub without_quote: Option<Box<str>>,
    /// How long the provider asked us to wait.
    pub retry_after: Option<Duration>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FetchErrorKind {
    /// The provider does not know the object. That is no proof of a deletion: the API may lag behind its webhooks, or
    /// the key may belong to another account.
    NotFound(ReadInterval),
    /// The object that a list's cursor refers to was deleted.
    InvalidCursor,
    /// The object is a connected account's test object, and the source has only a live key. That is no mistake in the
    /// configuration, because Stripe sends test events to every live Connect endpoint.
    NoTestKey,
    /// The object can't be read, and a webhook explains why. The event is used as received.
    Inaccessible,
    RateLimited,
    /// There was no response, a 5xx status, or an unreadable response.
    Unavailable,
    /// The credentials or options are wrong. A retry fails until someone fixes them.
    Rejected,
}

impl FetchError {
    pub fn new(kind: FetchErrorKind, message: impl Into<String>) -> Self {
        Self {
            kind,
            message: message.into(),
            without_quote: None,
            retry_after: None,
        }
    }

    pub fn rejected(message: impl Into<String>) -> Self {
        Self::new(FetchErrorKind::Rejected, message)
    }
}

/// The string or number at a JSON pointer. A number keeps all its digits.
///
/// Use this instead of parsing a payload as a `serde_json::Value`. That fails for valid JSON with a lone surrogate or
/// with deep nesting, even in a field that nobody reads.
pub fn text_at(json: &[u8], pointer: &str) -> Option<String> {
    as_text(element(json, pointer)?)
}

fn as_text(value: &str) -> Option<String> {
    match value.as_bytes().first()? {
        b'"' => serde_json::from_str(value).ok(),
        b'-' | b'0'..=b'9' => Some(value.to_owned()),
        _ => None,
    }
}

/// The value for a placeholder in a URL template is missing, or could change the structure of the path.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("no usable value for {{{name}}}")]
pub struct PlaceholderError {
    pub name: String,
}

impl PlaceholderError {
    fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
        }
    }
}

/// Replaces each `{name}` in a URL template with a percent-encoded value.
pub fn fill_template(
    template: &str,
    value_of: impl Fn(&str) -> Option<String>,
) -> Result<String, PlaceholderError> {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

    // URL parsers resolve `..` even if it is percent-encoded, and some servers decode `%2F` before they do so.
    let is_safe = |value: &String| {
        !value.is_empty()
            && !value
                .split(['/', '\\', ';'])
                .any(|part| matches!(part, "." | ".."))
    };

    let mut url = String::new();
    let mut rest = template;
    while let Some((before, after)) = rest.split_once('{') {
        let (name, after) = after
            .split_once('}')
            .ok_or_else(|| PlaceholderError::new(after))?;
        let value = value_of(name)
            .filter(is_safe)
            .ok_or_else(|| PlaceholderError::new(name))?;
        url.push_str(before);
        url.extend(utf8_percent_encode(&value, RESERVED));
        rest = after;
    }
    url.push_str(rest);
    Ok(url)
}
