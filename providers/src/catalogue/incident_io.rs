//! incident.io signs with Standard Webhooks. It sends its webhooks through Svix.
//! <https://docs.incident.io/integrations/webhooks>

use std::time::Duration;

use crate::locate::Locate::Json;
use crate::{Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "incident-io",
    title: "incident.io",
    docs: "https://docs.incident.io/integrations/webhooks",
    families: &["webhook-", "svix-"],
    event_type: &[Json("/event_type")],
    ordering_key: &[
        Json("/public_incident.incident_created_v2/id"),
        Json("/public_incident.incident_updated_v2/id"),
        Json("/public_incident.incident_status_updated_v2/incident/id"),
        Json("/private_incident.incident_created_v2/id"),
        Json("/private_incident.incident_updated_v2/id"),
    ],
    version: &[
        Json("/public_incident.incident_created_v2/updated_at"),
        Json("/public_incident.incident_updated_v2/updated_at"),
    ],
    retry_horizon: Duration::from_secs(2 * 86_400),
    quirks: "The event's data is in a JSON field that is named after the event type, for example \
             `public_incident.incident_created_v2`. incident.io retries for 24 hours, and disables a webhook after 5 \
             days of failures. Events about private incidents contain only ids.",
    samples: &[Sample {
        event: "public_incident.incident_created_v2",
        headers: &[("content-type", "application/json")],
        body: r#"{"event_type":"public_incident.incident_created_v2","public_incident.incident_created_v2":{"id":"{{object}}","reference":"INC-118","name":"Checkout is slow","incident_status":{"category":"triage","name":"Triage"},"created_at":"{{now_rfc3339}}","updated_at":"{{now_rfc3339}}"}}"#,
        object: "01FDAG4SAP5TYPT98WGR2N7W91",
    }],
    ..super::STANDARD_WEBHOOKS
};
