//! Fitbit signs the body with HMAC-SHA1. The signature is base64-encoded. The key is the client secret followed by `&`.
//! <https://dev.fitbit.com/build/reference/web-api/developer-guide/using-subscriptions/>
//!
//! - Add the subscriber's verification code to the source's secrets as `verify:CODE`. Fitbit expects a 404 response to
//!   a wrong code, and to any other refused request.
//! - Events have no version. `date` is the day that the changed data belongs to, and a device can upload past days.

use std::time::Duration;

use crate::handshake::{Answer, Handshake, Proof, When};
use crate::locate::Locate::{Header, Json, Query};
use crate::scheme::{Hash, KeyForm, Scheme, Signed};
use crate::{Acknowledgement, Coverage, Events, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "fitbit",
    title: "Fitbit",
    docs: "https://dev.fitbit.com/build/reference/web-api/developer-guide/using-subscriptions/",
    scheme: Scheme::Signed(
        Signed::base64(Header("x-fitbit-signature"))
            .hash(Hash::Sha1)
            .key(KeyForm::Suffixed("&")),
    ),
    event_type: &[Json("/collectionType")],
    ordering_key: &[Json("/ownerId")],
    events: Events::Each(""),
    handshake: &[Handshake {
        when: &[When::Method("GET"), When::Present(Query("verify"))],
        proof: Proof::Token(Query("verify")),
        answer: Answer::Status(204),
    }],
    reply: Acknowledgement {
        status: 204,
        body: Some(("text/plain", "")),
    },
    refusal: Acknowledgement {
        status: 404,
        body: None,
    },
    ack_deadline: Duration::from_secs(5),
    covers: Coverage {
        body: true,
        id: false,
        event_type: true,
        time: false,
    },
    quirks: "Fitbit expects a 204 response within 5 seconds. Fitbit checks your endpoint by sending a verification \
             code. Add that code to the source's secrets as `verify:CODE`. Fitbit also sends a wrong code on purpose, \
             and expects a 404 response to it. Events have no id.",
    samples: &[Sample {
        event: "activities",
        headers: &[("content-type", "application/json")],
        body: r#"[{"date":"2025-11-30T00:00:00Z","ownerId":"{{object}}","collectionType":"activities"}]"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
