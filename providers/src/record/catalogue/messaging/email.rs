//! The records of email, marketing and notification services.
//!
//! If an email to many recipients has one id, the record is its delivery to one recipient.

use super::UNVERSIONED_KEY;
use crate::Locate::{self, Before, Digest, First, Form, Join, Json, Lit};
use crate::record::rule::{ALWAYS, KEY, OBJECT, Records, at, records};

pub(super) const ATTENTIVE: Records = records(&[
    KEY.on(&["*subscribed"]).part(Join(
        "/",
        &[Before(".", &Json("/type")), Json("/subscription/type")],
    )),
    UNVERSIONED_KEY,
]);

pub(super) const BRAZE: Records = records(&[
    KEY.on(&["*StateChange"]).part(First(&[
        Json("/properties/subscription_group_id"),
        Json("/properties/channel"),
    ])),
    UNVERSIONED_KEY,
]);

pub(super) const BREVO: Records = records(&[
    at(Join(
        "/",
        &[
            Lit("delivery"),
            Join(":", &[Json("/message-id"), Json("/email")]),
        ],
    ))
    .version(&[]),
    at(Join("/", &[Lit("sms"), Json("/messageId")])).version(&[]),
    UNVERSIONED_KEY,
]);

pub(super) const CUSTOMERIO: Records =
    records(&[KEY.on(&["customer.*subscribed"]), UNVERSIONED_KEY]);

pub(super) const EMAILOCTOPUS: Records = records(&[
    at(Join(
        "/",
        &[Json("/list_id"), Lit("contact"), Json("/contact_id")],
    ))
    .version(&[]),
    UNVERSIONED_KEY,
]);

/// Subscribers and broadcasts are numbered separately.
pub(super) const KIT: Records = records(&[
    at(KIT_SUBSCRIBER)
        .on(&["subscriber.tag_*"])
        .part(Json("/data/tag/id")),
    at(KIT_SUBSCRIBER).version(&[]),
    at(Join("/", &[Lit("broadcast"), Json("/data/broadcast/id")])),
]);

const KIT_SUBSCRIBER: Locate = Join("/", &[Lit("subscriber"), Json("/data/subscriber/id")]);

pub(super) const KLAVIYO: Records = records(&[
    KEY.on(&["*_email_marketing"]).part(Lit("email")),
    KEY.on(&["*_sms_marketing"]).part(Lit("sms")),
    UNVERSIONED_KEY,
]);

pub(super) const KNOCK: Records = records(&[UNVERSIONED_KEY.on(&["message.*"]), KEY]);

pub(super) const LOOPS: Records = records(&[
    KEY.on(&["contact.*"]).part(Json("/mailingList/id")),
    UNVERSIONED_KEY,
])
.life(&["contact.created"], &["contact.deleted"]);

/// A member is named by its address, because `cleaned` has no id.
pub(super) const MAILCHIMP: Records = records(&[
    at(Join(
        "/",
        &[
            Form("data[list_id]"),
            Digest(&First(&[Form("data[email]"), Form("data[new_email]")])),
        ],
    ))
    .part(Form("type")),
    KEY.on(&["campaign"]),
]);

pub(super) const MAILERSEND: Records = records(&[
    at(Join(
        "/",
        &[
            Lit("delivery"),
            First(&[Json("/data/email/id"), Json("/data/email_id")]),
        ],
    ))
    .version(&[]),
    at(Json("/data/sms/id")),
    at(Json("/data/whatsapp_item_id")),
    at(Json("/data/id")).on(&["email_list.*"]),
    at(Json("/data/domain_id"))
        .on(&["domain.*", "maintenance.*"])
        .part(Before(".", &Json("/type"))),
    at(Digest(&Join(
        "/",
        &[Json("/data/domain_id"), Json("/data/email")],
    )))
    .on(&["recipient.*"]),
    UNVERSIONED_KEY,
])
.life(&["email_list.created"], &[]);

pub(super) const MAILGUN: Records = records(&[
    at(Join(
        "/",
        &[
            Lit("delivery"),
            Join(
                ":",
                &[
                    Json("/event-data/message/headers/message-id"),
                    Json("/event-data/recipient"),
                ],
            ),
        ],
    ))
    .version(&[]),
    UNVERSIONED_KEY,
]);

/// Each request asks for the result of a workflow's step, and a subscriber's workflows are independent.
pub(super) const NOVU_BRIDGE: Records = records(&[]).awaits_response(ALWAYS);

/// The ids come from the user's mail or calendar service, so they are unique only within a grant.
pub(super) const NYLAS: Records = records(&[
    at(Json("/data/object/grant_id")).on(&["grant.*"]),
    at(Join(
        "/",
        &[Json("/data/object/grant_id"), Json("/data/object/id")],
    )),
    KEY,
])
.life(&["*.created", "*.created.truncated"], &["*.deleted"]);

/// A subscription belongs to a recipient, whichever email has changed it.
pub(super) const POSTMARK: Records = records(&[
    at(Digest(&Join(
        "/",
        &[
            Json("/ServerID"),
            Json("/MessageStream"),
            Json("/Recipient"),
        ],
    )))
    .on(&["SubscriptionChange"])
    .version(&[Json("/ChangedAt")]),
    KEY,
]);

/// <https://github.com/resend/resend-node/blob/HEAD/src/webhooks/interfaces/webhook-event.interface.ts>
pub(super) const RESEND: Records = records(&[
    OBJECT,
    at(First(&[Json("/data/thread_id"), Json("/data/draft_id")]))
        .on(&["inbox.*"])
        .version(&[]),
    at(Json("/data/inbox_id")).on(&["inbox.*"]),
    at(Json("/data/id")).on(&["topic.*"]),
    // A contact's topics come without its id.
    at(Digest(&Json("/data/email")))
        .on(&["contact.topics.*", "suppression.*"])
        .part(Before(".", &Json("/type"))),
    UNVERSIONED_KEY.on(&["email.opened", "email.clicked"]),
    KEY,
])
.life(
    &["inbox.created", "inbox.thread.created", "topic.created"],
    &["inbox.deleted", "topic.deleted"],
);

/// The ordering key is the definition, which all of its messages share.
/// <https://developer.salesforce.com/docs/marketing/marketing-cloud/guide/transactional_sms_events.html>
pub(super) const SALESFORCE_MC_ENS: Records = records(&[
    at(Json("/info/messageKey")).on(&["TransactionalSendEvents.*"]),
    at(Json("/info/messageKey")).version(&[]),
]);

pub(super) const SENDGRID: Records = records(&[
    KEY.on(&["group_*"]).part(Json("/asm_group_id")),
    UNVERSIONED_KEY,
]);
