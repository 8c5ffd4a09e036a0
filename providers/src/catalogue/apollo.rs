//! Apollo.io uses a webhook to deliver phone numbers after an enrichment request has returned. Requests are not signed,
//! so put `?token=…` in `webhook_url`.
//! <https://docs.apollo.io/reference/people-enrichment>
//!
//! - No signature scheme was found in Apollo's documentation. The body's field names are unverified.

use crate::locate::Locate::{Json, Query};
use crate::scheme::{Scheme, Token};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "apollo",
    title: "Apollo.io",
    docs: "https://docs.apollo.io/reference/people-enrichment",
    scheme: Scheme::Token(Token::at(Query("token"))),
    ordering_key: &[Json("/people/0/id"), Json("/person/id")],
    covers: Coverage {
        body: false,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "Requests are not signed, so add your secret to the webhook's URL as `?token=SECRET`. Anyone who knows \
             that URL can send any event. The names of the JSON fields that hookgate reads have not been verified.",
    samples: &[Sample {
        event: "phone_numbers",
        headers: &[("content-type", "application/json")],
        body: r#"{"status":"success","total_requested_enrichments":1,"people":[{"id":"{{object}}","status":"success","phone_numbers":[{"raw_number":"+1 555 0100","status":"valid_number"}]}]}"#,
        object: "587cf802f65125cad923a266",
    }],
    ..super::BUILT_IN
};
