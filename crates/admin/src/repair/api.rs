//! The requests and responses of `/repairs`, and of the routes of repair below `/sources`.

use std::str::FromStr;
use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use hookgate_api::RequestBody;
use hookgate_api::date::expand_date;
use hookgate_base::states;
use hookgate_config::parse_duration;
use hookgate_repair::state::PassState;
use hookgate_store::sql::search::Stamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::FromRow;

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RepairRequest {
    /// The start of the time range to compare: a duration before now, such as `1d`, or a time. By default, it starts
    /// where the next scheduled comparison would.
    pub since: Option<String>,
    /// The end of the time range, in the same format. It requires `since`. The default is now.
    pub until: Option<String>,
    /// Also recover events from before the provider's webhook pointed to this source, for example after a migration to
    /// hookgate or the loss of its database. It requires `since`. Events that were already handled at that time run
    /// again.
    #[serde(default)]
    pub before_source: bool,
    /// Recover the events of this gap instead of running a comparison. Events in doubt also run, even if they were
    /// handled elsewhere.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gap: Option<i64>,
    /// Only find the missing events, without recovering them.
    #[serde(default)]
    pub plan: bool,
}

impl RequestBody for RepairRequest {
    const EXAMPLE: &'static str = r#"{"since": "1d", "plan": true}"#;
    const IS_OPTIONAL: bool = true;
}

/// One end of a comparison.
#[derive(Debug, Clone, Copy)]
pub enum Moment {
    Ago(Duration),
    At(DateTime<Utc>),
}

impl FromStr for Moment {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let time = |_| {
            DateTime::parse_from_rfc3339(&expand_date(text)).map(|time| Self::At(time.to_utc()))
        };
        let moment = parse_duration(text).map(Self::Ago).or_else(time);
        moment.map_err(
            |_| "write a duration such as 30m, 12h or 2d, or a time such as 2026-01-31T12:00:00Z",
        )
    }
}

impl Moment {
    /// The time, but none before 1970.
    pub fn time(self, now: DateTime<Utc>) -> DateTime<Utc> {
        let time = match self {
            Self::At(time) => Some(time),
            Self::Ago(length) => TimeDelta::from_std(length)
                .ok()
                .and_then(|length| now.checked_sub_signed(length)),
        };
        time.unwrap_or_default().max(DateTime::UNIX_EPOCH)
    }
}

/// A reconciliation run that an operator requested. It is kept for a week after it ends.
#[derive(Debug, Serialize, Deserialize, FromRow, JsonSchema)]
pub struct Repair {
    pub id: i64,
    pub source: String,
    /// Whether it only finds the missing events.
    pub plan: bool,
    /// Whether it also recovers events from before the source existed.
    pub before_source: bool,
    /// The gap whose events it recovers.
    pub gap: Option<i64>,
    pub state: PassState,
    pub(super) asked_at: Stamp,
    pub asked_by: Option<String>,
    pub(super) asked_since: Option<Stamp>,
    pub(super) asked_until: Option<Stamp>,
    /// The start of the compared time range. Null before the comparison begins, or if no part of the range can be
    /// compared.
    pub since: Option<Stamp>,
    pub until: Option<Stamp>,
    /// Why the range starts later than requested.
    pub cut: Option<String>,
    /// The number of events that the provider has listed so far.
    pub listed: i64,
    /// The number of listed events that had not arrived.
    pub missing: i64,
    /// How many of the missing events have arrived since. It is 0 in a plan, as are the next two counts.
    pub recovered: i64,
    /// The number of events that are still being recovered.
    pub still_missing: i64,
    /// The number of events that can't be recovered. They are recorded in a gap.
    pub lost: i64,
    /// The number of events in doubt, which run only if you recover their gap. A plan counts them too.
    #[serde(default)]
    pub in_doubt: i64,
    /// The reason for one of the events that are still missing or lost.
    pub problem: Option<String>,
    /// Why the comparison failed.
    pub failure: Option<String>,
    pub ended_at: Option<Stamp>,
}

/// A reconciliation, with the types of its missing events.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RepairDetail {
    #[serde(flatten)]
    pub repair: Repair,
    /// The 50 most frequent types.
    pub types: Vec<MissingType>,
}

#[derive(Debug, Serialize, Deserialize, FromRow, JsonSchema)]
pub struct MissingType {
    pub event_type: Option<String>,
    pub events: i64,
}

states! {
    /// What has become of a missing event. It is `skipped` if it must not be brought back, as after an erasure.
    enum MissingState {
        Missing = "missing",
        Recovered = "recovered",
        Lost = "lost",
        InDoubt = "in_doubt",
        Skipped = "skipped",
    }
}

/// An event that the provider lists but that had not arrived.
#[derive(Debug, Serialize, Deserialize, FromRow, JsonSchema)]
pub struct MissingEvent {
    /// The provider's id for the event.
    pub event_id: String,
    pub event_type: Option<String>,
    pub happened_at: Stamp,
    pub state: MissingState,
    /// Why it is still missing or lost.
    pub problem: Option<String>,
    /// The number of its gap, if it is lost or in doubt.
    pub gap: Option<i64>,
    #[serde(skip)]
    pub(super) key: Vec<u8>,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DismissRequest {
    /// The number of a gap. Without it, all of the source's gaps are dismissed.
    pub gap: Option<i64>,
    /// Text for the audit trail, at most 500 characters.
    pub reason: Option<String>,
}

impl RequestBody for DismissRequest {
    const EXAMPLE: &'static str =
        r#"{"gap": 3, "reason": "checked against the provider's export"}"#;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Dismissed {
    pub source: String,
    /// The numbers of the gaps that this request dismissed.
    pub gaps: Vec<i64>,
}
