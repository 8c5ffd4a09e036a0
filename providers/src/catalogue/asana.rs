//! Asana signs the body with HMAC-SHA256. The signature is hex-encoded. The handshake request contains the secret, in
//! the header `X-Hook-Secret`.
//! <https://developers.asana.com/docs/webhooks-guide>
//!
//! - hookgate echoes that secret in its response to the handshake, and then uses it as the source's secret.

use std::time::Duration;

use crate::handshake::{Answer, Handshake, Proof, When};
use crate::locate::Locate::{Header, Join, Json};
use crate::scheme::{Scheme, Signed};
use crate::{Coverage, Events, Provider, RetryPeriod, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "asana",
    title: "Asana",
    docs: "https://developers.asana.com/docs/webhooks-guide",
    scheme: Scheme::Signed(Signed::hex(Header("x-hook-signature"))),
    delivery_id: &[
        Join(
            "/",
            &[
                Json("/user/gid"),
                Json("/action"),
                Json("/resource/gid"),
                Json("/change/field"),
                Json("/created_at"),
            ],
        ),
        // Adding a task to a project and to one of its sections creates two events with the same timestamp. They differ
        // in `parent` (the project or the section), so the id must include it.
        Join(
            "/",
            &[
                Json("/user/gid"),
                Json("/action"),
                Json("/resource/gid"),
                Json("/parent/gid"),
                Json("/created_at"),
            ],
        ),
        Join(
            "/",
            &[
                Json("/user/gid"),
                Json("/action"),
                Json("/resource/gid"),
                Json("/created_at"),
            ],
        ),
    ],
    event_type: &[Join(
        ".",
        &[Json("/resource/resource_type"), Json("/action")],
    )],
    ordering_key: &[Json("/resource/gid")],
    version: &[Json("/created_at")],
    events: Events::Each("/events"),
    handshake: &[Handshake {
        when: &[
            When::Method("POST"),
            When::Present(Header("x-hook-secret")),
            When::Absent(Header("x-hook-signature")),
        ],
        proof: Proof::Offered(Header("x-hook-secret")),
        answer: Answer::Header("x-hook-secret"),
    }],
    retry_period: Some(RetryPeriod::hours(
        24,
        "https://developers.asana.com/docs/webhooks-guide",
    )),
    retry_horizon: Duration::from_secs(86_400),
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "Events have no id, so hookgate builds one from the user who acted, the action, the affected object and \
             the event's time. Every 8 hours, Asana sends a request without events and expects a response. Asana \
             deletes the webhook after 24 hours of failures, or after a 410 response.",
    samples: &[
        Sample {
            event: "task.changed",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/asana_task_changed.json"),
            object: "1204118027118",
        },
        Sample {
            event: "task.added",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/asana_task_added.json"),
            object: "1204118027118",
        },
        Sample {
            event: "story.added",
            headers: &[("content-type", "application/json")],
            body: include_str!("../samples/asana_story_added.json"),
            object: "1204118027118",
        },
    ],
    ..super::BUILT_IN
};
