//! Etsy signs with Standard Webhooks.
//! <https://developers.etsy.com/documentation/essentials/webhooks/>

use crate::locate::Locate::Json;
use crate::{Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "etsy",
    title: "Etsy",
    docs: "https://developers.etsy.com/documentation/essentials/webhooks/",
    event_type: &[Json("/event_type")],
    ordering_key: &[Json("/shop_id")],
    quirks: "hookgate's support for this provider is based on a third-party collection of webhook verifiers.",
    samples: &[Sample {
        event: "order.paid",
        headers: &[("content-type", "application/json")],
        body: r#"{"shop_id":"{{object}}","event_type":"order.paid"}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::STANDARD_WEBHOOKS
};
