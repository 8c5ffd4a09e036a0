//! Slack's records: <https://github.com/slackapi/node-slack-sdk/tree/HEAD/packages/types/src/events>
//!
//! The ordering key is a channel or a workspace, so it is too wide for most events. Commands and interactions have no
//! `event`, and therefore no record.

use super::UNVERSIONED_KEY;
use crate::Locate::{self, First, Form, Join, Json, Lit};
use crate::record::rule::{OBJECT, Records, at, records};

const TEAM: Locate = Json("/team_id");
const CHANNEL: Locate = First(&[
    Json("/event/channel"),
    Json("/event/channel/id"),
    Json("/event/channel_id"),
    Json("/event/item/channel"),
    Json("/event/assistant_thread/channel_id"),
]);

/// A thread has the timestamp of its first message. Reactions and metadata name only their own message, so those of a
/// reply are ordered with each other, but not with the thread.
const FIRST_MESSAGE: Locate = First(&[
    Json("/event/thread_ts"),
    Json("/event/message/thread_ts"),
    Json("/event/previous_message/thread_ts"),
    Json("/event/item/message/thread_ts"),
    Json("/event/assistant_thread/thread_ts"),
    Json("/event/message/ts"),
    Json("/event/item/message/ts"),
    Json("/event/item/ts"),
    Json("/event/message_ts"),
    // An edit or deletion has a `ts` of its own, so that comes last.
    Json("/event/deleted_ts"),
    Json("/event/ts"),
]);

const THREAD: Locate = Join("/", &[TEAM, Lit("thread"), CHANNEL, FIRST_MESSAGE]);

pub(super) const SLACK: Records = records(&[
    at(THREAD)
        .on(&["pin_*"])
        .part(Json("/event/item/message/ts")),
    at(THREAD).version(&[]),
    at(Join("/", &[TEAM, Lit("channel"), CHANNEL]))
        .on(&["channel_*", "group_*", "im_*"])
        .version(&[]),
    at(Join("/", &[TEAM, Lit("file"), Json("/event/file_id")])).version(&[]),
    at(Join(
        "/",
        &[TEAM, Lit("subteam"), Json("/event/subteam_id")],
    ))
    .version(&[]),
    OBJECT,
    at(Join("/", &[TEAM, Lit("user"), Json("/event/user/id")]))
        .on(&["user_*"])
        .version(&[]),
    UNVERSIONED_KEY.on(&[
        "app_home_opened",
        "app_installed",
        "app_uninstalled*",
        "emoji_changed",
        "grid_migration_*",
        "team_access_*",
        "team_domain_change",
        "team_rename",
        "tokens_revoked",
    ]),
])
// Only a message without a subtype or a thread has the action `message`, and it begins a thread.
.action(&[Json("/event/subtype"), Json("/event/thread_ts")])
.life(
    &["message", "channel_created", "im_created"],
    &["channel_deleted", "group_deleted"],
)
.awaits_response(&[Form("command"), Form("payload")]);
