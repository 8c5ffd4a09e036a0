//! Contentful signs the method, the path, some headers and the body with HMAC-SHA256. The header
//! `x-contentful-signed-headers` lists the signed headers. The timestamp tolerance is 30 seconds.
//! <https://www.contentful.com/developers/docs/webhooks/request-verification/>
//!
//! - The list of signed headers is itself signed.
//! - The attempt number is one of the signed headers, so each retry has a different signature.
//! - Saved drafts have `sys.version`, while published entries have `sys.revision`, a different counter. Events of one
//!   entry are therefore ordered by `sys.updatedAt`, which both have.
//! - The header `x-contentful-idempotency-key` is the delivery id. hookgate treats it as unsigned, because it may be
//!   missing from the list of signed headers. If one action fires a webhook twice, both requests have the same key:
//!   <https://www.contentful.com/developers/changelog/idempotency-key-headers-for-webhook-requests/>

use std::time::Duration;

use crate::locate::Locate::{Header, Join, Json};
use crate::scheme::{Part, Scheme, Signed, Timestamp};
use crate::{Coverage, IdNames, Provider, Sample};

const SIGNS: &[Part] = &[
    Part::Method,
    Part::Lit("\n"),
    Part::TargetEscapedTwice,
    Part::Lit("\n"),
    Part::HeadersListedIn("x-contentful-signed-headers", "x-contentful-timestamp"),
    Part::Lit("\n"),
    Part::Body,
];

pub(super) const PROVIDER: Provider = Provider {
    name: "contentful",
    title: "Contentful",
    docs: "https://www.contentful.com/developers/docs/webhooks/request-verification/",
    scheme: Scheme::Signed(
        Signed::hex(Header("x-contentful-signature"))
            .signs(SIGNS)
            .timestamp(Timestamp::milliseconds(Header("x-contentful-timestamp")).within(30)),
    ),
    delivery_id: &[Header("x-contentful-idempotency-key")],
    id_names: IdNames::Event(
        "https://www.contentful.com/developers/changelog/idempotency-key-headers-for-webhook-requests/",
    ),
    event_type: &[Header("x-contentful-topic")],
    ordering_key: &[Join(
        "/",
        &[
            Json("/sys/space/sys/id"),
            Json("/sys/environment/sys/id"),
            Json("/sys/id"),
        ],
    )],
    version: &[Json("/sys/deletedAt"), Json("/sys/updatedAt")],
    retry_horizon: Duration::from_secs(3_600),
    covers: Coverage {
        body: true,
        id: false,
        event_type: true,
        time: true,
    },
    quirks: "hookgate rejects requests that are more than 30 seconds old, so keep your server's clock accurate. The \
             URL path is signed, so a proxy in front of hookgate must not change it. By default, Contentful retries \
             twice, 30 seconds apart.",
    samples: &[Sample {
        event: "ContentManagement.Entry.publish",
        headers: &[
            (
                "content-type",
                "application/vnd.contentful.management.v1+json",
            ),
            ("x-contentful-topic", "ContentManagement.Entry.publish"),
            ("x-contentful-idempotency-key", "{{id}}"),
            (
                "x-contentful-signed-headers",
                "x-contentful-signed-headers,x-contentful-timestamp,x-contentful-topic",
            ),
        ],
        body: include_str!("../samples/contentful_entry_publish.json"),
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
