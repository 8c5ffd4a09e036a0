//! Payments, orders and identity checks.

use super::Table;
use crate::Locate::{self, Before, If, Join, Json, Lit};
use crate::locate::Condition::Begins;
use crate::object::rule::{Rule, object, typed};

const ONFIDO_TASK: Locate = Join(
    ":",
    &[
        Json("/payload/object/id"),
        Json("/payload/object/workflow_run_id"),
    ],
);

pub(super) const RULES: Table = &[
    // <https://developer.brex.com/openapi/webhooks_api/webhook-events/transferfailedevent>
    (
        "brex",
        &[object("transfer", "/transfer_id").on(&["TRANSFER_PROCESSED", "TRANSFER_FAILED"])],
    ),
    // A payment's events are separate actions, such as partial refunds. The prefix of a dispute's id is unverified.
    // <https://www.checkout.com/docs/reporting-and-insights/events-api/event-types>
    (
        "checkout-com",
        &[Rule::new(
            Lit("dispute"),
            If(&Begins(Json("/data/id"), "dsp_"), &Json("/data/id")),
        )
        .on(&["dispute_*"])],
    ),
    // <https://docs.cdp.coinbase.com/commerce/api-arcitecture/webhooks-fields>
    (
        "coinbase-commerce",
        &[object("charge", "/event/data/code")
            .on(&["charge:*"])
            .life(&["charge:created"], &[])],
    ),
    // The id's location is from the sample.
    // <https://docs.klarna.com/klarna-network-distribution/payments/one-time-payments/hosted-checkout-pages-and-embedded-elements/monitor-the-payment-request-state>
    (
        "klarna",
        &[object("payment_request", "/payload/payment_request_id")
            .on(&["payment.request.state-change.*"])],
    ),
    // <https://github.com/lithic-com/lithic-node/blob/HEAD/src/resources/webhooks.ts>
    (
        "lithic",
        &[typed(Before(".", &Json("/event_type")), "/token")
            .on(&[
                "book_transfer_transaction.*",
                "card_transaction.updated",
                "claim.*",
                "dispute.updated",
                "dispute_transaction.*",
                "external_bank_account.*",
                "external_payment.*",
                "financial_account.*",
                "internal_transaction.*",
                "management_operation.*",
                "payment_transaction.*",
            ])
            .life(&["*.created"], &[])],
    ),
    // <https://github.com/onfido/onfido-openapi-spec/tree/HEAD/schemas/webhooks>
    // A task's id is the name of a step, such as `start`, so it is unique only within its workflow run:
    // <https://github.com/onfido/onfido-openapi-spec/blob/HEAD/paths/tasks.yaml>
    (
        "onfido",
        &[
            typed(Json("/payload/resource_type"), "/payload/object/id")
                .on(&["check.*", "report.*"])
                .except(&["check.form_completed"]),
            Rule::new(Lit("workflow_task"), ONFIDO_TASK)
                .on(&["workflow_task.*"])
                .child(),
        ],
    ),
    // <https://developer.ordergroove.com/reference/webhook-subscription-events>
    // <https://developer.ordergroove.com/data/subscription-events.md>
    (
        "ordergroove",
        &[object("subscription", "/data/object/public_id")
            .on(&["subscription.create", "subscription.cancel"])
            .life(&["*.create"], &[])],
    ),
    // <https://github.com/PaystackOSS/doc-code-snippets/tree/HEAD/src/doc/payments/webhooks/events>
    (
        "paystack",
        &[
            object("transfer", "/data/transfer_code")
                .on(&["transfer.success", "transfer.failed", "transfer.reversed"])
                // The examples have both spellings.
                .version(&[Json("/data/updatedAt"), Json("/data/updated_at")])
                .statuses(
                    Json("/event"),
                    &[
                        &["transfer.success", "transfer.failed"],
                        &["transfer.reversed"],
                    ],
                ),
            object("subscription", "/data/subscription_code")
                .on(&[
                    "subscription.create",
                    "subscription.not_renew",
                    "subscription.disable",
                ])
                .life(&["subscription.create"], &[]),
            object("dispute", "/data/id")
                .on(&["charge.dispute.*"])
                .version(&[Json("/data/updated_at")])
                .child(),
        ],
    ),
    // <https://docs.withpersona.com/events>
    (
        "persona",
        &[typed(
            Before(".", &Json("/data/attributes/name")),
            "/data/attributes/payload/data/id",
        )
        .on(&[
            "account.*",
            "case.*",
            "document.*",
            "inquiry.*",
            "verification.*",
        ])
        .except(&[
            "account.consolidated*",
            "inquiry.reusable-persona*",
            "*.redacted",
        ])
        .life(&["*.created"], &[])],
    ),
    // <https://docs.qonto.com/api-reference/business-api/webhooks/supported-webhooks>
    (
        "qonto",
        &[object("transaction", "/data/id")
            .on(&["v1/transactions"])
            .version(&[Json("/data/updated_at")])],
    ),
    // <https://docs.sumsub.com/docs/user-verification-webhooks>
    (
        "sumsub",
        &[object("applicant", "/applicantId")
            .on(&[
                "applicantCreated",
                "applicantPending",
                "applicantOnHold",
                "applicantReviewed",
            ])
            .life(&["applicantCreated"], &[])],
    ),
    // Type 1 reports an order's status. The fields are from third parties' code and their copies of TikTok's example.
    (
        "tiktok-shop",
        &[object("order", "/data/order_id")
            .on(&["1"])
            .account(&[Json("/shop_id")])],
    ),
    // <https://docs.wise.com/guides/product/accounts/mca-webhooks>
    (
        "wise",
        &[object("transfer", "/data/resource/id").on(&["transfers#state-change"])],
    ),
];
