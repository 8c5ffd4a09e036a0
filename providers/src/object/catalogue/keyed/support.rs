//! Help desks. An event that brings a reply or a note is not a state of its conversation.

use super::Table;
use crate::Locate::{First, Json, Lit};
use crate::object::rule::{Rule, object};

const fn chatwoot(kind: &'static str) -> Rule {
    // Each account numbers its own conversations.
    object(kind, "/id").account(&[Json("/account/id"), Json("/messages/0/account_id")])
}

const fn intercom(kind: &'static str) -> Rule {
    object(kind, "/data/item/id")
        .account(&[Json("/app_id")])
        // A deletion has only the time of its notification.
        .version(&[Json("/data/item/updated_at"), Json("/created_at")])
        .life(&["*.created"], &["*.deleted"])
}

pub(super) const RULES: Table = &[
    // <https://github.com/chatwoot/chatwoot/blob/07087ce46609/app/listeners/webhook_listener.rb>
    (
        "chatwoot",
        &[
            chatwoot("conversation")
                .on(&[
                    "conversation_created",
                    "conversation_updated",
                    "conversation_status_changed",
                ])
                .life(&["conversation_created"], &[]),
            chatwoot("message")
                .on(&["message_created", "message_updated"])
                .child(),
            chatwoot("contact")
                .on(&["contact_created", "contact_updated"])
                .life(&["contact_created"], &[]),
        ],
    ),
    // <https://docs.dixa.io/docs/webhooks-payloads>
    (
        "dixa",
        &[Rule::new(
            Lit("conversation"),
            First(&[Json("/data/conversation/csid"), Json("/data/csid")]),
        )
        .on(&[
            "CONVERSATION_CREATED",
            "CONVERSATION_OPEN",
            "CONVERSATION_PENDING",
            "CONVERSATION_CLOSED",
        ])
        .account(&[Json("/organization/id")])
        .life(&["CONVERSATION_CREATED"], &[])],
    ),
    // The payload is an event like those of `front-rule`. A deleted conversation can be restored.
    // A third party's schema:
    // <https://github.com/api-evangelist/front/blob/main/openapi/front-webhooks-asyncapi.yaml>
    (
        "front-app",
        &[object("conversation", "/payload/conversation/id")
            .on(&[
                "assignee_changed",
                "conversation_archived",
                "conversation_reopened",
                "conversation_deleted",
                "conversation_restored",
            ])
            .account(&[Json("/authorization/id")])],
    ),
    // <https://dev.frontapp.com/reference/events>
    (
        "front-rule",
        &[object("conversation", "/conversation/id").on(&[
            "assign", "unassign", "archive", "reopen", "trash", "restore",
        ])],
    ),
    // `convo.updated` is known only from third parties' code. A third party's guide:
    // <https://github.com/hookdeck/webhook-skills/blob/HEAD/skills/help-scout-webhooks/references/overview.md>
    (
        "helpscout",
        &[
            object("conversation", "/id")
                .on(&[
                    "convo.assigned",
                    "convo.custom-fields",
                    "convo.moved",
                    "convo.status",
                    "convo.tags",
                    "convo.updated",
                    "convo.deleted",
                ])
                .life(&[], &["*.deleted"]),
            object("customer", "/id")
                .on(&["customer.created", "customer.updated", "customer.deleted"])
                .life(&["*.created"], &["*.deleted"]),
        ],
    ),
    // <https://developers.intercom.com/docs/references/2.16/webhooks/webhook-models>
    (
        "intercom",
        &[
            intercom("conversation")
                .on(&[
                    "conversation.admin.assigned",
                    "conversation.admin.closed",
                    "conversation.admin.opened",
                    "conversation.admin.snoozed",
                    "conversation.admin.unsnoozed",
                ])
                .unless(&[Json(
                    "/data/item/conversation_parts/conversation_parts/0/body",
                )]),
            intercom("conversation")
                .on(&["conversation.deleted"])
                .id(First(&[
                    Json("/data/item/id"),
                    Json("/data/item/conversation_id"),
                ])),
            intercom("contact").on(&[
                "contact.lead.created",
                "contact.lead.updated",
                "contact.user.created",
                "contact.user.updated",
                "contact.deleted",
            ]),
            intercom("company").on(&["company.created", "company.updated", "company.deleted"]),
            intercom("ticket").on(&["ticket.state.updated"]),
        ],
    ),
    // Only changes to the fields that every event repeats in `detail`.
    // <https://developer.zendesk.com/api-reference/webhooks/event-types/ticket-events>
    (
        "zendesk",
        &[object("ticket", "/detail/id")
            .on(&[
                "*:ticket.created",
                "*:ticket.agent_assignment_changed",
                "*:ticket.brand_changed",
                "*:ticket.custom_status_changed",
                "*:ticket.description_changed",
                "*:ticket.form_changed",
                "*:ticket.group_assignment_changed",
                "*:ticket.organization_changed",
                "*:ticket.priority_changed",
                "*:ticket.requester_changed",
                "*:ticket.status_changed",
                "*:ticket.subject_changed",
                "*:ticket.tags_changed",
                "*:ticket.type_changed",
                "*:ticket.soft_deleted",
                "*:ticket.undeleted",
                "*:ticket.permanently_deleted",
            ])
            .account(&[Json("/account_id")])
            .state("/detail")
            .life(&["*.created"], &["*.permanently_deleted"])],
    ),
];
