//! The objects of the providers that need only a few rules. Each provider's module links to its documentation.
//!
//! An event has an object if it reports that object's state or status, or only says that it has changed. A provider is
//! not listed if its ordering key names a parent (a chat, form, topic or user), if its events carry only differences,
//! or if it is not known what the key names.

use crate::Locate::{self, Before, First, Form, Header, If, IfPresent, Join, Json, Lit, Query, Root};
use crate::locate::Condition::Has;
use crate::object::rule::{Rule, Statuses, object};

// The object's type is the first part of the event type, as in `user.updated`.
const TYPE: Locate = First(&[Before(".", &Json("/type")), Lit("object")]);
const EVENT: Locate = First(&[Before(".", &Json("/event")), Lit("object")]);
const EVENT_TYPE: Locate = First(&[Before(".", &Json("/event_type")), Lit("object")]);

/// The layout that the Standard Webhooks specification recommends.
const DATA: Rule = typed(TYPE, "/data/id");

/// <https://www.twilio.com/docs/messaging/guides/outbound-message-status-in-status-callbacks>
const MESSAGE_STATUSES: Statuses = &[
    &["accepted"],
    &["scheduled"],
    &["queued"],
    &["sending", "receiving"],
    &["sent"],
    &["delivered", "undelivered", "failed", "canceled", "received"],
    &["read"],
];

const AZURE_ORGANIZATION: &[Locate] = &[Json("/resourceContainers/collection/id")];
const CONTENTFUL_SPACE: &[Locate] = &[Join(":", &[Json("/sys/space/sys/id"), Json("/sys/environment/sys/id")])];
const HUBSPOT_TYPE: Locate = First(&[Json("/objectTypeId"), Before(".", &Json("/subscriptionType"))]);

const GITEA: &[Rule] = &[
    object("comment", "/comment/id").child().version(&[Json("/comment/updated_at")]),
    object("pull_request", "/pull_request/id").on(&["pull_request", "issues"]).state("/pull_request"),
    object("issue", "/issue/id").on(&["issues"]).state("/issue"),
    object("ref", "/ref").on(&["push"]).account(&[Json("/repository/id")]),
];

/// An object whose type is read from the event.
const fn typed(kind: Locate, id: &'static str) -> Rule {
    Rule::new(kind, Json(id))
}

/// One recipient's copy of an email.
const fn email(id: Locate) -> Rule {
    Rule::new(Lit("email"), id).child()
}

pub(super) const RULES: &[(&str, &[Rule])] = &[
    ("acuity", &[Rule::new(Lit("appointment"), Form("id")).except(&["order.*"])]),
    (
        "adyen",
        &[
            object("transaction", "/NotificationRequestItem/pspReference").child().except(&["REPORT_AVAILABLE"]),
            Rule::new(Lit("transfer"), Root("/data/id")).on(&["balancePlatform.transfer.*"]),
        ],
    ),
    ("aircall", &[typed(EVENT, "/data/id")]),
    ("airtable", &[object("webhook", "/webhook/id")]),
    ("alertmanager", &[object("alert_group", "/groupKey").account(&[Json("/receiver")])]),
    ("alloy", &[object("evaluation", "/data/evaluation_token")]),
    ("anthropic", &[typed(Before(".", &Json("/data/type")), "/data/id").unless(&[Json("/data/session_thread_id")])]),
    (
        "app-store",
        &[object("subscription", "/data/transactionInfo/originalTransactionId")
            .account(&[Json("/data/environment")])
            .on(&[
                "SUBSCRIBED",
                "DID_*",
                "*EXPIRED",
                "OFFER_REDEEMED",
                "PRICE_INCREASE",
                "RENEWAL_EXTENDED",
                "REVOKE",
            ])],
    ),
    (
        "asana",
        &[typed(Json("/resource/resource_type"), "/resource/gid")
            .on(&["*.changed", "*.deleted", "*.undeleted"])
            .unless(&[
                IfPresent("/change/added_value", "added"),
                IfPresent("/change/removed_value", "removed"),
                IfPresent("/change/new_value", "new"),
            ])],
    ),
    ("ashby", &[object("application", "/data/application/id"), object("candidate", "/data/candidate/id")]),
    ("assemblyai", &[object("transcript", "/transcript_id")]),
    (
        "attio",
        &[
            object("record", "/id/record_id").on(&["record.*"]).except(&["*.merged"]).account(&[Json("/id/object_id")]),
            object("list_entry", "/id/entry_id").on(&["list-entry.*"]),
        ],
    ),
    ("auth0", &[object("user", "/data/object/user_id").on(&["user.*"])]),
    (
        "azure-devops",
        &[
            object("work_item", "/resource/revision/id").on(&["workitem.updated"]).account(AZURE_ORGANIZATION),
            object("work_item", "/resource/id")
                .on(&["workitem.created", "workitem.deleted", "workitem.restored"])
                .account(AZURE_ORGANIZATION),
            object("pull_request", "/resource/pullRequestId")
                .on(&["git.pullrequest.*"])
                .account(&[Json("/resource/repository/id")]),
        ],
    ),
    (
        "azure-event-grid",
        &[object("blob", "/subject")
            .on(&["Microsoft.Storage.BlobCreated", "Microsoft.Storage.BlobDeleted"])
            .account(&[Json("/topic"), Json("/source")])],
    ),
    (
        "bigcommerce",
        &[typed(Json("/data/type"), "/data/id").account(&[Json("/producer")]).except(&[
            "store/order/message/*",
            "store/order/refund/*",
            "store/order/transaction/*",
            "store/customer/address/*",
        ])],
    ),
    (
        "bitbucket-cloud",
        &[object("pull_request", "/pullrequest/id")
            .except(&["pullrequest:comment_*"])
            .account(&[Json("/repository/uuid")])
            .state("/pullrequest")],
    ),
    (
        "bitbucket-server",
        &[object("pull_request", "/pullRequest/id")
            .except(&["pr:comment:*"])
            .account(&[Json("/pullRequest/toRef/repository/id")])
            .state("/pullRequest")],
    ),
    ("box", &[typed(Before(".", &Json("/trigger")), "/source/id").except(&["METADATA_INSTANCE.*"])]),
    ("brevo", &[email(Join(":", &[Json("/message-id"), Json("/email")]))]),
    ("brex", &[object("transfer", "/transfer_id")]),
    (
        "buildkite",
        &[
            object("build", "/build/id").on(&["build.*"]).version(&[]),
            object("job", "/job/id").on(&["job.*"]).child().latest_of(&[
                Json("/job/finished_at"),
                Json("/job/started_at"),
                Json("/job/created_at"),
            ]),
            object("agent", "/agent/id").on(&["agent.*"]),
        ],
    ),
    ("calcom", &[object("booking", "/payload/uid").on(&["BOOKING_*"])]),
    ("calendly", &[typed(EVENT, "/payload/uri")]),
    (
        "cartesia",
        &[Rule::new(Lit("call"), First(&[Json("/call_id"), Json("/call/id")])).on(&[
            "call_started",
            "call_completed",
            "call_failed",
        ])],
    ),
    (
        "chatwoot",
        &[
            object("message", "/id").on(&["message_*"]).child(),
            typed(Before("_", &Json("/event")), "/id")
                .on(&["conversation_*", "contact_*"])
                .account(&[Json("/account/id"), Json("/inbox_id")]),
        ],
    ),
    (
        "checkout-com",
        &[
            typed(Before("_", &Json("/type")), "/data/id").except(&["payment_capture*", "payment_refund*"]),
            object("payment_action", "/data/action_id").child(),
        ],
    ),
    (
        "circleci",
        &[object("job", "/job/id").on(&["job-*"]).child(), object("workflow", "/workflow/id").on(&["workflow-*"])],
    ),
    ("clerk", &[DATA]),
    ("clio", &[object("record", "/data/id").account(&[Json("/meta/webhook_id")])]),
    ("close", &[typed(Json("/event/object_type"), "/event/object_id")]),
    (
        "cloudevents",
        &[Rule::new(Lit("subject"), First(&[Header("ce-subject"), Json("/subject")]))
            .account(&[Header("ce-source"), Json("/source")])],
    ),
    ("cloudflare-stream", &[object("video", "/uid")]),
    ("cloudinary", &[typed(Json("/notification_type"), "/public_id").account(&[Json("/resource_type")])]),
    ("coinbase-cdp", &[object("transaction", "/transactionId")]),
    (
        "coinbase-commerce",
        &[Rule::new(Before(":", &Json("/event/type")), First(&[Json("/event/data/code"), Json("/event/data/id")]))],
    ),
    (
        "contentful",
        &[
            object("Entry", "/sys/id").account(CONTENTFUL_SPACE).on(&["ContentManagement.Entry.*"]),
            object("Asset", "/sys/id").account(CONTENTFUL_SPACE).on(&["ContentManagement.Asset.*"]),
            object("ContentType", "/sys/id").account(CONTENTFUL_SPACE).on(&["ContentManagement.ContentType.*"]),
        ],
    ),
    ("courier", &[typed(Before(":", &Json("/type")), "/data/id")]),
    ("customerio", &[object("delivery", "/data/delivery_id")]),
    ("dialpad", &[object("call", "/call_id")]),
    ("discord", &[object("entitlement", "/event/data/id").on(&["ENTITLEMENT_*"])]),
    (
        "docker-hub",
        &[Rule::new(Lit("tag"), Join(":", &[Json("/repository/repo_name"), Json("/push_data/tag")])).child()],
    ),
    (
        "docusign",
        &[
            object("envelope", "/data/envelopeId").on(&["envelope-*"]),
            Rule::new(Lit("recipient"), Join(":", &[Json("/data/envelopeId"), Json("/data/recipientId")])).child(),
        ],
    ),
    ("dropbox", &[object("account", "/list_folder/accounts/0").unless(&[Json("/list_folder/accounts/1")])]),
    (
        "dropbox-sign",
        &[
            object("signature_request", "/signature_request/signature_request_id"),
            object("template", "/template/template_id"),
        ],
    ),
    ("elevenlabs", &[typed(Json("/type"), "/data/conversation_id")]),
    (
        "emailoctopus",
        &[object("contact", "/contact_id")
            .on(&["contact.created", "contact.updated", "contact.deleted"])
            .account(&[Json("/list_id")])],
    ),
    ("eventbridge", &[object("instance", "/resources/0").on(&["EC2 Instance State-change Notification"])]),
    ("exact-online", &[typed(Json("/Content/Topic"), "/Content/Key").account(&[Json("/Content/Division")])]),
    ("fal", &[object("request", "/gateway_request_id")]),
    ("fathom", &[object("recording", "/recording_id")]),
    (
        "favro",
        &[Rule::new(Lit("card"), First(&[Json("/card/cardId"), Json("/card/cardCommonId")]))
            .unless(&[IfPresent("/comment", "a comment")])
            .child()],
    ),
    ("figma", &[object("file", "/file_key").on(&["FILE_UPDATE", "FILE_DELETE"])]),
    ("fireflies", &[Rule::new(Lit("meeting"), First(&[Json("/meeting_id"), Json("/meetingId")]))]),
    ("flutterwave", &[typed(First(&[Before(".", &Json("/event")), TYPE]), "/data/id").child()]),
    ("forgejo", GITEA),
    ("freshdesk", &[object("ticket", "/freshdesk_webhook/ticket_id")]),
    (
        "ghost",
        &[
            object("post", "/post/current/id"),
            object("page", "/page/current/id"),
            object("member", "/member/current/id").version(&[Json("/member/current/updated_at")]),
        ],
    ),
    ("gitbook", &[object("space", "/spaceId").on(&["space_content_updated"])]),
    ("gitea", GITEA),
    ("gitguardian", &[object("incident", "/incident/id").unless(&[Json("/occurrence/id"), Json("/incident_note/id")])]),
    (
        "gocardless",
        &[
            object("payment", "/links/payment").on(&["payments.*"]),
            object("mandate", "/links/mandate").on(&["mandates.*"]),
            object("subscription", "/links/subscription").on(&["subscriptions.*"]).except(&["*.payment_created"]),
            object("payout", "/links/payout").on(&["payouts.*"]),
            object("refund", "/links/refund").on(&["refunds.*"]).child(),
            object("billing_request", "/links/billing_request").on(&["billing_requests.*"]).child(),
        ],
    ),
    ("gohighlevel", &[Rule::new(Lit("contact"), First(&[Json("/contactId"), Json("/id")])).on(&["Contact*"])]),
    (
        "google-push",
        &[Rule::new(Lit("resource"), Header("x-goog-resource-id"))
            .account(&[Header("x-goog-channel-id")])
            .unless(&[Json("/id"), Json("/id/time")])],
    ),
    ("grafana", &[object("alert_group", "/groupKey").account(&[Json("/orgId")])]),
    ("graph", &[object("resource", "/resourceData/id").account(&[Json("/subscriptionId")])]),
    (
        "greenhouse",
        &[
            object("application", "/payload/application/id"),
            object("candidate", "/payload/candidate/id"),
            object("job", "/payload/job/id"),
        ],
    ),
    ("helpscout", &[typed(Before(".", &Header("x-helpscout-event")), "/id")]),
    ("heroku", &[typed(Json("/resource"), "/data/id")]),
    (
        "hubspot",
        &[
            Rule::new(HUBSPOT_TYPE, Join(":", &[Json("/objectId"), Json("/propertyName")]))
                .on(&["*.propertyChange"])
                .account(&[Json("/portalId")])
                .child(),
            typed(HUBSPOT_TYPE, "/objectId")
                .on(&["*.creation", "*.deletion", "*.restore"])
                .account(&[Json("/portalId")])
                .child(),
        ],
    ),
    ("huggingface", &[object("repo", "/repo/id").on(&["repo.create", "repo.update", "repo.move", "repo.delete"])]),
    (
        "incident-io",
        &[
            object("incident", "/public_incident.incident_created_v2/id"),
            object("incident", "/public_incident.incident_updated_v2/id"),
            object("incident", "/public_incident.incident_status_updated_v2/incident/id")
                .version(&[Json("/public_incident.incident_status_updated_v2/incident/updated_at")]),
            object("incident", "/private_incident.incident_created_v2/id"),
            object("incident", "/private_incident.incident_updated_v2/id"),
        ],
    ),
    ("increase", &[typed(Before(".", &Json("/category")), "/associated_object_id")]),
    (
        "intercom",
        &[typed(Before(".", &Json("/topic")), "/data/item/id").account(&[Json("/app_id")]).except(&[
            "*.replied",
            "*.noted",
            "conversation.user.created",
            "ticket.note.*",
        ])],
    ),
    (
        "jira",
        &[
            object("issue", "/issue/id").on(&["jira:issue_*"]).account(&[Before("/rest/", &Json("/issue/self"))]),
            object("project", "/project/id").on(&["project_*"]).account(&[Before("/rest/", &Json("/project/self"))]),
        ],
    ),
    (
        "kit",
        &[
            object("subscriber", "/data/subscriber/id").on(&[
                "*.created",
                "*.activated",
                "*.unsubscribed",
                "*.bounced",
                "*.complained",
            ]),
            object("broadcast", "/data/broadcast/id").on(&["broadcast.*"]),
        ],
    ),
    ("klarna", &[object("payment_request", "/payload/payment_request_id").on(&["payment.request.*"])]),
    ("knock", &[DATA]),
    ("lemonsqueezy", &[typed(Json("/data/type"), "/data/id").state("/data")]),
    ("linear", &[typed(Json("/type"), "/data/id").life(&["*.create"], &[])]),
    ("lithic", &[typed(EVENT_TYPE, "/token")]),
    (
        "livekit",
        &[
            object("room", "/room/sid").on(&["room_*"]).life(&["room_started"], &["room_finished"]),
            object("egress", "/egressInfo/egressId"),
            object("ingress", "/ingressInfo/ingressId"),
        ],
    ),
    (
        "mailchimp",
        &[
            Rule::new(Lit("member"), Form("data[id]"))
                .on(&["subscribe", "unsubscribe"])
                .account(&[Form("data[list_id]")]),
            Rule::new(Lit("profile"), Form("data[id]")).on(&["profile"]).account(&[Form("data[list_id]")]).child(),
        ],
    ),
    ("mailersend", &[email(First(&[Json("/data/email/id"), Json("/data/email_id")]))]),
    ("mailgun", &[email(Join(":", &[Json("/event-data/message/headers/message-id"), Json("/event-data/recipient")]))]),
    ("make", &[object("object", "/object_id")]),
    ("mandrill", &[object("email", "/_id")]),
    (
        "messagebird",
        &[object("message", "/message/id").child(), object("conversation", "/conversation/id").on(&["conversation.*"])],
    ),
    ("miro", &[object("item", "/event/item/id")]),
    ("modern-treasury", &[typed(First(&[Json("/data/object"), Lit("object")]), "/data/id").state("/data")]),
    ("mollie", &[typed(TYPE, "/entityId")]),
    (
        "monday",
        &[Rule::new(Lit("column_value"), Join(":", &[Json("/event/pulseId"), Json("/event/columnId")])).child()],
    ),
    (
        "mux",
        &[typed(First(&[Json("/object/type"), Lit("object")]), "/object/id").except(&[
            "video.asset.track.*",
            "video.asset.static_rendition.*",
            "video.live_stream.simulcast_target.*",
        ])],
    ),
    ("netlify", &[object("deploy", "/id").except(&["submission_*"]).account(&[Json("/site_id")])]),
    ("notion", &[typed(TYPE, "/entity/id")]),
    ("nylas", &[typed(TYPE, "/data/object/id").account(&[Json("/data/object/grant_id")])]),
    ("onfido", &[typed(Before(".", &Json("/payload/action")), "/payload/object/id").except(&["workflow_task.*"])]),
    ("openai", &[typed(TYPE, "/data/id")]),
    ("ordergroove", &[typed(TYPE, "/data/object/public_id")]),
    ("oura", &[typed(Json("/data_type"), "/object_id")]),
    (
        "paddle",
        &[typed(EVENT_TYPE, "/data/id")
            .state("/data")
            .life(&["*.created", "*.imported"], &["subscription.canceled", "transaction.completed"])],
    ),
    (
        "paddle-classic",
        &[Rule::new(Lit("subscription"), Form("subscription_id"))
            .on(&["subscription_created", "subscription_updated", "subscription_cancelled"])
            .life(&["*_created"], &["*_cancelled"])],
    ),
    (
        "pagerduty",
        &[typed(Before(".", &Json("/event/event_type")), "/event/data/id").unless(&[Json("/event/data/incident/id")])],
    ),
    ("pandadoc", &[object("document", "/data/id")]),
    ("paypal", &[typed(First(&[Json("/resource_type"), Lit("resource")]), "/resource/id").state("/resource")]),
    (
        "paystack",
        &[
            typed(EVENT, "/data/reference").on(&["charge.success", "transfer.*"]),
            object("subscription", "/data/subscription_code").on(&["subscription.*"]),
        ],
    ),
    ("persona", &[typed(Before(".", &Json("/data/attributes/name")), "/data/attributes/payload/data/id")]),
    ("pipedrive", &[typed(Json("/meta/entity"), "/meta/entity_id").account(&[Json("/meta/company_id")])]),
    ("plaid", &[object("transactions", "/item_id").on(&["TRANSACTIONS.SYNC_UPDATES_AVAILABLE"])]),
    (
        "plivo-v2",
        &[Rule::new(Lit("message"), Form("MessageUUID"))
            .statuses(Form("Status"), MESSAGE_STATUSES)
            .versioned_by_rank()],
    ),
    ("polar", &[DATA]),
    (
        "postmark",
        &[email(Join(":", &[Json("/MessageID"), First(&[Json("/Recipient"), Json("/Email")])])).version(&[
            Json("/DeliveredAt"),
            Json("/BouncedAt"),
            Json("/ReceivedAt"),
            Json("/ChangedAt"),
        ])],
    ),
    ("pusher", &[object("channel", "/channel").on(&["channel_occupied", "channel_vacated"])]),
    ("pylon", &[typed(EVENT_TYPE, "/data/id"), object("issue", "/issue_id").on(&["issue.*"])]),
    ("qonto", &[DATA]),
    (
        "quickbooks",
        &[
            typed(
                First(&[
                    Before(".created", &Json("/type")),
                    Before(".updated", &Json("/type")),
                    Before(".deleted", &Json("/type")),
                ]),
                "/intuitentityid",
            )
            .account(&[Json("/intuitaccountid")]),
            typed(
                Json("/eventNotifications/0/dataChangeEvent/entities/0/name"),
                "/eventNotifications/0/dataChangeEvent/entities/0/id",
            )
            .account(&[Json("/eventNotifications/0/realmId")])
            .unless(&[
                IfPresent("/eventNotifications/1", "another company"),
                IfPresent("/eventNotifications/0/dataChangeEvent/entities/1", "another entity"),
            ]),
        ],
    ),
    (
        "razorpay",
        &[
            object("payment", "/payload/payment/entity/id").on(&["payment.*"]).except(&["payment.dispute.*"]),
            object("order", "/payload/order/entity/id").on(&["order.*"]).child(),
            object("subscription", "/payload/subscription/entity/id")
                .on(&["subscription.*"])
                .unless(&[Json("/payload/payment/entity/id")]),
            object("refund", "/payload/refund/entity/id").on(&["refund.*"]).child(),
        ],
    ),
    ("recall", &[object("bot", "/data/bot/id").on(&["bot.*"]).version(&[Json("/data/data/updated_at")])]),
    ("recurly", &[typed(Json("/object_type"), "/id")]),
    (
        "replicate",
        &[object("prediction", "/id").latest_of(&[Json("/completed_at"), Json("/started_at"), Json("/created_at")])],
    ),
    (
        "resend",
        &[
            email(Join(":", &[Json("/data/email_id"), Json("/data/to/0")])).on(&["email.*"]),
            object("email", "/data/email_id").on(&["email.*"]),
            DATA.on(&["contact.*", "domain.*"]).except(&["contact.topics.*"]),
        ],
    ),
    ("retell", &[object("call", "/call/call_id").life(&["call_started"], &["call_analyzed"])]),
    (
        "revenuecat",
        &[Rule::new(
            Lit("subscription"),
            Join(":", &[Json("/event/original_transaction_id"), Json("/event/product_id")]),
        )
        .on(&["INITIAL_PURCHASE", "RENEWAL", "CANCELLATION", "UNCANCELLATION", "EXPIRATION", "SUBSCRIPTION_*"])
        .account(&[Join(":", &[Json("/event/app_id"), Json("/event/environment")])])
        .child()],
    ),
    ("rootly", &[typed(Before(".", &Json("/event/type")), "/data/id")]),
    ("sanity", &[object("document", "/_id").account(&[Header("sanity-dataset")])]),
    ("savvycal", &[typed(TYPE, "/payload/id")]),
    ("sendgrid", &[object("email", "/sg_message_id").life(&["processed"], &[])]),
    (
        "sentry",
        &[
            object("issue", "/data/issue/id").on(&["issue.*"]),
            object("installation", "/installation/uuid").on(&["installation.*"]),
        ],
    ),
    ("sharepoint", &[object("list", "/resource").account(&[Json("/webId")])]),
    ("sinch-numbers", &[typed(Json("/eventType"), "/resourceId")]),
    ("snyk", &[object("project", "/project/id")]),
    (
        "sparkpost",
        &[Rule::new(
            Lit("email"),
            First(&[Json("/msys/message_event/message_id"), Json("/msys/track_event/message_id")]),
        )],
    ),
    (
        "square",
        &[
            Rule::new(
                Lit("order"),
                First(&[
                    Json("/data/object/order_created/order_id"),
                    Json("/data/object/order_updated/order_id"),
                    Json("/data/object/order_fulfillment_updated/order_id"),
                ]),
            )
            .account(&[Json("/merchant_id")]),
            typed(Json("/data/type"), "/data/id").except(&["inventory.*"]).account(&[Json("/merchant_id")]),
        ],
    ),
    ("squarespace", &[object("order", "/data/orderId")]),
    ("standard-webhooks", &[DATA]),
    (
        "strapi",
        &[
            Rule::new(Json("/model"), Join(":", &[Json("/entry/documentId"), Json("/entry/locale")])).child(),
            Rule::new(Json("/model"), First(&[Json("/entry/documentId"), Json("/entry/id")])),
            object("media", "/media/id"),
        ],
    ),
    ("sumsub", &[object("applicant", "/applicantId").except(&["applicantAction*", "applicantKyt*"])]),
    (
        "supabase",
        &[Rule::new(Json("/table"), First(&[Json("/record/id"), Json("/old_record/id")])).account(&[Json("/schema")])],
    ),
    ("surveymonkey", &[typed(Before("_", &Json("/event_type")), "/object_id")]),
    ("svix", &[DATA]),
    (
        "telnyx",
        &[
            typed(Before(".", &Json("/data/event_type")), "/data/payload/id").on(&["message.*"]),
            object("call", "/data/payload/call_leg_id").on(&[
                "call.initiated",
                "call.answered",
                "call.bridged",
                "call.hangup",
            ]),
        ],
    ),
    ("terraform", &[object("run", "/run_id")]),
    ("tiktok-shop", &[object("order", "/data/order_id").on(&["1"])]),
    ("travis-ci", &[object("build", "/id")]),
    (
        "twilio",
        &[
            Rule::new(Lit("message"), Form("MessageSid"))
                .unless(&[Form("ConversationSid")])
                .statuses(First(&[Form("MessageStatus"), Form("SmsStatus")]), MESSAGE_STATUSES)
                .versioned_by_rank(),
            Rule::new(Lit("call"), If(&Has(Form("SequenceNumber")), &If(&Has(Form("CallStatus")), &Form("CallSid"))))
                .unless(&[Form("ConferenceSid")]),
            object("streamed_message", "/data/messageSid"),
        ],
    ),
    ("typeform", &[object("response", "/form_response/token")]),
    ("uber-eats", &[object("order", "/meta/resource_id").on(&["orders.*"])]),
    ("vapi", &[object("call", "/message/call/id").on(&["status-update"])]),
    (
        "vercel",
        &[
            object("deployment", "/payload/deployment/id")
                .on(&["deployment.*"])
                .except(&["deployment.check*", "deployment.integration.*"]),
            object("project", "/payload/project/id").on(&["project.created", "project.removed"]),
        ],
    ),
    ("veriff", &[object("session", "/id"), object("decision", "/verification/id")]),
    (
        "vonage",
        &[
            object("message", "/message_uuid"),
            object("call", "/uuid")
                .on(&[
                    "started",
                    "ringing",
                    "answered",
                    "completed",
                    "busy",
                    "cancelled",
                    "failed",
                    "rejected",
                    "timeout",
                    "unanswered",
                ])
                .child(),
        ],
    ),
    ("vonage-sms", &[Rule::new(Lit("message"), First(&[Form("messageId"), Json("/messageId"), Query("messageId")]))]),
    (
        "webflow",
        &[
            object("order", "/payload/orderId"),
            Rule::new(
                Lit("item"),
                First(&[Join(":", &[Json("/payload/id"), Json("/payload/cmsLocaleId")]), Json("/payload/id")]),
            )
            .on(&["collection_item_*"]),
        ],
    ),
    ("wise", &[typed(Json("/data/resource/type"), "/data/resource/id").on(&["transfers#state-change"])]),
    (
        "woocommerce",
        &[typed(First(&[Header("x-wc-webhook-resource"), Before(".", &Header("x-wc-webhook-topic"))]), "/id")
            .account(&[Header("x-wc-webhook-source")])
            .life(&["*.created"], &[])],
    ),
    (
        "workos",
        &[typed(First(&[Json("/data/object"), EVENT]), "/data/id").state("/data").life(&["*.created"], &["*.deleted"])],
    ),
    ("worldpay", &[object("payment", "/eventDetails/transactionReference").except(&["sentForRefund", "refund*"])]),
    ("xero", &[typed(Json("/eventCategory"), "/resourceId").account(&[Json("/tenantId")])]),
    ("zapier", &[object("object", "/object_id")]),
    (
        "zendesk",
        &[typed(TYPE, "/detail/id").account(&[Json("/account_id")]).unless(&[
            IfPresent("/event/comment", "a comment"),
            IfPresent("/event/custom_field", "a custom field"),
            IfPresent("/event/message", "a message"),
        ])],
    ),
    (
        "zoom",
        &[typed(EVENT, "/payload/object/uuid").on(&[
            "meeting.started",
            "meeting.ended",
            "webinar.started",
            "webinar.ended",
        ])],
    ),
];

#[cfg(test)]
mod tests {
    #[test]
    fn every_entry_names_another_provider_of_the_catalogue() {
        assert!(super::RULES.is_sorted_by(|one, other| one.0 < other.0));
        for (name, _) in super::RULES {
            assert!(crate::find(name).is_some(), "{name}");
        }
    }
}
