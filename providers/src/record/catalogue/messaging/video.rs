//! The records of video meetings.

use crate::Locate::{self, Before, First, Join, Json, Lit};
use crate::record::rule::{KEY, Records, at, records};

/// The record is the room. `event_ts` is the time of sending, so it is no version.
pub(super) const DAILY: Records =
    records(&[at(First(&[Json("/payload/room"), Json("/payload/room_name")])).version(&[])]);

pub(super) const LIVEKIT: Records =
    records(&[KEY.part(First(&[Json("/track/sid"), Json("/participant/sid")]))]);

/// The ordering key falls back to the whole account. An update has only the changed fields, so most events have no
/// version.
pub(super) const ZOOM: Records = records(&[
    at(ZOOM_MEETING)
        .on(&[
            "meeting.participant_joined",
            "meeting.participant_left",
            "webinar.participant_joined",
            "webinar.participant_left",
        ])
        .part(Json("/payload/object/participant/user_id")),
    at(ZOOM_MEETING)
        .on(&["meeting.*", "recording.*", "webinar.*"])
        .version(&[]),
    at(Json("/payload/object/session_id"))
        .on(&["session.*"])
        .version(&[]),
    at(First(&[
        Json("/payload/object/call_id"),
        Json("/payload/call_id"),
        Json("/payload/session_id"),
        Json("/payload/object/engagement_id"),
        Json("/payload/object/message_id"),
    ]))
    .version(&[]),
    // Not all events of a media stream have the meeting's number.
    at(First(&[
        Json("/payload/meeting_uuid"),
        Json("/payload/webinar_uuid"),
    ]))
    .version(&[]),
    at(First(&[
        Json("/payload/object/channel_id"),
        Json("/payload/object/channel/channel_id"),
    ]))
    .on(&["team_chat.channel_*"])
    .version(&[]),
    at(ZOOM_OBJECT).on(&["user.presence_status_updated"]),
    at(ZOOM_OBJECT).version(&[]),
])
.life(
    &["meeting.created", "user.created", "webinar.created"],
    &[
        "meeting.permanently_deleted",
        "user.deleted",
        "webinar.permanently_deleted",
    ],
);

/// A meeting keeps its number, but each of its occurrences has another `uuid`.
const ZOOM_MEETING: Locate = Join(
    "/",
    &[
        Lit("meeting"),
        First(&[
            Json("/payload/object/id"),
            Json("/payload/object/meeting_id"),
            Json("/payload/object/webinar_id"),
            Json("/payload/object/uuid"),
            Json("/payload/object/meeting_uuid"),
        ]),
    ],
);
const ZOOM_OBJECT: Locate = Join(
    "/",
    &[Before(".", &Json("/event")), Json("/payload/object/id")],
);
