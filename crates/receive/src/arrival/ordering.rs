//! Finds the values by which an event's job is ordered: its ordering key, its object and its version.

use std::ptr;
use std::sync::OnceLock;

use hookgate_providers::{Event, Object, Provider, find};
use hookgate_store::event_record::EventRecord;
use hookgate_store::hashes::storable_key;
use hookgate_store::object::{EventObject, ObjectKey};
use hookgate_store::registry::Subscription;

use super::Arrival;

/// How one job is ordered.
pub(super) struct JobOrder {
    /// Selects the job's lane.
    pub(super) key: Option<String>,
    /// `None` if the handler is unordered, or if the worker has to read the object from the stored request.
    pub(super) object: Option<ObjectKey>,
    pub(super) version: Option<i64>,
}

/// Returns the object of a request's only event, if a worker would read the same one from the stored request. A worker
/// uses the built-in provider, so the source must not have changed where the provider's values are found.
pub(super) fn object_for_handlers(
    provider: &Provider,
    events: &[Event],
    body: &[u8],
) -> OnceLock<Option<Object>> {
    let is_unchanged = find(provider.name).is_some_and(|built_in| {
        ptr::eq(provider.event_type, built_in.event_type)
            && ptr::eq(provider.ordering_key, built_in.ordering_key)
            && ptr::eq(provider.version, built_in.version)
            && provider.form_payload == built_in.form_payload
    });
    match events {
        // Without a body, the event is in the URL, from which secrets are removed before it is stored.
        [event] if is_unchanged && event.pointer.is_none() && !body.is_empty() => {
            OnceLock::from(event.object.as_deref().cloned())
        }
        _ => OnceLock::new(),
    }
}

impl Arrival {
    /// Returns how the event at `index` is ordered for a subscription. The handler's settings override the source's.
    pub(super) fn job_order(&self, index: usize, subscription: &Subscription) -> JobOrder {
        let event = &self.events[index];
        let custom = self.custom_key(index, subscription);
        let key = custom
            .ordering_key
            .as_deref()
            .map(storable_key)
            .or_else(|| event.readable_key.clone());

        // The worker reads such a job's request, because it has to record the versions of all its events.
        let is_whole_batch = subscription.latest && subscription.whole && self.events.len() > 1;
        let needs_object = subscription.ordered && !is_whole_batch;
        let Some(object) = event.object.filter(|_| needs_object) else {
            return JobOrder {
                key,
                object: None,
                version: custom.version.or(event.version),
            };
        };

        let (object, version) =
            object.for_job(&custom, self.comparable_version(index), subscription.latest);
        JobOrder {
            key,
            object: Some(object),
            version,
        }
    }

    /// Returns the object and the record by which the event at `index` is ordered. A test event has none, so that no
    /// real event waits behind it.
    pub(super) fn object_and_record(&self, index: usize) -> (EventObject, EventRecord) {
        if self.is_test() {
            return (EventObject::new(None), EventRecord::UNKNOWN);
        }

        let event = &self.events[index];
        let object = event.object.unwrap_or_else(|| {
            let object = self
                .parts()
                .object(&self.provider, event.pointer.as_deref());
            EventObject::new(object.as_ref())
        });
        let record = event.record.unwrap_or_else(|| {
            self.parts()
                .record(&self.provider, event.pointer.as_deref())
        });
        (
            object.with_event_version(self.comparable_version(index)),
            record,
        )
    }

    /// Returns the version of the event at `index`, in the unit that all versions of its provider are converted to.
    fn comparable_version(&self, index: usize) -> Option<i64> {
        let version = self.events[index].version?;
        Some(self.provider.comparable_version(version))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use hookgate_config::{Mode, Settings};
    use hookgate_providers::{Headers, Request, Secret, Unsigned, Verdict, sign, verify};

    use super::*;

    /// Verifies a GitHub event at a source with these options, and returns the object that is kept for handlers.
    fn kept_object(options: &str) -> OnceLock<Option<Object>> {
        let toml =
            format!("[source.a]\nprovider = 'github'\nsecrets = ['s3cret-of-github']\n{options}");
        let config = Settings::from_toml(&toml, &BTreeMap::new(), Mode::Dev).unwrap();
        let provider = &config.sources.values().next().unwrap().provider;
        let secret = Secret::new("s3cret-of-github").unwrap();

        let (method, url) = ("POST", "https://hooks.example.com/");
        let body =
            br#"{"action": "edited", "issue": {"id": 7, "number": 1}, "repository": {"id": 3}}"#;
        let mut headers =
            Headers::from_iter([("x-github-event", "issues"), ("x-github-delivery", "1")]);
        let unsigned = Unsigned {
            method,
            url,
            headers: &headers,
            body,
            id: "1",
            now: 0,
        };
        let signature = sign(provider, &unsigned, &secret).unwrap();
        headers.extend(signature.iter());

        let request = Request {
            method,
            url,
            headers: &headers,
            body,
        };
        let Ok(Verdict::Delivery(verified)) = verify(provider, &request, &[secret], 0) else {
            panic!("the request is authentic");
        };
        object_for_handlers(provider, verified.events(), body)
    }

    #[test]
    fn object_is_kept_for_handlers_unless_the_source_has_its_own_key_or_version() {
        assert_eq!(kept_object("").into_inner().flatten().unwrap().id, "7");
        assert_eq!(
            kept_object("ordering_key = ['json:/repository/id']").get(),
            None
        );
        assert_eq!(kept_object("version = ['json:/issue/number']").get(), None);
    }
}
