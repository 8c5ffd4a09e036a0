//! The records of shops and marketplaces.

use super::{DATA_ID, path};
use crate::Locate::{self, Before, Family, First, Join, Json, Lit};
use crate::record::rule::{KEY, OBJECT, Records, at, records};

const STORE: Locate = Json("/producer");
const SCOPE: Locate = Json("/scope");

/// The store's name contains a slash, which an object's key escapes. So all names have the format of the ordering key.
pub(super) const BIGCOMMERCE: Records = records(&[
    // An address's event has the type `customer`, but the id of the address.
    path(&[STORE, Lit("customer"), Json("/data/address/customer_id")]).part(DATA_ID),
    path(&[STORE, Lit("cart"), Json("/data/cartId")]).part(DATA_ID),
    path(&[STORE, Lit("order"), Json("/data/orderId")])
        .on(&["store/shipment/*"])
        .part(DATA_ID),
    path(&[STORE, Lit("product"), Json("/data/sku/product_id")]).part(DATA_ID),
    path(&[STORE, Lit("product"), Json("/data/inventory/product_id")])
        .part(Join("/", &[SCOPE, DATA_ID])),
    path(&[STORE, Lit("metafield"), Json("/data/metafield_id")]),
    path(&[STORE, Lit("company"), Json("/data/company_id")]).version(&[]),
    // One change raises several of these in the same second.
    KEY.on(&["store/channel/*", "store/order/*", "store/priceList/*"])
        .part(First(&[
            Join("/", &[SCOPE, Json("/data/variant_id")]),
            SCOPE,
        ])),
    KEY,
])
.life(
    &[
        "store/cart/created",
        "store/category/created",
        "store/customer/created",
    ],
    &[
        "store/cart/deleted",
        "store/category/deleted",
        "store/customer/deleted",
    ],
);

/// <https://developer.ebay.com/develop/api/buy/notification_events>
pub(super) const EBAY: Records = records(&[
    path(&[Lit("item"), Json("/notification/data/itemId")]).part(Json("/metadata/topic")),
    KEY.part(Json("/metadata/topic")),
]);

/// The ordering key is the shop, and the URL names the order: <https://github.com/etsy/open-api/discussions/1564>
pub(super) const ETSY: Records = records(&[at(Json("/resource_url"))]);

pub(super) const ORDERGROOVE: Records =
    records(&[
        path(&[Before(".", &Json("/type")), Json("/data/object/public_id")]).part(Json("/type")),
    ])
    .life(&["*.create"], &[]);

const SHOP: Locate = Family("shop-domain");
const TOPIC: Locate = Family("topic");

pub(super) const SHOPIFY: Records = records(&[
    path(&[
        SHOP,
        Lit("orders"),
        First(&[Json("/order_id"), Json("/order_edit/order_id")]),
    ])
    .on(&[
        "disputes/*",
        "fulfillment_events/*",
        "fulfillments/*",
        "orders/*",
        "refunds/*",
        "*_transactions/create",
    ])
    .part(TOPIC),
    // A publication is a record of its own, because its deletion does not name the product.
    path(&[SHOP, Lit("products"), Json("/product_id")]).on(&["variants/*"]),
    path(&[
        SHOP,
        Lit("customers"),
        First(&[Json("/customer_id"), Json("/id")]),
    ])
    .on(&["*_marketing_consent/update"]),
    // A retried update must not bring back what was redacted. Each privacy request must be carried out, even a late one.
    path(&[SHOP, Lit("customers"), Json("/customer/id")])
        .on(&["customers/data_request", "customers/redact"])
        .version(&[]),
    path(&[SHOP, Lit("app"), Json("/shop_id")])
        .on(&["shop/redact"])
        .version(&[]),
    // Only some events of the following records have an object.
    path(&[
        SHOP,
        First(&[
            Json("/original_fulfillment_order/id"),
            Json("/fulfillment_order/id"),
        ]),
    ])
    .on(&["fulfillment_orders/*"])
    .part(TOPIC),
    path(&[SHOP, First(&[Json("/shipment_id"), Json("/id")])])
        .on(&["inventory_shipments/*"])
        .part(TOPIC),
    path(&[SHOP, Json("/app_subscription/admin_graphql_api_id")]),
    KEY.on(&["discounts/*", "returns/*"])
        .part(Json("/redeem_code/id")),
    OBJECT,
    KEY,
])
.life(
    &["inventory_shipments/create"],
    &["inventory_shipments/delete"],
);

/// The ordering key falls back to the shop. The fields are from third parties' copies of TikTok's documentation.
pub(super) const TIKTOK_SHOP: Records = records(&[
    path(&[Json("/shop_id"), Lit("order"), Json("/data/order_id")]).part(First(&[
        Json("/data/return_id"),
        Json("/data/cancel_id"),
        Json("/type"),
    ])),
    path(&[Json("/shop_id"), Lit("product"), Json("/data/product_id")]).part(Json("/type")),
]);
