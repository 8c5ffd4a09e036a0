//! RevenueCat signs the timestamp and the body with HMAC-SHA256, if signing is enabled for the integration. It can also
//! send a fixed `Authorization` header.
//! <https://www.revenuecat.com/docs/integrations/webhooks>
//!
//! - A retry has a new signature, and the same `id` and `event_timestamp_ms`.
//! - Only status 200 counts as success.

use std::time::Duration;

use crate::locate::Locate::{Header, Json, Pair};
use crate::scheme::{Part, Scheme, Signed, Timestamp, Token};
use crate::{Coverage, IdNames, Provider, RetryPeriod, Sample};

const HEADER: &str = "x-revenuecat-webhook-signature";
const SIGNATURE: Signed = Signed::hex(Pair(HEADER, "v1"))
    .signs(&[Part::Timestamp, Part::Lit("."), Part::Body])
    .timestamp(Timestamp::seconds(Pair(HEADER, "t")));

pub(super) const PROVIDER: Provider = Provider {
    name: "revenuecat",
    title: "RevenueCat",
    docs: "https://www.revenuecat.com/docs/integrations/webhooks",
    scheme: Scheme::FirstCarried(&[
        Scheme::Signed(SIGNATURE),
        Scheme::Token(Token::at(Header("authorization"))),
    ]),
    delivery_id: &[Json("/event/id")],
    id_names: IdNames::Event("https://www.revenuecat.com/docs/integrations/webhooks"),
    event_type: &[Json("/event/type")],
    ordering_key: &[
        Json("/event/original_app_user_id"),
        Json("/event/app_user_id"),
        Json("/event/transferred_to/0"),
    ],
    version: &[Json("/event/event_timestamp_ms")],
    ack_deadline: Duration::from_secs(60),
    retry_period: Some(RetryPeriod::minutes(
        155,
        "https://www.revenuecat.com/docs/integrations/webhooks",
    )),
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: true,
    },
    quirks: "If HMAC signing is enabled for the integration, use its signing secret. Otherwise requests are not \
             signed, and the secret is the whole value of the `Authorization` header, including any `Bearer `. \
             RevenueCat retries five times in 155 minutes. After that, you can resend an event from its dashboard.",
    samples: &[Sample {
        event: "INITIAL_PURCHASE",
        headers: &[("content-type", "application/json")],
        body: include_str!("../samples/revenuecat_initial_purchase.json"),
        object: "user_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
