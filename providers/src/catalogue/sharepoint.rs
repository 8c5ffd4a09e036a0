//! SharePoint lists and libraries. Requests are not signed. Every notification contains the secret in `clientState`.
//! <https://learn.microsoft.com/en-us/sharepoint/dev/apis/webhooks/overview-sharepoint-webhooks>
//!
//! - These webhooks work like Microsoft Graph's, with two differences. The handshake's query parameter
//!   `validationtoken` is all lower case, and a notification does not say what changed.

use std::time::Duration;

use crate::handshake::{Answer, Handshake, Proof, When};
use crate::locate::Locate::{Join, Json, Query};
use crate::scheme::{Scheme, Token};
use crate::{Coverage, Events, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "sharepoint",
    title: "SharePoint",
    docs: "https://learn.microsoft.com/en-us/sharepoint/dev/apis/webhooks/overview-sharepoint-webhooks",
    scheme: Scheme::Token(Token::at(Json("/clientState")).in_each("/value")),
    ordering_key: &[Join("/", &[Json("/webId"), Json("/resource")])],
    events: Events::Each("/value"),
    handshake: &[Handshake {
        when: &[
            When::Method("POST"),
            When::Present(Query("validationtoken")),
        ],
        proof: Proof::Nothing,
        answer: Answer::Text(Query("validationtoken")),
    }],
    ack_deadline: Duration::from_secs(5),
    retry_horizon: Duration::from_secs(60 * 60),
    covers: Coverage {
        body: false,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "Requests are not signed. Each request contains your secret in the JSON field `clientState`, so anyone who \
             captures one request can send any event. An event says only that a SharePoint list changed, so fetch the \
             changes from SharePoint's API. SharePoint waits 5 seconds for a response. It retries 5 times, 5 minutes \
             apart.",
    samples: &[Sample {
        event: "changed",
        headers: &[("content-type", "application/json")],
        body: r#"{"value":[{"subscriptionId":"91779246-afe9-4525","clientState":"{{secret}}","expirationDateTime":"{{now_rfc3339}}","resource":"{{object}}","tenantId":"00000000-0000","siteUrl":"/sites/demo","webId":"dbbdb7a3"}]}"#,
        object: "b9f6f714-9df8",
    }],
    ..super::BUILT_IN
};
