//! Checkout.com signs the body with HMAC-SHA256. The signature is hex-encoded.
//! <https://www.checkout.com/docs/developer-resources/webhooks>

use std::time::Duration;

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Scheme, Signed};
use crate::{Coverage, IdNames, Provider, RetryPeriod, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "checkout-com",
    title: "Checkout.com",
    docs: "https://www.checkout.com/docs/developer-resources/webhooks",
    scheme: Scheme::Signed(Signed::hex(Header("cko-signature"))),
    delivery_id: &[Json("/id")],
    id_names: IdNames::Event("https://www.checkout.com/docs/developer-resources/webhooks"),
    event_type: &[Json("/type")],
    // The events of a 3-D Secure authentication have only its session's id.
    ordering_key: &[Json("/data/id"), Json("/data/session_id")],
    version: &[Json("/created_on")],
    retry_period: Some(RetryPeriod::hours(
        30,
        "https://www.checkout.com/docs/developer-resources/webhooks",
    )),
    retry_horizon: Duration::from_secs(2 * 86_400),
    // <https://www.checkout.com/docs/developer-resources/webhooks>
    reply: super::ANY_2XX,
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "Checkout.com retries up to 8 times over 30 hours. Events may arrive out of order. Some bodies are not \
             valid JSON. hookgate can still verify their signatures, because a signature covers the raw bytes.",
    samples: &[Sample {
        event: "payment_captured",
        headers: &[("content-type", "application/json")],
        body: r#"{"created_on":"{{now_rfc3339}}","data":{"action_id":"act_7yk2nn5","id":"{{object}}"},"type":"payment_captured","id":"{{id}}"}"#,
        object: "pay_7yk2nn5",
    }],
    ..super::BUILT_IN
};
