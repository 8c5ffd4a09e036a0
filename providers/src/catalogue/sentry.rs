//! Sentry signs the body with HMAC-SHA256. The signature is hex-encoded. The key is the client secret.
//! <https://docs.sentry.io/organization/integrations/integration-platform/webhooks/>
//!
//! - `Sentry-Hook-Timestamp` is not signed, so it cannot be used to refuse old requests.
//! - `Request-ID` is new for each attempt, so it cannot be the delivery id.

use std::time::Duration;

use crate::locate::Locate::{Header, Join, Json};
use crate::scheme::{Scheme, Signed};
use crate::{Coverage, Provider, Sample, TypeSign};

pub(super) const PROVIDER: Provider = Provider {
    name: "sentry",
    title: "Sentry",
    docs: "https://docs.sentry.io/organization/integrations/integration-platform/webhooks/",
    scheme: Scheme::Signed(Signed::hex(Header("sentry-hook-signature"))),
    event_type: &[
        Join(".", &[Header("sentry-hook-resource"), Json("/action")]),
        Header("sentry-hook-resource"),
    ],
    type_signs: &[
        TypeSign::member("/data/issue", &["issue"]),
        TypeSign::member("/data/error", &["error"]),
        TypeSign::member("/data/installation", &["installation"]),
    ],
    ordering_key: &[
        Json("/data/issue/id"),
        Json("/data/error/event_id"),
        Json("/installation/uuid"),
    ],
    version: &[Header("sentry-hook-timestamp")],
    ack_deadline: Duration::from_secs(1),
    covers: Coverage {
        body: true,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "Sentry expects a response within one second. After 1000 timeouts in a day, Sentry unsubscribes the \
             webhook from its events.",
    samples: &[Sample {
        event: "issue.resolved",
        headers: &[
            ("content-type", "application/json"),
            ("sentry-hook-timestamp", "{{now}}"),
            ("sentry-hook-resource", "issue"),
        ],
        body: r#"{"action":"resolved","installation":{"uuid":"a8e5d37a"},"data":{"issue":{"id":"{{object}}","title":"TypeError","level":"error"}}}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
