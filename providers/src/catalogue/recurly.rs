//! Recurly signs with an HMAC-SHA256 of the timestamp and the body. The signature header contains the timestamp,
//! followed by one signature per active secret.
//! <https://docs.recurly.com/recurly-subscriptions/docs/webhooks>
//!
//! - The older XML webhooks are unsigned, so hookgate refuses them.
//! - The tenth and last retry comes some 73 hours after the first try:
//!   <https://docs.recurly.com/recurly-subscriptions/docs/automatic-retries>

use std::time::Duration;

use crate::locate::Locate::{Header, Join, Json};
use crate::scheme::{Listing, Part, Scheme, Signed, Timestamp};
use crate::{Coverage, Provider, RetryPeriod, Sample};

const MILLISECONDS: Timestamp = Timestamp::milliseconds(Header("recurly-signature"));

pub(super) const PROVIDER: Provider = Provider {
    name: "recurly",
    title: "Recurly",
    docs: "https://docs.recurly.com/recurly-subscriptions/docs/webhooks",
    scheme: Scheme::Signed(
        Signed::hex(Header("recurly-signature"))
            .listing(Listing::AfterTimestamp)
            .signs(&[Part::Timestamp, Part::Lit("."), Part::Body])
            .timestamp(MILLISECONDS),
    ),
    delivery_id: &[Join(
        "/",
        &[
            Json("/object_type"),
            Json("/id"),
            Json("/event_type"),
            Json("/event_time"),
        ],
    )],
    event_type: &[Join(".", &[Json("/object_type"), Json("/event_type")])],
    ordering_key: &[Join("/", &[Json("/object_type"), Json("/id")])],
    version: &[Json("/event_time")],
    retry_period: Some(RetryPeriod::hours(
        72,
        "https://docs.recurly.com/recurly-subscriptions/docs/automatic-retries",
    )),
    retry_horizon: Duration::from_secs(75 * 3_600),
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: true,
    },
    quirks: "Events have no id, so hookgate builds one from the event's type, its time and the object that it is \
             about. Recurly retries ten times with increasing delays. Recurly sends retries in the order in which the \
             events happened.",
    samples: &[Sample {
        event: "account.created",
        headers: &[("content-type", "application/json")],
        body: r#"{"id":"{{object}}","object_type":"account","site_id":"qc326l1hl8k9","event_type":"created","event_time":"2026-11-30T21:40:36Z","account_code":"7yk2nn5"}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
