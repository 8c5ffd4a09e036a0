//! Azure Event Grid. Requests are not signed, so put `?code=…` in the endpoint URL.
//! <https://learn.microsoft.com/en-us/azure/event-grid/webhook-event-delivery>
//!
//! - Event Grid checks a new endpoint with a validation request. hookgate responds to it only if the request's URL
//!   contains the secret.
//! - With the CloudEvents schema, the validation is an OPTIONS request instead. hookgate accepts it only if the origin
//!   is `eventgrid.azure.net`.

use std::time::Duration;

use crate::handshake::{Answer, Handshake, Proof, When};
use crate::locate::Locate::{Header, Join, Json, Query};
use crate::scheme::{Scheme, Token};
use crate::{Coverage, Events, IdNames, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "azure-event-grid",
    title: "Azure Event Grid",
    docs: "https://learn.microsoft.com/en-us/azure/event-grid/webhook-event-delivery",
    scheme: Scheme::Token(Token::at(Query("code"))),
    delivery_id: &[Json("/id")],
    id_names: IdNames::Event(
        "https://learn.microsoft.com/en-us/azure/event-grid/webhook-event-delivery",
    ),
    event_type: &[Json("/eventType"), Json("/type")],
    ordering_key: &[
        Join("/", &[Json("/topic"), Json("/subject")]),
        Join("/", &[Json("/source"), Json("/subject")]),
        Json("/subject"),
    ],
    version: &[Json("/eventTime"), Json("/time")],
    events: Events::Each(""),
    handshake: &[
        Handshake {
            when: &[
                When::Is(
                    Json("/0/eventType"),
                    "Microsoft.EventGrid.SubscriptionValidationEvent",
                ),
                When::Absent(Json("/1/eventType")),
            ],
            proof: Proof::Signature,
            answer: Answer::Json("validationResponse", Json("/0/data/validationCode")),
        },
        Handshake {
            when: &[
                When::Method("OPTIONS"),
                When::Is(Header("webhook-request-origin"), "eventgrid.azure.net"),
            ],
            proof: Proof::Signature,
            answer: Answer::Headers(&[
                ("webhook-allowed-origin", "eventgrid.azure.net"),
                ("webhook-allowed-rate", "*"),
            ]),
        },
    ],
    ack_deadline: Duration::from_secs(30),
    retry_horizon: Duration::from_secs(86_400),
    covers: Coverage {
        body: false,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "Requests are not signed, so add your secret to the endpoint's URL as `?code=SECRET`. Event Grid counts \
             the response statuses 200 to 204 as success. It does not retry after a 400 or 413 response.",
    samples: &[Sample {
        event: "Microsoft.Storage.BlobCreated",
        headers: &[("content-type", "application/json")],
        body: r#"[{"eventTime":"{{now_rfc3339}}","topic":"main","subject":"{{object}}","eventType":"Microsoft.Storage.BlobCreated","id":"{{id}}"}]"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
