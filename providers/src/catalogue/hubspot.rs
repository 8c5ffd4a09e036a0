//! HubSpot's v3 signature is an HMAC-SHA256 of the method, URL, body and time (milliseconds). The v1 and v2 signatures
//! are plain hashes of a text that starts with the secret.
//! <https://developers.hubspot.com/docs/apps/developer-platform/build-apps/authentication/request-validation>
//!
//! - HubSpot sends a batch again if the response takes more than 5 seconds or has a 4xx or 5xx status. It retries up to
//!   ten times in 24 hours.
//!   <https://developers.hubspot.com/docs/api-reference/latest/error-handling>
//! - A contact and a company can have the same id, so the ordering key also includes the object's type, if the event
//!   gives it. Events of `object.*` subscriptions give it in `objectTypeId`:
//!   <https://developers.hubspot.com/changelog/public-beta-generic-webhook-subscriptions>
//! - An event about an association between two objects identifies them in `fromObjectId` and `toObjectId`. Such an
//!   event may have no `objectId`:
//!   <https://developers.hubspot.com/changelog/new-subscription-types-for-webhooks>
//! - Only v3 signs the time, and HubSpot sends an older signature along with it. A captured request therefore stays
//!   valid if its v3 headers are removed:
//!   <https://developers.hubspot.com/changelog/introducing-version-3-of-webhook-signatures>

use std::time::Duration;

use crate::locate::Locate::{Header, Join, Json};
use crate::scheme::{Algorithm, Hash, Part, Scheme, Signed, Timestamp};
use crate::{Coverage, Events, Provider, RetryPeriod, Sample};

const OLD: &str = "x-hubspot-signature";
const V3: Signed = Signed::base64(Header("x-hubspot-signature-v3"))
    .signs(&[Part::Method, Part::Url, Part::Body, Part::Timestamp])
    .or_signs(&[
        Part::Method,
        Part::UrlUnescaped(":/?@!$'()*,;"),
        Part::Body,
        Part::Timestamp,
    ])
    .timestamp(Timestamp::milliseconds(Header(
        "x-hubspot-request-timestamp",
    )));
const V2: Signed = Signed::hex(Header(OLD))
    .algorithm(Algorithm::Plain(&[Hash::Sha256]))
    .signs(&[Part::Key, Part::Method, Part::Url, Part::Body])
    .only_with(&[("x-hubspot-signature-version", "v2")]);
const V1: Signed = Signed::hex(Header(OLD))
    .algorithm(Algorithm::Plain(&[Hash::Sha256]))
    .signs(&[Part::Key, Part::Body])
    .only_if(&[("x-hubspot-signature-version", "v1")]);

pub(super) const PROVIDER: Provider = Provider {
    name: "hubspot",
    title: "HubSpot",
    docs: "https://developers.hubspot.com/docs/apps/developer-platform/build-apps/authentication/request-validation",
    scheme: Scheme::FirstCarried(&[Scheme::Signed(V3), Scheme::Signed(V2), Scheme::Signed(V1)]),
    delivery_id: &[
        Join(
            "/",
            &[
                Json("/subscriptionId"),
                Json("/eventId"),
                Json("/objectId"),
                Json("/occurredAt"),
            ],
        ),
        Join(
            "/",
            &[
                Json("/eventId"),
                Json("/fromObjectId"),
                Json("/toObjectId"),
                Json("/occurredAt"),
            ],
        ),
    ],
    event_type: &[Json("/subscriptionType")],
    ordering_key: &[
        Join(
            "/",
            &[Json("/portalId"), Json("/objectTypeId"), Json("/objectId")],
        ),
        Join("/", &[Json("/portalId"), Json("/objectId")]),
        Join(
            "/",
            &[
                Json("/portalId"),
                Json("/fromObjectTypeId"),
                Json("/fromObjectId"),
            ],
        ),
        Join("/", &[Json("/portalId"), Json("/fromObjectId")]),
    ],
    version: &[Json("/occurredAt")],
    events: Events::Each(""),
    volatile: &["/attemptNumber"],
    ack_deadline: Duration::from_secs(5),
    retry_period: Some(RetryPeriod::hours(
        24,
        "https://developers.hubspot.com/docs/api-reference/latest/error-handling",
    )),
    retry_horizon: Duration::from_secs(86_400),
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "A request contains up to 100 events. HubSpot does not guarantee that the JSON field `eventId` is unique, \
             so hookgate combines it with other fields to build the delivery id. Versions 2 and 3 of HubSpot's \
             signature also cover the request's URL. Only version 3 covers the time, and hookgate also accepts \
             versions 1 and 2. HubSpot retries up to 10 times in 24 hours, including after any 4xx or 5xx response.",
    samples: &[
        Sample {
            event: "contact.creation",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/hubspot_contact_creation.json"),
            object: "1246965",
        },
        Sample {
            event: "contact.propertyChange",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/hubspot_contact_propertychange.json"),
            object: "1246965",
        },
        Sample {
            event: "deal.creation",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/hubspot_deal_creation.json"),
            object: "99218402",
        },
    ],
    ..super::BUILT_IN
};
