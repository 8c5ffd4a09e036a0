//! Applications that deal with a company's customers: sales, help desks, bookings, surveys and identity checks.

use super::{KEY_WITHOUT_VERSION, path, without_version};
use crate::Locate::{self, Before, First, Form, Header, If, Json, Lit};
use crate::locate::Condition::IsNot;
use crate::record::rule::{KEY, OBJECT, Records, at, records};

/// `order.completed` has the id of an order. <https://developers.acuityscheduling.com/docs/webhooks>
pub(super) const ACUITY: Records = records(&[
    at(path(&[Lit("order"), Form("id")])).on(&["order.*"]),
    at(path(&[Lit("appointment"), Form("id")])),
]);

/// For anything but records and list entries, the ordering key is the whole workspace.
pub(super) const ATTIO: Records = records(&[
    KEY.on(&["record.*", "list-entry.*"]),
    at(path(&[
        Json("/parent_object_id"),
        Json("/parent_record_id"),
    ]))
    .on(&["note*"]),
    at(path(&[Json("/list_id"), Json("/entry_id")])).on(&["comment.*"]),
    at(path(&[Json("/object_id"), Json("/record_id")])).on(&["comment.*"]),
    at(First(&[
        Json("/id/task_id"),
        Json("/id/call_recording_id"),
        Json("/id/workspace_member_id"),
        Json("/id/attribute_id"),
        Json("/id/record_id"),
        Json("/id/activity_id"),
        Json("/id/list_id"),
    ])),
])
.life(
    &["task.created", "list.created"],
    &["task.deleted", "list.deleted"],
);

/// `BOOKING_CREATED` follows `BOOKING_REQUESTED`, so it is no creation. In `MEETING_STARTED` and `MEETING_ENDED`, the
/// body is the booking, and `createdAt` is not the event's time.
pub(super) const CALCOM: Records = records(&[
    KEY_WITHOUT_VERSION,
    without_version(First(&[
        Json("/payload/bookingUid"),
        Json("/payload/booking/uid"),
        Json("/uid"),
    ])),
]);

pub(super) const CALENDLY: Records = records(&[
    KEY,
    at(Json("/payload/contact/uri")),
    at(Json("/payload/recap/uri")),
])
.life(
    &["contact.created", "meeting_recap.created"],
    &["contact.deleted", "meeting_recap.deleted"],
);

/// Conversations, contacts and inboxes are numbered separately.
/// <https://github.com/chatwoot/chatwoot/blob/07087ce46609/app/listeners/webhook_listener.rb>
pub(super) const CHATWOOT: Records = records(&[
    KEY.on(&["conversation_*", "message_*"]),
    OBJECT,
    at(path(&[Before("_", &Json("/event")), Json("/id")])),
]);

pub(super) const CLOSE: Records = records(&[without_version(path(&[
    Json("/event/object_type"),
    Json("/event/object_id"),
]))]);

/// Without a session, the ordering key is the whole website. The id of a person is not confirmed.
pub(super) const CRISP: Records = records(&[
    without_version(path(&[Json("/website_id"), Json("/data/session_id")])),
    without_version(Json("/data/id")).on(&["people:*"]),
]);

/// Except for messages, the ordering key is the agent or user who acted.
/// <https://crmsupport.freshworks.com/support/solutions/articles/50000004461-freshchat-webhooks-payload-structure-and-authentication>
pub(super) const FRESHCHAT: Records = records(&[
    without_version(Json("/data/message/conversation_id")),
    at(Json("/data/assignment/conversation/conversation_id")).part(Lit("assignment")),
    at(Json("/data/resolve/conversation/conversation_id")).part(Lit("status")),
    at(Json("/data/reopen/conversation/conversation_id")).part(Lit("status")),
]);

/// Invoices, orders, products and prices have an `_id`.
/// <https://github.com/GoHighLevel/highlevel-api-docs/tree/HEAD/docs/webhook%20events>
pub(super) const GOHIGHLEVEL: Records = records(&[
    at(Json("/_id")),
    at(Json("/appointment/id")),
    without_version(path(&[
        Json("/appId"),
        First(&[Json("/locationId"), Json("/companyId")]),
    ]))
    .on(&["INSTALL", "UNINSTALL", "PLAN_CHANGE"]),
    KEY_WITHOUT_VERSION,
])
.life(
    &[
        "AppointmentCreate",
        "InvoiceCreate",
        "OrderCreate",
        "PriceCreate",
        "ProductCreate",
    ],
    &[
        "AppointmentDelete",
        "InvoiceDelete",
        "PriceDelete",
        "ProductDelete",
    ],
);

/// Each type of record is numbered separately.
pub(super) const HELPSCOUT: Records = records(&[
    without_version(path(&[Lit("conversation"), Json("/id")])).on(&["convo.*"]),
    at(path(&[
        Before(".", &Header("x-helpscout-event")),
        Json("/id"),
    ])),
])
.life(&["convo.created"], &[]);

const HUBSPOT_SUBSCRIBED_TYPE: Locate = Before(".", &Json("/subscriptionType"));

/// A contact and a deal can have the same id. The type is the start of the event's type, unless that is `object`.
const HUBSPOT_RECORD: Locate = path(&[
    Json("/portalId"),
    First(&[
        If(
            &IsNot(HUBSPOT_SUBSCRIBED_TYPE, "object"),
            &HUBSPOT_SUBSCRIBED_TYPE,
        ),
        Json("/fromObjectTypeId"),
        Json("/objectTypeId"),
    ]),
    First(&[Json("/fromObjectId"), Json("/objectId")]),
]);

/// <https://developers.hubspot.com/changelog/new-subscription-types-for-webhooks>
pub(super) const HUBSPOT: Records = records(&[
    at(HUBSPOT_RECORD).on(&["*.associationChange"]).part(path(&[
        First(&[Json("/associationTypeId"), Json("/associationType")]),
        Json("/toObjectId"),
        First(&[Json("/isPrimaryAssociation"), Lit("false")]),
    ])),
    without_version(HUBSPOT_RECORD),
    // A workflow sends a contact in an older format. `0-1` is the type id of contacts.
    at(path(&[Json("/portal-id"), Lit("0-1"), Json("/vid")])),
])
.life(&["*.creation"], &["*.deletion", "*.privacyDeletion"]);

/// A ticket has a name of its own, because it may be created from an older conversation.
/// <https://github.com/zulip/zulip/tree/HEAD/zerver/webhooks/intercom/fixtures>
pub(super) const INTERCOM: Records = records(&[
    without_version(path(&[
        Lit("ticket"),
        First(&[Json("/data/item/ticket/id"), Json("/data/item/id")]),
    ]))
    .on(&["ticket.*"]),
    without_version(First(&[
        Json("/data/item/conversation/id"),
        Json("/data/item/conversation/model/id"),
    ]))
    .on(&["conversation*"]),
    KEY_WITHOUT_VERSION,
])
.life(
    &[
        "conversation.user.created",
        "conversation.admin.single.created",
        "ticket.created",
    ],
    &[],
);

/// A task's id is its name in the workflow, which all runs share.
pub(super) const ONFIDO: Records = records(&[
    without_version(Json("/payload/object/workflow_run_id")),
    KEY,
]);

/// The ordering key lacks the company. A merge in version 1 has no object.
pub(super) const PIPEDRIVE: Records = records(&[
    at(path(&[
        Json("/meta/company_id"),
        Lit("deal"),
        First(&[Json("/data/deal_id"), Json("/previous/deal_id")]),
    ]))
    .on(&["*.deal_product", "*.deal_installment"]),
    OBJECT,
    without_version(path(&[
        Json("/meta/company_id"),
        Json("/meta/object"),
        Json("/meta/id"),
    ])),
]);

pub(super) const SAVVYCAL: Records = records(&[
    without_version(Json("/payload/event/id")),
    KEY_WITHOUT_VERSION,
]);

/// The ordering key is the athlete. An update has only the fields that changed.
pub(super) const STRAVA: Records = records(&[without_version(path(&[
    Json("/object_type"),
    Json("/object_id"),
]))]);

/// Only some events of a transaction name its applicant.
pub(super) const SUMSUB: Records = records(&[
    at(Json("/kytTxnId")),
    at(Json("/kytCaseId")),
    at(Json("/amlCaseId")),
    KEY_WITHOUT_VERSION,
])
.life(&["applicantKytTxnCreated"], &["applicantKytTxnDeleted"]);

/// Surveys, collectors and responses are numbered separately.
pub(super) const SURVEYMONKEY: Records = records(&[without_version(path(&[
    Before("_", &Json("/event_type")),
    Json("/object_id"),
]))]);

/// The ordering key is the whole survey. <https://developers.survicate.com/webhooks/events/>
pub(super) const SURVICATE: Records = records(&[at(First(&[
    Json("/event/questionAnswered/responseUuid"),
    Json("/event/surveyCompleted/responseUuid"),
    path(&[Json("/survey/id"), Json("/respondent/uuid")]),
]))]);

/// Tickets, users and organizations are numbered separately, and `subject` has both the type and the id. The body of a
/// trigger is the user's template.
pub(super) const ZENDESK: Records = records(&[
    without_version(path(&[Json("/account_id"), Json("/subject")])),
    KEY_WITHOUT_VERSION,
])
.life(
    &[
        "*:ticket.created",
        "*:user.created",
        "*:organization.created",
        "*:community_post.created",
    ],
    &[
        "*:ticket.permanently_deleted",
        "*:user.deleted",
        "*:organization.deleted",
    ],
);
