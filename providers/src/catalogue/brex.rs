//! Brex signs with Standard Webhooks.
//! <https://developer.brex.com/docs/webhooks/>

use crate::locate::Locate::Json;
use crate::{Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "brex",
    title: "Brex",
    docs: "https://developer.brex.com/docs/webhooks/",
    event_type: &[Json("/event_type")],
    ordering_key: &[Json("/transfer_id")],
    quirks: "Unlike most Standard Webhooks secrets, Brex's secret does not start with `whsec_`.",
    samples: &[Sample {
        event: "TRANSFER_PROCESSED",
        headers: &[("content-type", "application/json")],
        body: r#"{"transfer_id":"{{object}}","event_type":"TRANSFER_PROCESSED"}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::STANDARD_WEBHOOKS
};
