//! Wix. The body is a JSON Web Token (RS256) that contains the event. The secret is the app's public key.
//! <https://dev.wix.com/docs/build-apps/develop-your-app/api-integrations/events-and-webhooks/handle-events-with-webhooks>
//!
//! - The token's claim `data` is a string that contains the event as JSON. hookgate does not parse that string, so
//!   handlers must read the id and the type themselves.
//! - Retries: <https://dev.wix.com/docs/rest/articles/getting-started/webhook-resend-policy>

use std::time::Duration;

use crate::scheme::jwt::TokenPlace;
use crate::scheme::{Jwt, Scheme};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "wix",
    title: "Wix",
    docs: "https://dev.wix.com/docs/build-apps/develop-your-app/api-integrations/events-and-webhooks/handle-events-with-webhooks",
    scheme: Scheme::Jwt(Jwt::rs256(TokenPlace::Body)),
    ack_deadline: Duration::from_secs(1),
    retry_horizon: Duration::from_secs(2 * 86_400),
    covers: Coverage {
        body: true,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "Wix expects a 200 response within 1.25 seconds. It retries 12 times over two days.",
    samples: &[Sample {
        event: "",
        headers: &[("content-type", "text/plain")],
        body: "header.claims.signature",
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
