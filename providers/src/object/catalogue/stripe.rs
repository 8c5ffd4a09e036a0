//! Stripe's objects: <https://docs.stripe.com/api/events/types>

use crate::Locate::{self, First, If, Join, Json, Lit};
use crate::locate::Condition::OneOf;
use crate::object::rule::Rule;

const STATUS: Locate = Json("/data/object/status");
const KIND: Locate = First(&[
    Json("/data/object/object"),
    Json("/related_object/type"),
    Lit("object"),
]);
const OWNER: Locate = First(&[Json("/account"), Json("/context")]);

/// A Connect endpoint receives events of both modes, and these objects can have the same id in both.
const IN_BOTH_MODES: &[&str] = &[
    "account",
    "application",
    "balance",
    "balance_settings",
    "capability",
    "coupon",
    "plan",
    "product",
    "tax.settings",
];
const TEST_MODE: Locate = If(
    &OneOf(KIND, IN_BOTH_MODES),
    &If(&OneOf(Json("/livemode"), &["false"]), &Lit("test")),
);
const ACCOUNT: &[Locate] = &[Join(":", &[OWNER, TEST_MODE]), TEST_MODE, OWNER];

const SNAPSHOT: Rule = Rule::new(KIND, Json("/data/object/id"))
    .account(ACCOUNT)
    .state("/data/object")
    .life(&["*.created", "review.opened"], &["*.deleted"])
    // Users choose these ids, and may use one again at once: <https://docs.stripe.com/api/coupons/create>
    .unranked(&["coupon.deleted", "plan.deleted", "product.deleted"]);

pub(super) const RULES: &[Rule] = &[
    // <https://docs.stripe.com/invoicing/integration/workflow-transitions>
    SNAPSHOT.on(&["invoice.*"]).statuses(
        STATUS,
        &[&["draft"], &["open"], &["uncollectible"], &["paid", "void"]],
    ),
    // A failed attempt returns to the first status: <https://docs.stripe.com/payments/paymentintents/lifecycle>
    SNAPSHOT
        .on(&["payment_intent.*", "setup_intent.*"])
        .statuses(
            STATUS,
            &[
                &[
                    "requires_payment_method",
                    "requires_confirmation",
                    "requires_action",
                    "processing",
                    "requires_capture",
                ],
                &["succeeded", "canceled"],
            ],
        ),
    // <https://docs.stripe.com/billing/subscriptions/overview#subscription-statuses>
    SNAPSHOT.on(&["customer.subscription.*"]).statuses(
        STATUS,
        &[
            &["incomplete"],
            &["trialing", "active", "past_due", "unpaid", "paused"],
            &["canceled", "incomplete_expired"],
        ],
    ),
    SNAPSHOT
        .on(&["charge.*"])
        .except(&["charge.dispute.*", "charge.refund.*"])
        .statuses(STATUS, &[&["pending"], &["succeeded", "failed"]]),
    SNAPSHOT.on(&["payout.*"]).statuses(
        STATUS,
        &[
            &["pending"],
            &["in_transit"],
            &["paid"],
            &["failed", "canceled"],
        ],
    ),
    SNAPSHOT
        .on(&["quote.*"])
        .statuses(STATUS, &[&["draft"], &["open"], &["accepted", "canceled"]]),
    // Every account has a capability with the id `card_payments`.
    SNAPSHOT.on(&["capability.*"]).id(Join(
        ":",
        &[Json("/data/object/account"), Json("/data/object/id")],
    )),
    SNAPSHOT,
    // These have no id, because a customer or an account has only one.
    SNAPSHOT
        .on(&[
            "cash_balance.*",
            "entitlements.active_entitlement_summary.*",
        ])
        .id(Json("/data/object/customer")),
    SNAPSHOT
        .on(&["balance.*", "balance_settings.*", "tax.settings.*"])
        .id(Lit("default")),
    // A thin event has no status: <https://docs.stripe.com/event-destinations#thin-events>
    Rule::new(KIND, Json("/related_object/id"))
        .account(ACCOUNT)
        .state("/related_object")
        .unranked(&["*"]),
];
