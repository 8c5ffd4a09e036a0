//! The records of chats and social networks.

use super::{BY_UNVERSIONED_KEY, UNVERSIONED_KEY};
use crate::Locate::{self, First, If, Join, Json, Lit};
use crate::locate::Condition::{Differs, Has, OneOf};
use crate::record::rule::{ALWAYS, KEY, NOTHING, OBJECT, Records, Rule, at, records};

/// A channel has no smaller record, and its messages may depend on each other.
pub(super) const ABLY: Records = records(&[UNVERSIONED_KEY.on(&["*.message", "*.presence"]), KEY]);

/// <https://github.com/discord/discord-api-docs/blob/HEAD/developers/events/webhook-events.mdx>
pub(super) const DISCORD: Records = records(&[
    NOTHING.on(DISCORD_INTERACTIONS),
    at(Json("/event/data/channel_id")).on(&["GAME_DIRECT_MESSAGE_*"]),
    OBJECT,
    KEY,
])
.awaits_response(&[If(
    &OneOf(Json("/type"), DISCORD_INTERACTIONS),
    &Json("/type"),
)]);

/// A command, a component, an autocompletion and a modal.
const DISCORD_INTERACTIONS: &[&str] = &["2", "3", "4", "5"];

pub(super) const LINE: Records = records(&[
    KEY.on(&["follow", "unfollow", "join", "leave"]),
    UNVERSIONED_KEY,
]);

/// The ordering key is the organization. The record is a post, with its comments.
pub(super) const LINKEDIN: Records = records(&[
    at(Json("/sourcePost"))
        .on(&["COMMENT*"])
        .part(Json("/generatedActivity")),
    at(Json("/sourcePost")).version(&[]),
]);

pub(super) const MESSAGEBIRD: Records = records(&[KEY]).life(&["conversation.created"], &[]);

/// Outside conversations, the ordering key is a whole page or account. An entry's `time` changes with each retry.
pub(super) const META: Records = records(&[
    // The key of a status in a group may be the participant's own conversation.
    at(If(
        &Has(Json("/changes/0/value/statuses/0/recipient_participant_id")),
        &Join(
            "/",
            &[
                Json("/changes/0/value/metadata/phone_number_id"),
                Json("/changes/0/value/statuses/0/recipient_id"),
            ],
        ),
    ))
    .version(&[]),
    UNVERSIONED_KEY.on(&[
        "calls",
        "group_*",
        "history",
        "messages",
        "messaging",
        "smb_*",
        "user_preferences",
    ]),
    // These are about the WhatsApp account itself.
    UNVERSIONED_KEY.on(&[
        "account_*",
        "business_capability_update",
        "phone_number_*",
        "security",
    ]),
    META_POST,
    at(Join(
        "/",
        &[
            Lit("template"),
            Json("/changes/0/value/message_template_id"),
        ],
    ))
    .version(&[]),
]);

const META_POST: Rule = at(First(&[
    Json("/changes/0/value/post_id"),
    Json("/changes/0/value/media/id"),
]))
.version(&[]);

/// Other senders decide what an entry's `id` names, so it remains the record of an unknown event.
pub(super) const META_SHA1: Records = records(&[
    NOTHING.on(&["leadgen"]),
    META_POST,
    at(Join("/", &[Json("/id"), MESSENGER_USER])).version(&[]),
    UNVERSIONED_KEY,
]);

const MESSENGER_USER: Locate = First(&[
    If(
        &Differs(Json("/messaging/0/sender/id"), Json("/id")),
        &Json("/messaging/0/sender/id"),
    ),
    Json("/messaging/0/recipient/id"),
]);

pub(super) const TEAMS_OUTGOING: Records = BY_UNVERSIONED_KEY.awaits_response(ALWAYS);

/// A bot may put a method call into its response, but no event awaits it: Telegram itself keeps a chat's order for such
/// a bot. Inline and payment queries must be answered within seconds, and have no record.
/// A third party's types: <https://github.com/grammyjs/types/blob/HEAD/update.ts>
pub(super) const TELEGRAM: Records = records(&[
    KEY.part(First(&[
        Json("/message/message_id"),
        Json("/edited_message/message_id"),
        Json("/channel_post/message_id"),
        Json("/edited_channel_post/message_id"),
        Json("/business_message/message_id"),
        Json("/edited_business_message/message_id"),
        Join(
            "/",
            &[Lit("member"), Json("/chat_member/new_chat_member/user/id")],
        ),
        Join(
            "/",
            &[
                Lit("member"),
                Json("/my_chat_member/new_chat_member/user/id"),
            ],
        ),
    ])),
    at(First(&[
        Json("/message_reaction/chat/id"),
        Json("/message_reaction_count/chat/id"),
        Json("/deleted_business_messages/chat/id"),
        Json("/chat_join_request/chat/id"),
        Json("/chat_boost/chat/id"),
        Json("/removed_chat_boost/chat/id"),
        // A private chat has the id of its user.
        Json("/subscription/user/id"),
        Json("/callback_query/inline_message_id"),
        Json("/chosen_inline_result/inline_message_id"),
        Json("/business_connection/id"),
    ])),
    at(Join(
        "/",
        &[
            Lit("poll"),
            First(&[Json("/poll/id"), Json("/poll_answer/poll_id")]),
        ],
    )),
]);

/// The ordering key is the broadcaster. The record is a chat message, something with an id such as a poll, or a viewer.
/// A third party's types: <https://github.com/twurple/twurple/tree/HEAD/packages/eventsub-base/src/events>
pub(super) const TWITCH: Records = records(&[
    OBJECT,
    at(First(&[Json("/event/message_id"), Json("/event/id")])),
    at(Join(
        "/",
        &[
            Json("/event/broadcaster_user_id"),
            Lit("viewer"),
            Json("/event/user_id"),
        ],
    )),
    at(Join("/", &[Lit("user"), Json("/event/user_id")])),
    KEY.on(&["*settings.update", "channel.shield_mode.*"]),
])
.life(
    &[
        "channel.poll.begin",
        "channel.prediction.begin",
        "*_reward.add",
        "*_redemption.add",
    ],
    &["*_reward.remove"],
);

/// The response to `conversation_started` may be a welcome message.
pub(super) const VIBER: Records =
    records(&[KEY.on(&["subscribed", "unsubscribed"]), UNVERSIONED_KEY]).awaits_response(&[If(
        &OneOf(Json("/event"), &["conversation_started"]),
        &Json("/event"),
    )]);

/// The record is the room. Rooms and meetings themselves have no `roomId`.
pub(super) const WEBEX: Records =
    records(&[at(Json("/data/id")).on(&["rooms.*", "meetings.*"]), KEY]).life(
        &["rooms.created", "meetings.created"],
        &["meetings.deleted"],
    );

/// The ordering key is the subscribed account. The record is a post, or that account's relation with another user.
/// <https://developer.x.com/en/docs/x-api/enterprise/account-activity-api/guides/account-activity-data-objects>
pub(super) const X_TWITTER: Records = records(&[
    at(Join("/", &[Lit("post"), X_POST])),
    at(Join("/", &[X_ACCOUNT, X_OTHER_USER])),
])
.life(&["tweet_create_events"], &["tweet_delete_events"]);

const X_ACCOUNT: Locate = Json("/for_user_id");
const X_POST: Locate = First(&[
    Json("/tweet_create_events/0/id_str"),
    Json("/tweet_delete_events/0/status/id"),
    Json("/favorite_events/0/favorited_status/id_str"),
]);
const X_SOURCE: Locate = First(&[
    Json("/direct_message_events/0/message_create/sender_id"),
    Json("/follow_events/0/source/id"),
]);
const X_OTHER_USER: Locate = First(&[
    If(&Differs(X_SOURCE, X_ACCOUNT), &X_SOURCE),
    Json("/direct_message_events/0/message_create/target/recipient_id"),
    Json("/follow_events/0/target/id"),
]);
