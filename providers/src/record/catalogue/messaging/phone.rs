//! The records of text messages and calls.
//!
//! An incoming text message has only one event, so its record is the conversation between the two numbers.

use super::{BY_UNVERSIONED_KEY, UNVERSIONED_KEY};
use crate::Locate::{self, Before, Digest, First, Form, If, IfPresent, Join, Json, Lit, Query};
use crate::locate::Condition::{Has, IsNot, OneOf};
use crate::record::rule::{KEY, Records, at, records};

/// Calls, contacts, users and numbers are numbered separately.
pub(super) const AIRCALL: Records = records(&[
    at(AIRCALL_RECORD).on(&["call.*"]).version(&[]),
    at(AIRCALL_RECORD),
])
.life(
    &["number.created", "user.created"],
    &["number.deleted", "user.deleted"],
);

const AIRCALL_RECORD: Locate = Join("/", &[Before(".", &Json("/event")), Json("/data/id")]);

/// <https://developers.dialpad.com/docs/sms-events>
pub(super) const DIALPAD: Records = records(&[
    KEY,
    at(If(
        &Has(Json("/direction")),
        &Join("/", &[Lit("sms"), Json("/id")]),
    )),
]);

/// Only an incoming message has no status. The response to it may be a reply.
pub(super) const PLIVO_V2: Records =
    records(&[at(PLIVO_CONVERSATION), KEY]).awaits_response(&[PLIVO_CONVERSATION]);

const PLIVO_CONVERSATION: Locate = If(
    &OneOf(First(&[Form("Status"), Lit("incoming")]), &["incoming"]),
    &Digest(&Join("/", &[Form("To"), Form("From")])),
);

pub(super) const PLIVO_V3: Records = records(&[KEY]).awaits_response(&[If(
    &IsNot(PLIVO_EVENT, "Ring"),
    &If(&IsNot(PLIVO_EVENT, "Hangup"), &PLIVO_EVENT),
)]);

const PLIVO_EVENT: Locate = First(&[Form("Event"), Query("Event"), Lit("unknown")]);

/// Retell awaits an agent for an incoming call or chat, and the result of a custom function.
pub(super) const RETELL: Records = records(&[UNVERSIONED_KEY, at(Json("/chat/chat_id"))])
    .life(&["chat_started"], &[])
    .awaits_response(&[
        If(
            &OneOf(Json("/event"), &["call_inbound", "chat_inbound"]),
            &Json("/event"),
        ),
        IfPresent("/args", "function"),
    ]);

/// The ordering key falls back to the whole subscription, and `timestamp` is the time of sending.
/// <https://developers.ringcentral.com/guide/notifications/event-filters/account-telephony-sessions>
pub(super) const RINGCENTRAL: Records = records(&[
    at(Json("/body/telephonySessionId"))
        .part(Json("/body/parties/0/id"))
        .version(&[Json("/body/sequence")]),
    at(Join(
        "/",
        &[Lit("conversation"), Json("/body/conversationId")],
    ))
    .version(&[]),
    at(Json("/body/id")).version(&[]),
    at(Join("/", &[Lit("extension"), Json("/body/extensionId")])).version(&[]),
]);

/// Except for incoming messages, the ordering key is the whole project.
/// <https://developers.sinch.com/docs/conversation/callbacks>
pub(super) const SINCH: Records = records(&[
    at(First(&[
        Json("/message_delivery_report/conversation_id"),
        Json("/message_delivery_report/message_id"),
    ]))
    .part(Json("/message_delivery_report/message_id")),
    at(First(&[
        Json("/message/conversation_id"),
        Json("/event/conversation_id"),
        Json("/message_redaction/conversation_id"),
        Json("/message_submit_notification/conversation_id"),
        Json("/smart_conversation_notification/conversation_id"),
        Json("/conversation_start_notification/conversation/id"),
        Json("/conversation_stop_notification/conversation/id"),
        Json("/conversation_delete_notification/conversation/id"),
        // An app in dispatch mode has no conversations.
        Json("/message_submit_notification/message_id"),
        Digest(&Join(
            "/",
            &[Json("/app_id"), Json("/message/channel_identity/identity")],
        )),
    ]))
    .version(&[]),
    at(First(&[
        Json("/contact_create_notification/contact/id"),
        Json("/contact_update_notification/contact/id"),
        Json("/contact_merge_notification/preserved_contact/id"),
        Json("/contact_delete_notification/contact/id"),
    ])),
    // The SMS API's delivery reports and incoming messages.
    at(Digest(&Join("/", &[Json("/batch_id"), Json("/recipient")]))),
    at(Json("/batch_id")),
    at(Digest(&Join("/", &[Json("/to"), Json("/from")]))),
])
.action(&[
    IfPresent("/contact_create_notification", "created"),
    IfPresent("/conversation_start_notification", "created"),
    IfPresent("/contact_delete_notification", "deleted"),
    IfPresent("/conversation_delete_notification", "deleted"),
])
.life(&["created"], &["deleted"]);

pub(super) const SINCH_APPLICATION: Records = BY_UNVERSIONED_KEY.awaits_response(&[If(
    &OneOf(
        Json("/event"),
        &["ice", "ace", "pie", "VerificationRequestEvent"],
    ),
    &Json("/event"),
)]);

/// A number is provisioned separately for each service.
pub(super) const SINCH_NUMBERS: Records = records(&[
    KEY.on(&["*_SMS_PLATFORM"]).part(Lit("sms")),
    KEY.on(&["*_VOICE_PLATFORM"]).part(Lit("voice")),
    KEY,
]);

pub(super) const TELNYX: Records = records(&[
    at(Digest(&Join(
        "/",
        &[
            Json("/data/payload/to/0/phone_number"),
            Json("/data/payload/from/phone_number"),
        ],
    )))
    .on(&["message.received"])
    .version(&[]),
    KEY.on(&["call.initiated", "call.answered", "call.hangup"]),
    UNVERSIONED_KEY.on(&["call.*"]),
    KEY,
])
.life(&["call.initiated"], &[]);

/// Callbacks are forms, and the events of Event Streams are JSON. Their versions have different units.
pub(super) const TWILIO: Records = records(&[
    at(First(&[
        Form("ConversationSid"),
        Json("/data/ConversationSid"),
    ]))
    .version(&[]),
    at(Digest(&Join("/", &[Form("To"), Form("From")]))).on(&["received"]),
    at(Digest(&Join("/", &[Json("/data/to"), Json("/data/from")])))
        .on(&["*.inbound-message.received"])
        .version(&[]),
    at(Join(
        "/",
        &[
            Lit("message"),
            First(&[Form("MessageSid"), Json("/data/messageSid")]),
        ],
    )),
    // A conference numbers its callbacks separately from those of its calls.
    at(If(
        &Has(Form("StatusCallbackEvent")),
        &Form("ConferenceSid"),
    ))
    .part(Form("CallSid")),
    at(Form("CallSid")),
    at(Json("/data/sid"))
        .on(&["com.twilio.voice.*"])
        .version(&[]),
    at(First(&[
        Json("/data/tollfreeverificationsid"),
        Json("/data/campaignsid"),
        Json("/data/brandsid"),
    ])),
    at(First(&[
        Join("/", &[Lit("message"), Json("/data/message_sid")]),
        Json("/data/callSid"),
        Json("/data/call_sid"),
        Json("/data/conference_sid"),
        Json("/data/execution_sid"),
        Json("/data/payload/task_sid"),
        Json("/data/room_sid"),
        Json("/data/UserSid"),
        Json("/data/verification_sid"),
    ]))
    .version(&[]),
])
.life(
    &["onConversationAdded", "*.conversation.added"],
    &["onConversationRemoved", "*.conversation.removed"],
)
.awaits_response(&[
    If(&OneOf(Form("SmsStatus"), &["received"]), &Lit("reply")),
    // A request for TwiML is about a call that has not ended. Only a status callback has a `CallbackSource`.
    If(
        &OneOf(
            First(&[Form("CallbackSource"), Form("CallStatus")]),
            &["queued", "ringing", "in-progress"],
        ),
        &Lit("instructions"),
    ),
    // The response to these can change or reject the action.
    If(
        &OneOf(
            Form("EventType"),
            &[
                "onConversationAdd",
                "onConversationUpdate",
                "onConversationRemove",
                "onMessageAdd",
                "onMessageUpdate",
                "onMessageRemove",
                "onParticipantAdd",
                "onParticipantUpdate",
                "onParticipantRemove",
                "onUserUpdate",
            ],
        ),
        &Lit("decision"),
    ),
]);

/// <https://github.com/VapiAI/server-sdk-typescript/blob/HEAD/src/api/types/ServerMessageResponseMessageResponse.ts>
pub(super) const VAPI: Records = BY_UNVERSIONED_KEY.awaits_response(&[If(
    &OneOf(
        Json("/message/type"),
        &[
            "assistant-request",
            "call.endpointing.request",
            "campaign.predial",
            "handoff-destination-request",
            "knowledge-base-request",
            "tool-calls",
            "transfer-destination-request",
            "voice-request",
        ],
    ),
    &Json("/message/type"),
)]);

/// Each leg of a call has its own status. Vonage awaits instructions after the call's events that have no status, such
/// as the answer and the caller's input: <https://developer.vonage.com/voice/voice-api/webhook-reference>
pub(super) const VONAGE: Records = records(&[
    at(If(
        &Has(Json("/message_type")),
        &Digest(&Join("/", &[Json("/to"), Json("/from")])),
    ))
    .version(&[]),
    at(If(&Has(Json("/status")), &Json("/conversation_uuid"))).part(Json("/uuid")),
    UNVERSIONED_KEY,
])
.awaits_response(&[If(
    &OneOf(
        First(&[Json("/status"), Json("/recording_url"), Lit("none")]),
        &["none"],
    ),
    &Json("/conversation_uuid"),
)]);

/// The timestamp belongs to the signature, so it is no version.
pub(super) const VONAGE_SMS: Records = records(&[
    at(Digest(&First(&[
        Join("/", &[Form("to"), Form("msisdn")]),
        Join("/", &[Json("/to"), Json("/msisdn")]),
        Join("/", &[Query("to"), Query("msisdn")]),
    ])))
    .on(&["text", "unicode", "binary"])
    .version(&[]),
    UNVERSIONED_KEY,
]);
