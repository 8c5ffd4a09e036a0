//! The events of the `end-to-end` benchmark: sample payloads in rotation, about a fixed number of objects.
//!
//! Every body is unique, and an object's version rises with each of its events. The mix of payloads is the same for any
//! number of objects.

use std::collections::{BTreeMap, HashSet};

use bytes::Bytes;
use http_body_util::Full;
use hyper::Request;
use hyper::header::HeaderValue;
use ring::hmac;

use super::template::Template;
use crate::load::{SIGNATURE, Signed};
use crate::payloads::Payload;
use crate::{BoxError, documents};

/// The objects of one kind, which take turns in the events of that kind.
#[derive(Debug, Clone, Copy)]
struct Kind {
    payloads: usize,
    /// It is 0 for the payloads without an object.
    objects: usize,
    first_object: usize,
}

/// A payload in the rotation.
#[derive(Debug)]
struct Turn {
    template: Template,
    kind: Kind,
    /// Its position among the payloads of its kind.
    position: usize,
}

/// An endless sequence of signed requests, numbered from 0.
pub(super) struct Events {
    rotation: Vec<Turn>,
    /// The sample payloads in the same order, which supply the headers.
    samples: Signed,
    key: hmac::Key,
    /// The signatures of the first events.
    signatures: Vec<HeaderValue>,
}

impl Events {
    /// Spreads the payloads over this many `objects`, and signs the first `presigned` events, so that the senders need
    /// not do so in the measured time.
    pub(super) fn new(
        payloads: &[Payload],
        objects: usize,
        presigned: usize,
    ) -> Result<Self, BoxError> {
        let mut by_kind: BTreeMap<Option<String>, Vec<(Template, Payload)>> = BTreeMap::new();
        for payload in payloads {
            let template = Template::new(payload)?;
            by_kind
                .entry(template.kind.clone())
                .or_default()
                .push((template, payload.clone()));
        }

        let mut kinds: Vec<Kind> = by_kind
            .iter()
            .map(|(kind, members)| Kind {
                payloads: members.len(),
                objects: usize::from(kind.is_some()),
                first_object: 0,
            })
            .collect();
        share_objects(&mut kinds, objects);

        let mut turns = Vec::new();
        for (members, kind) in by_kind.into_values().zip(kinds) {
            for (position, (template, payload)) in members.into_iter().enumerate() {
                turns.push((
                    Turn {
                        template,
                        kind,
                        position,
                    },
                    payload,
                ));
            }
        }
        // Spread each kind evenly over the rotation, so that an object's events are not sent at the same time.
        let place = |turn: &Turn| (turn.position as f64 + 0.5) / turn.kind.payloads as f64;
        turns.sort_by(|(a, _), (b, _)| place(a).total_cmp(&place(b)));
        let (rotation, samples): (Vec<Turn>, Vec<Payload>) = turns.into_iter().unzip();

        let mut events = Self {
            rotation,
            samples: Signed::from_payloads(samples)?,
            key: hmac::Key::new(hmac::HMAC_SHA256, documents::SECRET.as_bytes()),
            signatures: Vec::new(),
        };
        events.signatures = (0..presigned)
            .map(|event| events.sign(&events.body(event)))
            .collect::<Result<_, _>>()?;
        Ok(events)
    }

    /// The request of an event, with a new delivery id.
    pub(super) fn request(&self, event: usize) -> Result<Request<Full<Bytes>>, BoxError> {
        let body = self.body(event);
        let signature = match self.signatures.get(event) {
            Some(signature) => signature.clone(),
            None => self.sign(&body)?,
        };

        let mut request = self.samples.request(event)?;
        request.headers_mut().insert(SIGNATURE, signature);
        *request.body_mut() = Full::from(body);
        Ok(request)
    }

    /// The number of different objects in the first `count` events.
    pub(super) fn objects_in(&self, count: usize) -> usize {
        let objects: HashSet<usize> = (0..count).filter_map(|event| self.object(event)).collect();
        objects.len()
    }

    /// The share of events that have no object, and so are not ordered.
    pub(super) fn percent_without_object(&self) -> f64 {
        let without = self.rotation.iter().filter(|turn| turn.kind.objects == 0);
        100.0 * without.count() as f64 / self.rotation.len() as f64
    }

    fn turn(&self, event: usize) -> &Turn {
        &self.rotation[event % self.rotation.len()]
    }

    /// The number of an event's object.
    fn object(&self, event: usize) -> Option<usize> {
        let Turn { kind, position, .. } = self.turn(event);
        let earlier_of_kind = event / self.rotation.len() * kind.payloads + position;
        Some(kind.first_object + earlier_of_kind.checked_rem(kind.objects)?)
    }

    fn body(&self, event: usize) -> String {
        let object = self.object(event).unwrap_or_default();
        self.turn(event).template.render(event, object)
    }

    fn sign(&self, body: &str) -> Result<HeaderValue, BoxError> {
        let signature = hex::encode(hmac::sign(&self.key, body.as_bytes()));
        Ok(HeaderValue::try_from(format!("sha256={signature}"))?)
    }
}

/// Adds objects to the kinds that have one until there are `total`, so that all objects are about equally busy.
fn share_objects(kinds: &mut [Kind], total: usize) {
    let assigned: usize = kinds.iter().map(|kind| kind.objects).sum();
    for _ in assigned..total {
        let busiest = kinds
            .iter_mut()
            .filter(|kind| kind.objects > 0)
            .max_by(|a, b| (a.payloads * b.objects).cmp(&(b.payloads * a.objects)));
        if let Some(kind) = busiest {
            kind.objects += 1;
        }
    }

    let mut next_object = 0;
    for kind in kinds {
        kind.first_object = next_object;
        next_object += kind.objects;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use serde_json::{Value, json};

    use super::super::template::object_of;
    use super::*;

    /// Two issues, a comment, pushes to two repositories, a star, which has no version, and an event without an object.
    fn payloads() -> Vec<Payload> {
        let time = "2020-01-01T00:00:00Z";
        let issue = |id: u64| json!({"id": id, "created_at": time, "updated_at": time});
        let push = |id: u64| json!({"ref": "refs/heads/main", "repository": {"id": id, "pushed_at": 1_557_933_657}});
        let payload = |event: &str, body: Value| Payload {
            event: event.to_owned(),
            body: body.to_string(),
        };
        vec![
            payload(
                "issues",
                json!({"action": "opened", "assignee": {"id": 1}, "issue": issue(1)}),
            ),
            payload("issues", json!({"action": "edited", "issue": issue(2)})),
            payload(
                "issue_comment",
                json!({"action": "created", "comment": issue(1), "issue": issue(1)}),
            ),
            payload("push", push(7)),
            payload("push", push(8)),
            payload(
                "star",
                json!({"action": "created", "repository": {"id": 7}, "sender": {"id": 3}}),
            ),
            payload("gollum", json!({"pages": [], "repository": {"id": 7}})),
        ]
    }

    #[test]
    fn bodies_are_unique_and_have_the_chosen_number_of_objects_with_rising_versions() {
        let events = Events::new(&payloads(), 12, 0).unwrap();
        let (mut bodies, mut versions) = (HashSet::new(), HashMap::new());
        for event in 0..70 {
            let (request, body) = (events.request(event).unwrap(), events.body(event));
            let event_type = request.headers()["x-github-event"].to_str().unwrap();
            if let Some(object) = object_of(event_type, &body) {
                let previous = versions.insert(object.key(), object.version).flatten();
                assert!(object.version > previous || event_type == "star", "{body}");
            }
            assert!(bodies.insert(body));
            assert_eq!(events.objects_in(event + 1), versions.len());
        }

        assert_eq!(versions.len(), 12);
        assert_eq!(events.percent_without_object().round(), 14.0);
    }

    #[test]
    fn events_are_signed_as_github_signs_them_whether_in_advance_or_not() {
        let events = Events::new(&payloads(), 12, 2).unwrap();
        for event in 0..4 {
            let expected = Signed::new(vec![events.body(event)]).unwrap();
            assert_eq!(
                events.request(event).unwrap().headers()[SIGNATURE],
                expected.request(0).unwrap().headers()[SIGNATURE]
            );
        }
    }
}
