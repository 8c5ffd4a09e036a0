//! eBay signs with ECDSA (P-256 with SHA-1) over the body. One header holds the key id and the signature, as a
//! base64-encoded JSON object.
//! <https://developer.ebay.com/api-docs/commerce/notification/overview.html>
//!
//! - The source has two secrets. `verify:TOKEN` is the endpoint's verification token (32 to 80 characters).
//!   `CLIENT_ID:SECRET` holds your eBay application's credentials, which hookgate uses to fetch the public key. To
//!   avoid the fetch, configure the public key in PEM format, optionally preceded by its key id.
//! - eBay checks the endpoint with a challenge, and the response must include a hash of the endpoint's URL. The
//!   source's public URL must therefore exactly match the URL registered with eBay.

use std::time::Duration;

use crate::handshake::{Answer, Handshake, Proof, When};
use crate::locate::Locate::{Json, Query};
use crate::scheme::Scheme;
use crate::{Acknowledgement, Coverage, IdNames, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "ebay",
    title: "eBay",
    docs: "https://developer.ebay.com/api-docs/commerce/notification/overview.html",
    scheme: Scheme::Ebay,
    delivery_id: &[Json("/notification/notificationId")],
    id_names: IdNames::Event(
        "https://developer.ebay.com/api-docs/commerce/notification/overview.html",
    ),
    event_type: &[Json("/metadata/topic")],
    ordering_key: &[
        Json("/notification/data/userId"),
        Json("/notification/data/username"),
    ],
    version: &[Json("/notification/eventDate")],
    volatile: &[
        "/notification/publishAttemptCount",
        "/notification/publishDate",
    ],
    handshake: &[Handshake {
        when: &[When::Method("GET"), When::Present(Query("challenge_code"))],
        proof: Proof::Nothing,
        answer: Answer::Hashed("challengeResponse", Query("challenge_code")),
    }],
    reply: Acknowledgement {
        status: 204,
        body: Some(("text/plain", "")),
    },
    retry_horizon: Duration::from_secs(86400),
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "The signature uses SHA-1. eBay sends a notification when a user's account is deleted. If your application \
             stores user data, it must accept these notifications, or it loses access to eBay's API.",
    samples: &[Sample {
        event: "MARKETPLACE_ACCOUNT_DELETION",
        headers: &[("content-type", "application/json")],
        body: r#"{"metadata":{"topic":"MARKETPLACE_ACCOUNT_DELETION","schemaVersion":"1.0","deprecated":false},"notification":{"notificationId":"{{id}}","eventDate":"{{now_rfc3339}}","publishDate":"{{now_rfc3339}}","publishAttemptCount":1,"data":{"username":"demo_user","userId":"{{object}}","eiasToken":"demo"}}}"#,
        object: "ma8vp1jySJC",
    }],
    ..super::BUILT_IN
};
