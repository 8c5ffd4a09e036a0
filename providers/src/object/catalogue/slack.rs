//! Slack's objects: <https://docs.slack.dev/reference/events>
//!
//! Many events carry one aspect of a channel, such as its name, so each aspect is an object. Commands, interactions,
//! mentions and events that list differences have none.

use crate::Locate::{self, First, If, Join, Json, Lit};
use crate::locate::Condition::OneOf;
use crate::object::rule::{Rule, Types};

const CHANNEL: Locate = First(&[
    Json("/event/channel"),
    Json("/event/channel/id"),
    Json("/event/channel_id"),
]);
const USER: Locate = Json("/event/user");

/// An edit or deletion has a `ts` of its own, and names its message elsewhere.
const MESSAGE: Locate = First(&[
    Json("/event/deleted_ts"),
    If(
        &OneOf(Json("/event/subtype"), &["message_changed"]),
        &Json("/event/message/ts"),
    ),
    Json("/event/ts"),
]);

const fn event(kind: &'static str, types: Types, id: Locate) -> Rule {
    Rule::new(Lit(kind), id)
        .on(types)
        .account(&[Json("/team_id")])
        .state("/event")
        .child()
}

pub(super) const RULES: &[Rule] = &[
    event("message", &["message"], Join(":", &[CHANNEL, MESSAGE])),
    event(
        "message_metadata",
        &["message_metadata_*"],
        Join(":", &[CHANNEL, Json("/event/message_ts")]),
    ),
    event(
        "reaction",
        &["reaction_*"],
        Join(
            ":",
            &[
                Json("/event/item/channel"),
                Json("/event/item/ts"),
                USER,
                Json("/event/reaction"),
            ],
        ),
    ),
    event(
        "user",
        &[
            "team_join",
            "user_change",
            "user_huddle_changed",
            "user_profile_changed",
            "user_status_changed",
        ],
        Json("/event/user/id"),
    )
    .state("/event/user")
    .life(&["team_join"], &[]),
    event("dnd_status", &["dnd_updated*"], USER),
    event(
        "subteam",
        &["subteam_created", "subteam_updated"],
        Json("/event/subteam/id"),
    )
    .state("/event/subteam")
    .life(&["subteam_created"], &[]),
    event(
        "file",
        &["file_created", "file_change", "file_deleted"],
        Json("/event/file_id"),
    )
    .life(&["file_created"], &["file_deleted"]),
    event(
        "file_share",
        &["file_shared", "file_unshared"],
        Join(":", &[CHANNEL, Json("/event/file_id")]),
    ),
    event("channel_name", &["channel_rename", "group_rename"], CHANNEL),
    event(
        "channel_status",
        &[
            "*_archive",
            "*_unarchive",
            "channel_deleted",
            "group_deleted",
        ],
        CHANNEL,
    ),
    event(
        "channel_member",
        &["member_joined_channel", "member_left_channel"],
        Join(":", &[CHANNEL, USER]),
    ),
    event(
        "open_conversation",
        &["im_open", "im_close", "group_open", "group_close"],
        Join(":", &[CHANNEL, USER]),
    ),
    event(
        "shared_channel_invite",
        &["shared_channel_invite_*"],
        Json("/event/invite/id"),
    ),
    event(
        "workflow",
        &[
            "workflow_published",
            "workflow_unpublished",
            "workflow_deleted",
        ],
        Json("/event/workflow_id"),
    ),
];
