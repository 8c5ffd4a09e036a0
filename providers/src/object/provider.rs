//! The methods of [`Provider`] that describe its objects.

use super::{Object, ObjectReader, Objects, catalogue, payload};
use crate::pointers::Pointers;
use crate::{Locate, Provider, Request};

impl Provider {
    /// How this provider's events get their object.
    pub fn objects(&self) -> Objects {
        ObjectReader::new(self).objects()
    }

    /// Whether events with the same default ordering key may describe one record, although they don't replace each other.
    /// Examples are a HubSpot contact's properties and its deletion, and the products of a RevenueCat subscriber.
    #[doc(hidden)]
    pub fn has_overlapping_events(&self) -> bool {
        catalogue::OVERLAPPING.contains(&self.name)
            || catalogue::is_keyed(self.name)
            || self.objects() == Objects::Unknown
    }

    /// Whether hookgate supported this provider before it had rules for finding the object in the provider's events.
    ///
    /// To fetch an object without such rules, a source had to name it by the source's own ordering key, or by fields of
    /// the event. Those configurations must keep working, so callers check for them before they use the rules.
    #[doc(hidden)]
    pub fn had_unknown_objects(&self) -> bool {
        catalogue::is_keyed(self.name)
    }

    /// Whether earlier releases stored the event's time as the version of some of this provider's objects, which now
    /// have their own time.
    #[doc(hidden)]
    pub fn had_event_times_as_versions(&self) -> bool {
        matches!(self.name, "paddle" | "square")
    }

    /// The JSON pointer of the time within a whole object of this type, if earlier releases used the event's time instead.
    #[doc(hidden)]
    pub fn version_pointer(&self, kind: &str) -> Option<&'static str> {
        match (self.name, kind) {
            ("paddle", _) | ("square", "payment" | "refund") => Some("/updated_at"),
            _ => None,
        }
    }

    /// The object types that the catalogue and the samples name. The provider may have others.
    #[doc(hidden)]
    pub fn known_object_types(&self) -> Vec<String> {
        // State tables that use these providers with their own `ordering_key` have chosen their own names for the types.
        if catalogue::is_keyed(self.name) {
            return Vec::new();
        }

        let mut types = Vec::new();
        for rule in catalogue::rules(self.name) {
            if let Locate::Lit(kind) = rule.kind {
                types.push(kind.to_owned());
            }
        }

        for sample in self.samples {
            let (headers, body) = sample.render("1", 0);
            let request = Request {
                method: "POST",
                url: "/",
                headers: &headers,
                body: &body,
            };
            types.extend(
                Object::of_request(&self.claimed_events(&request)).map(|object| object.kind),
            );
        }
        types
    }

    /// Patterns that match all event types that describe this type of object. They may match other event types too.
    #[doc(hidden)]
    pub fn event_patterns_of(&self, kind: &str) -> Vec<String> {
        let rules = catalogue::rules(self.name).iter();
        rules.flat_map(|rule| rule.event_patterns(kind)).collect()
    }

    /// Whether at least some of this provider's events contain a whole object.
    #[doc(hidden)]
    pub fn sends_whole_objects(&self) -> bool {
        payload::WITH_WHOLE_OBJECTS.contains(&self.name)
    }

    /// Reads the objects of a stored request again, without verifying or hashing it. Returns one entry for each of
    /// `pointers`, which locate the events as in [`crate::Event::pointer`].
    pub fn objects_at(
        &self,
        request: &Request<'_>,
        pointers: &[Option<&str>],
    ) -> Vec<Option<Object>> {
        let objects = Pointers::for_events(self, false).records.objects();
        if objects.objects() == Objects::Unknown {
            return vec![None; pointers.len()];
        }

        let events = self.events_at(request, pointers).into_iter();
        events.map(|event| Some(*event?.object?)).collect()
    }

    /// Describes for people where the objects are found, one rule per entry. The first rule that matches applies.
    pub fn object_rules(&self) -> Vec<String> {
        ObjectReader::new(self).describe()
    }

    /// Converts an [`crate::Event::version`] to the one unit that [`Object::version`] has. Converting twice changes nothing.
    ///
    /// Four providers mix units. Stripe's versions become seconds, Chargebee's and Clerk's milliseconds, and GitHub's
    /// microseconds.
    pub fn comparable_version(&self, version: i64) -> i64 {
        ObjectReader::new(self).comparable(version)
    }
}
