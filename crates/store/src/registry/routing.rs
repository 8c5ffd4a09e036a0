//! Extracts an event's ordering key and version from a request, for a handler that configures its own locations for
//! them. This happens when the event is recorded or replayed. The locations are read from the handler's database row,
//! because the handler may run in another process.

use hookgate_base::headers;
use hookgate_base::unpack::{Packed, run_blocking_if};
use hookgate_providers::{Locate, Object, Placed, Places, Provider, Request, find, place};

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
    pub fn placement(&self) -> Option<Placement> {
        let placement = Placement::parse(&self.ordering_key, &self.version);
        (!placement.ordering_key.is_empty() || !placement.version.is_empty()).then_some(placement)
    }
}

/// Where a handler looks for an event's ordering key and version.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Placement {
    pub ordering_key: Vec<Locate>,
    pub version: Vec<Locate>,
    /// The locations of the ordering key as the handler's row has them.
    pub written: Vec<String>,
}

impl Placement {
    /// Parses the locations, and skips those that only a newer release can parse.
    pub fn parse(ordering_key: &[String], version: &[String]) -> Self {
        let read = |texts: &[String]| {
            texts
                .iter()
                .filter_map(|text| Locate::parse(text).ok())
                .collect()
        };
        Self {
            ordering_key: read(ordering_key),
            version: read(version),
            written: ordering_key.to_vec(),
        }
    }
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

    /// Calls `read` with the request in the form that providers take.
    pub fn read<T>(&self, read: impl FnOnce(&Request<'_>) -> T) -> T {
        let headers = headers::decode(self.headers);
        let request = Request {
            method: self.method,
            url: self.target,
            headers: &headers,
            body: self.body,
        };
        run_blocking_if(Packed::new(&headers, self.body).is_some(), || {
            read(&request)
        })
    }

    /// Extracts each event's ordering key and version, once for each set of locations in `placements`. Values that
    /// can't be found are left out.
    pub fn place(
        &self,
        provider: &Provider,
        pointers: &[Option<&str>],
        placements: &[&Placement],
    ) -> Vec<Vec<Placed>> {
        if placements.is_empty() {
            return Vec::new();
        }
        let headers = headers::decode(self.headers);
        let request = Request {
            method: self.method,
            url: self.target,
            headers: &headers,
            body: self.body,
        };
        let places: Vec<Places<'_>> = placements
            .iter()
            .map(|placement| Places {
                ordering_key: &placement.ordering_key,
                version: &placement.version,
            })
            .collect();
        let by_event = run_blocking_if(Packed::new(&headers, self.body).is_some(), || {
            place(provider, &request, pointers, &places)
        });
        (0..placements.len())
            .map(|n| by_event.iter().map(|placed| placed[n].clone()).collect())
            .collect()
    }

    /// Like [`RequestParts::place`], for one event and one placement. `provider` is a name, and only built-in providers can
    /// be found by name. For a custom provider, `Provider::DEFAULT` is used instead. The result is the same, because
    /// custom providers and the default both read JSON values from the plain request body.
    pub fn place_one(
        &self,
        provider: &str,
        pointer: Option<&str>,
        placement: &Placement,
    ) -> Placed {
        let provider = find(provider).copied().unwrap_or(Provider::DEFAULT);
        self.place(&provider, &[pointer], &[placement])
            .pop()
            .and_then(|mut placed| placed.pop())
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handler_without_options_has_the_row_it_always_had() {
        assert_eq!(serde_json::to_string(&Routing::default()).unwrap(), "{}");
        assert_eq!(
            serde_json::from_str::<Routing>("{}").unwrap(),
            Routing::default()
        );
    }

    #[test]
    fn what_a_newer_release_wrote_is_read_as_far_as_it_is_known() {
        let row = r#"{"ordering_key": ["json:/a", "moon:b"], "reorder_ms": 1500, "phase": "full"}"#;
        let routing: Routing = serde_json::from_str(row).unwrap();
        assert_eq!(routing.reorder_ms, 1500);
        let placement = routing.placement().unwrap();
        assert_eq!(
            (placement.ordering_key, placement.version),
            (vec![Locate::Json("/a")], Vec::new())
        );
    }
}
