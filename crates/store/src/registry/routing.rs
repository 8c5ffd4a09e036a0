//! Extracts an event's ordering key and version from a request, for a handler that configures its own locations for
//! them. This happens when the event is recorded or replayed. The locations are read from the handler's database row,
//! because the handler may run in another process.
//!
//! [`OrderingLocations`] says where to look. The providers' crate does the extraction: it takes the locations as
//! [`Places`], and returns the key and version that it finds as [`Placed`].

use hookgate_base::headers;
use hookgate_base::unpack::{Packed, run_blocking_if};
use hookgate_providers::{Locate, Object, Placed, Places, Provider, Request, find, place};

use crate::event_record::EventRecord;
use crate::sql::config::registry::Routing;
use crate::sql::requests::deliveries::Stored;

impl Routing {
    /// How long an idle lane waits after its first job is recorded.
    pub fn lane_wait_ms(&self) -> i32 {
        if self.quiet_ms > 0 {
            self.quiet_ms
        } else {
            self.delay_ms.saturating_add(self.reorder_ms)
        }
    }

    /// Returns the handler's own locations for the ordering key and version. They override the source's locations.
    /// Returns `None` if the handler has none. Skips locations that only a newer release can parse.
    pub fn ordering_locations(&self) -> Option<OrderingLocations> {
        let locations = OrderingLocations::parse(&self.ordering_key, &self.version);
        if locations.ordering_key.is_empty() && locations.version.is_empty() {
            return None;
        }
        Some(locations)
    }
}

/// Where a handler looks for an event's ordering key and version.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OrderingLocations {
    pub ordering_key: Vec<Locate>,
    pub version: Vec<Locate>,
    /// The locations of the ordering key before parsing, such as `json:/id`. A delivery stores its keys under these texts.
    pub ordering_key_texts: Vec<String>,
}

impl OrderingLocations {
    /// Parses the locations, and skips those that only a newer release can parse.
    pub fn parse(ordering_key: &[String], version: &[String]) -> Self {
        Self {
            ordering_key: parse_known(ordering_key),
            version: parse_known(version),
            ordering_key_texts: ordering_key.to_vec(),
        }
    }

    fn as_places(&self) -> Places<'_> {
        Places {
            ordering_key: &self.ordering_key,
            version: &self.version,
        }
    }
}

fn parse_known(texts: &[String]) -> Vec<Locate> {
    texts
        .iter()
        .filter_map(|text| Locate::parse(text).ok())
        .collect()
}

/// The parts of a stored request from which ordering keys and versions are extracted.
#[derive(Debug, Clone, Copy)]
pub struct RequestParts<'a> {
    pub method: &'a str,
    pub target: &'a str,
    /// The request's headers, as encoded by [`headers::encode`].
    pub headers: &'a [u8],
    pub body: &'a [u8],
}

impl<'a> RequestParts<'a> {
    pub fn from_stored(stored: &'a Stored) -> Self {
        Self {
            method: &stored.method,
            target: &stored.target,
            headers: &stored.headers,
            body: &stored.body,
        }
    }

    /// The object of the request's event, or of the batch element at `pointer`.
    pub fn object(&self, provider: &Provider, pointer: Option<&str>) -> Option<Object> {
        self.read(|request| provider.objects_at(request, &[pointer]))
            .pop()?
    }

    /// The record of the request's event, or of the batch element at `pointer`.
    pub fn record(&self, provider: &Provider, pointer: Option<&str>) -> EventRecord {
        let event = self
            .read(|request| provider.events_at(request, &[pointer]))
            .pop()
            .flatten();
        event
            .as_ref()
            .map_or(EventRecord::UNKNOWN, EventRecord::new)
    }

    /// Calls `read` with the request in the form that providers take. If the body is expensive to decompress, the call
    /// counts as blocking.
    pub fn read<T>(&self, read: impl FnOnce(&Request<'_>) -> T) -> T {
        let headers = headers::decode(self.headers);
        let request = Request {
            method: self.method,
            url: self.target,
            headers: &headers,
            body: self.body,
        };
        let is_expensive = Packed::new(&headers, self.body).is_some();
        run_blocking_if(is_expensive, || read(&request))
    }

    /// Extracts the ordering key and version of each event, once for each set of locations. `pointers` has an element for
    /// each event: its position in a batch, or `None` for the whole body. The result is indexed as `[set][event]`.
    pub fn extract(
        &self,
        provider: &Provider,
        pointers: &[Option<&str>],
        location_sets: &[&OrderingLocations],
    ) -> Vec<Vec<Placed>> {
        if location_sets.is_empty() {
            return Vec::new();
        }

        let places: Vec<Places<'_>> = location_sets.iter().map(|set| set.as_places()).collect();
        let by_event = self.read(|request| place(provider, request, pointers, &places));

        let mut by_set = vec![Vec::new(); location_sets.len()];
        for event in by_event {
            for (set, found) in by_set.iter_mut().zip(event) {
                set.push(found);
            }
        }
        by_set
    }

    /// Like [`RequestParts::extract`], for one event and one set of locations.
    ///
    /// Only built-in providers can be found by name. For a custom provider, `Provider::DEFAULT` is used instead. The result
    /// is the same, because both read JSON values from the plain request body.
    pub fn extract_one(
        &self,
        provider_name: &str,
        pointer: Option<&str>,
        locations: &OrderingLocations,
    ) -> Placed {
        let provider = find(provider_name).copied().unwrap_or(Provider::DEFAULT);
        let by_set = self.extract(&provider, &[pointer], &[locations]);
        by_set.into_iter().flatten().next().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_routing_is_stored_as_an_empty_object() {
        assert_eq!(serde_json::to_string(&Routing::default()).unwrap(), "{}");
        assert_eq!(
            serde_json::from_str::<Routing>("{}").unwrap(),
            Routing::default()
        );
    }

    #[test]
    fn unknown_routing_options_from_a_newer_release_are_ignored() {
        let row = r#"{"ordering_key": ["json:/a", "moon:b"], "reorder_ms": 1500, "phase": "full"}"#;
        let routing: Routing = serde_json::from_str(row).unwrap();
        assert_eq!(routing.reorder_ms, 1500);
        let locations = routing.ordering_locations().unwrap();
        assert_eq!(
            (locations.ordering_key, locations.version),
            (vec![Locate::Json("/a")], Vec::new())
        );
    }
}
