//! Meta's objects: <https://github.com/facebook/openapi>
//!
//! Only a sent WhatsApp message has states that replace each other. Incoming messages and all other changes always run.

use crate::Locate::{IfPresent, Join, Json, Lit};
use crate::object::rule::Rule;

pub(super) const RULES: &[Rule] = &[Rule::new(
    Lit("message"),
    Join(
        ":",
        &[
            Json("/changes/0/value/statuses/0/id"),
            Json("/changes/0/value/statuses/0/recipient_id"),
        ],
    ),
)
// One entry can hold several changes, and a message to a group has a status for each participant.
.unless(&[
    IfPresent("/changes/1", "another change"),
    IfPresent("/changes/0/value/statuses/1", "another status"),
    IfPresent("/changes/0/value/messages/0", "a message"),
    Json("/changes/0/value/statuses/0/recipient_participant_id"),
    Json("/changes/0/value/statuses/0/participant_recipient_id"),
])
.on(&["messages"])
.account(&[Json("/changes/0/value/metadata/phone_number_id")])
.child()
.state("/changes/0/value/statuses/0")
.version(&[Json("/changes/0/value/statuses/0/timestamp")])
.statuses(
    Json("/changes/0/value/statuses/0/status"),
    &[&["sent"], &["delivered", "failed"], &["read"], &["played"]],
)];
