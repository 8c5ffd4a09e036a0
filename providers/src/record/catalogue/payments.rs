//! The records of payment providers and shops.
//!
//! A refund or a dispute is a part of its payment if all of its events name that payment. Where an entry has no link, its
//! fields are from <https://github.com/hookdeck/webhook-samples> or from the source of the provider's object rules.

mod shops;

use crate::Locate::{self, First, Form, If, Join, Json, Lit};
use crate::locate::Condition::{Has, OneOf};
use crate::record::rule::{KEY, OBJECT, Records, Rule, at, records};

/// A name in the format of [`crate::Object::key`]: the account if there is one, the type and the id.
const fn path(parts: &'static [Locate]) -> Rule {
    at(Join("/", parts))
}

const DATA_ID: Locate = Json("/data/id");

const BY_OBJECT: Records = records(&[OBJECT, KEY]);

pub(super) const RECORDS: &[(&str, Records)] = &[
    ("adyen", ADYEN),
    ("app-store", APP_STORE),
    ("bigcommerce", shops::BIGCOMMERCE),
    ("brex", BREX),
    ("chargebee", CHARGEBEE),
    ("checkout-com", CHECKOUT_COM),
    ("coinbase-cdp", COINBASE_CDP),
    ("coinbase-commerce", BY_OBJECT),
    ("ebay", shops::EBAY),
    ("etsy", shops::ETSY),
    ("gocardless", GOCARDLESS),
    ("increase", BY_OBJECT),
    ("klarna", KLARNA),
    ("lithic", LITHIC),
    ("marqeta", MARQETA),
    ("modern-treasury", BY_OBJECT),
    ("mollie", BY_OBJECT),
    ("ordergroove", shops::ORDERGROOVE),
    ("paddle", PADDLE),
    ("paddle-classic", PADDLE_CLASSIC),
    ("paypal", PAYPAL),
    ("paystack", PAYSTACK),
    ("polar", POLAR),
    ("qonto", QONTO),
    ("razorpay", RAZORPAY),
    ("revenuecat", REVENUECAT),
    ("shopify", shops::SHOPIFY),
    ("square", SQUARE),
    ("squarespace", records(&[KEY]).life(&["order.create"], &[])),
    ("stripe", STRIPE),
    ("tiktok-shop", shops::TIKTOK_SHOP),
    ("wise", records(&[KEY.part(Json("/event_type"))])),
    ("woocommerce", BY_OBJECT),
];

/// `AUTHORISATION` is not a creation, because `PENDING` may come before it.
const ADYEN: Records = records(&[
    OBJECT,
    KEY.on(&["RECURRING_CONTRACT"]).part(Lit("contract")),
    at(Json("/data/accountHolder/id")).on(&["balancePlatform.accountHolder.*"]),
    at(Json("/data/balanceAccount/id"))
        .on(&["*.balanceAccount.created", "*.balanceAccount.updated"]),
    at(Json("/data/paymentInstrument/id")).on(&["balancePlatform.paymentInstrument.*"]),
    KEY,
    at(First(&[
        Json("/data/sweep/id"),
        Json("/data/webhookTopUpConfiguration/id"),
        Json("/data/cardOrderItemId"),
        Json("/data/storedPaymentMethodId"),
    ])),
    at(Json("/data/merchantId")).on(&["merchant.*"]),
])
.life(
    &[
        "*.accountHolder.created",
        "*.balanceAccount.created",
        "*.paymentInstrument.created",
    ],
    &[],
)
// <https://docs.adyen.com/issuing/authorisation/relayed-authorisation>
.awaits_response(&[If(
    &OneOf(
        Json("/type"),
        &[
            "balancePlatform.authentication.relayed",
            "balancePlatform.authorisation.relayed",
        ],
    ),
    &Lit("decision"),
)]);

const APP_STORE: Records = records(&[path(&[
    Json("/data/environment"),
    Lit("subscription"),
    Json("/data/transactionInfo/originalTransactionId"),
])
.part(Json("/data/transactionInfo/transactionId"))]);

/// The expense's field is from a third party's copy of Brex's example.
const BREX: Records = records(&[
    path(&[Lit("transfer"), Json("/transfer_id")]),
    path(&[Lit("expense"), Json("/expense_id")]),
]);

/// The ordering key has the format of an object's key.
const CHARGEBEE: Records = records(&[
    path(&[
        Lit("transaction"),
        Json("/content/transaction/refunded_txn_id"),
    ])
    .on(&["payment_refunded", "refund_initiated", "transaction_*"]),
    path(&[Lit("customer"), Json("/content/customer/id")]).on(&["card_*"]),
    OBJECT,
    path(&[
        Lit("subscription"),
        First(&[
            Json("/content/subscription_entitlements_created_detail/subscription_id"),
            Json("/content/subscription_entitlements_updated_detail/subscription_id"),
        ]),
    ])
    .part(Lit("entitlements")),
    KEY,
])
.life(
    &[
        "payment_schedules_created",
        "subscription_ramp_created",
        "vault_token_created",
        "voucher_created",
    ],
    &[],
);

/// Every id begins with its type.
const CHECKOUT_COM: Records = records(&[
    at(Json("/data/payment_id")).on(&["dispute_*"]),
    KEY,
    at(First(&[
        Json("/data/payout_id"),
        Json("/data/transfer_id"),
        Json("/event_data/dispute_id"),
    ])),
    // These events report separate checks and settings, so a later one does not outdate an earlier one.
    at(First(&[
        Json("/data/payment_id"),
        Json("/data/payment/id"),
        Json("/data/digital_card_id"),
        Json("/data/card_id"),
        Json("/data/applicant_id"),
        Json("/data/sub_entity_id"),
    ]))
    .version(&[]),
]);

/// A transaction on a blockchain may have several events, of which none outdates another.
const COINBASE_CDP: Records = records(&[KEY.on(&["onchain.*"]).version(&[]), KEY]);

/// An event may link to several resources, so the ordering key need not be the one that it is about.
const GOCARDLESS: Records = records(&[
    OBJECT,
    path(&[Lit("payment"), Json("/links/payment")]).on(&["subscriptions.payment_created"]),
    at(Json("/links/billing_request")).on(&["billing_requests.*"]),
]);

const KLARNA: Records = records(&[
    path(&[Lit("payment_request"), Json("/payload/payment_request_id")]),
    KEY,
]);

/// <https://github.com/lithic-com/lithic-node/blob/HEAD/src/resources/webhooks.ts>
const LITHIC: Records = records(&[
    OBJECT,
    path(&[
        Lit("card_transaction"),
        First(&[Json("/transaction_token"), Json("/token")]),
    ])
    .on(&["card_authorization.*"]),
    at(First(&[
        Json("/tokenization_token"),
        Json("/tokenization/token"),
    ])),
    at(Json("/card_token")).on(&["card.*"]),
    KEY,
])
.life(&["account_holder.created", "card.created"], &[])
.awaits_response(&[If(
    &OneOf(
        Json("/event_type"),
        &[
            "card_authorization.approval_request",
            "digital_wallet.tokenization_approval_request",
            "three_ds_authentication.approval_request",
        ],
    ),
    &Lit("decision"),
)]);

/// A clearing names its authorization. A request may have more transactions, so the first one's time is not a version.
/// <https://www.marqeta.com/docs/core-api/simulations-card-transactions/authorizations/simulate-authorization-clearing>
const MARQETA: Records = records(&[
    at(Json("/transactions/0/preceding_related_transaction_token")).version(&[]),
    KEY.version(&[]),
]);

const PADDLE: Records = records(&[
    path(&[Lit("transaction"), Json("/data/transaction_id")]).on(&["adjustment.*"]),
    path(&[Lit("customer"), Json("/data/customer_id")]).on(&["address.*", "business.*"]),
    OBJECT,
]);

const PADDLE_CLASSIC: Records = records(&[
    path(&[Lit("subscription"), Form("subscription_id")]).part(Form("order_id")),
    KEY,
    path(&[Lit("payout"), Form("payout_id")]),
]);

/// The refund of a capture names it only within a URL, so it is a record of its own.
const PAYPAL: Records = records(&[
    path(&[Lit("sale"), Json("/resource/sale_id")]).on(&["PAYMENT.SALE.*"]),
    path(&[Lit("checkout-order"), Json("/resource/order_id")]).on(&["CHECKOUT.PAYMENT-APPROVAL.*"]),
    // An invoice that is nested in the resource has no object.
    KEY.on(&["INVOICING.*"]),
    OBJECT,
    KEY,
]);

/// The provider's version is the time of payment, which later events repeat.
const PAYSTACK: Records = records(&[
    at(Json("/data/transaction/reference")).on(&["charge.dispute.*"]),
    OBJECT,
    at(Json("/data/request_code")).version(&[]),
    KEY.version(&[]),
    at(First(&[
        Json("/data/customer_code"),
        Json("/data/customer/customer_code"),
    ]))
    .on(&["customeridentification.*", "dedicatedaccount.*"]),
])
.life(&["invoice.create"], &[]);

const POLAR: Records = records(&[
    path(&[Lit("order"), Json("/data/order_id")]).on(&["refund.*"]),
    path(&[Lit("customer"), DATA_ID]).on(&["customer.state_changed"]),
    OBJECT,
]);

/// The ordering key falls back to the event's own id.
const QONTO: Records = records(&[OBJECT, path(&[Json("/type"), DATA_ID])])
    .action(&[Json("/data/event")])
    .life(&["created"], &[]);

/// Every id begins with its type. A QR code or a virtual account gets many payments, which don't wait for each other.
const RAZORPAY: Records = records(&[
    OBJECT,
    at(Json("/payload/invoice/entity/id")).on(&["invoice.*"]),
    at(Json("/payload/payment_link/entity/id")).on(&["payment_link.*"]),
    path(&[
        Lit("payment"),
        First(&[
            Json("/payload/payment/entity/id"),
            Json("/payload/refund/entity/payment_id"),
        ]),
    ])
    .part(First(&[
        Json("/payload/refund/entity/id"),
        Json("/payload/dispute/entity/id"),
        Json("/event"),
    ])),
    KEY,
    at(First(&[
        Json("/payload/account/entity/id"),
        Json("/payload/account/id"),
        Json("/payload/bill_payment/entity/id"),
        Json("/payload/fund_account.validation/entity/id"),
        Json("/payload/merchant_product/entity/id"),
        Json("/payload/payment.downtime/entity/id"),
        Json("/payload/payout/entity/id"),
        Json("/payload/payout.downtime/entity/id"),
        Json("/payload/payout_link/entity/id"),
        Json("/payload/qr_code/entity/id"),
        Json("/payload/transfer/entity/id"),
        Json("/payload/virtual_account/entity/id"),
    ])),
]);

/// The record is the customer, because all of their purchases change the same entitlements.
const REVENUECAT: Records =
    records(&[KEY.part(First(&[Json("/event/transaction_id"), Json("/event/type")]))]);

const MERCHANT: Locate = Json("/merchant_id");

/// The ordering key has the format of an object's key.
const SQUARE: Records = records(&[
    path(&[
        MERCHANT,
        Lit("payment"),
        Json("/data/object/refund/payment_id"),
    ])
    .on(&["refund.*"]),
    path(&[
        MERCHANT,
        Lit("payment"),
        Json("/data/object/dispute/disputed_payment/payment_id"),
    ])
    .part(DATA_ID),
    path(&[
        MERCHANT,
        Lit("gift_card"),
        Json("/data/object/gift_card_activity/gift_card_id"),
    ])
    .part(DATA_ID),
    KEY,
])
.life(
    &[
        "bank_account.created",
        "booking.created",
        "card.created",
        "gift_card.created",
        "loyalty.account.created",
        "team_member.created",
        "terminal.checkout.created",
    ],
    &[],
);

const CHARGE: Locate = Join("/", &[Lit("charge"), Json("/data/object/charge")]);
const STRIPE_ACCOUNT: Locate = First(&[Json("/account"), Json("/context")]);

const STRIPE: Records = records(&[
    at(First(&[Join("/", &[STRIPE_ACCOUNT, CHARGE]), CHARGE])).on(&[
        "charge.dispute.*",
        "charge.refund.*",
        "refund.*",
    ]),
    OBJECT,
    KEY,
])
// Only thin events need this, because their objects have no rank. A snapshot event may create a part, such as a refund.
.action(&[
    If(&Has(Json("/related_object/id")), &Json("/type")),
    Lit("snapshot"),
])
.life(&["*.created", "v1.review.opened"], &["*.deleted"])
// <https://docs.stripe.com/issuing/controls/real-time-authorizations>
.awaits_response(&[If(
    &OneOf(Json("/type"), &["issuing_authorization.request"]),
    &Lit("decision"),
)]);
