//! Plaid sends a JSON Web Token (ES256) that contains the hash of the body. hookgate fetches each public key from Plaid
//! when it is needed, using your API credentials.
//! <https://plaid.com/docs/api/webhooks/webhook-verification/>
//!
//! - The secret is the `CLIENT_ID:SECRET` of the Plaid environment that sends the webhooks. Alternatively, configure a
//!   public key (JWK, JWKS or PEM), so that no key is fetched.
//! - When Plaid withdraws a key, it sets the key's field `expired_at`. hookgate does not accept such a key.
//! - Any response other than 200 counts as a failure:
//!   <https://plaid.com/docs/api/webhooks/>

use std::time::Duration;

use crate::locate::Locate::{Join, Json};
use crate::scheme::jwt::{JwtAlgorithm, Signer, TokenPlace};
use crate::scheme::{Encoding, Jwt, Scheme};
use crate::{Coverage, Provider, RetryPeriod, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "plaid",
    title: "Plaid",
    docs: "https://plaid.com/docs/api/webhooks/webhook-verification/",
    scheme: Scheme::Jwt(Jwt {
        algorithms: &[JwtAlgorithm::Es256],
        body_hash: Some(("request_body_sha256", Encoding::Hex)),
        issued_within_s: Some(300),
        signer: Signer::Plaid,
        ..Jwt::hs256(TokenPlace::Header("plaid-verification", ""))
    }),
    event_type: &[Join(".", &[Json("/webhook_type"), Json("/webhook_code")])],
    ordering_key: &[Json("/item_id")],
    retry_period: Some(RetryPeriod::hours(
        24,
        "https://plaid.com/docs/api/webhooks/",
    )),
    retry_horizon: Duration::from_secs(86400),
    covers: Coverage {
        body: true,
        id: false,
        event_type: true,
        time: false,
    },
    quirks: "Events have no id. Plaid retries for 24 hours. It stops retrying if your endpoint has rejected most \
             earlier requests.",
    samples: &[Sample {
        event: "TRANSACTIONS.SYNC_UPDATES_AVAILABLE",
        headers: &[("content-type", "application/json")],
        body: "{\n  \"webhook_type\": \"TRANSACTIONS\",\n  \"webhook_code\": \"SYNC_UPDATES_AVAILABLE\",\n  \"item_id\": \"{{object}}\",\n  \"initial_update_complete\": true,\n  \"environment\": \"sandbox\"\n}",
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
