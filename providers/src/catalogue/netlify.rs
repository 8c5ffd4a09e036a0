//! Netlify sends a JSON Web Token (HS256) whose claim `sha256` is the hash of the body.
//! <https://docs.netlify.com/site-deploys/notifications/>
//!
//! - The token has no timestamp, so hookgate cannot check the age of a request.
//! - The body is the object that the event is about, such as a deploy. The fields of a deploy are defined in
//!   <https://www.npmjs.com/package/@netlify/open-api>
//! - The header `X-Netlify-Event` is known only from third parties. If it is missing, the deploy's state is used as the
//!   event type.
//! - The documentation mentions neither event ids nor retries. hookgate therefore treats no request as a duplicate and
//!   does not rely on retries.

use crate::locate::Locate::{Header, Join, Json};
use crate::scheme::jwt::{Issuer, TokenPlace};
use crate::scheme::{Encoding, Jwt, Scheme};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "netlify",
    title: "Netlify",
    docs: "https://docs.netlify.com/site-deploys/notifications/",
    scheme: Scheme::Jwt(Jwt {
        issuer: Issuer::Is("netlify"),
        body_hash: Some(("sha256", Encoding::Hex)),
        ..Jwt::hs256(TokenPlace::Header("x-webhook-signature", ""))
    }),
    event_type: &[Header("x-netlify-event"), Json("/state")],
    ordering_key: &[Join("/", &[Json("/site_id"), Json("/id")])],
    version: &[Json("/updated_at")],
    resends_automatically: false,
    covers: Coverage {
        body: true,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "The event type is in the header `X-Netlify-Event`, which is not signed.",
    samples: &[Sample {
        event: "deploy_created",
        headers: &[
            ("content-type", "application/json"),
            ("x-netlify-event", "deploy_created"),
        ],
        body: include_str!("../samples/netlify_deploy_created.json"),
        object: "5ebc34bf4fea0b01f02efa3a",
    }],
    ..super::BUILT_IN
};
