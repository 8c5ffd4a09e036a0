//! Chargebee. Requests are not signed and use HTTP Basic authentication.
//! <https://www.chargebee.com/docs/2.0/webhook_settings.html>
//!
//! - The API documentation says that any 2xx counts as success, but a support article says that only 200 does. hookgate
//!   therefore responds with 200.
//! - The body's field `id` identifies the event. The last retry comes 3 days and 7 hours after the event:
//!   <https://apidocs.chargebee.com/docs/api/events>
//! - `webhook_status` and `webhooks` report the delivery status and change between attempts. hookgate therefore ignores
//!   these fields when it compares a retry with the first request.

use std::time::Duration;

use crate::locate::Locate::{Join, Json, Lit};
use crate::scheme::Scheme;
use crate::{Coverage, IdNames, Provider, RetryPeriod, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "chargebee",
    title: "Chargebee",
    docs: "https://www.chargebee.com/docs/2.0/webhook_settings.html",
    scheme: Scheme::Basic,
    delivery_id: &[Json("/id")],
    id_names: IdNames::Event("https://apidocs.chargebee.com/docs/api/events"),
    event_type: &[Json("/event_type")],
    ordering_key: &[
        Join(
            "/",
            &[Lit("subscription"), Json("/content/subscription/id")],
        ),
        Join("/", &[Lit("invoice"), Json("/content/invoice/id")]),
        Join("/", &[Lit("customer"), Json("/content/customer/id")]),
    ],
    version: &[
        Json("/content/subscription/resource_version"),
        Json("/content/invoice/resource_version"),
        Json("/content/customer/resource_version"),
        Json("/occurred_at"),
    ],
    volatile: &["/webhook_status", "/webhooks"],
    retry_period: Some(RetryPeriod::hours(
        79,
        "https://apidocs.chargebee.com/docs/api/events",
    )),
    retry_horizon: Duration::from_secs(79 * 3_600),
    covers: Coverage {
        body: false,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "Requests are not signed. They are authenticated with HTTP Basic, so anyone who knows the user name and \
             password can send any event. Objects in the body, such as a subscription or an invoice, have a JSON field \
             `resource_version`. Compare that field to find out which of two events about one object is newer. \
             Chargebee retries up to 7 times, with delays from 2 minutes to 2 days.",
    samples: &[Sample {
        event: "subscription_changed",
        headers: &[("content-type", "application/json")],
        body: include_str!("../samples/chargebee_subscription_changed.json"),
        object: "sub_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
