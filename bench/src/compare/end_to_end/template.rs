//! Turns a sample payload into a template, whose object id and version can be set for each event.
//!
//! The fields are found by changing them and asking hookgate's GitHub provider what it reads, so that the benchmark has
//! no copy of the provider's rules.

use std::collections::BTreeMap;

use chrono::{DateTime, SecondsFormat};
use hookgate_providers::{Headers, Object, Request, find};
use serde_json::Value;

use crate::BoxError;
use crate::payloads::Payload;

/// Ids have ten digits, as many of GitHub's do.
const FIRST_ID: usize = 1_000_000_000;
/// The version of the first event, in Unix seconds. It is later than every timestamp in the sample payloads.
const FIRST_VERSION: i64 = 1_750_000_000;
/// The added field that makes every body unique, even if it has no object or no version.
const EVENT_FIELD: &str = "bench_event";
const PLACEHOLDER: &str = "hookgate-bench-placeholder";

/// A value that differs between the events of one template.
#[derive(Debug, Clone, Copy)]
enum Field {
    NumericId,
    TextId,
    UnixTime,
    Timestamp,
    EventNumber,
}

impl Field {
    fn value(self, event: usize, object: usize) -> Value {
        let seconds = FIRST_VERSION + event as i64;
        match self {
            Self::NumericId => (FIRST_ID + object).into(),
            Self::TextId => (FIRST_ID + object).to_string().into(),
            Self::UnixTime => seconds.into(),
            Self::Timestamp => DateTime::from_timestamp(seconds, 0)
                .map(|time| time.to_rfc3339_opts(SecondsFormat::Secs, true))
                .into(),
            Self::EventNumber => event.into(),
        }
    }
}

/// A body with gaps for its fields.
#[derive(Debug)]
pub(super) struct Template {
    /// The text before, between and after the fields.
    pieces: Vec<String>,
    fields: Vec<Field>,
    /// Two templates describe the same object if they have the same kind and are given the same id. So the kind also
    /// covers the object's account. It is `None` if the payload has no object.
    pub(super) kind: Option<String>,
}

impl Template {
    pub(super) fn new(payload: &Payload) -> Result<Self, BoxError> {
        let mut body: Value = serde_json::from_str(&payload.body)?;
        let members = body
            .as_object_mut()
            .ok_or("a payload is not a JSON object")?;
        members.insert(EVENT_FIELD.to_owned(), Value::Null);

        let sample = Sample {
            event_type: &payload.event,
            leaves: leaves(&body, ""),
            body,
        };
        let mut fields = BTreeMap::from([(format!("/{EVENT_FIELD}"), Field::EventNumber)]);
        let mut kind = None;
        if let Some(object) = object_of(sample.event_type, &payload.body) {
            let (pointer, field, changed) = sample
                .find_id(&object)
                .ok_or_else(|| format!("no field has the id of the object {}", object.key()))?;
            kind = Some(changed.key());
            fields.insert(pointer, field);
            fields.extend(sample.find_version(&object));
        }

        let Sample {
            mut body, leaves, ..
        } = sample;
        for pointer in fields.keys() {
            *body.pointer_mut(pointer).ok_or("a field is missing")? = PLACEHOLDER.into();
        }
        let text = body.to_string();
        Ok(Self {
            pieces: text
                .split(&format!("\"{PLACEHOLDER}\""))
                .map(str::to_owned)
                .collect(),
            fields: leaves
                .iter()
                .filter_map(|(pointer, _)| fields.get(pointer).copied())
                .collect(),
            kind,
        })
    }

    /// The body of the event with this number, about the object with this number. A later event has a higher version.
    pub(super) fn render(&self, event: usize, object: usize) -> String {
        let length: usize = self.pieces.iter().map(String::len).sum();
        let mut body = String::with_capacity(length + 32 * self.fields.len());
        let mut fields = self.fields.iter();
        for piece in &self.pieces {
            body += piece;
            if let Some(field) = fields.next() {
                body += &field.value(event, object).to_string();
            }
        }
        body
    }
}

/// A parsed payload, in which to look for fields.
struct Sample<'a> {
    event_type: &'a str,
    body: Value,
    leaves: Vec<(String, Value)>,
}

impl Sample<'_> {
    /// Finds a field that changes the object's id. Returns its pointer, its format and the changed object.
    fn find_id(&self, object: &Object) -> Option<(String, Field, Object)> {
        self.leaves.iter().find_map(|(pointer, value)| {
            let (text, field) = match value {
                Value::Number(number) => (number.to_string(), Field::NumericId),
                Value::String(text) => (text.clone(), Field::TextId),
                _ => return None,
            };
            if !object.id.contains(&text) {
                return None;
            }
            let changed = self.object_with(pointer, field)?;
            (changed.id != object.id).then(|| (pointer.clone(), field, changed))
        })
    }

    /// Finds a field that raises the object's version. Some objects, such as stars, have none.
    fn find_version(&self, object: &Object) -> Option<(String, Field)> {
        let mut times = self
            .leaves
            .iter()
            .filter(|(pointer, _)| pointer.ends_with("_at"));
        times.find_map(|(pointer, value)| {
            let field = if value.is_number() {
                Field::UnixTime
            } else {
                Field::Timestamp
            };
            let changed = self.object_with(pointer, field)?;
            (changed.version > object.version).then(|| (pointer.clone(), field))
        })
    }

    /// The payload's object, if this field is put at `pointer`.
    fn object_with(&self, pointer: &str, field: Field) -> Option<Object> {
        let mut body = self.body.clone();
        *body.pointer_mut(pointer)? = field.value(0, 0);
        object_of(self.event_type, &body.to_string())
    }
}

/// The object that hookgate reads from a request with this `x-github-event` and this body.
pub(super) fn object_of(event_type: &str, body: &str) -> Option<Object> {
    let mut headers = Headers::new();
    headers.push("content-type", "application/json");
    headers.push("x-github-event", event_type);
    let request = Request {
        method: "POST",
        url: "/",
        headers: &headers,
        body: body.as_bytes(),
    };
    Object::of_request(&find("github")?.claimed_events(&request))
}

/// The pointers and values of everything but objects and arrays, in the order of the JSON text. It does not look into
/// arrays, because no id or version is in one.
fn leaves(value: &Value, pointer: &str) -> Vec<(String, Value)> {
    match value {
        Value::Object(members) => members
            .iter()
            .flat_map(|(name, member)| {
                let name = name.replace('~', "~0").replace('/', "~1");
                leaves(member, &format!("{pointer}/{name}"))
            })
            .collect(),
        Value::Array(_) => Vec::new(),
        leaf => vec![(pointer.to_owned(), leaf.clone())],
    }
}
