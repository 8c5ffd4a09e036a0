//! Per-source settings that override where the delivery id and other values are found in a request.

use serde::{Deserialize, Serialize};

use crate::locate::{LocateError, Reason, refuse_as_dedup_key};
use crate::{Coverage, IdNames, Locate, Provider, intern};

/// A location in a request, or a list of locations that are tried in order until one has a value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum OneOrMore {
    /// A single location.
    One(String),
    /// A list of locations.
    More(Vec<String>),
}

/// A source's overrides for where values are found in a request. Each uses the syntax of [`Locate::parse`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Overrides {
    /// Where to find the delivery id. With an empty list, events have none.
    pub delivery_id: Option<OneOrMore>,
    /// Where to find the event type.
    pub event_type: Option<OneOrMore>,
    /// Where to find the ordering key.
    pub ordering_key: Option<OneOrMore>,
    /// Where to find the object's version.
    pub version: Option<OneOrMore>,
}

/// An unusable location. The message says what to change.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OverrideError {
    /// The location can't be parsed.
    #[error("`{field}`: {source}")]
    Unreadable {
        /// The name of the invalid setting.
        field: &'static str,
        /// The reason for the error.
        source: LocateError,
    },
    /// The configured `delivery_id` is unsuitable for detecting duplicates.
    #[error("`delivery_id` cannot be {locate}: {reason}")]
    NotADedupKey {
        /// The location.
        locate: Locate,
        /// The reason for the error.
        reason: Reason,
    },
    /// The named setting is an empty list.
    #[error("`{0}` is an empty list: name a location or leave it out")]
    Empty(&'static str),
    /// A location to ignore is not a field of a JSON body.
    #[error(
        "`dedup_ignore` cannot have {0}: list each field of the JSON body by itself, as in \"json:/sent_at\". Headers are never compared"
    )]
    NotAJsonField(Locate),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Field {
    DeliveryId,
    EventType,
    OrderingKey,
    Version,
}

impl Field {
    fn name(self) -> &'static str {
        match self {
            Self::DeliveryId => "delivery_id",
            Self::EventType => "event_type",
            Self::OrderingKey => "ordering_key",
            Self::Version => "version",
        }
    }

    pub(crate) fn read(
        self,
        setting: Option<&OneOrMore>,
    ) -> Result<Option<&'static [Locate]>, OverrideError> {
        let texts = match setting {
            None => return Ok(None),
            Some(OneOrMore::One(text)) => std::slice::from_ref(text),
            Some(OneOrMore::More(texts)) if texts.is_empty() && self != Self::DeliveryId => {
                return Err(OverrideError::Empty(self.name()));
            }
            Some(OneOrMore::More(texts)) => texts,
        };
        let locators = texts
            .iter()
            .map(|text| self.one(text))
            .collect::<Result<Vec<_>, _>>()?;
        Ok(Some(intern::locations(&locators)))
    }

    fn one(self, text: &str) -> Result<Locate, OverrideError> {
        let locate = Locate::parse(text).map_err(|source| OverrideError::Unreadable {
            field: self.name(),
            source,
        })?;
        match refuse_as_dedup_key(&locate) {
            Some(reason) if self == Self::DeliveryId => {
                Err(OverrideError::NotADedupKey { locate, reason })
            }
            _ => Ok(locate),
        }
    }
}

impl Provider {
    /// Returns this provider with more fields that the fingerprint leaves out, each written as `json:/pointer`.
    pub fn ignoring(self, fields: &[String]) -> Result<Self, OverrideError> {
        const OPTION: &str = "dedup_ignore";
        if fields.is_empty() {
            return Err(OverrideError::Empty(OPTION));
        }

        let mut volatile = self.volatile.to_vec();
        for field in fields {
            let locate = Locate::parse(field).map_err(|source| OverrideError::Unreadable {
                field: OPTION,
                source,
            })?;
            let pointer = match locate {
                Locate::Json(pointer) if !pointer.split('/').any(|step| step == "*") => pointer,
                _ => return Err(OverrideError::NotAJsonField(locate)),
            };
            if !volatile.contains(&pointer) {
                volatile.push(pointer);
            }
        }
        Ok(Self {
            volatile: intern::texts(&volatile),
            ..self
        })
    }

    /// Returns this provider with the source's overrides applied.
    pub fn with(self, overrides: &Overrides) -> Result<Self, OverrideError> {
        let delivery_id = Field::DeliveryId.read(overrides.delivery_id.as_ref())?;
        let event_type = Field::EventType.read(overrides.event_type.as_ref())?;
        let is_in_body = |places: &[Locate]| {
            places
                .iter()
                .all(|place| matches!(place, Locate::Json(_) | Locate::Root(_) | Locate::Form(_)))
        };
        let covers = |places: Option<&[Locate]>, is: bool| {
            places.map_or(is, |places| self.covers.body && is_in_body(places))
        };
        Ok(Self {
            covers: Coverage {
                id: covers(delivery_id, self.covers.id),
                event_type: covers(event_type, self.covers.event_type),
                ..self.covers
            },
            // `dedup_scope` lists extra values that are combined with the provider's own delivery id to detect
            // duplicates. If the source configures a different id, those values do not apply, so clear the list.
            dedup_scope: if delivery_id.is_some() {
                &[]
            } else {
                self.dedup_scope
            },
            id_names: if delivery_id.is_some() {
                IdNames::Event("")
            } else {
                self.id_names
            },
            delivery_id: delivery_id.unwrap_or(self.delivery_id),
            type_signs: if event_type.is_some() {
                &[]
            } else {
                self.type_signs
            },
            event_type: event_type.unwrap_or(self.event_type),
            ordering_key: Field::OrderingKey
                .read(overrides.ordering_key.as_ref())?
                .unwrap_or(self.ordering_key),
            version: Field::Version
                .read(overrides.version.as_ref())?
                .unwrap_or(self.version),
            ..self
        })
    }
}
