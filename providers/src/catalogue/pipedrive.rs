//! Pipedrive. Requests are not signed and use HTTP Basic authentication. The credentials are the webhook's
//! `http_auth_user` and `http_auth_password`.
//! <https://pipedrive.readme.io/docs/guide-for-webhooks-v2>
//!
//! Version 1 has the type of the object in `meta.object`, and its id in `meta.id`. Different events of one object
//! therefore share a delivery id, and are told apart by their bodies.
//! <https://github.com/hookdeck/webhook-samples/tree/main/providers/pipedrive/1>

use std::time::Duration;

use crate::locate::Locate::{Join, Json};
use crate::scheme::Scheme;
use crate::{Coverage, Provider, RetryPeriod, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "pipedrive",
    title: "Pipedrive",
    docs: "https://pipedrive.readme.io/docs/guide-for-webhooks-v2",
    scheme: Scheme::Basic,
    delivery_id: &[Json("/meta/id")],
    event_type: &[
        Join(".", &[Json("/meta/action"), Json("/meta/entity")]),
        Join(".", &[Json("/meta/action"), Json("/meta/object")]),
    ],
    ordering_key: &[
        Join("/", &[Json("/meta/entity"), Json("/meta/entity_id")]),
        Join("/", &[Json("/meta/object"), Json("/meta/id")]),
    ],
    version: &[Json("/meta/timestamp")],
    volatile: &["/meta/attempt", "/retry"],
    retry_period: Some(RetryPeriod::minutes(
        3,
        "https://pipedrive.readme.io/docs/guide-for-webhooks-v2",
    )),
    retry_horizon: Duration::from_secs(60 * 60),
    covers: Coverage {
        body: false,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "Requests are not signed. Each request contains your HTTP Basic credentials, so anyone who captures one \
             request can send any event. Pipedrive retries after 3, 30 and 150 seconds. Once ten events have failed on \
             their first attempt, Pipedrive pauses the webhook for 30 minutes. After three days without a successful \
             delivery, it removes the webhook.",
    samples: &[
        Sample {
            event: "change.deal",
            headers: &[("content-type", "application/json")],
            body: r#"{"meta":{"action":"change","entity":"deal","entity_id":"{{object}}","company_id":"118","correlation_id":"c-1","id":"{{id}}","attempt":1,"timestamp":"{{now_rfc3339}}","version":"2.0","webhook_id":"7"},"data":{"id":{{object}},"title":"Kestrel renewal","value":1200,"currency":"EUR","stage_id":3},"previous":{"stage_id":2}}"#,
            object: "4411",
        },
        Sample {
            event: "create.person",
            headers: &[("content-type", "application/json")],
            body: r#"{"meta":{"action":"create","entity":"person","entity_id":"{{object}}","company_id":"118","correlation_id":"c-2","id":"{{id}}","attempt":1,"timestamp":"{{now_rfc3339}}","version":"2.0","webhook_id":"7"},"data":{"id":{{object}},"name":"Ada Kestrel"},"previous":null}"#,
            object: "902",
        },
    ],
    ..super::BUILT_IN
};
