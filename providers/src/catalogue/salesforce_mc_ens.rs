//! Salesforce Marketing Cloud ENS signs the body with HMAC-SHA256. The signature is base64-encoded.
//! <https://developer.salesforce.com/docs/marketing/marketing-cloud/guide/ens-notification-signing.html>
//!
//! - The documentation does not say how to decode the signing key. hookgate uses the key as plain text, and the test
//!   vectors make the same assumption. Confirm this with a real event.
//! - A callback is created only if an unsigned request to it gets 200. The signing key is shown afterwards. That
//!   request holds the key with which the user must verify the callback:
//!   <https://developer.salesforce.com/docs/marketing/marketing-cloud/references/mc_rest_event_notification/createCallback.html>

use crate::handshake::{Answer, Handshake, Proof, When};
use crate::locate::Locate::{Header, Json};
use crate::scheme::{Scheme, Signed};
use crate::{Coverage, Events, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "salesforce-mc-ens",
    title: "Salesforce Marketing Cloud ENS",
    docs: "https://developer.salesforce.com/docs/marketing/marketing-cloud/guide/ens-notification-signing.html",
    scheme: Scheme::Signed(Signed::base64(Header("x-sfmc-ens-signature"))),
    delivery_id: &[Json("/compositeId")],
    event_type: &[Json("/eventCategoryType")],
    ordering_key: &[Json("/definitionKey")],
    version: &[Json("/timestampUTC")],
    events: Events::Each(""),
    handshake: &[Handshake {
        when: &[
            When::Present(Json("/callbackId")),
            When::Present(Json("/verificationKey")),
        ],
        proof: Proof::Nothing,
        answer: Answer::Kept,
    }],
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "The source's secret is the key that Salesforce signs with. Salesforce shows that key only once. A request \
             can contain many events. To set up a callback, start with any long random secret, and create the \
             callback. Replace the secret with the `signatureKey` that Salesforce returns. Then find Salesforce's \
             first request with `hookgate refusals list` and `hookgate refusals show ID`, and post its body to \
             Salesforce's `/platform/v1/ens-verify`. This needs the source's quarantine, which is on by default.",
    samples: &[Sample {
        event: "TransactionalSendEvents.EmailSent",
        headers: &[("content-type", "application/json")],
        body: r#"[{"timestampUTC":{{now}}000,"definitionKey":"{{object}}","eventCategoryType":"TransactionalSendEvents.EmailSent","compositeId":"{{id}}"}]"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
