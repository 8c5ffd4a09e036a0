//! Vercel signs the body with HMAC-SHA1. The signature is hex-encoded.
//! <https://vercel.com/docs/webhooks/webhooks-api>
//!
//! - Webhooks of an integration are signed with the integration's client secret.
//! - The body's `id` identifies the delivery, and `createdAt` is the event's creation time.
//! - Any 2xx within 30 seconds counts as success. After 24 hours of retries, Vercel drops the event.

use std::time::Duration;

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Hash, Scheme, Signed};
use crate::{Coverage, IdNames, Provider, RetryPeriod, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "vercel",
    title: "Vercel",
    docs: "https://vercel.com/docs/webhooks/webhooks-api",
    scheme: Scheme::Signed(Signed::hex(Header("x-vercel-signature")).hash(Hash::Sha1)),
    delivery_id: &[Json("/id")],
    id_names: IdNames::Event("https://vercel.com/docs/webhooks/webhooks-api"),
    event_type: &[Json("/type")],
    ordering_key: &[Json("/payload/deployment/id"), Json("/payload/project/id")],
    version: &[Json("/createdAt")],
    ack_deadline: Duration::from_secs(30),
    retry_period: Some(RetryPeriod::hours(
        24,
        "https://vercel.com/docs/webhooks/webhooks-api",
    )),
    retry_horizon: Duration::from_secs(24 * 3_600),
    // <https://vercel.com/docs/webhooks/webhooks-api>
    reply: super::ANY_2XX,
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "The webhooks of a Vercel integration are signed with the integration's client secret. The webhooks of an \
             account use a different secret. hookgate checks no timestamp, so it can detect a replayed request only by \
             its delivery id. Vercel retries for up to 24 hours.",
    samples: &[
        Sample {
            event: "deployment.succeeded",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/vercel_deployment_succeeded.json"),
            object: "dpl_7Yk2Nn5",
        },
        Sample {
            event: "deployment.error",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/vercel_deployment_error.json"),
            object: "dpl_7Yk2Nn5",
        },
        Sample {
            event: "project.created",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/vercel_project_created.json"),
            object: "prj_7Yk2Nn5",
        },
    ],
    ..super::BUILT_IN
};
