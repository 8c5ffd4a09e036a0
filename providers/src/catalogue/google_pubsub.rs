//! Google Cloud Pub/Sub, and services that push through it (Gmail, Cloud Build …). Each request has a JSON Web Token
//! (RS256) for the subscription's service account. hookgate fetches Google's public keys.
//! <https://docs.cloud.google.com/pubsub/docs/authenticate-push-subscriptions>
//!
//! - **The body is not signed**: a token is valid for an hour, and anyone who captures it can push any message in that
//!   time.
//! - Google signs tokens for every customer, so a valid signature is not enough. The token must also name your service
//!   account, whose email address you configure as the secret. If the token's audience differs from the source's URL,
//!   write the secret as `EMAIL AUDIENCE`.
//! - The payload is base64 in `/message/data`.

use std::time::Duration;

use crate::locate::Locate::{Header, Json};
use crate::scheme::jwt::{Signer, TokenPlace};
use crate::scheme::{Jwt, Scheme};
use crate::{Acknowledgement, Coverage, IdNames, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "google-pubsub",
    title: "Google Cloud Pub/Sub",
    docs: "https://docs.cloud.google.com/pubsub/docs/authenticate-push-subscriptions",
    scheme: Scheme::Jwt(Jwt {
        must_expire: true,
        leeway_s: 10,
        signer: Signer::Google,
        ..Jwt::rs256(TokenPlace::Header("authorization", "Bearer "))
    }),
    delivery_id: &[
        Json("/message/messageId"),
        Json("/message/message_id"),
        Header("x-goog-pubsub-message-id"),
    ],
    id_names: IdNames::Event(
        "https://docs.cloud.google.com/pubsub/docs/authenticate-push-subscriptions",
    ),
    event_type: &[
        Json("/message/attributes/eventType"),
        Json("/message/attributes/ce-type"),
    ],
    ordering_key: &[
        Json("/message/orderingKey"),
        Header("x-goog-pubsub-ordering-key"),
    ],
    version: &[
        Json("/message/publishTime"),
        Header("x-goog-pubsub-publish-time"),
    ],
    volatile: &["/deliveryAttempt"],
    reply: Acknowledgement {
        status: 202,
        body: None,
    },
    retry_horizon: Duration::from_secs(604800),
    covers: Coverage {
        body: false,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "The body is not signed. Instead, each request carries a JSON Web Token for the Google service account \
             that pushes the messages. Use that account's email address as the secret. If the token's audience differs \
             from the URL of your hookgate source, write the secret as `EMAIL AUDIENCE`: the address, a space and the \
             audience. Pub/Sub counts only the response statuses 102, 200, 201, 202 and 204 as success.",
    samples: &[Sample {
        event: "order.paid",
        headers: &[("content-type", "application/json")],
        body: r#"{"message":{"data":"eyJvcmRlciI6N30=","messageId":"{{id}}","message_id":"{{id}}","orderingKey":"{{object}}","publishTime":"{{now_rfc3339}}","attributes":{"eventType":"order.paid"}},"subscription":"projects/hookgate-demo/subscriptions/orders","deliveryAttempt":1}"#,
        object: "order-7",
    }],
    ..super::BUILT_IN
};
