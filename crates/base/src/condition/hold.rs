//! `hold_when`: which requests wait for a person before their first attempt.
//!
//! Promise: a request goes ahead only if it is certain not to meet the condition. A refund without an amount is a full
//! refund, so a test of a value that is missing or unreadable has no result, and a condition without a result holds.

use hookgate_providers::fields::Fields;
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Unexpected, Visitor};
use serde::{Serialize, Serializer};

use super::filter::{Filter, Subject};
use super::{Condition, When};

const ALWAYS: &str = "always";

/// The option `hold_when`, validated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HoldWhen {
    written: Vec<Condition>,
    /// `None` for `"always"`.
    filter: Option<Filter>,
}

impl HoldWhen {
    /// Validates the option, whose name for errors is `setting`.
    pub fn new(
        setting: &str,
        WrittenHold(when): WrittenHold,
    ) -> Result<Self, super::ConditionError> {
        let filter = when
            .as_ref()
            .map(|When(conditions)| Filter::new(setting, conditions))
            .transpose()?;
        Ok(Self {
            written: when.unwrap_or_default().0,
            filter,
        })
    }

    /// Reads the option as the registry has it. If a newer release wrote what this one can't read, everything waits.
    pub fn stored(written: &serde_json::Value) -> Self {
        let read = WrittenHold::deserialize(written)
            .ok()
            .and_then(|written| Self::new("hold_when", written).ok());
        read.unwrap_or(Self {
            written: Vec::new(),
            filter: None,
        })
    }

    /// The JSON pointers that it tests.
    pub fn pointers(&self) -> impl Iterator<Item = &str> {
        self.filter.iter().flat_map(Filter::pointers)
    }

    /// Whether it tests a form or a query.
    pub fn reads_parameters(&self) -> bool {
        self.filter.as_ref().is_some_and(Filter::reads_parameters)
    }

    /// Whether this request has to wait for a person.
    pub fn applies(&self, event_type: Option<&str>, fields: &Fields<'_>) -> bool {
        self.filter
            .as_ref()
            .and_then(|filter| filter.verdict(Subject::conservative(event_type, fields)))
            != Some(false)
    }
}

impl Serialize for HoldWhen {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        if self.filter.is_some() {
            self.written.serialize(out)
        } else {
            out.serialize_str(ALWAYS)
        }
    }
}

/// The option `hold_when` as it is written.
pub struct WrittenHold(Option<When>);

impl<'de> Deserialize<'de> for WrittenHold {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        struct AlwaysOrConditions;
        impl<'de> Visitor<'de> for AlwaysOrConditions {
            type Value = Option<When>;
            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(
                    "\"always\", or a condition such as { json = \"/amount\", above = 500 }",
                )
            }
            fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
                if text == ALWAYS {
                    Ok(None)
                } else {
                    Err(E::invalid_value(Unexpected::Str(text), &self))
                }
            }
            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
                When::deserialize(MapAccessDeserializer::new(map)).map(Some)
            }
            fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<Self::Value, A::Error> {
                When::deserialize(SeqAccessDeserializer::new(list)).map(Some)
            }
        }
        input.deserialize_any(AlwaysOrConditions).map(Self)
    }
}

#[cfg(test)]
mod tests;
