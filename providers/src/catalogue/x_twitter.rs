//! X signs the body with HMAC-SHA256. The signature is base64-encoded. The key is the consumer secret.
//! <https://docs.x.com/x-api/webhooks/introduction>
//!
//! - X checks the endpoint with a challenge-response check (CRC). The response is the challenge's HMAC, computed in the
//!   same way as an event's signature. An attacker could send a forged event as the challenge to get it signed, so
//!   hookgate accepts only short plain tokens as challenges.
//! - The Account Activity API waits 3 seconds for an answer. If your subscription plan includes retries, X retries
//!   three times in five minutes:
//!   <https://developer.x.com/en/docs/x-api/enterprise/account-activity-api/guides/activity-retries>

use std::time::Duration;

use crate::handshake::{Answer, Handshake, Member, Proof, When};
use crate::locate::Locate::{Header, IfPresent, Json, Query};
use crate::scheme::{Encoding, Scheme, Signed};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "x-twitter",
    title: "X",
    docs: "https://docs.x.com/x-api/webhooks/introduction",
    scheme: Scheme::Signed(
        Signed::base64(Header("x-twitter-webhooks-signature")).prefix("sha256="),
    ),
    delivery_id: &[
        Json("/tweet_create_events/0/id_str"),
        Json("/direct_message_events/0/id"),
        Json("/favorite_events/0/id"),
    ],
    event_type: &[
        IfPresent("/tweet_create_events", "tweet_create_events"),
        IfPresent("/direct_message_events", "direct_message_events"),
        IfPresent("/favorite_events", "favorite_events"),
        IfPresent("/follow_events", "follow_events"),
        IfPresent("/tweet_delete_events", "tweet_delete_events"),
    ],
    ordering_key: &[Json("/for_user_id")],
    handshake: &[Handshake {
        when: &[When::Method("GET"), When::Present(Query("crc_token"))],
        proof: Proof::Nothing,
        answer: Answer::Object(&[(
            "response_token",
            Member::Mac("sha256=", Encoding::Base64, Query("crc_token")),
        )]),
    }],
    ack_deadline: Duration::from_secs(3),
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "X expects a 200 response within 3 seconds. Every 30 to 60 minutes, X checks the endpoint with a \
             handshake, which it calls a challenge-response check (CRC). The endpoint's URL must use HTTPS and must \
             not include a port.",
    samples: &[Sample {
        event: "tweet_create_events",
        headers: &[("content-type", "application/json")],
        body: r#"{"for_user_id":"{{object}}","tweet_create_events":[{"id_str":"{{id}}","text":"hello"}]}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
