//! Microsoft Graph. Requests are not signed. Every notification contains the secret in `clientState`.
//! <https://learn.microsoft.com/en-us/graph/change-notifications-delivery-webhooks>
//!
//! - The response to the handshake must echo the query parameter `validationToken`, which anybody can choose. hookgate
//!   sends it as `text/plain`, so that a browser does not treat it as HTML.

use std::time::Duration;

use crate::handshake::{Answer, Handshake, Proof, When};
use crate::locate::Locate::{Join, Json, Query};
use crate::scheme::{Scheme, Token};
use crate::{Coverage, Events, Provider, RetryPeriod, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "graph",
    title: "Microsoft Graph",
    docs: "https://learn.microsoft.com/en-us/graph/change-notifications-delivery-webhooks",
    scheme: Scheme::Token(Token::at(Json("/clientState")).in_each("/value")),
    delivery_id: &[Join(
        "/",
        &[
            Json("/subscriptionId"),
            Json("/changeType"),
            Json("/resourceData/id"),
            Json("/resourceData/@odata.etag"),
        ],
    )],
    event_type: &[Json("/changeType")],
    ordering_key: &[Json("/resourceData/id")],
    events: Events::Each("/value"),
    handshake: &[Handshake {
        when: &[
            When::Method("POST"),
            When::Present(Query("validationToken")),
        ],
        proof: Proof::Nothing,
        answer: Answer::Text(Query("validationToken")),
    }],
    ack_deadline: Duration::from_secs(3),
    retry_period: Some(RetryPeriod::hours(
        4,
        "https://learn.microsoft.com/en-us/graph/change-notifications-delivery-webhooks",
    )),
    retry_horizon: Duration::from_secs(4 * 3_600),
    // <https://learn.microsoft.com/en-us/graph/change-notifications-delivery-webhooks>
    reply: super::ANY_2XX,
    covers: Coverage {
        body: false,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "Requests are not signed. In each event, the JSON field `clientState` contains the secret itself. If an \
             event has encrypted content, hookgate does not decrypt it. Graph checks your endpoint with a handshake \
             request and waits 10 seconds for the response. For events, it waits only 3 seconds. SharePoint has a \
             different handshake, so use the provider `sharepoint` for it.",
    samples: &[Sample {
        event: "updated",
        headers: &[("content-type", "application/json")],
        body: r#"{"value":[{"subscriptionId":"s1","clientState":"{{secret}}","changeType":"updated","resource":"me/messages/1","resourceData":{"id":"{{object}}","@odata.etag":"{{id}}"}}]}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
