//! Lithic signs with Standard Webhooks.
//! <https://docs.lithic.com/docs/events-api>

use crate::locate::Locate::Json;
use crate::{Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "lithic",
    title: "Lithic",
    docs: "https://docs.lithic.com/docs/events-api",
    event_type: &[Json("/event_type")],
    ordering_key: &[Json("/token")],
    quirks: "In Lithic, each event subscription has only one signing secret.",
    samples: &[Sample {
        event: "card.created",
        headers: &[("content-type", "application/json")],
        body: r#"{"token":"{{object}}","event_type":"card.created"}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::STANDARD_WEBHOOKS
};
