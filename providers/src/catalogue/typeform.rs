//! Typeform signs the body with HMAC-SHA256. The signature is base64-encoded and has the prefix `sha256=`.
//! <https://www.typeform.com/developers/webhooks/secure-your-webhooks/>
//!
//! - The only known statement that `event_id` is unique comes from Microsoft's connector for Typeform.

use std::time::Duration;

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Scheme, Signed};
use crate::{Coverage, IdNames, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "typeform",
    title: "Typeform",
    docs: "https://www.typeform.com/developers/webhooks/secure-your-webhooks/",
    scheme: Scheme::Signed(Signed::base64(Header("typeform-signature")).prefix("sha256=")),
    delivery_id: &[Json("/event_id")],
    id_names: IdNames::Event("https://www.typeform.com/developers/webhooks/example-payload/"),
    event_type: &[Json("/event_type")],
    ordering_key: &[Json("/form_response/token")],
    version: &[Json("/form_response/submitted_at")],
    retry_horizon: Duration::from_secs(10 * 3_600),
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "A 404 or 410 response disables the webhook at once. After a 408, 423, 429 or 503 response, Typeform \
             retries for 10 hours. After other errors, it retries about 5 times.",
    samples: &[
        Sample {
            event: "form_response",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/typeform_form_response.json"),
            object: "a3a12ec67a1365927098a606107fac15",
        },
        Sample {
            event: "form_response_partial",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/typeform_form_response_partial.json"),
            object: "a3a12ec67a1365927098a606107fac15",
        },
    ],
    ..super::BUILT_IN
};
