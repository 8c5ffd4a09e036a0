//! Puts a fetched object into an event's body. The JSON is edited as text, so that all else keeps its bytes, including
//! numbers that a float can't represent. This module does no I/O.

use bytes::Bytes;
use hookgate_base::objects::{Fetched, ObjectRef, stripe};
use hookgate_providers::fields::layout::{Layout, range};
use hookgate_providers::{Payload, element};
use http::HeaderValue;
use http::header::CONTENT_TYPE;
use serde_json::{Map, Value, json};

use crate::handler::Delivery;
use crate::internal::*;

const JSON: &str = "application/json";

/// Headers that describe the received bytes, and would be wrong for the new body.
const OUTDATED_HEADERS: [&str; 6] = [
    "content-length",
    "content-encoding",
    "content-md5",
    "content-digest",
    "repr-digest",
    "digest",
];

/// A request's body as JSON.
pub(super) struct EventBody<'d> {
    delivery: &'d Delivery,
    document: String,
    /// The JSON pointer of the event. It is empty unless the request has a list of events.
    pointer: &'d str,
}

impl<'d> EventBody<'d> {
    pub(super) fn new(delivery: &'d Delivery) -> Self {
        let pointer = delivery.facts.element.as_deref().unwrap_or_default();
        let fields = delivery.fields();
        let bytes = fields.document(delivery.facts.provider);
        let text = String::from_utf8_lossy(&bytes);
        let text = text.trim_start_matches('\u{feff}').trim();

        let document = if is_object_at(text, pointer) || !pointer.is_empty() {
            text.to_owned()
        } else if let Some(form) = Layout::of(delivery.content_type().unwrap_or_default(), &bytes) {
            form_as_json(&form)
        } else {
            json!({ "payload": text }).to_string()
        };
        Self {
            delivery,
            document,
            pointer,
        }
    }

    /// The JSON of the event alone.
    pub(super) fn event(&self) -> &[u8] {
        element(self.document.as_bytes(), self.pointer)
            .unwrap_or_default()
            .as_bytes()
    }

    /// Whether the event is known to contain its whole object. Otherwise it counts as thin.
    pub(super) fn has_object(&self) -> bool {
        let payload = self.delivery.object().map(|object| object.payload);
        let location = match (self.usual_location(), payload) {
            (Some(location), _) | (None, Some(Payload::Whole(location))) => location,
            (None, Some(Payload::Deleted | Payload::Preview)) => return true,
            (None, Some(Payload::Partial) | None) => return false,
        };

        let location = format!("{}{location}", self.pointer);
        let object = element(self.document.as_bytes(), &location).unwrap_or_default();
        let is_stripe = self.delivery.facts.provider.name == stripe::PROVIDER;
        let is_truncated = is_stripe && stripe::has_truncated_list(object);
        object.starts_with('{') && !is_truncated
    }

    /// Where the provider's full events have their object, if its API is known to return objects in the same format.
    fn usual_location(&self) -> Option<&'static str> {
        match self.delivery.facts.provider.name {
            stripe::PROVIDER => Some("/data/object"),
            "mollie" => Some("/_embedded/entity"),
            _ => None,
        }
    }

    /// The whole body, with the fetched object in the event. A deleted object gets `"deleted": true`, as in Stripe's API,
    /// and keeps the fields that the event has.
    pub(super) fn with_object(self, object: &ObjectRef, fetched: &Fetched) -> Bytes {
        let location = self.usual_location().unwrap_or("/fetched_object");
        let location = format!("{}{location}", self.pointer);
        let mut document = self.document;

        match &fetched.data {
            Some(data) => set(&mut document, &location, data.get()),
            None if is_object_at(&document, &location) => {
                set(&mut document, &format!("{location}/deleted"), "true")
            }
            None => {
                let deleted = json!({ "id": object.id, "object": object.kind, "deleted": true });
                set(&mut document, &location, &deleted.to_string());
            }
        }
        document.into()
    }
}

/// Gives the delivery its new body, if there is one.
pub(super) fn replace(mut delivery: Delivery, new_body: Option<Bytes>) -> Delivery {
    let Some(body) = new_body else {
        return delivery;
    };

    // The object's identity and version must still come from the received body.
    delivery.facts.object = delivery.object().cloned().into();

    let facts = &mut delivery.facts;
    facts.body = body;
    facts.envelope.object_fetched = true;
    facts.content_type = Some(JSON.to_owned());
    facts
        .headers
        .insert(CONTENT_TYPE, HeaderValue::from_static(JSON));
    for name in OUTDATED_HEADERS {
        facts.headers.remove(name);
    }
    delivery
}

fn is_object_at(document: &str, pointer: &str) -> bool {
    element(document.as_bytes(), pointer).is_some_and(|value| value.starts_with('{'))
}

/// Sets the JSON `value` at `pointer`, and creates the objects that lead to it.
fn set(document: &mut String, pointer: &str, value: &str) {
    if let Some(old) = element(document.as_bytes(), pointer) {
        let old = range(document.as_bytes(), old.as_bytes());
        document.replace_range(old, value);
        return;
    }

    let Some((parent, name)) = pointer.rsplit_once('/') else {
        return;
    };
    let siblings = element(document.as_bytes(), parent)
        .and_then(|object| object.strip_prefix('{')?.strip_suffix('}'))
        .unwrap_or_default()
        .trim_end();
    let comma = if siblings.is_empty() { "" } else { "," };
    let new_parent = format!("{{{siblings}{comma}\"{name}\":{value}}}");
    set(document, parent, &new_parent);
}

/// A form's fields as a JSON object of strings. A repeated field becomes an array.
fn form_as_json(form: &Layout) -> String {
    let mut fields = Map::new();
    for field in &form.slots {
        let name = String::from_utf8_lossy(&field.name).into_owned();
        let value = Value::from(String::from_utf8_lossy(&field.value));
        match fields.entry(name).or_insert(Value::Null) {
            Value::Array(values) => values.push(value),
            entry if entry.is_null() => *entry = value,
            entry => *entry = Value::Array(vec![entry.take(), value]),
        }
    }
    Value::Object(fields).to_string()
}

#[cfg(test)]
mod tests {
    use chrono::Utc;
    use hookgate_base::objects::ReadInterval;
    use hookgate_providers::{Provider, find};
    use serde_json::value::RawValue;

    use super::*;

    fn event(provider: &str, body: &'static str) -> Delivery {
        let mut delivery = Delivery::made_up("source", "type", body.into());
        delivery.facts.provider = find(provider).unwrap_or(&Provider::DEFAULT);
        delivery
    }

    fn with_object(delivery: &Delivery, data: Option<&str>) -> String {
        let object = ObjectRef {
            kind: "customer".to_owned(),
            id: "cus_1".to_owned(),
            ..ObjectRef::default()
        };
        let fetched = Fetched {
            data: data.map(|json| RawValue::from_string(json.to_owned()).unwrap()),
            read: ReadInterval {
                earliest: Utc::now(),
                latest: Utc::now(),
            },
        };
        let body = EventBody::new(delivery).with_object(&object, &fetched);
        String::from_utf8(body.to_vec()).unwrap()
    }

    #[test]
    fn fetched_object_is_inserted_at_the_providers_path_preserving_other_bytes() {
        let cases = [
            (
                "stripe",
                r#"{"n": 1.10, "data": {"object": {"a":0}, "z": 1}}"#,
                r#"{"n": 1.10, "data": {"object": {"a":1}, "z": 1}}"#,
            ),
            (
                "stripe",
                "{\"id\":1\n}\n",
                r#"{"id":1,"data":{"object":{"a":1}}}"#,
            ),
            (
                "stripe",
                r#"{"data":{ }}"#,
                r#"{"data":{"object":{"a":1}}}"#,
            ),
            (
                "stripe",
                r#"{"data":null}"#,
                r#"{"data":{"object":{"a":1}}}"#,
            ),
            ("mollie", "{}", r#"{"_embedded":{"entity":{"a":1}}}"#),
            (
                "custom",
                r#"{"fetched_object":0}"#,
                r#"{"fetched_object":{"a":1}}"#,
            ),
            (
                "custom",
                "<id/>",
                r#"{"payload":"<id/>","fetched_object":{"a":1}}"#,
            ),
        ];
        for (provider, received, expected) in cases {
            assert_eq!(
                with_object(&event(provider, received), Some(r#"{"a":1}"#)),
                expected
            );
        }
    }

    #[test]
    fn a_form_becomes_json() {
        let mut form = event("custom", "id=tr_1&tag=a&tag=b+c");
        form.facts.content_type = Some("application/x-www-form-urlencoded".to_owned());
        assert_eq!(
            with_object(&form, Some("{}")),
            r#"{"id":"tr_1","tag":["a","b c"],"fetched_object":{}}"#
        );
    }

    #[test]
    fn only_the_jobs_own_event_of_a_list_gets_the_object() {
        let mut second = event("custom", r#"[{"id":1},{"id":2}]"#);
        second.facts.element = Some("/1".to_owned());
        assert_eq!(
            with_object(&second, Some("{}")),
            r#"[{"id":1},{"id":2,"fetched_object":{}}]"#
        );
    }

    #[test]
    fn a_deleted_object_is_marked_and_keeps_its_last_fields() {
        let snapshot = event("stripe", r#"{"data":{"object":{"name":"A"}}}"#);
        assert_eq!(
            with_object(&snapshot, None),
            r#"{"data":{"object":{"name":"A","deleted":true}}}"#
        );

        let thin: Value = serde_json::from_str(&with_object(&event("stripe", "{}"), None)).unwrap();
        assert_eq!(
            thin["data"]["object"],
            json!({ "id": "cus_1", "object": "customer", "deleted": true })
        );
    }
}
