//! Defines `Records`, with which the catalogue says which record a provider's events are about.

use std::fmt;

use crate::Locate;
use crate::object::{Types, matches};

/// What the catalogue knows about the records of one provider.
#[derive(Clone, Copy)]
pub(super) struct Records {
    /// The first rule that matches the event's type and finds a name applies. Without one, the event has no record.
    pub(super) rules: &'static [Rule],
    /// Where an event says what has happened, if its type does not. `created` and `deleted` are matched against this.
    pub(super) action: &'static [Locate],
    /// The events that begin and end a record's life, besides those that its object's rule names.
    pub(super) created: Types,
    pub(super) deleted: Types,
    /// The sender uses the content of the response to an event that has a value at one of these locations.
    pub(super) awaits_response: &'static [Locate],
}

/// The default for a provider: its ordering key names the record. If that key is in fact wider, events only wait for
/// each other without need.
pub(super) const BY_KEY: Records = records(&[KEY]);

/// For [`Records::awaits_response`]: all events.
pub(super) const ALWAYS: &[Locate] = &[Locate::Lit("always")];

pub(super) const fn records(rules: &'static [Rule]) -> Records {
    Records {
        rules,
        action: &[],
        created: &[],
        deleted: &[],
        awaits_response: &[],
    }
}

impl Records {
    pub(super) const fn life(self, created: Types, deleted: Types) -> Self {
        Self {
            created,
            deleted,
            ..self
        }
    }

    pub(super) const fn action(self, action: &'static [Locate]) -> Self {
        Self { action, ..self }
    }

    pub(super) const fn awaits_response(self, awaits_response: &'static [Locate]) -> Self {
        Self {
            awaits_response,
            ..self
        }
    }

    /// Every location that is read.
    pub(super) fn locations(&self) -> Vec<Locate> {
        let mut locations = [self.action, self.awaits_response].concat();
        for rule in self.rules {
            if let Name::At(location) = rule.name {
                locations.push(location);
            }
            locations.extend(rule.part);
            locations.extend(rule.version.unwrap_or_default());
        }
        locations
    }
}

/// Names the record of some event types.
#[derive(Clone, Copy)]
pub(super) struct Rule {
    types: Types,
    pub(super) name: Name,
    /// For an event without an object: which part of the record it describes.
    pub(super) part: Option<Locate>,
    /// For an event without an object: where its version is, if not at the provider's locations.
    pub(super) version: Option<&'static [Locate]>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Name {
    OrderingKey,
    Object,
    At(Locate),
    Nothing,
}

/// The event's ordering key names its record.
pub(super) const KEY: Rule = Rule::new(Name::OrderingKey);
/// The event's object is its record. This is for a key that is wider than a record, such as a repository or a topic.
pub(super) const OBJECT: Rule = Rule::new(Name::Object);
/// The event is about no record, and no later rule is tried.
pub(super) const NOTHING: Rule = Rule::new(Name::Nothing);

/// The value at this location names the record. To share the lane of an [`OBJECT`], it must equal [`crate::Object::key`].
pub(super) const fn at(name: Locate) -> Rule {
    Rule::new(Name::At(name))
}

impl Rule {
    const fn new(name: Name) -> Self {
        Self {
            types: &["*"],
            name,
            part: None,
            version: None,
        }
    }

    /// The rule applies only to these event types.
    pub(super) const fn on(self, types: Types) -> Self {
        Self { types, ..self }
    }

    pub(super) const fn part(self, part: Locate) -> Self {
        Self {
            part: Some(part),
            ..self
        }
    }

    pub(super) const fn version(self, locations: &'static [Locate]) -> Self {
        Self {
            version: Some(locations),
            ..self
        }
    }

    pub(super) fn applies_to(&self, event_type: &str) -> bool {
        matches(self.types, event_type)
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.types.join(", "))?;
        match self.name {
            Name::OrderingKey => f.write_str("the ordering key"),
            Name::Object => f.write_str("the object"),
            Name::At(location) => write!(f, "{location}"),
            Name::Nothing => f.write_str("none"),
        }
    }
}
