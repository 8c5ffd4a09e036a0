//! The record that an event is about, such as a payment, an e-mail, a contact or a chat.
//!
//! The events of one record must run in order. That is a wider question than which events replace each other, which
//! [`crate::Object`] answers: a payment's refund follows its capture, but does not replace it.

mod catalogue;
mod reader;
mod rule;

pub(crate) use reader::RecordReader;
use serde::{Deserialize, Serialize};

use crate::Provider;

/// The record that an event is about.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Record {
    /// Identifies the record within its source.
    pub name: String,
    /// Identifies the part of the record that the event describes, such as a property or a review. `None` stands for the
    /// record itself. Only versions of the same part can be compared.
    pub part: Option<String>,
    /// Increases with the changes of that part.
    pub version: Option<i64>,
    /// Set if the event begins or ends the record's life.
    pub stage: Option<Stage>,
}

/// The beginning or the end of a record's life.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// The event creates the record, so it comes before the record's other events.
    Created,
    /// The event deletes the record. A creation that follows it begins a new life.
    Deleted,
}

impl Provider {
    /// Whether any of this provider's events can have a [`Record`].
    pub fn has_records(&self) -> bool {
        RecordReader::new(self).finds_records()
    }

    /// Whether the sender uses the content of the response to any of its events.
    pub fn may_await_response(&self) -> bool {
        RecordReader::new(self).may_await_response()
    }

    /// Describes for people how an event's record is found, one rule per entry. The first rule that finds one applies.
    pub fn record_rules(&self) -> Vec<String> {
        RecordReader::new(self).describe()
    }
}
