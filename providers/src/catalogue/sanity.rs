//! Sanity signs the timestamp (in milliseconds) and the body with HMAC-SHA256. The signature is in unpadded base64url.
//! <https://www.sanity.io/docs/webhooks>
//!
//! - After a 429 or 5xx response, Sanity retries twice, 30 seconds apart:
//!   <https://www.sanity.io/docs/changelog/50ec6abf-fe0c-475b-ae72-314148860132>

use std::time::Duration;

use crate::locate::Locate::{Header, Json, Pair};
use crate::scheme::{Encoding, Part, Scheme, Signed, Timestamp};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "sanity",
    title: "Sanity",
    docs: "https://www.sanity.io/docs/webhooks",
    scheme: Scheme::Signed(
        Signed::hex(Pair("sanity-webhook-signature", "v1"))
            .encoding(Encoding::Base64UrlUnpadded)
            .signs(&[Part::Timestamp, Part::Lit("."), Part::Body])
            .timestamp(Timestamp::milliseconds(Pair(
                "sanity-webhook-signature",
                "t",
            )))
            .refuse_empty_body(),
    ),
    methods: &["POST", "PUT", "PATCH", "DELETE", "GET"],
    delivery_id: &[Header("idempotency-key")],
    event_type: &[Json("/_type")],
    ordering_key: &[Json("/_id")],
    version: &[Json("/_updatedAt")],
    retry_horizon: Duration::from_secs(10 * 60),
    covers: Coverage {
        body: true,
        id: false,
        event_type: true,
        time: true,
    },
    quirks: "Sanity retries twice within a minute and then gives up. In Sanity, you define the JSON body with a \
             projection, which is a query that selects fields. Include the fields `_id`, `_type` and `_updatedAt`.",
    samples: &[Sample {
        event: "post",
        headers: &[("content-type", "application/json")],
        body: r#"{"_updatedAt":"{{now_rfc3339}}","_id":"{{object}}","_type":"post"}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
