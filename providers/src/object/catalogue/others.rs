//! The objects of the providers that need only a few rules. Each entry links to the documentation or SDK that confirms it.
//!
//! An event has an object if it reports that object's state or status, or only says that it has changed. A wrong rule
//! drops events, so add one only with such a link. Formats such as Standard Webhooks and CloudEvents have none, because
//! each sender decides what their fields mean.

use crate::Locate::{self, Before, First, Form, Header, If, IfPresent, Join, Json, Lit, Root};
use crate::locate::Condition::OneOf;
use crate::object::rule::{Rule, Statuses, object, typed};

// The object's type is the first part of the event type, as in `user.updated`.
const TYPE: Locate = First(&[Before(".", &Json("/type")), Lit("object")]);
const EVENT: Locate = First(&[Before(".", &Json("/event")), Lit("object")]);
const EVENT_TYPE: Locate = First(&[Before(".", &Json("/event_type")), Lit("object")]);

const DATA: Rule = typed(TYPE, "/data/id");

pub(super) const MESSAGE_STATUSES: Statuses = &[
    &["accepted"],
    &["scheduled"],
    &["queued"],
    &["sending", "receiving"],
    &["sent"],
    &["delivered", "undelivered", "failed", "canceled", "received"],
    &["read"],
];

const HUBSPOT_TYPE: Locate = First(&[
    Json("/objectTypeId"),
    Before(".", &Json("/subscriptionType")),
]);

pub(super) const GITEA: &[Rule] = &[
    object("comment", "/comment/id")
        .child()
        .version(&[Json("/comment/updated_at")]),
    object("pull_request", "/pull_request/id")
        .on(&["pull_request", "issues"])
        .state("/pull_request"),
    object("issue", "/issue/id").on(&["issues"]).state("/issue"),
    object("ref", "/ref")
        .on(&["push"])
        .account(&[Json("/repository/id")]),
];

pub(super) const RULES: &[(&str, &[Rule])] = &[
    // <https://github.com/Adyen/adyen-node-api-library/blob/HEAD/src/typings/transferWebhooks/transferData.ts>
    (
        "adyen",
        &[Rule::new(Lit("transfer"), Root("/data/id"))
            .on(&["balancePlatform.transfer.*"])
            .life(&["*.created"], &[])],
    ),
    // <https://airtable.com/developers/web/api/webhooks-overview>
    ("airtable", &[object("webhook", "/webhook/id")]),
    // <https://github.com/apple/app-store-server-library-python/blob/HEAD/appstoreserverlibrary/models/JWSTransactionDecodedPayload.py>
    (
        "app-store",
        &[object(
            "subscription",
            "/data/transactionInfo/originalTransactionId",
        )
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
    // <https://github.com/Asana/openapi/blob/HEAD/defs/asana_oas.yaml>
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
    // <https://github.com/AssemblyAI/assemblyai-node-sdk/blob/HEAD/src/types/openapi.generated.ts>
    ("assemblyai", &[object("transcript", "/transcript_id")]),
    // <https://developer.bigcommerce.com/api-reference/store-management/webhooks>
    (
        "bigcommerce",
        &[typed(Json("/data/type"), "/data/id")
            .account(&[Json("/producer")])
            .on(&[
                "store/order/created",
                "store/order/updated",
                "store/product/created",
                "store/product/updated",
                "store/product/deleted",
            ])
            .life(&["*/created"], &[])],
    ),
    // <https://buildkite.com/docs/webhooks/build-events>
    // <https://buildkite.com/docs/webhooks/job-events>
    (
        "buildkite",
        &[
            object("build", "/build/id").on(&["build.*"]).version(&[]),
            object("job", "/job/id").on(&["job.*"]).child().latest_of(&[
                Json("/job/finished_at"),
                Json("/job/started_at"),
                Json("/job/created_at"),
            ]),
        ],
    ),
    // <https://github.com/clerk/javascript/blob/HEAD/packages/backend/src/api/resources/Webhooks.ts>
    (
        "clerk",
        &[DATA.life(
            &[
                "user.created",
                "organization.created",
                "organizationDomain.created",
                "organizationInvitation.created",
                "organizationMembership.created",
                "permission.created",
                "role.created",
                "subscription.created",
            ],
            &[],
        )],
    ),
    // <https://github.com/hellosign/hellosign-openapi/blob/HEAD/openapi.yaml>
    (
        "dropbox-sign",
        &[
            object(
                "signature_request",
                "/signature_request/signature_request_id",
            ),
            object("template", "/template/template_id"),
        ],
    ),
    // <https://github.com/figma/rest-api-spec/blob/HEAD/dist/api_types.ts>
    (
        "figma",
        &[object("file", "/file_key").on(&["FILE_UPDATE", "FILE_DELETE"])],
    ),
    // <https://github.com/TryGhost/Ghost/blob/048089b4788c/ghost/core/core/server/services/webhooks/serialize.js>
    (
        "ghost",
        &[
            object("post", "/post/current/id"),
            object("page", "/page/current/id"),
            object("member", "/member/current/id").version(&[Json("/member/current/updated_at")]),
            // Only a deletion has no current state.
            object("post", "/post/previous/id")
                .version(&[Json("/post/previous/updated_at")])
                .life(&[], &["*"]),
            object("page", "/page/previous/id")
                .version(&[Json("/page/previous/updated_at")])
                .life(&[], &["*"]),
            object("member", "/member/previous/id")
                .version(&[Json("/member/previous/updated_at")])
                .life(&[], &["*"]),
        ],
    ),
    // <https://github.com/go-gitea/gitea/blob/HEAD/modules/structs/hook.go>
    ("gitea", GITEA),
    // <https://github.com/gocardless/gocardless-nodejs/blob/HEAD/src/types/Types.ts>
    (
        "gocardless",
        &[
            object("payment", "/links/payment")
                .on(&["payments.*"])
                .life(&["*.created"], &[]),
            object("mandate", "/links/mandate")
                .on(&["mandates.*"])
                .life(&["*.created"], &[]),
            object("subscription", "/links/subscription")
                .on(&["subscriptions.*"])
                .except(&["*.payment_created"])
                .life(&["*.created"], &[]),
            object("payout", "/links/payout").on(&["payouts.*"]),
            object("refund", "/links/refund")
                .on(&["refunds.*"])
                .life(&["*.created"], &[])
                .child(),
        ],
    ),
    // <https://developers.hubspot.com/docs/apps/legacy-apps/public-apps/create-generic-webhook-subscriptions>
    (
        "hubspot",
        &[
            Rule::new(
                HUBSPOT_TYPE,
                Join(":", &[Json("/objectId"), Json("/propertyName")]),
            )
            .on(&["*.propertyChange"])
            .account(&[Json("/portalId")])
            .child(),
            typed(HUBSPOT_TYPE, "/objectId")
                .on(&["*.creation", "*.deletion", "*.restore"])
                .life(&["*.creation"], &["*.deletion"])
                .account(&[Json("/portalId")])
                .child(),
        ],
    ),
    // <https://github.com/Increase/increase-typescript/blob/HEAD/src/resources/events.ts>
    (
        "increase",
        &[
            typed(Before(".", &Json("/category")), "/associated_object_id")
                .life(&["*.created"], &[]),
        ],
    ),
    // <https://docs.lemonsqueezy.com/help/webhooks/webhook-requests>
    (
        "lemonsqueezy",
        &[typed(Json("/data/type"), "/data/id")
            .state("/data")
            .life(&["*_created"], &[])],
    ),
    // <https://github.com/linear/linear/blob/HEAD/packages/sdk/src/schema.graphql>
    (
        "linear",
        &[typed(Json("/type"), "/data/id").life(&["*.create"], &[])],
    ),
    // <https://github.com/livekit/protocol/blob/HEAD/protobufs/livekit_webhook.proto>
    (
        "livekit",
        &[
            object("room", "/room/sid")
                .on(&["room_*"])
                .life(&["room_started"], &["room_finished"]),
            object("egress", "/egressInfo/egressId"),
            object("ingress", "/ingressInfo/ingressId"),
        ],
    ),
    // <https://docs.moderntreasury.com/reference/events>
    (
        "modern-treasury",
        &[
            typed(First(&[Json("/data/object"), Lit("object")]), "/data/id")
                .state("/data")
                .life(&["created"], &[]),
        ],
    ),
    // <https://github.com/mollie/mollie-api-php/blob/HEAD/src/Resources/WebhookEvent.php>
    (
        "mollie",
        &[typed(TYPE, "/entityId")
            .except(&["hook.ping"])
            .life(&["*.created"], &[])],
    ),
    // <https://github.com/muxinc/mux-node-sdk/blob/HEAD/src/resources/webhooks/webhooks.ts>
    (
        "mux",
        &[
            typed(First(&[Json("/object/type"), Lit("object")]), "/object/id")
                .except(&[
                    "video.asset.track.*",
                    "video.asset.static_rendition.*",
                    "video.live_stream.simulcast_target.*",
                    "video.space.broadcast.*",
                ])
                .life(
                    &[
                        "video.asset.created",
                        "video.live_stream.created",
                        "video.upload.created",
                    ],
                    &[],
                ),
        ],
    ),
    // <https://github.com/makenotion/notion-sdk-js/blob/HEAD/src/api-endpoints/webhooks.ts>
    (
        "notion",
        &[typed(TYPE, "/entity/id").life(&["*.created"], &[])],
    ),
    // <https://github.com/openai/openai-node/blob/HEAD/src/resources/webhooks/webhooks.ts>
    (
        "openai",
        &[DATA.on(&["batch.*", "fine_tuning.job.*", "response.*"])],
    ),
    // <https://www.npmjs.com/package/@paddle/paddle-node-sdk>
    // In the captures of <https://github.com/hookdeck/webhook-samples>, `transaction.payment_failed` follows
    // `transaction.past_due` but has the state before it, and a subscription's `updated_at` lies a month ahead.
    (
        "paddle",
        &[typed(EVENT_TYPE, "/data/id")
            .state("/data")
            .changed_at(&[Json("/data/updated_at")])
            .life(
                &["*.created", "*.imported"],
                &["subscription.canceled", "transaction.completed"],
            )],
    ),
    // <https://developer.paddle.com/webhook-reference/subscription-alerts/subscription-updated>
    (
        "paddle-classic",
        &[Rule::new(Lit("subscription"), Form("subscription_id"))
            .on(&[
                "subscription_created",
                "subscription_updated",
                "subscription_cancelled",
            ])
            .life(&["*_created"], &["*_cancelled"])],
    ),
    // <https://github.com/PagerDuty/developer-docs/blob/HEAD/docs/webhooks/01-Overview.md>
    (
        "pagerduty",
        &[Rule::new(
            If(
                &OneOf(Json("/event/data/type"), &["incident", "service"]),
                &Json("/event/data/type"),
            ),
            Json("/event/data/id"),
        )
        .life(&["incident.triggered", "service.created"], &[])],
    ),
    // <https://github.com/paypal/paypal-rest-api-specifications/blob/HEAD/openapi/notifications_webhooks_v1.json>
    // <https://developer.paypal.com/docs/disputes/webhooks/>
    (
        "paypal",
        &[
            object("dispute", "/resource/dispute_id")
                .unless(&[Json("/resource/id")])
                .life(&["*.CREATED"], &[])
                .state("/resource"),
            typed(
                First(&[Json("/resource_type"), Lit("resource")]),
                "/resource/id",
            )
            .life(&["*.CREATED"], &[])
            .state("/resource"),
        ],
    ),
    // <https://github.com/plaid/plaid-openapi/blob/HEAD/2020-09-14.yml>
    (
        "plaid",
        &[object("transactions", "/item_id").on(&["TRANSACTIONS.SYNC_UPDATES_AVAILABLE"])],
    ),
    // <https://github.com/polarsource/polar-js/tree/HEAD/src/models/components>
    (
        "polar",
        &[DATA.except(&["customer.state_changed"]).life(
            &[
                "checkout.created",
                "customer.created",
                "order.created",
                "product.created",
                "subscription.created",
            ],
            &[],
        )],
    ),
    // <https://blogs.a.intuit.com/2025/11/12/upcoming-change-to-webhooks-payload-structure>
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
            .account(&[Json("/intuitaccountid")])
            .life(&["*.created.v1"], &["*.deleted.v1"]),
            typed(
                Json("/eventNotifications/0/dataChangeEvent/entities/0/name"),
                "/eventNotifications/0/dataChangeEvent/entities/0/id",
            )
            .account(&[Json("/eventNotifications/0/realmId")])
            .life(&["*.Create"], &["*.Delete"])
            .unless(&[
                IfPresent("/eventNotifications/1", "another company"),
                IfPresent(
                    "/eventNotifications/0/dataChangeEvent/entities/1",
                    "another entity",
                ),
                Json("/eventNotifications/0/dataChangeEvent/entities/0/deletedId"),
            ]),
        ],
    ),
    // <https://razorpay.com/docs/webhooks/payloads/payments>
    // <https://razorpay.com/docs/webhooks/subscriptions>
    (
        "razorpay",
        &[
            object("payment", "/payload/payment/entity/id")
                .on(&["payment.*"])
                .except(&["payment.dispute.*"])
                // A failed payment can still be authorized and captured.
                .statuses(
                    Json("/payload/payment/entity/status"),
                    &[
                        &["created", "authorized", "failed"],
                        &["captured"],
                        &["refunded"],
                    ],
                ),
            object("subscription", "/payload/subscription/entity/id")
                .on(&["subscription.*"])
                .life(&["subscription.authenticated"], &[])
                // The activation and the first charge can have the same time and status, so the event type decides.
                .statuses(
                    Json("/event"),
                    &[
                        &["subscription.activated"],
                        &[
                            "subscription.charged",
                            "subscription.halted",
                            "subscription.paused",
                            "subscription.pending",
                            "subscription.resumed",
                            "subscription.updated",
                        ],
                        &["subscription.cancelled", "subscription.completed"],
                    ],
                ),
        ],
    ),
    // <https://docs.recurly.com/v1.3/docs/subscription-notifications>
    (
        "recurly",
        &[typed(Json("/object_type"), "/id").life(
            &[
                "account.created",
                "subscription.created",
                "*invoice.created",
            ],
            &[],
        )],
    ),
    // <https://replicate.com/docs/topics/webhooks/receive-webhook>
    (
        "replicate",
        &[object("prediction", "/id").latest_of(&[
            Json("/completed_at"),
            Json("/started_at"),
            Json("/created_at"),
        ])],
    ),
    // <https://github.com/resend/resend-node/blob/HEAD/src/webhooks/interfaces/webhook-event.interface.ts>
    (
        "resend",
        &[DATA
            .on(&["contact.*", "domain.*"])
            .except(&["contact.topics.*"])
            .life(&["*.created"], &[])],
    ),
    // <https://www.revenuecat.com/docs/integrations/webhooks/event-types-and-fields>
    (
        "revenuecat",
        &[Rule::new(
            Lit("subscription"),
            Join(
                ":",
                &[
                    Json("/event/original_transaction_id"),
                    Json("/event/product_id"),
                ],
            ),
        )
        .on(&[
            "INITIAL_PURCHASE",
            "RENEWAL",
            "CANCELLATION",
            "UNCANCELLATION",
            "EXPIRATION",
            "SUBSCRIPTION_*",
        ])
        .account(&[Join(
            ":",
            &[Json("/event/app_id"), Json("/event/environment")],
        )])
        .child()],
    ),
    // <https://docs.sentry.io/integrations/integration-platform/webhooks/issues/>
    (
        "sentry",
        &[object("issue", "/data/issue/id")
            .on(&["issue.*"])
            .life(&["issue.created"], &[])],
    ),
    // <https://github.com/square/square-nodejs-sdk/tree/HEAD/src/api/types>
    // <https://developer.squareup.com/reference/square/webhooks/order.updated>
    // <https://developer.squareup.com/reference/square/webhooks/payment.updated>
    // <https://developer.squareup.com/reference/square/webhooks/refund.updated>
    // An invoice's own `version` is a counter. It can't be used, because it is lower than every time that has been stored
    // as that invoice's version.
    (
        "square",
        &[
            object("order", "/data/id")
                .on(&["order.created", "order.updated"])
                .life(&["*.created"], &[])
                .account(&[Json("/merchant_id")]),
            typed(Json("/data/type"), "/data/id")
                .on(&[
                    "customer.*",
                    "invoice.*",
                    "payment.*",
                    "refund.*",
                    "subscription.*",
                ])
                .except(&["customer.custom_attribute*"])
                .life(&["*.created"], &[])
                .changed_at(&[
                    Json("/data/object/payment/updated_at"),
                    Json("/data/object/refund/updated_at"),
                ])
                .account(&[Json("/merchant_id")]),
        ],
    ),
    // <https://www.twilio.com/docs/messaging/guides/outbound-message-status-in-status-callbacks>
    (
        "twilio",
        &[Rule::new(Lit("message"), Form("MessageSid"))
            .unless(&[Form("ConversationSid")])
            .statuses(
                First(&[Form("MessageStatus"), Form("SmsStatus")]),
                MESSAGE_STATUSES,
            )
            .versioned_by_rank()],
    ),
    // <https://github.com/woocommerce/woocommerce-rest-api-docs/blob/HEAD/source/includes/wp-api-v3/_webhooks.md>
    (
        "woocommerce",
        &[typed(
            First(&[
                Header("x-wc-webhook-resource"),
                Before(".", &Header("x-wc-webhook-topic")),
            ]),
            "/id",
        )
        .account(&[Header("x-wc-webhook-source")])
        .life(&["*.created"], &[])],
    ),
    // <https://github.com/workos/workos-node/blob/HEAD/src/common/interfaces/event.interface.ts>
    (
        "workos",
        &[typed(First(&[Json("/data/object"), EVENT]), "/data/id")
            .state("/data")
            .life(&["*.created"], &["*.deleted"])],
    ),
    // <https://developer.xero.com/documentation/webhooks/overview>
    (
        "xero",
        &[typed(Json("/eventCategory"), "/resourceId")
            .account(&[Json("/tenantId")])
            .life(&["*.CREATE"], &[])],
    ),
];

#[cfg(test)]
mod tests {
    #[test]
    fn object_rules_are_sorted_unique_and_for_known_providers() {
        assert!(super::RULES.is_sorted_by(|one, other| one.0 < other.0));
        for (name, _) in super::RULES {
            assert!(crate::find(name).is_some(), "{name}");
        }
    }
}
