//! BigCommerce signs with Standard Webhooks, and the key is the app's client secret, used as plain text.
//! <https://developer.bigcommerce.com/docs/integrations/webhooks>
//!
//! - BigCommerce retries eleven times over a little more than 48 hours. The body's field `hash` identifies duplicates:
//!   <https://github.com/bigcommerce/docs/blob/main/docs/api-docs/webhooks/about-webhooks.mdx>

use std::time::Duration;

use crate::locate::Locate::{Join, Json, Lit};
use crate::scheme::standard_webhooks::SharedSecret;
use crate::scheme::{Scheme, StandardWebhooks};
use crate::{Coverage, IdNames, Locate, Provider, RetryPeriod, Sample};

/// Most events have a `type` and an `id`. Those of channels, price lists and metafields name the type in the id's field,
/// as in the captures at <https://github.com/hookdeck/webhook-samples/tree/main/providers/bigcommerce>.
const ORDERING_KEY: &[Locate] = &[
    Join("/", &[STORE, Json("/data/type"), Json("/data/id")]),
    Join("/", &[STORE, Lit("order"), Json("/data/order_id")]),
    Join("/", &[STORE, Lit("cart"), Json("/data/cart_id")]),
    Join("/", &[STORE, Lit("product"), Json("/data/product_id")]),
    Join("/", &[STORE, Lit("category"), Json("/data/category_id")]),
    Join("/", &[STORE, Lit("customer"), Json("/data/customer_id")]),
    Join("/", &[STORE, Lit("metafield"), Json("/data/metafield_id")]),
    Join(
        "/",
        &[STORE, Lit("price_list"), Json("/data/price_list_id")],
    ),
    Join("/", &[STORE, Lit("location"), Json("/data/location_id")]),
    Join("/", &[STORE, Lit("page"), Json("/data/page_id")]),
];
const STORE: Locate = Json("/producer");

pub(super) const PROVIDER: Provider = Provider {
    name: "bigcommerce",
    title: "BigCommerce",
    docs: "https://developer.bigcommerce.com/docs/integrations/webhooks",
    scheme: Scheme::StandardWebhooks(StandardWebhooks::shared(SharedSecret::Text)),
    families: &["webhook-"],
    delivery_id: &[Json("/hash")],
    id_names: IdNames::Event("https://developer.bigcommerce.com/docs/integrations/webhooks"),
    event_type: &[Json("/scope")],
    ordering_key: ORDERING_KEY,
    version: &[Json("/created_at")],
    retry_period: Some(RetryPeriod::hours(
        48,
        "https://developer.bigcommerce.com/docs/integrations/webhooks",
    )),
    retry_horizon: Duration::from_secs(49 * 3_600),
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: true,
    },
    quirks: "If BigCommerce raises an event twice, both copies have the same value in the JSON field `hash`, so \
             hookgate uses that field as the delivery id. BigCommerce deactivates a webhook after about 48 hours of \
             failures, or after 90 days without events.",
    samples: &[Sample {
        event: "store/order/updated",
        headers: &[("content-type", "application/json")],
        body: r#"{"created_at":{{now}},"producer":"main","data":{"type":"main","id":"{{object}}"},"scope":"store/order/updated","hash":"{{id}}"}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
