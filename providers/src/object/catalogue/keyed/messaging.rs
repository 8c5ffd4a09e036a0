//! Email, text messages, chat and calls.
//!
//! The object of an email event is the delivery to one recipient. Opens, clicks and complaints are not its states.

use super::Table;
use crate::Locate::{First, Form, If, IfPresent, Join, Json, Lit, Query};
use crate::locate::Condition::OneOf;
use crate::object::catalogue::others::MESSAGE_STATUSES;
use crate::object::rule::{Rule, object, typed};

pub(super) const RULES: Table = &[
    // <https://developer.aircall.io/docs/calls>
    (
        "aircall",
        &[
            object("call", "/data/id")
                .on(&["call.created", "call.answered", "call.hungup", "call.ended"])
                .life(&["call.created"], &[])
                .statuses(
                    Json("/event"),
                    &[
                        &["call.created"],
                        &["call.answered"],
                        &["call.hungup"],
                        &["call.ended"],
                    ],
                ),
            object("contact", "/data/id")
                .on(&["contact.created", "contact.updated", "contact.deleted"])
                .life(&["*.created"], &["*.deleted"]),
        ],
    ),
    // A third party's library: <https://github.com/anymail/django-anymail/blob/HEAD/anymail/webhooks/brevo.py>
    (
        "brevo",
        &[Rule::new(
            Lit("delivery"),
            Join(":", &[Json("/message-id"), Json("/email")]),
        )
        .on(&[
            "request",
            "deferred",
            "delivered",
            "soft_bounce",
            "hard_bounce",
            "blocked",
            "invalid_email",
            "error",
        ])
        .life(&["request"], &[])
        .child()],
    ),
    // <https://docs.cartesia.ai/agents/webhooks>
    (
        "cartesia",
        &[
            Rule::new(Lit("call"), First(&[Json("/call_id"), Json("/call/id")]))
                .on(&["call_started", "call_completed", "call_failed"])
                .life(&["call_started"], &[]),
        ],
    ),
    // A third party's guide:
    // <https://github.com/hookdeck/webhook-skills/blob/HEAD/skills/courier-webhooks/references/overview.md>
    (
        "courier",
        &[object("message", "/data/id")
            .on(&["message:updated"])
            .unless(&[If(
                &OneOf(Json("/data/status"), &["OPENED", "CLICKED"]),
                &Json("/data/status"),
            )])],
    ),
    // Attempts are not states, and one push notification may go to several devices. A third party's guide:
    // <https://github.com/hookdeck/webhook-skills/blob/HEAD/skills/customerio-webhooks/references/overview.md>
    (
        "customerio",
        &[object("delivery", "/data/delivery_id")
            .on(&[
                "*.drafted",
                "*.sent",
                "*.delivered",
                "*.bounced",
                "*.failed",
            ])
            .except(&["push.*", "web_push.*"])
            .statuses(
                Json("/metric"),
                &[
                    &["drafted"],
                    &["sent", "failed"],
                    &["delivered"],
                    &["bounced"],
                ],
            )],
    ),
    // The ordering key is the room. An event's time is when it was sent, so the status is the version.
    // <https://docs.daily.co/reference/rest-api/webhooks/events/meeting-started>
    // <https://docs.daily.co/reference/rest-api/webhooks/events/meeting-ended.md>
    (
        "daily",
        &[object("meeting", "/payload/meeting_id")
            .on(&["meeting.started", "meeting.ended"])
            .statuses(Json("/type"), &[&["meeting.started"], &["meeting.ended"]])
            .versioned_by_rank()
            .child()],
    ),
    // <https://github.com/discord/discord-api-docs/blob/HEAD/developers/events/webhook-events.mdx>
    (
        "discord",
        &[
            object("entitlement", "/event/data/id")
                .on(&["ENTITLEMENT_*"])
                .life(&["*_CREATE"], &["*_DELETE"]),
            object("message", "/event/data/id")
                .on(&["LOBBY_MESSAGE_*", "GAME_DIRECT_MESSAGE_*"])
                .life(&["*_CREATE"], &["*_DELETE"]),
        ],
    ),
    // A third party's code:
    // <https://github.com/webhookdb/webhookdb/blob/HEAD/lib/webhookdb/replicator/email_octopus_contact_v1.rb>
    (
        "emailoctopus",
        &[object("contact", "/contact_id")
            .on(&["contact.created", "contact.updated", "contact.deleted"])
            .account(&[Json("/list_id")])
            .life(&["*.created"], &["*.deleted"])],
    ),
    // <https://developers.kit.com/webhooks/event-types>
    (
        "kit",
        &[object("subscriber", "/data/subscriber/id")
            .on(&[
                "subscriber.created",
                "subscriber.activated",
                "subscriber.unsubscribed",
            ])
            .life(&["*.created"], &[])],
    ),
    // <https://github.com/knocklabs/docs/blob/HEAD/content/developer-tools/outbound-webhooks/event-types.mdx>
    (
        "knock",
        &[object("message", "/data/id")
            .on(&["message.*"])
            .except(&["message.interacted", "message.link_clicked"])],
    ),
    // <https://github.com/linq-team/linq-node/blob/HEAD/src/resources/webhooks.ts>
    (
        "linq",
        &[object("message", "/data/id")
            .on(&[
                "message.received",
                "message.sent",
                "message.delivered",
                "message.read",
            ])
            .child()],
    ),
    // The ordering key is the contact. The fields are from third parties' copies of <https://loops.so/docs/webhooks.md>
    (
        "loops",
        &[object("delivery", "/email/id")
            .on(&["email.delivered", "email.softBounced", "email.hardBounced"])
            .account(&[Json("/contactIdentity/id")])
            .child()],
    ),
    // <https://github.com/mailchimp/fern-marketing-api-docs/blob/049af8b70f42/fern/docs/pages/api-concepts/webhooks.mdx>
    (
        "mailchimp",
        &[Rule::new(Lit("member"), Form("data[id]"))
            .on(&["subscribe", "unsubscribe"])
            .account(&[Form("data[list_id]")])],
    ),
    // A third party's library: <https://github.com/anymail/django-anymail/blob/HEAD/anymail/webhooks/mailersend.py>
    (
        "mailersend",
        &[Rule::new(
            Lit("delivery"),
            First(&[Json("/data/email/id"), Json("/data/email_id")]),
        )
        .on(&[
            "activity.sent",
            "activity.delivered",
            "activity.soft_bounced",
            "activity.hard_bounced",
        ])
        .life(&["activity.sent"], &[])
        .child()],
    ),
    // A third party's library: <https://github.com/anymail/django-anymail/blob/HEAD/anymail/webhooks/mailgun.py>
    (
        "mailgun",
        &[Rule::new(
            Lit("delivery"),
            Join(
                ":",
                &[
                    Json("/event-data/message/headers/message-id"),
                    Json("/event-data/recipient"),
                ],
            ),
        )
        .on(&["accepted", "rejected", "delivered", "failed"])
        .life(&["accepted"], &[])
        .child()],
    ),
    // A third party's library: <https://github.com/anymail/django-anymail/blob/HEAD/anymail/webhooks/mandrill.py>
    (
        "mandrill",
        &[Rule::new(
            Lit("delivery"),
            Join(":", &[Json("/_id"), Json("/msg/email")]),
        )
        .on(&["send", "deferral", "soft_bounce", "hard_bounce", "reject"])
        .life(&["send"], &[])],
    ),
    // `message.updated` is unverified.
    // <https://developers.messagebird.com/docs/conversations/handle-inbound-messages-curl>
    (
        "messagebird",
        &[object("message", "/message/id")
            .on(&["message.created", "message.updated"])
            .life(&["*.created"], &[])
            .child()],
    ),
    // The names of the form's fields are from the sample. <https://www.plivo.com/docs/messaging/api/messages/>
    (
        "plivo-v2",
        &[Rule::new(Lit("message"), Form("MessageUUID"))
            .on(&[
                "queued",
                "sent",
                "delivered",
                "undelivered",
                "failed",
                "read",
            ])
            .statuses(Form("Status"), MESSAGE_STATUSES)
            .versioned_by_rank()],
    ),
    // <https://docs.recall.ai/docs/bot-status-change-events>
    // <https://docs.recall.ai/docs/recording-webhooks>
    (
        "recall",
        &[
            object("bot", "/data/bot/id")
                .on(&[
                    "bot.joining_call",
                    "bot.in_waiting_room",
                    "bot.in_call_not_recording",
                    "bot.in_call_recording",
                    "bot.call_ended",
                    "bot.done",
                ])
                .version(&[Json("/data/data/updated_at")]),
            object("recording", "/data/recording/id")
                .on(&[
                    "recording.processing",
                    "recording.done",
                    "recording.failed",
                    "recording.deleted",
                ])
                .version(&[Json("/data/data/updated_at")])
                .life(&[], &["*.deleted"])
                .child(),
        ],
    ),
    // <https://github.com/RetellAI/retell-typescript-sdk/blob/HEAD/src/resources/call.ts>
    (
        "retell",
        &[object("call", "/call/call_id")
            .on(&["call_started", "call_ended", "call_analyzed"])
            .life(&["call_started"], &[])
            .latest_of(&[Json("/call/end_timestamp"), Json("/call/start_timestamp")])
            .statuses(
                Json("/event"),
                &[&["call_started"], &["call_ended"], &["call_analyzed"]],
            )],
    ),
    // A third party's library: <https://github.com/anymail/django-anymail/blob/HEAD/anymail/webhooks/sendgrid.py>
    (
        "sendgrid",
        &[Rule::new(
            Lit("delivery"),
            Join(":", &[Json("/sg_message_id"), Json("/email")]),
        )
        .on(&["processed", "deferred", "delivered", "dropped", "bounce"])
        .life(&["processed"], &[])],
    ),
    // A third party's library: <https://github.com/anymail/django-anymail/blob/HEAD/anymail/webhooks/sparkpost.py>
    (
        "sparkpost",
        &[Rule::new(
            Lit("delivery"),
            Join(
                ":",
                &[
                    Json("/msys/message_event/message_id"),
                    Json("/msys/message_event/rcpt_to"),
                ],
            ),
        )
        .on(&["injection", "delay", "delivery", "bounce"])
        .life(&["injection"], &[])],
    ),
    // <https://github.com/team-telnyx/telnyx-node/blob/HEAD/src/resources/webhooks.ts>
    (
        "telnyx",
        &[object("message", "/data/payload/id")
            .on(&["message.received", "message.sent", "message.finalized"])
            .unless(&[IfPresent("/data/payload/to/1", "another recipient")])],
    ),
    // A third party's types: <https://github.com/twurple/twurple/tree/HEAD/packages/eventsub-base/src/events>
    (
        "twitch",
        &[
            object("stream", "/event/broadcaster_user_id")
                .on(&["stream.online", "stream.offline"])
                .child(),
            object("channel", "/event/broadcaster_user_id")
                .on(&["channel.update"])
                .child(),
        ],
    ),
    // <https://github.com/VapiAI/server-sdk-typescript/blob/HEAD/src/api/types/ServerMessageStatusUpdate.ts>
    (
        "vapi",
        &[object("call", "/message/call/id").on(&["status-update"])],
    ),
    // <https://developer.vonage.com/en/messages/concepts/messages-status-callbacks>
    (
        "vonage",
        &[object("message", "/message_uuid")
            .on(&[
                "submitted",
                "delivered",
                "rejected",
                "undeliverable",
                "read",
            ])
            .statuses(
                Json("/status"),
                &[
                    &["submitted"],
                    &["delivered", "rejected", "undeliverable"],
                    &["read"],
                ],
            )],
    ),
    // The timestamp belongs to the signature, so the status is the version.
    // <https://github.com/Nexmo/nexmo-developer/blob/4795de240752/_documentation/en/messaging/sms/guides/delivery-receipts.md>
    (
        "vonage-sms",
        &[Rule::new(
            Lit("message"),
            First(&[Form("messageId"), Json("/messageId"), Query("messageId")]),
        )
        .on(&[
            "accepted",
            "buffered",
            "delivered",
            "expired",
            "failed",
            "rejected",
        ])
        .statuses(
            First(&[Form("status"), Json("/status"), Query("status")]),
            &[
                &["accepted", "buffered"],
                &["delivered", "expired", "failed", "rejected"],
            ],
        )
        .versioned_by_rank()],
    ),
    // The fields are from the sample. <https://developer.webex.com/docs/webhook-event-reference>
    (
        "webex",
        &[typed(Json("/resource"), "/data/id")
            .on(&["messages.*", "memberships.*"])
            .except(&["memberships.seen"])
            .life(&["*.created"], &["*.deleted"])
            .child()],
    ),
    // <https://zoom.github.io/rivet-javascript/types/Meetings.MeetingEndedEvent.html>
    // <https://zoom.github.io/rivet-javascript/types/Meetings.WebinarEndedEvent.html>
    (
        "zoom",
        &[
            object("meeting", "/payload/object/uuid").on(&["meeting.started", "meeting.ended"]),
            object("webinar", "/payload/object/uuid").on(&["webinar.started", "webinar.ended"]),
        ],
    ),
];
