//! Telegram Bot API. Requests are not signed. A header contains the `secret_token` given to `setWebhook`.
//! <https://core.telegram.org/bots/api#setwebhook>
//!
//! - `update_id` normally grows by one with each update, but after a week without updates Telegram picks a random
//!   value:
//!   <https://core.telegram.org/bots/api#update>. So the id can't be used for ordering, and may be reused.
//! - The event types are the field names of Telegram's `Update` object. The list comes from third-party libraries that
//!   follow Telegram's documentation:
//!   <https://docs.rs/aiogram/latest/aiogram/types/struct.Update.html>
//! - Messages and their edits are ordered by chat. A third party's types:
//!   <https://github.com/grammyjs/types/blob/006ac821aa1f/update.ts>

use crate::locate::Locate::{Header, IfPresent, Json};
use crate::scheme::{Scheme, Token};
use crate::{Coverage, Provider, RetryPeriod, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "telegram",
    title: "Telegram Bot API",
    docs: "https://core.telegram.org/bots/api#setwebhook",
    scheme: Scheme::Token(Token::at(Header("x-telegram-bot-api-secret-token"))),
    delivery_id: &[Json("/update_id")],
    event_type: &[
        IfPresent("/message", "message"),
        IfPresent("/edited_message", "edited_message"),
        IfPresent("/channel_post", "channel_post"),
        IfPresent("/callback_query", "callback_query"),
        IfPresent("/inline_query", "inline_query"),
        IfPresent("/my_chat_member", "my_chat_member"),
        IfPresent("/chat_member", "chat_member"),
        IfPresent("/pre_checkout_query", "pre_checkout_query"),
        IfPresent("/poll", "poll"),
        IfPresent("/edited_channel_post", "edited_channel_post"),
        IfPresent("/business_connection", "business_connection"),
        IfPresent("/business_message", "business_message"),
        IfPresent("/edited_business_message", "edited_business_message"),
        IfPresent("/deleted_business_messages", "deleted_business_messages"),
        IfPresent("/guest_message", "guest_message"),
        IfPresent("/message_reaction", "message_reaction"),
        IfPresent("/message_reaction_count", "message_reaction_count"),
        IfPresent("/chosen_inline_result", "chosen_inline_result"),
        IfPresent("/shipping_query", "shipping_query"),
        IfPresent("/purchased_paid_media", "purchased_paid_media"),
        IfPresent("/poll_answer", "poll_answer"),
        IfPresent("/chat_join_request", "chat_join_request"),
        IfPresent("/chat_boost", "chat_boost"),
        IfPresent("/removed_chat_boost", "removed_chat_boost"),
        IfPresent("/managed_bot", "managed_bot"),
        IfPresent("/subscription", "subscription"),
    ],
    ordering_key: &[
        Json("/message/chat/id"),
        Json("/edited_message/chat/id"),
        Json("/channel_post/chat/id"),
        Json("/callback_query/message/chat/id"),
        Json("/my_chat_member/chat/id"),
        Json("/chat_member/chat/id"),
        Json("/edited_channel_post/chat/id"),
        Json("/business_message/chat/id"),
        Json("/edited_business_message/chat/id"),
    ],
    version: &[
        Json("/message/date"),
        Json("/edited_message/edit_date"),
        Json("/channel_post/date"),
        Json("/my_chat_member/date"),
        Json("/chat_member/date"),
        Json("/edited_channel_post/edit_date"),
        Json("/business_message/date"),
        Json("/edited_business_message/edit_date"),
    ],
    retry_period: Some(RetryPeriod::hours(
        24,
        "https://core.telegram.org/bots/api#getting-updates",
    )),
    covers: Coverage {
        body: false,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "Requests are not signed. Each request contains your secret token in a header, so anyone who captures one \
             request can send any event. The JSON body has two fields. One is `update_id`. The name of the other, such \
             as `message`, is used as the event type. A retry keeps its `update_id`.",
    samples: &[
        Sample {
            event: "message",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/telegram_message.json"),
            object: "770011",
        },
        Sample {
            event: "edited_message",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/telegram_edited_message.json"),
            object: "770011",
        },
        Sample {
            event: "callback_query",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/telegram_callback_query.json"),
            object: "770011",
        },
    ],
    ..super::BUILT_IN
};
