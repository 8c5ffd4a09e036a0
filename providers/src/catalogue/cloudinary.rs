//! Cloudinary signs with a plain hash of the body, the timestamp and the API secret. An account setting selects SHA-1
//! or SHA-256.
//! <https://cloudinary.com/documentation/notification_signatures>
//!
//! - Cloudinary's own library accepts timestamps up to 2 hours old, and any timestamp in the future. hookgate accepts
//!   timestamps up to one day in the future.

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Algorithm, Hash, Part, Scheme, Signed, Timestamp};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "cloudinary",
    title: "Cloudinary",
    docs: "https://cloudinary.com/documentation/notification_signatures",
    scheme: Scheme::Signed(
        Signed::hex(Header("x-cld-signature"))
            .algorithm(Algorithm::Plain(&[Hash::Sha1, Hash::Sha256]))
            .signs(&[Part::Body, Part::Timestamp, Part::Key])
            .timestamp(
                Timestamp::seconds(Header("x-cld-timestamp"))
                    .within(7_200)
                    .ahead(86_400),
            ),
    ),
    delivery_id: &[Json("/request_id")],
    event_type: &[Json("/notification_type")],
    ordering_key: &[Json("/public_id")],
    version: &[Json("/version")],
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: true,
    },
    quirks: "The signature is a plain hash, not an HMAC, and is in the header `x-cld-signature`. The body has JSON \
             fields named `signature` and `timestamp`, but they are unrelated to that signature.",
    samples: &[Sample {
        event: "upload",
        headers: &[("content-type", "application/json")],
        body: r#"{"version":{{now}},"public_id":"{{object}}","notification_type":"upload","request_id":"{{id}}"}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
