//! Reads ordering keys and versions from custom locations in a request, instead of the provider's defaults.

use crate::coding::decoded;
use crate::event::{Event, elements_of, events, events_at, first_version};
use crate::pointers::Pointers;
use crate::values::ValueReader;
use crate::view::View;
use crate::{Locate, Provider, Request};

/// The locations to read. An empty list reads nothing.
#[derive(Debug, Clone, Copy, Default)]
pub struct Places<'a> {
    /// Where to find the ordering key. The first location that has a value is used.
    pub ordering_key: &'a [Locate],
    /// Where to find the version. The first location that has a valid version is used.
    pub version: &'a [Locate],
}

/// The ordering key and version that were found for an event.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Placed {
    /// The ordering key.
    pub ordering_key: Option<String>,
    /// The version, in the form of [`crate::Event::version`].
    pub version: Option<i64>,
}

/// Extracts ordering keys and versions from a request. Returns one list per event, with one entry per element of
/// `places`. `pointers` locates the events, as in [`crate::Event::pointer`]. JSON pointers in `places` are relative to
/// the event.
///
/// However many `places` there are, the document is parsed only once, and each batch element once more. A value is
/// `None` if it is missing or ambiguous, as with a repeated header.
pub fn place(
    provider: &Provider,
    request: &Request<'_>,
    pointers: &[Option<&str>],
    places: &[Places<'_>],
) -> Vec<Vec<Placed>> {
    let plain = Request {
        body: &decoded(request),
        ..*request
    };
    let view = View::new(provider, &plain, "").for_events(provider);
    let locators: Vec<&[Locate]> = places
        .iter()
        .flat_map(|place| [place.ordering_key, place.version])
        .collect();
    let wanted = Pointers::new(pointers.iter().any(Option::is_some), &locators);
    let reader = ValueReader::new(&view, &wanted);
    let elements = elements_of(&view, pointers);
    let wider = pointers
        .iter()
        .all(Option::is_none)
        .then(|| view.fallback(provider))
        .flatten();
    let wider = wider
        .as_ref()
        .map(|view| ValueReader::new(view, &wanted).values(None));
    let placed = |element: Option<&str>| {
        let values = reader.values(element);
        let each = || [Some(&values), wider.as_ref()].into_iter().flatten();
        let found = places.iter().map(|place| Placed {
            ordering_key: each()
                .find_map(|values| values.first(place.ordering_key).unwrap_or_default()),
            version: each()
                .find_map(|values| first_version(values, place.version).unwrap_or_default()),
        });
        found.collect()
    };
    elements.into_iter().map(placed).collect()
}

impl Provider {
    /// Extracts the events of a request without verifying it, so nothing in them can be trusted. Use this to find a
    /// refused request again, never to act on it. The list is empty if the request could not be accepted whatever its
    /// signature, for example because it has too many events.
    pub fn claimed_events(&self, request: &Request<'_>) -> Vec<Event> {
        self.read_events(request, |view| events(self, view).unwrap_or_default())
    }

    /// Reads the events of a stored request again, without verifying or hashing it. Returns one entry for each of
    /// `pointers`, which locate the events as in [`Event::pointer`]. Their positions and fingerprints are placeholders.
    #[doc(hidden)]
    pub fn events_at(
        &self,
        request: &Request<'_>,
        pointers: &[Option<&str>],
    ) -> Vec<Option<Event>> {
        self.read_events(request, |view| events_at(self, view, pointers))
    }

    fn read_events<T>(&self, request: &Request<'_>, read: impl FnOnce(&View<'_>) -> T) -> T {
        let plain = Request {
            body: &decoded(request),
            ..*request
        };
        let family = self.scheme.family(self.families, request.headers);
        read(&View::new(self, &plain, family).for_events(self))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Headers;

    fn at(pointer: &'static str) -> [Locate; 1] {
        [Locate::Json(pointer)]
    }

    fn locate_in(body: &str, pointers: &[Option<&str>], places: &[Places<'_>]) -> Vec<Vec<Placed>> {
        let headers = Headers::new();
        let request = Request {
            method: "POST",
            url: "/in/x?tenant=7",
            headers: &headers,
            body: body.as_bytes(),
        };
        place(&Provider::DEFAULT, &request, pointers, places)
    }

    #[test]
    fn ordering_key_and_version_are_extracted_for_each_set_of_locations() {
        let (customer, id, at_version) = (at("/data/customer"), at("/id"), at("/rev"));
        let places = [
            Places {
                ordering_key: &customer,
                version: &at_version,
            },
            Places {
                ordering_key: &id,
                version: &id,
            },
            Places {
                ordering_key: &[Locate::Query("tenant")],
                version: &[],
            },
        ];
        let found = locate_in(
            r#"{"id": "evt_1", "rev": 12, "data": {"customer": "cus_9"}}"#,
            &[None],
            &places,
        );
        let placed = |key: &str, version| Placed {
            ordering_key: Some(key.into()),
            version,
        };
        assert_eq!(
            found,
            [[
                placed("cus_9", Some(12)),
                placed("evt_1", None),
                placed("7", None)
            ]]
        );
    }

    #[test]
    fn in_a_batch_pointers_are_relative_to_the_element() {
        let (key, version) = (at("/links/a~1b"), at("/n"));
        let places = [Places {
            ordering_key: &key,
            version: &version,
        }];
        let body = r#"{"events": [{"n": 1}, {"n": 2, "links": {"a/b": "MD"}}], "n": 9}"#;
        let found = locate_in(
            body,
            &[Some("/events/0"), Some("/events/1"), Some("/events/7")],
            &places,
        );
        assert_eq!(
            found[0],
            [Placed {
                ordering_key: None,
                version: Some(1)
            }]
        );
        assert_eq!(
            found[1],
            [Placed {
                ordering_key: Some("MD".into()),
                version: Some(2)
            }]
        );
        assert_eq!(
            found[2],
            [Placed::default()],
            "an element that is not there has nothing"
        );
    }

    #[test]
    fn non_json_body_has_no_ordering_key_or_version() {
        let key = at("/id");
        assert_eq!(
            locate_in(
                "not json",
                &[None],
                &[Places {
                    ordering_key: &key,
                    version: &key
                }]
            ),
            [[Placed::default()]]
        );
    }
}
