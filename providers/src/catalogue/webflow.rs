//! Webflow signs with an HMAC-SHA256 of the timestamp (in milliseconds) and the body.
//! <https://developers.webflow.com/data/docs/working-with-webhooks>
//!
//! - Events about shop orders have no `id`, so hookgate uses their `orderId`:
//!   <https://developers.webflow.com/data/reference/all-events>
//! - Webflow retries three times, ten minutes apart:
//!   <https://developers.webflow.com/data/v1.0.0/docs/limits-and-retries>
//! - Any response other than 200 counts as a failure:
//!   <https://developers.webflow.com/data/docs/working-with-webhooks>
//! - `payload.id` identifies an object, so duplicates must also have equal bodies. An inventory event has no time in
//!   its body, and a quantity may return to an earlier value. So the signed time is part of the id of such events:
//!   <https://developers.webflow.com/data/v2.0.0/reference/webhooks/events/ecomm-inventory-changed>

use std::time::Duration;

use crate::locate::Condition::{Has, OneOf};
use crate::locate::Locate::{self, Header, If, Join, Json, Occasion};
use crate::scheme::{Part, Scheme, Signed, Timestamp};
use crate::{Coverage, Provider, Sample};

const ID: Locate = Json("/payload/id");
const ORDER: Locate = Join("/", &[Json("/triggerType"), Json("/payload/orderId")]);

pub(super) const PROVIDER: Provider = Provider {
    name: "webflow",
    title: "Webflow",
    docs: "https://developers.webflow.com/data/docs/working-with-webhooks",
    scheme: Scheme::Signed(
        Signed::hex(Header("x-webflow-signature"))
            .signs(&[Part::Timestamp, Part::Lit(":"), Part::Body])
            .timestamp(Timestamp::milliseconds(Header("x-webflow-timestamp"))),
    ),
    delivery_id: &[
        If(&Has(Json("/payload/lastUpdated")), &ID),
        If(
            &OneOf(
                Json("/triggerType"),
                &[
                    "form_submission",
                    "collection_item_created",
                    "collection_item_deleted",
                ],
            ),
            &ID,
        ),
        If(&OneOf(Json("/triggerType"), &["ecomm_new_order"]), &ORDER),
        Occasion("x-webflow-timestamp", &[ID, ORDER]),
    ],
    event_type: &[Json("/triggerType")],
    ordering_key: &[
        Json("/payload/formElementId"),
        Json("/payload/orderId"),
        Join("/", &[Json("/payload/collectionId"), Json("/payload/id")]),
        Json("/payload/siteId"),
    ],
    version: &[Json("/payload/submittedAt"), Json("/payload/lastUpdated")],
    retry_horizon: Duration::from_secs(3_600),
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: true,
    },
    quirks: "Webhooks created in Webflow's dashboard are not signed, so create your webhooks through Webflow's API. \
             Some events, such as `ecomm_inventory_changed` and `ecomm_order_changed`, can have the same body as an \
             earlier one. hookgate treats such a request as a duplicate only if its signed time is the same too, so it \
             handles a retry that has a new signature.",
    samples: &[Sample {
        event: "form_submission",
        headers: &[("content-type", "application/json")],
        body: include_str!("../samples/webflow_form_submission.json"),
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
