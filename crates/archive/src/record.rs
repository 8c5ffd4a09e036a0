//! One line of an archived object: a delivery with its history. `docs/reference/formats.md#archive-format` describes
//! it.
//!
//! A member that `deliveries export` has too means the same there. Members may be added, but never changed or removed.

use std::fmt;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hookgate_base::headers;
use hookgate_base::sealing::{self, sealed_text};
use hookgate_providers::Headers;
use hookgate_store::sql::search::Stamp;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use sha2::{Digest, Sha256};
use uuid::Uuid;

/// A delivery with its history. The `Debug` output omits the content.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Record {
    pub id: Uuid,
    pub source: String,
    pub provider: String,
    pub tenant: Option<String>,
    pub state: String,
    pub received_at: Stamp,
    pub recorded_at: Option<Stamp>,
    pub event_type: Option<String>,
    pub provider_id: Option<String>,
    pub ordering_key: Option<String>,
    pub version: Option<i64>,
    pub events: i32,
    #[serde(default)]
    pub copies: usize,
    #[serde(default)]
    pub body_size: usize,
    pub content_type: Option<String>,
    pub retention: String,
    pub conflict_with: Option<Uuid>,
    pub repeats: Option<Uuid>,
    pub erased_at: Option<Stamp>,
    pub method: String,
    /// The path and query. Only the path if the request is sealed or erased.
    pub target: String,
    pub secret_index: i16,
    pub deduplicated: bool,
    #[serde(default)]
    pub headers: Vec<Header>,
    #[serde(default)]
    pub body: Body,
    pub sealed: Option<Sealed>,
    pub attempts: Vec<Attempt>,
    pub dead: Vec<DeadJob>,
    pub received_again: Vec<Duplicate>,
    /// The deliveries of the messages and compensations that this delivery's jobs published.
    #[serde(default)]
    pub children: Vec<Uuid>,
    /// The deliveries whose jobs published this message.
    #[serde(default)]
    pub parents: Vec<Uuid>,
    /// This and the following members are the columns of `deliveries` with the same names.
    pub batch: Option<Value>,
    pub own: Option<Vec<i32>>,
    pub filtered: Option<Vec<Subscription>>,
    pub handler_keys: Option<Value>,
    pub origins: Option<Base64>,
    pub reused: Option<Value>,
    pub sender: Option<Value>,
}

/// Bytes that JSON holds as base64.
#[derive(Clone, PartialEq, Eq)]
pub struct Base64(pub Vec<u8>);

/// A header line. A value that is not UTF-8 is in `value_base64`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_base64: Option<Base64>,
}

/// A body as it was received. It has neither hash nor bytes if the request is sealed or erased.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Body {
    pub size: usize,
    pub content_type: Option<String>,
    pub sha256: Option<String>,
    pub(crate) base64: Option<Base64>,
}

/// A request that is encrypted as it was in Postgres.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sealed {
    pub data_key: i32,
    pub head: Base64,
    pub body: Base64,
}

/// A row of `attempts`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    pub handler: String,
    pub event: i32,
    pub run: i32,
    pub attempt: i32,
    pub outcome: String,
    pub status: Option<i16>,
    pub error: Option<String>,
    pub started_at: Stamp,
    pub ended_at: Stamp,
    pub worker: Option<Uuid>,
    pub seq: Option<i64>,
    pub out_of_order: bool,
    pub ambiguous: bool,
    pub elements: Option<Vec<i32>>,
    pub former_keys: bool,
    pub called: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub script: Option<Uuid>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sent: Option<Uuid>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_by_signal: Option<bool>,
}

/// A row of `dead`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadJob {
    pub handler: String,
    pub event: i32,
    pub run: i32,
    pub attempt: i32,
    pub reason: String,
    pub error: Option<String>,
    pub died_at: Stamp,
    pub lane_label: Option<String>,
    pub seq: Option<i64>,
    pub version: Option<i64>,
    pub elements: Option<Vec<i32>>,
    pub redriven_to: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dismissed_at: Option<Stamp>,
}

/// A row of `copies`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Duplicate {
    pub event: i32,
    pub received_at: Stamp,
    pub act: String,
    pub gateway: Option<Uuid>,
}

/// A subscription's id, as `batch` uses it, with its handler's name. Another database has other ids.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscription {
    pub subscription: i32,
    pub handler: Option<String>,
}

/// A request as the columns of `deliveries` hold it.
#[derive(sqlx::FromRow)]
pub struct Request {
    pub headers: Vec<u8>,
    pub body: Vec<u8>,
    pub data_key: Option<i32>,
}

impl Record {
    /// Fills in the request's headers and body.
    pub fn set_request(
        &mut self,
        Request {
            headers,
            body,
            data_key,
        }: Request,
    ) {
        self.body_size = match data_key {
            Some(_) => sealing::body_size(&body),
            None => body.len(),
        };
        self.body = Body {
            size: self.body_size,
            content_type: self.content_type.clone(),
            ..Body::default()
        };
        (self.headers, self.sealed) = (Vec::new(), None);
        if let Some(data_key) = data_key {
            self.sealed = Some(Sealed {
                data_key,
                head: Base64(headers),
                body: Base64(body),
            });
        } else if self.erased_at.is_none() {
            self.headers = headers::decode(&headers).iter().map(Header::new).collect();
            self.body.sha256 = Some(hex::encode(Sha256::digest(&body)));
            self.body.base64 = Some(Base64(body));
        }
    }

    /// The inverse of [`Self::set_request`].
    pub fn request(&self) -> Request {
        if let Some(Sealed {
            data_key,
            head,
            body,
        }) = &self.sealed
        {
            return Request {
                headers: head.0.clone(),
                body: body.0.clone(),
                data_key: Some(*data_key),
            };
        }

        let mut lines = Headers::new();
        for Header {
            name,
            value,
            value_base64,
        } in &self.headers
        {
            let value = value
                .as_deref()
                .map(str::as_bytes)
                .or(value_base64.as_ref().map(|bytes| &*bytes.0));
            lines.push(name, value.unwrap_or_default());
        }

        let body = self
            .body
            .base64
            .as_ref()
            .map(|bytes| bytes.0.clone())
            .unwrap_or_default();
        Request {
            headers: headers::encode(&lines),
            body,
            data_key: None,
        }
    }

    /// Removes what `store::erase::erase` removes in Postgres. An earlier time of erasure stays.
    pub fn erase(&mut self, at: Stamp) {
        self.erased_at.get_or_insert(at);
        self.target
            .truncate(self.target.find('?').unwrap_or(self.target.len()));
        (self.content_type, self.ordering_key, self.handler_keys) = (None, None, None);
        self.set_request(Request {
            headers: Vec::new(),
            body: Vec::new(),
            data_key: None,
        });
        let events = self
            .batch
            .iter_mut()
            .filter_map(Value::as_array_mut)
            .flatten();
        for event in events.filter_map(Value::as_object_mut) {
            event.remove("key");
        }

        for attempt in &mut self.attempts {
            (attempt.error, attempt.output, attempt.sent) = (None, None, None);
        }
        for job in &mut self.dead {
            (job.error, job.lane_label) = (None, None);
        }
    }

    /// Adds what has happened to a delivery that came back to Postgres, where it is `later`. Returns whether that is
    /// anything. No history is lost, and erased content never returns.
    pub fn merge(&mut self, later: &Self) -> bool {
        let before = self.clone();
        let key = |one: &Attempt| (one.handler.clone(), one.event, one.run, one.attempt);
        let known: std::collections::BTreeSet<_> = self.attempts.iter().map(key).collect();
        let new: Vec<&Attempt> = later
            .attempts
            .iter()
            .filter(|one| !known.contains(&key(one)))
            .collect();
        if !new.is_empty() || later.state == "dismissed" {
            self.state.clone_from(&later.state);
        }

        // A dead job that has run again is dead only if Postgres says so.
        self.dead.retain(|job| {
            !new.iter()
                .any(|one| (&one.handler, one.event, one.run) == (&job.handler, job.event, job.run))
        });
        for job in &later.dead {
            let is_same = |own: &&mut DeadJob| {
                (&own.handler, own.event, own.run) == (&job.handler, job.event, job.run)
            };

            match self.dead.iter_mut().find(is_same) {
                Some(own) => own.clone_from(job),
                None => self.dead.push(job.clone()),
            }
        }
        self.attempts.extend(new.into_iter().cloned());
        add_missing(&mut self.received_again, &later.received_again);
        add_missing(&mut self.children, &later.children);
        add_missing(&mut self.parents, &later.parents);
        self.copies = self.received_again.len();
        self.own = later.own.clone().or(self.own.take());
        self.reused = later.reused.clone().or(self.reused.take());
        if let Some(at) = self.erased_at.or(later.erased_at) {
            self.erase(at);
        }
        *self != before
    }

    /// The error texts and outputs that are encrypted, each with the number of its data key.
    pub fn sealed_texts(&self) -> impl Iterator<Item = (i32, Vec<u8>)> {
        let of_attempts = self
            .attempts
            .iter()
            .flat_map(|one| [&one.error, &one.output]);
        of_attempts
            .chain(self.dead.iter().map(|job| &job.error))
            .filter_map(|text| sealed_text(text.as_deref()?))
    }

    /// The numbers of the data keys that open the request and the texts.
    pub(super) fn data_keys(&self) -> impl Iterator<Item = i32> {
        self.sealed
            .iter()
            .map(|sealed| sealed.data_key)
            .chain(self.sealed_texts().map(|(number, _)| number))
    }
}

fn add_missing<T: Clone + PartialEq>(list: &mut Vec<T>, others: &[T]) {
    let missing: Vec<T> = others
        .iter()
        .filter(|other| !list.contains(other))
        .cloned()
        .collect();
    list.extend(missing);
}

impl Header {
    fn new((name, value): (&str, &[u8])) -> Self {
        let text = std::str::from_utf8(value).ok().map(str::to_owned);
        Self {
            name: name.to_owned(),
            value_base64: text.is_none().then(|| Base64(value.to_vec())),
            value: text,
        }
    }
}

impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Record")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Base64 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "({} bytes)", self.0.len())
    }
}

impl Serialize for Base64 {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&BASE64_STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Base64 {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        BASE64_STANDARD
            .decode(String::deserialize(deserializer)?)
            .map(Self)
            .map_err(serde::de::Error::custom)
    }
}
