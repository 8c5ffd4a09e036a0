//! LinkedIn signs the text `hmacsha256=` followed by the body, with HMAC-SHA256. The signature itself may also have the
//! prefix `hmacsha256=`.
//! <https://learn.microsoft.com/en-us/linkedin/shared/api-guide/webhook-validation>
//!
//! - Social actions arrive as a list, in `notifications`. A body without that list is one event:
//!   <https://learn.microsoft.com/en-us/linkedin/marketing/community-management/organizations/organization-social-action-notifications>

use std::time::Duration;

use crate::handshake::{Answer, Handshake, Member, Proof, When};
use crate::locate::Locate::{Header, Json, Query};
use crate::scheme::{Encoding, Part, Scheme, Signed};
use crate::{Coverage, Events, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "linkedin",
    title: "LinkedIn",
    docs: "https://learn.microsoft.com/en-us/linkedin/shared/api-guide/webhook-validation",
    scheme: Scheme::Signed(
        Signed::hex(Header("x-li-signature"))
            .optional_prefix("hmacsha256=")
            .signs(&[Part::Lit("hmacsha256="), Part::Body]),
    ),
    delivery_id: &[Json("/notificationId")],
    event_type: &[Json("/action")],
    ordering_key: &[Json("/organizationalEntity")],
    version: &[Json("/lastModifiedAt")],
    events: Events::Each("/notifications"),
    handshake: &[Handshake {
        when: &[When::Method("GET"), When::Present(Query("challengeCode"))],
        proof: Proof::Nothing,
        answer: Answer::Object(&[
            ("challengeCode", Member::Echo(Query("challengeCode"))),
            (
                "challengeResponse",
                Member::Mac("", Encoding::Hex, Query("challengeCode")),
            ),
        ]),
    }],
    ack_deadline: Duration::from_secs(3),
    retry_horizon: Duration::from_secs(8 * 3_600),
    // <https://learn.microsoft.com/en-us/linkedin/shared/api-guide/webhook-validation>
    reply: super::ANY_2XX,
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "Every 2 hours, LinkedIn checks your endpoint with a handshake request and expects a response within 3 \
             seconds. After 3 failed checks, it blocks the endpoint. LinkedIn retries events every 5 minutes for 8 \
             hours.",
    samples: &[Sample {
        event: "COMMENT",
        headers: &[("content-type", "application/json")],
        body: r#"{"type":"ORGANIZATION_SOCIAL_ACTION_NOTIFICATIONS","notifications":[{"lastModifiedAt":{{now}}000,"organizationalEntity":"{{object}}","action":"COMMENT","notificationId":"{{id}}"}]}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
