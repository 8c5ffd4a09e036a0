//! Identifies the record, such as a payment, that an event is about. With the default order, each record has a lane. This
//! module does no I/O.

use hookgate_providers::{Event, Stage};
use serde::{Deserialize, Serialize};

use crate::object::{ObjectKey, WHOLE_LANE, hash};

/// What the catalogue says about an event's record. The intake log stores this.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventRecord {
    /// The hash of the record's name, if the event has a record.
    pub key: Option<ObjectKey>,
    /// The hash of the part that the event describes, or [`WHOLE_LANE`] for the record itself.
    pub part: ObjectKey,
    pub version: Option<i64>,
    pub stage: Option<Stage>,
    /// Whether the sender uses the handler's response.
    pub awaits_response: bool,
}

impl EventRecord {
    /// For an event of which the catalogue knows nothing.
    pub const UNKNOWN: Self = Self {
        key: None,
        part: WHOLE_LANE,
        version: None,
        stage: None,
        awaits_response: true,
    };

    pub fn new(event: &Event) -> Self {
        let awaits_response = event.awaits_response;
        match &event.record {
            None => Self {
                awaits_response,
                ..Self::UNKNOWN
            },
            Some(record) => Self {
                key: Some(hash(&record.name)),
                part: record.part.as_deref().map_or(WHOLE_LANE, hash),
                version: record.version,
                stage: record.stage,
                awaits_response,
            },
        }
    }
}

/// The value of the column `jobs.stage`.
pub(crate) fn stage_name(stage: Stage) -> &'static str {
    match stage {
        Stage::Created => "created",
        Stage::Deleted => "deleted",
    }
}
