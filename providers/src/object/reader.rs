//! Finds the object that an event is about, such as a Stripe invoice, by the rules in `catalogue/`.

use super::rule::{Lane, RANK_DELETED, Rule, Version, rank_by_delay};
use super::{Object, Objects, Payload, catalogue, payload};
use crate::event::first_version;
use crate::values::Values;
use crate::{Event, Locate, Provider, Repeated, find, intern};

/// A timestamp below this is in seconds, and any other is in a smaller unit. As seconds, it is in the year 5138. As
/// milliseconds, it is in 1973.
const MAX_UNIX_SECONDS: i64 = 100_000_000_000;

/// The catalogue's rules for a provider, unless its configuration overrides them.
pub(crate) struct ObjectReader {
    provider: &'static str,
    rules: &'static [Rule],
    /// Whether the rules apply only to events that have an ordering key. See [`catalogue::is_keyed`].
    is_keyed: bool,
    /// Whether the provider is built in, and the user has neither chosen nor removed its ordering key.
    has_default_key: bool,
    /// Whether the user has chosen the ordering key, which then counts as the object. The rules then only supply versions.
    has_custom_key: bool,
    /// The provider's own event type. Rules refer to it even if a source configures another.
    event_type: &'static [Locate],
    /// The provider's name, if it is built in and the user has not chosen another location for its versions.
    default_version_of: Option<&'static str>,
}

impl ObjectReader {
    pub(crate) fn new(provider: &Provider) -> Self {
        let built_in = find(provider.name);
        let has_default_key = built_in
            .is_some_and(|built_in| is_default(provider.ordering_key, built_in.ordering_key));
        let has_custom_key = !has_default_key && !provider.ordering_key.is_empty();

        // If the user has removed the ordering key, no rules apply.
        let rules_of = built_in.filter(|_| has_default_key || has_custom_key);
        Self {
            provider: provider.name,
            rules: rules_of.map_or(&[], |built_in| catalogue::rules(built_in.name)),
            is_keyed: catalogue::is_keyed(provider.name),
            has_default_key,
            has_custom_key,
            event_type: rules_of.map_or(&[], |built_in| built_in.event_type),
            default_version_of: built_in
                .filter(|built_in| is_default(provider.version, built_in.version))
                .map(|built_in| built_in.name),
        }
    }

    pub(crate) fn has_default_key(&self) -> bool {
        self.has_default_key
    }

    pub(crate) fn has_default_version(&self) -> bool {
        self.default_version_of.is_some()
    }

    /// The event type that rules refer to. It is empty if the event has none.
    pub(crate) fn event_type(&self, values: &Values<'_>) -> Result<String, Repeated> {
        Ok(values.first(self.event_type)?.unwrap_or_default())
    }

    pub(crate) fn objects(&self) -> Objects {
        match self.rules {
            _ if self.has_custom_key => Objects::OrderingKey,
            [] => Objects::Unknown,
            _ => Objects::Defined,
        }
    }

    pub(super) fn describe(&self) -> Vec<String> {
        if self.has_custom_key {
            return Vec::new();
        }
        self.rules.iter().map(ToString::to_string).collect()
    }

    /// Every location that [`ObjectReader::add_object`] needs.
    pub(crate) fn locations(&self) -> Vec<Locate> {
        let of_rules = self.rules.iter().flat_map(Rule::locations);
        let of_events = self
            .event_type
            .iter()
            .chain(payload::action_locations(self.provider));
        of_rules.chain(of_events.copied()).collect()
    }

    /// Converts a version to one unit, for the providers that mix units.
    pub(crate) fn comparable(&self, version: i64) -> i64 {
        let is_in_seconds = (MAX_UNIX_SECONDS / 1_000..MAX_UNIX_SECONDS).contains(&version);
        match self.default_version_of {
            // A snapshot event has whole seconds. With its fraction, a thin event would beat a later snapshot event.
            Some("stripe") if version >= MAX_UNIX_SECONDS => version / 1_000_000,
            Some("chargebee") if is_in_seconds => version * 1_000,
            // The examples in <https://github.com/clerk/openapi-specs/blob/HEAD/webhooks/2025-04-15.yml> have a
            // `timestamp` in seconds. It is a deletion's version, which must follow every update of that second.
            Some("clerk") if is_in_seconds => version * 1_000 + 999,
            Some("github") if is_in_seconds => version * 1_000_000,
            _ => version,
        }
    }

    /// Adds the object to `event`, whose other fields have been read from `values`. If the event has no ordering key or
    /// the object has its own lane, the object becomes the key.
    pub(crate) fn add_object(&self, mut event: Event, values: &Values<'_>) -> Event {
        let found = if self.has_custom_key {
            self.object_from_ordering_key(&event, values)
                .map(|object| (object, Lane::OrderingKey))
        } else {
            // A repeated header that only the object needs is no reason to reject the request.
            self.find_by_rules(&event, values).unwrap_or_default()
        };
        let Some((object, lane)) = found else {
            return event;
        };

        if lane == Lane::Object {
            // The event's version may be that of a parent, which has another ordering key.
            event.version = object.version.or(event.version);
        }
        if lane == Lane::Object || event.ordering_key.is_none() {
            event.ordering_key = Some(object.key());
        }
        event.object = Some(Box::new(object));
        event
    }

    /// Applies the first rule that matches the event.
    fn find_by_rules(
        &self,
        event: &Event,
        values: &Values<'_>,
    ) -> Result<Option<(Object, Lane)>, Repeated> {
        if self.rules.is_empty() || (self.is_keyed && event.ordering_key.is_none()) {
            return Ok(None);
        }

        let event_type = self.event_type(values)?;
        for rule in self
            .rules
            .iter()
            .filter(|rule| rule.applies_to(&event_type))
        {
            let Some(id) = values.text(&rule.id)? else {
                continue;
            };
            let Some(kind) = values.text(&rule.kind)? else {
                continue;
            };
            if values.first(rule.unless)?.is_some() {
                continue;
            }

            let payload = self.classify_payload(rule, &event_type, &kind, values)?;
            let mut rank = rule.rank(&event_type, values)?;
            // A deletion may repeat the version of the last edit, as Linear's `remove` does.
            if payload == Payload::Deleted && rank.is_some() {
                rank = Some(RANK_DELETED);
            }
            let (version, rank) = self.version_and_rank(rule, event, values, payload, rank)?;

            let object = Object {
                payload,
                kind,
                id,
                account: values.first(rule.account)?,
                version: version.map(|version| self.comparable(version)),
                rank,
                owns_ordering_key: rule.lane != Lane::Parent,
                state_pointer: rule.state,
            };
            return Ok(Some((object, rule.lane)));
        }
        Ok(None)
    }

    /// Finds out how much of its object an event contains.
    fn classify_payload(
        &self,
        rule: &Rule,
        event_type: &str,
        kind: &str,
        values: &Values<'_>,
    ) -> Result<Payload, Repeated> {
        let action = values.first(payload::action_locations(self.provider))?;
        if self.is_keyed && rule.ends_life(event_type) {
            return Ok(Payload::Deleted);
        }
        let action = action.as_deref().unwrap_or(event_type);
        Ok(payload::classify(self.provider, action, kind, rule.state))
    }

    /// Reads the object's version. Also returns its rank, which differs from `rank` only with [`Version::ChangedAt`].
    fn version_and_rank(
        &self,
        rule: &Rule,
        event: &Event,
        values: &Values<'_>,
        payload: Payload,
        mut rank: Option<u8>,
    ) -> Result<(Option<i64>, Option<u8>), Repeated> {
        let version = match rule.version {
            // The user's choice of a version wins over the rule.
            _ if self.default_version_of.is_none() => event.version,
            Version::OfEvent => event.version,
            Version::At(locations) => first_version(values, locations)?,
            Version::Latest(locations) => latest_version(values, locations)?,
            Version::ChangedAt(_) if payload == Payload::Deleted => event.version,
            Version::ChangedAt(locations) => {
                let changed_at = first_version(values, locations)?;
                if let Some((changed_at, sent_at)) = changed_at.zip(event.version) {
                    rank = rank.map(|rank| rank_by_delay(rank, sent_at.saturating_sub(changed_at)));
                }
                changed_at.into_iter().chain(event.version).min()
            }
            Version::Rank => rank.map(i64::from),
        };
        Ok((version, rank))
    }

    /// Builds the object for an ordering key that the user has chosen.
    fn object_from_ordering_key(&self, event: &Event, values: &Values<'_>) -> Option<Object> {
        let key = event.ordering_key.clone()?;
        let version = match event.version {
            Some(version) => Some(self.comparable(version)),
            None => self
                .find_by_rules(event, values)
                .unwrap_or_default()
                .and_then(|(object, _)| object.version_under(&key)),
        };

        Some(Object {
            kind: String::new(),
            id: key,
            account: None,
            version,
            rank: None,
            owns_ordering_key: true,
            state_pointer: "",
            payload: Payload::Partial,
        })
    }
}

/// Whether `locations` is the provider's built-in list. A configured list never is, even if it repeats the default.
fn is_default(locations: &'static [Locate], default: &[Locate]) -> bool {
    std::ptr::eq(locations, default) || (locations == default && !intern::contains(locations))
}

fn latest_version(values: &Values<'_>, locations: &[Locate]) -> Result<Option<i64>, Repeated> {
    let mut latest = None;
    for location in locations {
        latest = latest.max(first_version(values, std::slice::from_ref(location))?);
    }
    Ok(latest)
}
