//! Vonage (signed SMS) sends the parameter `sig`, which is an HMAC or a plain hash of all other parameters.
//! <https://developer.vonage.com/en/getting-started/concepts/signing-messages>
//!
//! - Choose SHA-256 or SHA-512 as the signature method in your Vonage account. New accounts use MD5.
//! - hookgate responds with 200, the status that the documentation asks for:
//!   <https://api.support.vonage.com/hc/en-us/articles/360028543292>

use std::time::Duration;

use crate::locate::Locate::{Form, Join, Json, Query};
use crate::scheme::Scheme;
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "vonage-sms",
    title: "Vonage (signed SMS)",
    docs: "https://developer.vonage.com/en/getting-started/concepts/signing-messages",
    scheme: Scheme::VonageSms,
    methods: &["POST", "GET"],
    delivery_id: &[
        Join("/", &[Form("messageId"), Form("status")]),
        Form("messageId"),
        Join("/", &[Json("/messageId"), Json("/status")]),
        Json("/messageId"),
        Join("/", &[Query("messageId"), Query("status")]),
        Query("messageId"),
    ],
    event_type: &[
        Form("status"),
        Form("type"),
        Json("/status"),
        Json("/type"),
        Query("status"),
        Query("type"),
    ],
    ordering_key: &[Form("messageId"), Json("/messageId"), Query("messageId")],
    version: &[Form("timestamp"), Json("/timestamp"), Query("timestamp")],
    retry_horizon: Duration::from_secs(86400),
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: true,
    },
    quirks: "The signature uses MD5 unless you choose another signature method in your Vonage account's settings. The \
             parts of a long SMS arrive in separate requests.",
    samples: &[Sample {
        event: "delivered",
        headers: &[("content-type", "application/x-www-form-urlencoded")],
        body: "messageId={{object}}-{{id}}&msisdn=15553334444&status=delivered&timestamp={{now}}&nonce=1&sig=",
        object: "0A0000000123ABCD1",
    }],
    ..super::BUILT_IN
};
