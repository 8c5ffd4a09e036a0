//! Coinbase Commerce signs the body with HMAC-SHA256. The signature is hex-encoded.
//! <https://docs.cdp.coinbase.com/commerce/introduction/webhooks>
//!
//! - hookgate checks the signature in the same way as Coinbase's own package:
//!   <https://github.com/coinbase/coinbase-commerce-node>
//! - The envelope around the event describes the delivery attempt. Its `id`, `attempt_number` and `scheduled_for`
//!   change with each retry.

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Scheme, Signed};
use crate::{Coverage, IdNames, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "coinbase-commerce",
    title: "Coinbase Commerce",
    docs: "https://docs.cdp.coinbase.com/commerce/introduction/webhooks",
    scheme: Scheme::Signed(Signed::hex(Header("x-cc-webhook-signature"))),
    delivery_id: &[Json("/event/id")],
    id_names: IdNames::Event("https://docs.cdp.coinbase.com/commerce/introduction/webhooks"),
    event_type: &[Json("/event/type")],
    ordering_key: &[Json("/event/data/code"), Json("/event/data/id")],
    version: &[Json("/event/created_at")],
    volatile: &["/id", "/attempt_number", "/scheduled_for"],
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "The top-level JSON field `id` identifies the delivery attempt and changes with each retry. The event's \
             own id is in `event.id`. Coinbase counts only a 200 response as success.",
    samples: &[Sample {
        event: "charge:confirmed",
        headers: &[("content-type", "application/json")],
        body: include_str!("../samples/coinbase_commerce_charge_confirmed.json"),
        object: "66BEOV2A",
    }],
    ..super::BUILT_IN
};
