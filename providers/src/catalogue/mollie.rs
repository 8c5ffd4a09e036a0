//! Mollie signs the body of its "next-generation" webhooks with HMAC-SHA256. The signature header may be repeated, and
//! one matching signature is enough.
//! <https://docs.mollie.com/reference/webhooks-new>
//!
//! - Classic webhooks are unsigned forms that contain only an id. hookgate refuses them.

use std::time::Duration;

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Listing, Scheme, Signed};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "mollie",
    title: "Mollie",
    docs: "https://docs.mollie.com/reference/webhooks-new",
    scheme: Scheme::Signed(
        Signed::hex(Header("x-mollie-signature"))
            .optional_prefix("sha256=")
            .listing(Listing::Repeated),
    ),
    delivery_id: &[Json("/id")],
    event_type: &[Json("/type"), Json("/event_type")],
    ordering_key: &[Json("/entityId")],
    version: &[Json("/createdAt")],
    ack_deadline: Duration::from_secs(15),
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "Mollie signs only its \"next-generation\" webhooks. Its classic webhooks are unsigned forms that contain \
             only an id. hookgate rejects classic webhooks.",
    samples: &[Sample {
        event: "payment-link.paid",
        headers: &[("content-type", "application/json")],
        body: include_str!("../samples/mollie_payment_link_paid.json"),
        object: "pl_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
