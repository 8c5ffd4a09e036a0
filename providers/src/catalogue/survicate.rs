//! Survicate signs the body with HMAC-SHA256. The signature is in the header `Hmac`. Survicate also sends a token,
//! which hookgate ignores.
//! <https://developers.survicate.com/webhooks/security/>
//!
//! - No documentation of the signature's encoding was found, so lower-case hex is assumed. Confirm the encoding with a
//!   test event.

use crate::locate::Locate::{Header, Json};
use crate::scheme::{Scheme, Signed};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "survicate",
    title: "Survicate",
    docs: "https://developers.survicate.com/webhooks/security/",
    scheme: Scheme::Signed(Signed::hex(Header("hmac"))),
    event_type: &[Json("/event/type"), Json("/event")],
    ordering_key: &[Json("/data/survey/id"), Json("/survey/id")],
    covers: Coverage {
        body: true,
        id: false,
        event_type: true,
        time: false,
    },
    quirks: "The signature is assumed to be hex-encoded, but this has not been verified. Confirm it with a test event \
             before you rely on it.",
    samples: &[Sample {
        event: "survey_completed",
        headers: &[("content-type", "application/json")],
        body: r#"{"event":"survey_completed","survey":{"id":"{{object}}","name":"NPS 2026"},"respondent":{"uuid":"r-118"},"answers":[{"question_id":1,"answer":{"rating":9}}]}"#,
        object: "svy7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
