//! Finds the record that an event is about, by the rules in `catalogue/`.

use super::rule::{ALWAYS, BY_KEY, Name, Records, Rule};
use super::{Record, Stage, catalogue};
use crate::event::first_version;
use crate::object::{ObjectReader, RANK_CREATED, RANK_DELETED, matches};
use crate::values::Values;
use crate::{Event, Locate, Objects, Payload, Provider, Repeated, find};

/// The catalogue's rules for a provider, unless its configuration overrides them.
pub(crate) struct RecordReader {
    records: Records,
    objects: ObjectReader,
    has_ordering_key: bool,
}

impl RecordReader {
    pub(crate) fn new(provider: &Provider) -> Self {
        let objects = ObjectReader::new(provider);
        let mut records = match find(provider.name) {
            Some(built_in) => catalogue::records(built_in.name),
            None => BY_KEY.awaits_response(ALWAYS),
        };

        // An ordering key that the user has chosen names the record, whose life is then unknown.
        if !objects.has_default_key() {
            records = BY_KEY.awaits_response(records.awaits_response);
        }
        Self {
            records,
            objects,
            has_ordering_key: !provider.ordering_key.is_empty(),
        }
    }

    pub(super) fn finds_records(&self) -> bool {
        let has_objects = self.objects.objects() != Objects::Unknown;
        self.records.rules.iter().any(|rule| match rule.name {
            Name::OrderingKey => self.has_ordering_key || has_objects,
            Name::Object => has_objects,
            Name::At(_) => true,
            Name::Nothing => false,
        })
    }

    pub(super) fn may_await_response(&self) -> bool {
        !self.records.awaits_response.is_empty()
    }

    pub(super) fn describe(&self) -> Vec<String> {
        if !self.finds_records() {
            return Vec::new();
        }
        self.records.rules.iter().map(ToString::to_string).collect()
    }

    /// Every location that [`RecordReader::add_object_and_record`] needs.
    pub(crate) fn locations(&self) -> Vec<Locate> {
        [self.objects.locations(), self.records.locations()].concat()
    }

    pub(crate) fn objects(&self) -> &ObjectReader {
        &self.objects
    }

    /// Completes `event`, whose other fields have been read from `values`. A repeated header that only these fields
    /// need is no reason to reject the request.
    pub(crate) fn add_object_and_record(&self, event: Event, values: &Values<'_>) -> Event {
        let mut event = self.objects.add_object(event, values);
        event.record = self.find(&mut event, values).unwrap_or_default();

        let awaited = values.first(self.records.awaits_response);
        event.awaits_response = awaited.is_ok_and(|value| value.is_some());
        event
    }

    fn find(&self, event: &mut Event, values: &Values<'_>) -> Result<Option<Record>, Repeated> {
        let event_type = self.objects.event_type(values)?;
        let Some((rule, name)) = self.name(event, &event_type, values)? else {
            return Ok(None);
        };
        let listed_stage = self.listed_stage(&event_type, values)?;

        let Some(object) = &mut event.object else {
            // The versions of an event without an object need not have the unit of the objects' versions.
            let beside_objects = (self.objects.objects() == Objects::Defined).then(String::new);
            return Ok(Some(Record {
                name,
                part: values.first(rule.part.as_slice())?.or(beside_objects),
                version: self.version(rule, event, values)?,
                stage: listed_stage,
            }));
        };

        let key = object.key();
        let is_record = key == name || rule.name == Name::OrderingKey && object.owns_ordering_key;
        if let Some(stage) = listed_stage.filter(|_| is_record) {
            object.rank = object.rank.map(|_| rank_of(stage));
        }
        let stage_of_object = match object.rank {
            _ if !is_record => None,
            _ if object.payload == Payload::Deleted => Some(Stage::Deleted),
            Some(RANK_CREATED) => Some(Stage::Created),
            Some(RANK_DELETED) => Some(Stage::Deleted),
            _ => None,
        };
        Ok(Some(Record {
            part: (key != name).then_some(key),
            name,
            version: object.version,
            stage: listed_stage.or(stage_of_object),
        }))
    }

    /// Returns the first rule that names the event's record, and that name.
    fn name(
        &self,
        event: &Event,
        event_type: &str,
        values: &Values<'_>,
    ) -> Result<Option<(&'static Rule, String)>, Repeated> {
        let rules = self.records.rules.iter();
        for rule in rules.filter(|rule| rule.applies_to(event_type)) {
            let name = match rule.name {
                Name::OrderingKey => event.ordering_key.clone(),
                Name::Object => event.object.as_ref().map(|object| object.key()),
                Name::At(location) => values.text(&location)?,
                Name::Nothing => break,
            };
            if let Some(name) = name {
                return Ok(Some((rule, name)));
            }
        }
        Ok(None)
    }

    fn listed_stage(
        &self,
        event_type: &str,
        values: &Values<'_>,
    ) -> Result<Option<Stage>, Repeated> {
        let action = values.first(self.records.action)?;
        let action = action.as_deref().unwrap_or(event_type);
        Ok(if matches(self.records.created, action) {
            Some(Stage::Created)
        } else if matches(self.records.deleted, action) {
            Some(Stage::Deleted)
        } else {
            None
        })
    }

    /// The version of an event without an object. The user's choice of a version wins over the rule.
    fn version(
        &self,
        rule: &Rule,
        event: &Event,
        values: &Values<'_>,
    ) -> Result<Option<i64>, Repeated> {
        let version = match rule.version {
            Some(locations) if self.objects.has_default_version() => {
                first_version(values, locations)?
            }
            _ => event.version,
        };
        Ok(version.map(|version| self.objects.comparable(version)))
    }
}

fn rank_of(stage: Stage) -> u8 {
    match stage {
        Stage::Created => RANK_CREATED,
        Stage::Deleted => RANK_DELETED,
    }
}
