//! Defines `Rule`, with which the catalogue says which object an event is about, and where its id and version are.
//!
//! A rule also gives the event a *rank*: its position in the object's lifecycle, from creation through the statuses to
//! deletion. The rank orders events that have the same version.

use std::fmt;

use crate::values::Values;
use crate::{Locate, Repeated};

/// Patterns for event types. A `*` at the start or the end matches any text.
pub(crate) type Types = &'static [&'static str];

/// The statuses of an object, in groups. The object never returns to an earlier group.
pub(super) type Statuses = &'static [&'static [&'static str]];

pub(crate) const RANK_CREATED: u8 = 0;
const RANK_FIRST_STATUS: u8 = 1;
pub(crate) const RANK_DELETED: u8 = u8::MAX;

/// Where an object's version comes from.
#[derive(Clone, Copy)]
pub(super) enum Version {
    /// The provider's `version`.
    OfEvent,
    /// The first of these locations that has a version.
    At(&'static [Locate]),
    /// The highest version at these locations, for objects that have one timestamp for each kind of change.
    Latest(&'static [Locate]),
    /// The time at which the object was last changed, because a later event may carry an earlier state. The event's time
    /// is used if that is missing or lies after the event, and for a deletion, which repeats the last state.
    ChangedAt(&'static [Locate]),
    /// The rank, for objects that have a status but no timestamp.
    Rank,
}

/// The ordering key of an object's events. It must be the same for all of them, whatever else an event contains. The
/// default order follows [`crate::Record`] instead.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Lane {
    /// The provider's ordering key, which names the object.
    OrderingKey,
    /// The provider's ordering key, which names a parent that every event of the object has.
    Parent,
    /// The object's own key, because the provider's ordering key differs between its events.
    Object,
}

/// Defines one type of object. It applies to an event that has one of its types, and values for `kind` and `id`.
#[derive(Clone, Copy)]
pub(super) struct Rule {
    types: Types,
    except: Types,
    pub(super) unless: &'static [Locate],
    pub(super) kind: Locate,
    pub(super) id: Locate,
    pub(super) account: &'static [Locate],
    pub(super) version: Version,
    pub(super) state: &'static str,
    pub(super) lane: Lane,
    created: Types,
    deleted: Types,
    unranked: Types,
    lifecycle: Option<(Locate, Statuses)>,
}

/// An object with a fixed type, and its id at a JSON pointer.
pub(super) const fn object(kind: &'static str, id: &'static str) -> Rule {
    Rule::new(Locate::Lit(kind), Locate::Json(id))
}

/// An object whose type is read from the event.
pub(super) const fn typed(kind: Locate, id: &'static str) -> Rule {
    Rule::new(kind, Locate::Json(id))
}

impl Rule {
    /// An object that the ordering key names, and that has the provider's version.
    pub(super) const fn new(kind: Locate, id: Locate) -> Self {
        Self {
            types: &["*"],
            except: &[],
            unless: &[],
            kind,
            id,
            account: &[],
            version: Version::OfEvent,
            state: "",
            lane: Lane::OrderingKey,
            created: &[],
            deleted: &[],
            unranked: &[],
            lifecycle: None,
        }
    }

    /// The rule applies only to these event types.
    pub(super) const fn on(self, types: Types) -> Self {
        Self { types, ..self }
    }

    pub(super) const fn except(self, except: Types) -> Self {
        Self { except, ..self }
    }

    /// The rule does not apply to an event that has a value at one of these locations.
    pub(super) const fn unless(self, unless: &'static [Locate]) -> Self {
        Self { unless, ..self }
    }

    pub(super) const fn id(self, id: Locate) -> Self {
        Self { id, ..self }
    }

    pub(super) const fn account(self, account: &'static [Locate]) -> Self {
        Self { account, ..self }
    }

    pub(super) const fn version(self, locations: &'static [Locate]) -> Self {
        Self {
            version: Version::At(locations),
            ..self
        }
    }

    pub(super) const fn latest_of(self, locations: &'static [Locate]) -> Self {
        Self {
            version: Version::Latest(locations),
            ..self
        }
    }

    pub(super) const fn changed_at(self, locations: &'static [Locate]) -> Self {
        Self {
            version: Version::ChangedAt(locations),
            ..self
        }
    }

    pub(super) const fn versioned_by_rank(self) -> Self {
        Self {
            version: Version::Rank,
            ..self
        }
    }

    /// The JSON pointer of the object's state in the event.
    pub(super) const fn state(self, state: &'static str) -> Self {
        Self { state, ..self }
    }

    /// The ordering key names a parent, which this object shares with others.
    pub(super) const fn child(self) -> Self {
        Self {
            lane: Lane::Parent,
            ..self
        }
    }

    /// Only some of the object's events contain what the ordering key names, so the object's own key replaces it.
    pub(super) const fn own_lane(self) -> Self {
        Self {
            lane: Lane::Object,
            ..self
        }
    }

    /// The event types that begin and end the object's life.
    pub(super) const fn life(self, created: Types, deleted: Types) -> Self {
        Self {
            created,
            deleted,
            ..self
        }
    }

    /// The event types whose position in the lifecycle is unknown.
    pub(super) const fn unranked(self, unranked: Types) -> Self {
        Self { unranked, ..self }
    }

    /// Where the object's status is, and the order in which the object passes through its statuses.
    pub(super) const fn statuses(self, at: Locate, statuses: Statuses) -> Self {
        Self {
            lifecycle: Some((at, statuses)),
            ..self
        }
    }

    pub(super) fn applies_to(&self, event_type: &str) -> bool {
        matches(self.types, event_type) && !matches(self.except, event_type)
    }

    pub(super) fn ends_life(&self, event_type: &str) -> bool {
        matches(self.deleted, event_type)
    }

    /// Patterns that match at least all event types for which this rule finds an object of the type `kind`.
    pub(super) fn event_patterns(&self, kind: &str) -> Vec<String> {
        match self.kind {
            Locate::Lit(own) if own != kind => Vec::new(),
            // The object's type is the first part of the event's type.
            Locate::First([Locate::Before(separator, _), _]) => {
                vec![kind.to_owned(), format!("{kind}{separator}*")]
            }
            _ => self.types.iter().map(ToString::to_string).collect(),
        }
    }

    /// Returns the event's rank, or `None` if its position in the lifecycle is unknown.
    pub(super) fn rank(
        &self,
        event_type: &str,
        values: &Values<'_>,
    ) -> Result<Option<u8>, Repeated> {
        if matches(self.unranked, event_type) {
            return Ok(None);
        }
        if matches(self.created, event_type) {
            return Ok(Some(RANK_CREATED));
        }
        if matches(self.deleted, event_type) {
            return Ok(Some(RANK_DELETED));
        }

        let Some((at, statuses)) = &self.lifecycle else {
            return Ok(Some(RANK_FIRST_STATUS));
        };
        let Some(status) = values.text(at)? else {
            // Without a status, the event still lies between creation and deletion. But if the rank serves as the
            // version, it must not be guessed.
            return Ok((!matches!(self.version, Version::Rank)).then_some(RANK_FIRST_STATUS));
        };
        let mut ranked = statuses.iter().zip(RANK_FIRST_STATUS..);
        Ok(ranked
            .find(|(group, _)| group.contains(&status.as_str()))
            .map(|(_, rank)| rank))
    }

    /// Every location that the rule reads.
    pub(super) fn locations(&self) -> Vec<Locate> {
        let mut locations = vec![self.kind, self.id];
        locations.extend(self.account);
        locations.extend(self.unless);
        locations.extend(self.lifecycle.map(|(at, _)| at));
        if let Version::At(versions) | Version::Latest(versions) | Version::ChangedAt(versions) =
            self.version
        {
            locations.extend(versions);
        }
        locations
    }
}

pub(crate) fn matches(patterns: Types, event_type: &str) -> bool {
    patterns.iter().any(
        |pattern| match (pattern.strip_suffix('*'), pattern.strip_prefix('*')) {
            (Some(start), _) => event_type.starts_with(start),
            (_, Some(end)) => event_type.ends_with(end),
            _ => event_type == *pattern,
        },
    )
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.types.join(", "))?;
        if !self.except.is_empty() {
            write!(f, " except {}", self.except.join(", "))?;
        }
        write!(f, ": type {}, id {}", self.kind, self.id)?;
        if self.lane == Lane::Object {
            f.write_str(", always with the object as the ordering key")?;
        }
        Ok(())
    }
}

/// Orders two updates of an object that have the same time of change, so that the one that was sent later wins. `delay`
/// is the time from the change to the event, in microseconds. The rank grows by eight each time the delay doubles.
pub(super) fn rank_by_delay(rank: u8, delay: i64) -> u8 {
    if rank != RANK_FIRST_STATUS {
        return rank;
    }
    let milliseconds = (delay / 1000).max(1) as f64;
    let steps = (8.0 * milliseconds.log2()) as u8;
    rank.saturating_add(steps).min(RANK_DELETED - 1)
}
