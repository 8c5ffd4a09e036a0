//! Braintree signs with an HMAC-SHA1 of the form field `bt_payload`, keyed with the SHA-1 of the private key. The
//! secret is `PUBLIC_KEY:PRIVATE_KEY`.
//! <https://developer.paypal.com/braintree/docs/guides/webhooks/parse>
//!
//! - A form may contain signatures from several keys. Only the signature for the configured public key is checked.
//! - The payload is XML in base64 and is not parsed, so hookgate finds no event type. The payload's hash serves as the
//!   id, because the payload includes the event type, the object and the time. The documentation does not say whether a
//!   retry has the same payload. A retry with a different payload is handled as a new event.
//! - Any 2xx within 30 seconds counts as success. Retries end after 24 hours, or after 3 hours in the sandbox.
//! - Braintree checks the URL by sending a challenge. hookgate must sign the challenge with the key that also signs
//!   events. An attacker could send a forged event as the challenge to get it signed, so hookgate accepts only short
//!   hex strings as challenges.
//! - The signed field `bt_payload` holds the whole notification. Other fields of the form are not signed.
//! - The sample request below is based on
//!   <https://github.com/braintree/braintree_python/blob/master/braintree/webhook_testing_gateway.py>

use std::time::Duration;

use crate::handshake::{Answer, Handshake, Proof, When};
use crate::locate::Locate::{Form, Query};
use crate::scheme::{Hash, KeyForm, Listing, Part, Scheme, Signed};
use crate::{Coverage, Locate, Provider, RetryPeriod, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "braintree",
    title: "Braintree",
    docs: "https://developer.paypal.com/braintree/docs/guides/webhooks/parse",
    scheme: Scheme::Signed(
        Signed::hex(Form("bt_signature"))
            .hash(Hash::Sha1)
            .key(KeyForm::NamedSha1)
            .listing(Listing::Named("&", "|"))
            .signs(&[Part::At(Form("bt_payload"))])
            .or_signs(&[Part::At(Form("bt_payload")), Part::Lit("\n")]),
    ),
    delivery_id: &[Locate::Digest(&Form("bt_payload"))],
    handshake: &[Handshake {
        when: &[When::Method("GET"), When::Present(Query("bt_challenge"))],
        proof: Proof::Nothing,
        answer: Answer::NamedMac(Query("bt_challenge")),
    }],
    ack_deadline: Duration::from_secs(30),
    retry_period: Some(RetryPeriod::hours(
        24,
        "https://developer.paypal.com/braintree/docs/guides/webhooks/parse",
    )),
    retry_horizon: Duration::from_secs(86_400),
    // <https://developer.paypal.com/braintree/docs/guides/webhooks/parse>
    reply: super::ANY_2XX,
    covers: Coverage {
        body: false,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "The body is a form. Its field `bt_payload` holds the whole event, as base64-encoded XML, and is signed. \
             The other form fields are not signed. Braintree retries every hour for a day. Events may arrive out of \
             order, so use the timestamp inside that XML to order them. hookgate detects a retry as a duplicate only \
             if `bt_payload` is unchanged. Braintree does not document whether retries change that field.",
    samples: &[Sample {
        event: "",
        headers: &[("content-type", "application/x-www-form-urlencoded")],
        body: include_str!("../samples/braintree_dispute_opened.form"),
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
